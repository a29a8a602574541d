//! Java system properties as passed to a ZooKeeper process: `-Dkey=value` arguments, and variables
//! with JVM flags.
//!
//! Knows no keys and does not read the environment: the caller passes in the strings. Corresponds
//! to the part of `zkEnv.sh` that builds the java command line.

use std::collections::BTreeMap;

use crate::ServiceFlags;

/// Every JVM reads the first two, and Apache's scripts pass on the others. Later ones win, as in
/// Java.
pub(crate) const READ: [&str; 4] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "SERVER_JVMFLAGS",
    "JVMFLAGS",
];
/// Only the scripts of Debian, Puppet or Kafka pass these on. They may as well be meant for another
/// program.
const UNREAD: [&str; 3] = ["JAVA_OPTS", "KAFKA_OPTS", "EXTRA_ARGS"];

/// Values by property name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SystemProperties {
    values: BTreeMap<String, String>,
    /// The flags that have no effect, although a Java server may have obeyed them, with their
    /// variables.
    pub(crate) dropped: Vec<(&'static str, String)>,
}

impl SystemProperties {
    /// `arguments` are the `key=value` texts after `-D`, and win over all variables.
    pub fn new<'a>(
        variable: impl Fn(&str) -> String,
        arguments: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let flags = READ
            .into_iter()
            .flat_map(|name| split_flags(name, &variable(name)));
        let flags = flags.chain(arguments.into_iter().map(|text| format!("-D{text}")));
        SystemProperties {
            values: flags.filter_map(|flag| definition(&flag)).collect(),
            dropped: Vec::new(),
        }
    }

    /// From exactly the flags that a JVM would have seen.
    pub fn of_jvm(flags: &[String]) -> Self {
        let others = flags.iter().filter(|flag| !flag.starts_with("-D"));
        SystemProperties {
            values: flags.iter().filter_map(|flag| definition(flag)).collect(),
            dropped: others
                .map(|flag| ("the options of java", flag.clone()))
                .collect(),
        }
    }

    /// For a server: has the configuration report the flags that have no effect.
    #[must_use]
    pub fn reporting_dropped(mut self, variable: impl Fn(&str) -> String) -> Self {
        for name in READ.into_iter().chain(UNREAD) {
            let is_dropped = |flag: &String| UNREAD.contains(&name) || !flag.starts_with("-D");
            let flags = split_flags(name, &variable(name))
                .into_iter()
                .filter(is_dropped);
            self.dropped.extend(flags.map(|flag| (name, flag)));
        }
        self
    }

    /// For a tool: adds the flags of the server's service. Those of this process win.
    #[must_use]
    pub fn with_service(&self, service: &ServiceFlags) -> Self {
        let of_service = service.flags.iter().filter_map(|flag| definition(flag));
        SystemProperties {
            values: of_service.chain(self.values.clone()).collect(),
            dropped: self.dropped.clone(),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }
}

/// The name and the value of a `-D` flag.
pub(crate) fn definition(flag: &str) -> Option<(String, String)> {
    let text = flag.strip_prefix("-D")?;
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    (!name.is_empty()).then(|| (name.to_owned(), value.trim().to_owned()))
}

/// The flags in a variable. The JVM removes quotes from its own variables, and a shell script does
/// not.
pub fn split_flags(name: &str, text: &str) -> Vec<String> {
    let mut flags = Vec::new();
    let mut flag = String::new();
    let mut quote = None;
    for next in text.chars().chain([' ']) {
        match quote {
            Some(open) if next == open => quote = None,
            None if matches!(next, '"' | '\'') && name.ends_with("_OPTIONS") => quote = Some(next),
            None if next.is_whitespace() => flags.push(std::mem::take(&mut flag)),
            _ => flag.push(next),
        }
    }

    flags.retain(|flag| !flag.is_empty());
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_property_definitions_are_read() {
        let flags = "-Xmx1g -XX:+UseG1GC -javaagent:/a.jar=7070 -cp /a:/b -Da=1  -Db -D=x\t-Dc=x=y";
        let properties = SystemProperties::new(|_| flags.to_owned(), []);
        let all: Vec<_> = properties.iter().collect();
        assert_eq!(all, [("a", "1"), ("b", ""), ("c", "x=y")]);
    }

    #[test]
    fn later_sources_win_and_only_the_jvm_removes_quotes() {
        let variable = |name: &str| match name {
            "JAVA_TOOL_OPTIONS" => "-Dd=tool '-De=a \"tool'",
            "JDK_JAVA_OPTIONS" => "-Dc=jdk -Dd=\"jdk\"",
            "SERVER_JVMFLAGS" => "-Db=server -Dc=server's",
            _ => "-Da=jvm -Db=jvm",
        };
        let properties = SystemProperties::new(|name| variable(name).to_owned(), ["a=argument"]);
        let values: Vec<_> = properties.iter().map(|(_, value)| value).collect();
        assert_eq!(values, ["argument", "jvm", "server's", "jdk", "a \"tool"]);
    }
}
