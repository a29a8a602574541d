//! The container's environment variables, and the image that they were written for.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Display;
use std::process::Command;
use std::str::FromStr;
use std::{env, fs};

use anyhow::{Context, Result};

use crate::mounts::Mounts;

/// The image that ours replaces. That image supplies the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Image {
    Official,
    Bitnami,
    Confluent,
}

impl Image {
    pub(crate) fn detect(variables: &Variables, mounts: &Mounts) -> Image {
        // For a service called zookeeper-client, Kubernetes sets ZOOKEEPER_CLIENT_PORT=tcp://...
        let is_port = |name| variables.parse::<u16>(name).is_ok();
        let is_set = |name| variables.get(name).is_some();
        let is_confluent =
            is_port("ZOOKEEPER_CLIENT_PORT") || is_port("ZOOKEEPER_SECURE_CLIENT_PORT");
        let is_bitnami = is_set("ALLOW_ANONYMOUS_LOGIN")
            || is_set("ZOO_ENABLE_AUTH")
            || mounts.has_any_below("/bitnami");

        if is_confluent {
            Image::Confluent
        } else if is_bitnami {
            Image::Bitnami
        } else {
            Image::Official
        }
    }
}

/// A copy of the environment, in which an empty variable counts as unset. `None` marks a variable
/// that was removed.
#[derive(Clone, Default)]
pub(crate) struct Variables(BTreeMap<String, Option<String>>);

impl Variables {
    pub(crate) fn of_process() -> Variables {
        let texts = env::vars_os().map(|(name, value)| (name.into_string(), value.into_string()));
        texts
            .filter_map(|(name, value)| name.ok().zip(value.ok()))
            .collect()
    }

    /// The variables of this process, where `NAME_FILE` names a file with the value of `NAME`, as
    /// in Bitnami's image.
    pub(crate) fn with_files() -> Result<Variables> {
        let given = Variables::of_process();
        let mut variables = given.clone();
        for (name, file) in given.iter() {
            if let Some(target) = name
                .strip_suffix("_FILE")
                .filter(|target| may_be_in_file(target))
            {
                let value = fs::read_to_string(file)
                    .with_context(|| format!("{name} names a file that cannot be read"))?;
                variables.set(target, value.trim_end_matches('\n'));
                variables.remove(name);
            }
        }
        Ok(variables)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)?
            .as_deref()
            .filter(|value| !value.is_empty())
    }

    /// The value of the first of these variables that is set.
    pub(crate) fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    pub(crate) fn parse<T: FromStr>(&self, name: &str) -> Result<T> {
        let value = self.get(name).and_then(|value| value.parse().ok());
        value.with_context(|| format!("the variable {name} is missing or invalid"))
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        let value = self.get(name).unwrap_or_default().to_ascii_lowercase();
        matches!(&*value, "1" | "yes" | "true")
    }

    /// The items of a list that is separated by commas, semicolons or white space.
    pub(crate) fn list(&self, name: &str) -> Vec<&str> {
        let parts = self.get(name).unwrap_or_default().split([',', ';']);
        parts.flat_map(str::split_ascii_whitespace).collect()
    }

    /// The variables that are set, ordered by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .keys()
            .filter_map(|name| Some((name.as_str(), self.get(name)?)))
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Display) {
        self.0.insert(name.to_owned(), Some(value.to_string()));
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<String> {
        self.0.get_mut(name)?.take()
    }

    /// Appends options of the JVM to a variable such as `JVMFLAGS`.
    pub(crate) fn add_flags(&mut self, name: &str, flags: &str) {
        self.set(
            name,
            format!("{} {flags}", self.get(name).unwrap_or_default()),
        );
    }

    /// A command that runs with these variables.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        for (name, value) in &self.0 {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }
}

impl<T: Into<String>> FromIterator<(T, T)> for Variables {
    fn from_iter<I: IntoIterator<Item = (T, T)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter();
        Variables(
            pairs
                .map(|(name, value)| (name.into(), Some(value.into())))
                .collect(),
        )
    }
}

/// Whether `NAME_FILE` has the value of this variable. `ZOO_LOG_FILE` and the files of key stores
/// are ordinary paths.
fn may_be_in_file(name: &str) -> bool {
    name == "JVMFLAGS"
        || (name.starts_with("ZOO_") && !name.ends_with("STORE") && name != "ZOO_LOG")
}
