//! Parses the arguments that several tools share: zxids, sessions, paths and configuration files.

use std::path::Path;

use base::ids::{SessionId, Zxid, parse_hex};
use client::path::{self, PathError};
use client::tls::Properties;
use config::{Config, ConfigError, Purpose, ServiceFlags, SystemProperties};

use crate::common::error::{Error, Result};

/// The Java system properties, from `-D` and from the variables of ZooKeeper's scripts.
pub struct Environment<'a> {
    pub server: &'a SystemProperties,
    pub client: &'a Properties,
}

impl Environment<'_> {
    /// The configuration that the server sees, as far as its files and its client ports are
    /// concerned.
    pub(crate) fn load(&self, file: &Path) -> Result<Config> {
        self.load_for(Purpose::Files, file)
    }

    pub(crate) fn load_for(&self, purpose: Purpose, file: &Path) -> Result<Config> {
        let service = ServiceFlags::find(file);
        match Config::load_for(purpose, file, &self.server.with_service(&service)) {
            Err(invalid) if invalid.errors.iter().any(ConfigError::may_lack_flag) => {
                Err(Error::wrong(format!("{invalid}\n{}", service.advice())))
            }
            loaded => Ok(loaded?.0),
        }
    }
}

/// Tells how to pass a flag that the server has, and this process lacks.
pub(crate) fn advice_on_flags(config: &Config) -> String {
    let service = config.source.path.as_deref().map(ServiceFlags::find);
    service.unwrap_or_default().advice()
}

pub(crate) fn zxid(text: &str) -> Result<Zxid, String> {
    parse_hex(text)
        .map(Zxid)
        .ok_or_else(|| "a zxid is hexadecimal, as 0x100000007".to_owned())
}

pub(crate) fn session(text: &str) -> Result<SessionId, String> {
    SessionId::parse(text)
        .ok_or_else(|| "a session is hexadecimal, as 0x100000abcdef0000".to_owned())
}

/// Validates a path filter. An invalid path matches no znode, so the output would suggest that
/// nothing had changed.
pub(crate) fn path(text: &str) -> Result<String, PathError> {
    path::validate(text).map(|()| text.to_owned())
}

pub(crate) fn zxids(text: &str) -> Result<(Zxid, Zxid), String> {
    match text.split_once("..") {
        None => zxid(text).map(|one| (one, one)),
        Some((first, "")) => Ok((zxid(first)?, Zxid::MAX)),
        Some(("", last)) => Ok((Zxid::ZERO, zxid(last)?)),
        Some((first, last)) => Ok((zxid(first)?, zxid(last)?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_paths_are_rejected() {
        assert_eq!(path("/a/b"), Ok("/a/b".to_owned()));
        assert!(
            ["a", "/a/", "//a", ""]
                .iter()
                .all(|text| path(text).is_err())
        );
    }
}
