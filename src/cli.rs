//! Parses the command line into a [`Command`], which `main` executes.
//!
//! Reads neither files nor the environment. Corresponds to the argument handling of Java's `QuorumPeerMain` and
//! `ZooKeeperServerMain`, and accepts all of their forms.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueHint};
use client::shell;
use config::Positional;
use tools::Tool;

use crate::handbook::{PAGES, Page};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Run {
        start: Start,
        /// The `key=value` of every `-D`, in order; for [`config::SystemProperties::new`].
        definitions: Vec<String>,
    },
    CheckConfig {
        file: PathBuf,
        definitions: Vec<String>,
    },
    Tool {
        tool: Tool,
        definitions: Vec<String>,
    },
    /// The interactive client, which parses its own arguments.
    Shell(shell::arguments::Arguments),
    /// The load generator, which parses its own arguments.
    Bench(Vec<OsString>),
    /// Prints a shell completion script.
    Completions { shell: String },
    /// Writes the man pages to a directory.
    Manual { to: PathBuf },
}

/// The source of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    File(PathBuf),
    Positional(Positional),
    Embedded,
}

/// Tells `main` to print `text` and exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stop {
    pub text: String,
    /// 0 for `--help` and `--version` (stdout), 2 for invalid arguments (stderr).
    pub exit_code: u8,
}

/// The usage line of the Java server, which scripts may match.
pub const USAGE: &str =
    "Usage: ZooKeeperServerMain configfile | port datadir [ticktime] [maxcnxns]";

/// A server for ZooKeeper clients.
#[derive(Parser)]
#[command(
    name = "ferrokeeper",
    args_conflicts_with_subcommands = true,
    after_help = format!(
        "-Dkey=value, anywhere on the command line, sets a Java system property of \
         ZooKeeper, and so do JVMFLAGS and SERVER_JVMFLAGS. The configuration file wins over them.\n\n\
         Without arguments it runs one server on 127.0.0.1:2181 that keeps its data in ./data.\n\n\
         If something is wrong, start with `ferrokeeper help troubleshooting`.\n\n\
         `ferrokeeper help <page> [section]` shows the handbook: {}",
        PAGES.iter().map(|page| page.name).collect::<Vec<_>>().join(", ")
    )
)]
struct Arguments {
    #[command(subcommand)]
    action: Option<Action>,
    /// [zoo.cfg], or <port> <dataDir> [tickTime] [maxClientCnxns]
    #[arg(value_name = "CONFIG", allow_negative_numbers = true, value_hint = ValueHint::FilePath)]
    server: Vec<String>,
}

#[derive(Subcommand)]
enum Action {
    /// Run the server. This is the default command
    Server {
        /// [zoo.cfg], or <port> <dataDir> [tickTime] [maxClientCnxns]
        #[arg(value_name = "CONFIG", allow_negative_numbers = true, value_hint = ValueHint::FilePath)]
        server: Vec<String>,
    },
    /// A client with the commands of zkCli.sh: see `cli --help`
    Cli,
    /// Measure how fast a server is: see `bench --help`
    Bench,
    #[command(flatten)]
    Tool(Tool),
    /// Commands for configuration files
    Config {
        #[command(subcommand)]
        action: ConfigAction,
    },
    /// Print a script that completes these commands in a shell: `source <(ferrokeeper completions bash)`
    Completions {
        #[arg(value_parser = ["bash", "fish", "zsh"])]
        shell: String,
    },
    /// Write the manual's pages, for packages
    #[command(hide = true)]
    Manual { to: PathBuf },
}

#[derive(Subcommand)]
enum ConfigAction {
    /// Check a configuration file: show what is wrong, and which settings have no effect
    Check {
        /// The configuration file
        file: PathBuf,
    },
}

impl Command {
    /// `arguments` starts with the program name; `version` is what `--version` prints.
    pub fn parse<I>(arguments: I, version: &'static str) -> Result<Command, Stop>
    where
        I: IntoIterator,
        I::Item: Into<OsString>,
    {
        let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        if arguments.get(1).is_some_and(|word| word == "cli") {
            return shell_command(&arguments[2..]);
        }
        if arguments.get(1).is_some_and(|word| word == "bench") {
            return Ok(Command::Bench(arguments[2..].to_vec()));
        }
        if let [_, help, page, section @ ..] = arguments.as_slice()
            && help == "help"
            && let Some(stop) = handbook_command(&page.to_string_lossy(), section)
        {
            return Err(stop);
        }
        let (rest, definitions) = take_definitions(arguments.into_iter());
        let parsed = Arguments::command()
            .version(version)
            .try_get_matches_from(with_server_option(rest))
            .and_then(|matches| Arguments::from_arg_matches(&matches))
            .map_err(|error| Stop {
                text: error.to_string().trim_end().to_owned(),
                exit_code: if error.use_stderr() { 2 } else { 0 },
            })?;
        let server = match parsed.action {
            Some(Action::Config {
                action: ConfigAction::Check { file },
            }) => {
                return Ok(Command::CheckConfig { file, definitions });
            }
            Some(Action::Tool(tool)) => return Ok(Command::Tool { tool, definitions }),
            Some(Action::Completions { shell }) => return Ok(Command::Completions { shell }),
            Some(Action::Manual { to }) => return Ok(Command::Manual { to }),
            Some(Action::Cli) => return shell_command(&[]),
            Some(Action::Bench) => return Ok(Command::Bench(Vec::new())),
            Some(Action::Server { server }) => server,
            None => parsed.server,
        };
        Ok(Command::Run {
            start: start(&server)?,
            definitions,
        })
    }
}

/// The command tree, for generating man pages.
pub fn described(version: &'static str) -> clap::Command {
    Arguments::command().version(version)
}

/// The command tree for shell completion, including the client's commands.
pub fn completed(version: &'static str) -> clap::Command {
    let of_client = shell::commands().map(|(name, _)| clap::Command::new(name));
    described(version).mut_subcommand("cli", |client| client.subcommands(of_client))
}

/// `None` if `name` is not meant to be a page of the handbook.
fn handbook_command(name: &str, section: &[OsString]) -> Option<Stop> {
    let Some(page) = Page::find(name) else {
        let meant = misspelled(name, PAGES.iter().map(|page| clap::Command::new(page.name)))?;
        let text = format!("there is no help on {name}: did you mean {meant}?");
        return Some(Stop { text, exit_code: 2 });
    };
    let section = section.join(OsStr::new(" "));
    let section = section.to_string_lossy();
    let found = if section.is_empty() {
        Some(page.text())
    } else {
        page.section(&section)
    };
    Some(match found {
        Some(text) => Stop { text, exit_code: 0 },
        None => Stop {
            text: format!(
                "the page {name} has no section {section}. The sections are:\n  {}",
                page.anchors().join("\n  ")
            ),
            exit_code: 2,
        },
    })
}

/// The client has the options of zkCli.sh, which clap cannot parse.
fn shell_command(arguments: &[OsString]) -> Result<Command, Stop> {
    let texts = arguments
        .iter()
        .map(|word| word.to_string_lossy().into_owned());
    let asks_for_help = arguments
        .first()
        .is_some_and(|word| word == "--help" || word == "-h");
    if asks_for_help {
        return Err(Stop {
            text: shell::arguments::USAGE.to_owned(),
            exit_code: 0,
        });
    }
    match shell::arguments::Arguments::parse(texts) {
        Ok(arguments) => Ok(Command::Shell(arguments)),
        Err(text) => Err(Stop { text, exit_code: 2 }),
    }
}

/// Extracts `-Dkey=value` before clap parses the arguments. As on a java command line, definitions may appear anywhere.
fn take_definitions(arguments: impl Iterator<Item = OsString>) -> (Vec<OsString>, Vec<String>) {
    let mut rest = Vec::new();
    let mut definitions = Vec::new();
    for (at, argument) in arguments.enumerate() {
        let definition = argument
            .to_str()
            .filter(|_| at > 0)
            .and_then(|text| text.strip_prefix("-D"));
        match definition.filter(|definition| !definition.is_empty()) {
            Some(definition) => definitions.push(definition.to_owned()),
            None => rest.push(argument),
        }
    }
    (rest, definitions)
}

/// Lets the habits from `cli` and `status` carry over to the other tools: `-server HOST`, `ensemble status`, and
/// `ensemble zoo.cfg`. Clap's own positional arguments would swallow misspelled subcommands.
fn with_server_option(mut words: Vec<OsString>) -> Vec<OsString> {
    for word in words.iter_mut().skip(2).filter(|word| *word == "-server") {
        *word = "--server".into();
    }
    if words.get(1).is_some_and(|word| word == "ensemble") {
        if words
            .get(2)
            .is_some_and(|word| word == "status" || word == "health")
        {
            words.remove(2);
        }
        let first = words.get(2).and_then(|word| word.to_str());
        if first.is_some_and(|word| !word.starts_with('-') && word.contains([':', '.', '/'])) {
            words.insert(2, "--server".into());
        }
    }
    words
}

/// Suggests a command for a misspelled word.
fn misspelled(word: &str, others: impl IntoIterator<Item = clap::Command>) -> Option<String> {
    let known = Arguments::command();
    if known.find_subcommand(word).is_some() {
        return None;
    }
    let commands = known.get_subcommands().cloned().chain(others);
    shell::arguments::similar(word, commands)
}

/// The error for a first argument that is neither a file nor a port, if it looks like a misspelled command.
pub fn no_such_command(word: &str) -> Option<Stop> {
    // Two-letter words are similar to too many commands.
    let looks_like_one = word.len() > 2 && !word.contains(['.', '/']);
    let meant = misspelled(word, []).filter(|_| looks_like_one)?;
    Some(Stop {
        text: format!(
            "{word} is neither a command nor a configuration file: did you mean `ferrokeeper {meant}`?"
        ),
        exit_code: 2,
    })
}

pub fn start(arguments: &[String]) -> Result<Start, Stop> {
    let (port, data_dir, rest) = match arguments {
        [] => return Ok(Start::Embedded),
        [file] => return Ok(Start::File(PathBuf::from(file))),
        [port, data_dir, rest @ ..] if rest.len() <= 2 => (port, data_dir, rest),
        _ => {
            let all = arguments.join(" ");
            return Err(wrong(&format!("Invalid number of arguments: {all}")));
        }
    };
    let port = number("port", port, 0, 65535).map_err(|e| no_such_command(port).unwrap_or(e))?;
    let port = port as u16;
    let int_max = i64::from(i32::MAX);
    let tick_ms = rest
        .first()
        .map(|text| number("tickTime", text, 1, int_max));
    // In Java every negative number means "no limit".
    let connections = rest
        .get(1)
        .map(|text| number("maxClientCnxns", text, -int_max, int_max));
    Ok(Start::Positional(Positional {
        port,
        data_dir: data_dir.clone(),
        tick_ms: tick_ms.transpose()?.map(|number| number as u32),
        connections_per_ip_max: connections.transpose()?.map(|number| number.max(0) as u32),
    }))
}

fn number(name: &str, text: &str, min: i64, max: i64) -> Result<i64, Stop> {
    let in_range = text
        .parse()
        .ok()
        .filter(|number| (min..=max).contains(number));
    in_range.ok_or_else(|| {
        wrong(&format!(
            "{name}: For input string: \"{text}\": expected a whole number from {min} to {max}"
        ))
    })
}

fn wrong(what: &str) -> Stop {
    Stop {
        text: format!("Invalid arguments, exiting abnormally\n{what}\n{USAGE}"),
        exit_code: 2,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn parse(line: &str) -> Result<Command, Stop> {
        let words = std::iter::once("ferrokeeper").chain(line.split_whitespace());
        Command::parse(words, "1.2.3 (abc, 2020-02-02)")
    }

    fn started(line: &str) -> Start {
        match parse(line).unwrap() {
            Command::Run { start, .. } => start,
            other => panic!("{line}: {other:?}"),
        }
    }

    fn positional(tick_ms: Option<u32>, connections_per_ip_max: Option<u32>) -> Start {
        let data_dir = "/d".to_owned();
        Start::Positional(Positional {
            port: 2181,
            data_dir,
            tick_ms,
            connections_per_ip_max,
        })
    }

    #[test]
    fn every_form_works_with_and_without_the_word_server() {
        for word in ["", "server "] {
            let started = |rest: &str| started(&format!("{word}{rest}"));
            assert_eq!(started(""), Start::Embedded);
            assert_eq!(started("conf/zoo.cfg"), Start::File("conf/zoo.cfg".into()));
            assert_eq!(started("2181 /d"), positional(None, None));
            assert_eq!(started("2181 /d 2000"), positional(Some(2000), None));
            assert_eq!(started("2181 /d 2000 0"), positional(Some(2000), Some(0)));
            assert_eq!(started("2181 /d 2000 -1"), positional(Some(2000), Some(0)));
        }
    }

    #[test]
    fn definitions_are_accepted_at_any_position() {
        for line in [
            "-Da=1 -Db server z.cfg",
            "server -Da=1 z.cfg -Db",
            "-Da=1 z.cfg -Db",
            "z.cfg -Da=1 -Db",
        ] {
            let Command::Run { start, definitions } = parse(line).unwrap() else {
                panic!("{line}")
            };
            assert_eq!(start, Start::File("z.cfg".into()), "{line}");
            assert_eq!(definitions, ["a=1", "b"], "{line}");
        }
    }

    #[test]
    fn check_names_its_file() {
        let expected = Command::CheckConfig {
            file: "z.cfg".into(),
            definitions: vec!["a=1".into()],
        };
        assert_eq!(parse("config check z.cfg -Da=1"), Ok(expected));
        assert_eq!(parse("config check").unwrap_err().exit_code, 2);
    }

    #[test]
    fn the_client_keeps_its_own_options() {
        let Command::Shell(arguments) = parse("cli -server a:1 create /x -Dy").unwrap() else {
            panic!("no client")
        };
        assert_eq!(arguments.server, "a:1");
        assert_eq!(arguments.command, ["create", "/x", "-Dy"]);
        assert_eq!(parse("cli --help").unwrap_err().exit_code, 0);
        assert_eq!(parse("cli -nonsense").unwrap_err().exit_code, 2);
    }

    #[test]
    fn the_load_generator_keeps_its_own_options() {
        let words = ["get", "--server", "a:1", "-d", "4"];
        let expected = Command::Bench(words.map(OsString::from).to_vec());
        assert_eq!(parse(&format!("bench {}", words.join(" "))), Ok(expected));
        assert_eq!(parse("bench"), Ok(Command::Bench(Vec::new())));
        assert!(parse("--help").unwrap_err().text.contains("bench"));
    }

    #[test]
    fn command_tree_is_valid_and_completions_parse() {
        completed("1.2.3").debug_assert();
        let expected = Command::Completions {
            shell: "bash".to_owned(),
        };
        assert_eq!(parse("completions bash"), Ok(expected));
        assert_eq!(parse("completions csh").unwrap_err().exit_code, 2);
    }

    #[test]
    fn tools_know_their_arguments() {
        for line in [
            "status",
            "status a:1 --output json",
            "backup z.cfg to --full",
            "ensemble recover z.cfg --keep 3,4 --yes",
            "ensemble",
            "ensemble --wait 5m --server a:1 --cacert ca.pem --output json",
            "ensemble leader",
            "ensemble leader --to 2 --server a:1 --auth digest:super:x",
            "restore from --verify",
            "restore from z.cfg --zxid 0x100000007",
            "restore from z.cfg --time 2h",
            "log z.cfg --below /a --session 0x1 --since 1d --zxid 0x1..0x5",
        ] {
            assert!(matches!(parse(line), Ok(Command::Tool { .. })), "{line}");
        }
        for line in [
            "backup",
            "ensemble recover z.cfg --keep all",
            "ensemble --wait 5",
            "ensemble --wait 5m leader",
            "ensemble leader --to=-1",
            "ensemble leader --auth password",
            "restore from",
            "restore from z.cfg --zxid 1 --time 1h",
            "log z.cfg --since yesterday",
            "status --output xml",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code, 2, "{line}");
        }
    }

    #[test]
    fn server_may_be_named_as_for_the_older_tools() {
        let expected = parse("ensemble --server z.cfg").unwrap();
        for line in [
            "ensemble z.cfg",
            "ensemble status z.cfg",
            "ensemble -server z.cfg",
        ] {
            assert_eq!(parse(line).unwrap(), expected, "{line}");
        }
        assert!(
            parse("ensemble leder")
                .unwrap_err()
                .text
                .contains("'leader'")
        );
        assert!(parse("status --server a:1").is_ok());
        assert!(parse("status --server a:1 b:1").is_err());
    }

    #[test]
    fn wrong_counts_and_numbers_print_the_usage_line() {
        for line in [
            "1 2 3 4 5",
            "server 1 2 3 4 5",
            "x /d",
            "65536 /d",
            "2181 /d x",
            "2181 /d 0",
            "2181 /d 1 x",
        ] {
            let stop = parse(line).unwrap_err();
            assert_eq!(stop.exit_code, 2, "{line}");
            assert!(stop.text.ends_with(USAGE), "{line}: {}", stop.text);
        }
        assert_eq!(parse("--nonsense").unwrap_err().exit_code, 2);
    }

    #[test]
    fn misspelled_commands_get_a_suggestion() {
        for (line, meant) in [
            ("statu localhost:2181", "`ferrokeeper status`"),
            ("bakup zoo.cfg to", "`ferrokeeper backup`"),
            ("help statsu", "status"),
            ("help migratoin", "migration"),
        ] {
            let stop = parse(line).unwrap_err();
            assert_eq!(stop.exit_code, 2, "{line}");
            assert!(
                stop.text.ends_with(&format!("did you mean {meant}?")),
                "{}",
                stop.text
            );
        }
        let stop = no_such_command("staus").unwrap();
        assert!(stop.text.contains("`ferrokeeper status`"));
        assert_eq!(no_such_command("zoo.cfg"), None);
        assert_eq!(no_such_command("status.cfg"), None);
        assert_eq!(no_such_command("x"), None);
    }

    #[test]
    fn help_prints_the_pages_that_it_lists() {
        let listed = parse("help").unwrap_err().text;
        assert_eq!(listed, parse("--help").unwrap_err().text);
        for Page { name, .. } in PAGES {
            assert!(listed.contains(name), "{name}");
            let stop = parse(&format!("help {name}")).unwrap_err();
            assert_eq!(stop.exit_code, 0, "{name}");
            assert!(stop.text.starts_with("# "), "{name}");
            let is_command = Arguments::command().find_subcommand(name).is_some();
            assert!(!is_command, "{name}: its help cannot be asked for");
        }
        assert_eq!(parse("help no-page").unwrap_err().exit_code, 2);
        let section = parse("help recovery lost quorum").unwrap_err();
        assert!(section.text.starts_with("## Lost quorum\n"));
        let unknown = parse("help recovery quorum").unwrap_err();
        assert!(unknown.exit_code == 2 && unknown.text.contains("\n  lost-quorum\n"));
        assert_eq!(parse("help ensemble recover").unwrap_err().exit_code, 0);
        assert!(parse("help status").unwrap_err().text.contains("--output"));
    }

    #[test]
    fn help_and_version_are_no_errors() {
        for line in [
            "--help",
            "--version",
            "server --help",
            "config check --help",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code, 0, "{line}");
        }
        assert_eq!(
            parse("--version").unwrap_err().text,
            "ferrokeeper 1.2.3 (abc, 2020-02-02)"
        );
    }
}
