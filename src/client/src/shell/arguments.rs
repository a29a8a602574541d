//! Parses the command line of `ferrokeeper cli`, and the lines that a user types. Corresponds to
//! Java's `ZooKeeperMain.MyCommandOptions`.

use std::io::BufRead;
use std::path::PathBuf;
use std::time::Duration;

use base::time::millis;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    /// The options that all tools share, each as one word. The caller interprets them.
    pub connection: Vec<String>,
    pub timeout: Duration,
    pub read_only: bool,
    pub wait_for_connection: bool,
    pub client_configuration: Option<PathBuf>,
    /// Set by the caller, from `connection`.
    pub is_json: bool,
    pub is_quiet: bool,
    /// `key=value` of each `-D` before the command.
    pub definitions: Vec<String>,
    /// The command to run. If empty, commands are read from stdin.
    pub command: Vec<String>,
}

pub const USAGE: &str = "\
Usage: ferrokeeper cli [options] [command [arguments]]

A client with the commands of zkCli.sh; without a command it reads them from the terminal, or from its input.

  -server host:port[,host:port][/chroot]   where to connect (FERROKEEPER_SERVER, or localhost:2181)
  --auth, --tls, --cacert, --cert, --key   as in all commands, with their variables: see `ferrokeeper help tools`
  -timeout ms                              session timeout (30000)
  -r                                       a server that lost its quorum will do
  -waitforconnection                       fail unless a server answers within the timeout
  -client-configuration file               properties of ZooKeeper's client, for TLS and SASL
  -Dzookeeper.client.secure=true ...       the same, one by one; CLIENT_JVMFLAGS is read, too
  -Djava.security.auth.login.config=file   SASL with the password or Kerberos login of the file's section Client
  --output text|json                       how results are printed (text)
  --quiet                                  results alone, no greeting and no events of the session

Exit codes: 0 done, 1 the command failed, 2 wrong options, 127 no such command.
`ferrokeeper cli help` lists the commands.";

#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error("Error: no argument found for option {0}")]
    NoValue(String),
    #[error("-timeout: {0:?} is not a positive number of milliseconds")]
    Timeout(String),
    #[error("unknown option {0}\n\n{USAGE}")]
    Unknown(String),
}

impl Arguments {
    /// Parses everything after the word `cli`.
    pub fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Arguments, UsageError> {
        let mut parsed = Arguments {
            timeout: Duration::from_secs(30),
            ..Arguments::default()
        };

        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let mut value = |option: &str| {
                let missing = || UsageError::NoValue(option.to_owned());
                arguments.next().ok_or_else(missing)
            };
            match argument.as_str() {
                word if !parsed.command.is_empty() && !is_common_option(word) => {
                    let ends_options = word == "--";
                    parsed.command.push(argument);
                    if ends_options {
                        parsed.command.extend(arguments.by_ref());
                    }
                }
                "-server" | "--server" | "--auth" | "--cacert" | "--cert" | "--key" | "-output"
                | "--output" => {
                    let name = argument.trim_start_matches('-');
                    let value = value(&argument)?;
                    parsed.connection.push(format!("--{name}={value}"));
                }
                "-timeout" | "--timeout" => {
                    let text = value("-timeout")?;
                    let number = text.parse::<i32>().ok().filter(|ms| *ms > 0);
                    parsed.timeout = number.map(millis).ok_or(UsageError::Timeout(text))?;
                }
                "-r" => parsed.read_only = true,
                "-waitforconnection" => parsed.wait_for_connection = true,
                "-client-configuration" => {
                    parsed.client_configuration = Some(value("-client-configuration")?.into());
                }
                "--quiet" | "-q" => parsed.is_quiet = true,
                definition if definition.starts_with("-D") => {
                    parsed.definitions.push(definition[2..].to_owned());
                }
                option if option.starts_with("--") => parsed.connection.push(argument),
                option if option.starts_with('-') => {
                    return Err(UsageError::Unknown(argument));
                }
                _ => parsed.command.push(argument),
            }
        }

        Ok(parsed)
    }
}

/// Whether all tools share this option. No command of the shell has such an option, so it may
/// follow the command.
fn is_common_option(word: &str) -> bool {
    matches!(
        word.split('=').next(),
        Some("--server" | "--auth" | "--tls" | "--cacert" | "--cert" | "--key" | "--output")
    )
}

/// Suggests the command that a mistyped word may have meant.
pub fn similar<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    const LETTERS_PER_TYPO: usize = 3;
    const ABBREVIATION_MIN: usize = 3;
    let typos = |name: &&str| strsim::damerau_levenshtein(word, name);
    let is_abbreviated = |name: &str| word.len() >= ABBREVIATION_MIN && name.starts_with(word);
    let is_close =
        |name: &&str| typos(name) <= word.len() / LETTERS_PER_TYPO || is_abbreviated(name);
    names.into_iter().filter(is_close).min_by_key(typos)
}

/// The lines of a script. As in Java, bytes that are not UTF-8 are replaced.
pub fn lines(script: impl BufRead) -> impl Iterator<Item = String> {
    let lines = script.split(b'\n').map_while(Result::ok);
    lines.map(|line| jute::decode_utf8(line.trim_suffix(b"\r")).into_owned())
}

/// Splits a line into words. A quote is special only at the start of a word. An unclosed quote is
/// ignored.
pub fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let behind = &rest[first.len_utf8()..];
        rest = match first {
            '"' | '\'' => match behind.split_once(first) {
                Some((inside, behind)) => {
                    words.push(inside.to_owned());
                    behind
                }
                None => behind,
            },
            _ => {
                let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
                words.push(rest[..end].to_owned());
                &rest[end..]
            }
        }
        .trim_start();
    }
    words
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn parse(line: &[&str]) -> Result<Arguments, UsageError> {
        Arguments::parse(line.iter().map(|text| (*text).to_owned()))
    }

    #[test]
    fn options_after_the_command_belong_to_the_command() {
        let parsed = parse(&[
            "-server", "a:1/x", "-timeout", "5000", "-Dk=v", "--output", "json", "create", "-s",
            "/n", "-Dx", "-r",
        ])
        .unwrap();
        assert_eq!(parsed.connection, ["--server=a:1/x", "--output=json"]);
        assert_eq!(parsed.timeout, millis(5000));
        assert_eq!(parsed.definitions, ["k=v"]);
        assert!(!parsed.read_only);
        assert_eq!(parsed.command, ["create", "-s", "/n", "-Dx", "-r"]);
        assert!(parse(&["-server"]).is_err());
        assert!(parse(&["-timeout", "x"]).is_err());
        assert!(parse(&["-nonsense"]).is_err());
    }

    #[test]
    fn suggests_similar_command() {
        let names = ["get", "getAcl", "help", "ls", "version"];
        let meant = |word| similar(word, names);
        assert_eq!(meant("lss"), Some("ls"));
        assert_eq!(meant("getacl"), Some("getAcl"));
        assert_eq!(meant("hlep"), Some("help"));
        assert_eq!(meant("nonsense"), None);
    }

    #[test]
    fn words_of_a_line() {
        for (line, expected) in [
            ("ls /", vec!["ls", "/"]),
            ("  set /a \"b c\"  'd e' ", vec!["set", "/a", "b c", "d e"]),
            ("create /a \"\"", vec!["create", "/a", ""]),
            ("set /a \"b", vec!["set", "/a", "b"]),
            ("set /a b\"c d\"", vec!["set", "/a", "b\"c", "d\""]),
            ("", vec![]),
        ] {
            assert_eq!(words(line), expected, "{line}");
        }
    }

    #[test]
    fn script_continues_after_invalid_utf8() {
        let found: Vec<String> = lines(&b"a\r\n\xe9\n\nb"[..]).collect();
        assert_eq!(found, ["a", "\u{fffd}", "", "b"]);
    }
}
