//! Parses the command line into a [`Command`], which `main` executes.
//!
//! Reads neither files nor the environment. Corresponds to the argument handling of Java's `QuorumPeerMain` and
//! `ZooKeeperServerMain`, and accepts all of their forms.

// The doc comments here are help texts, not Markdown.
#![allow(rustdoc::broken_intra_doc_links, rustdoc::invalid_html_tags)]

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use clap::{CommandFactory, Parser, Subcommand, ValueHint};
use client::shell;
use config::Positional;
use tools::Tool;

use crate::handbook::{PAGES, Page};

/// The source of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Start {
    File(PathBuf),
    Positional(Positional),
    Embedded,
}

/// Tells `main` to print `text` and exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stop {
    pub text: String,
    /// 0 for `--help` and `--version` (stdout), 2 for invalid arguments (stderr).
    pub exit_code: u8,
}

impl Stop {
    fn help(text: String) -> Stop {
        Stop { text, exit_code: 0 }
    }

    pub(crate) fn invalid(text: String) -> Stop {
        Stop { text, exit_code: 2 }
    }
}

/// The usage line of the Java server, which scripts may match.
pub(crate) const USAGE: &str =
    "Usage: ZooKeeperServerMain configfile | port datadir [ticktime] [maxcnxns]";

/// A server for ZooKeeper clients.
#[derive(Parser)]
#[command(
    name = "ferrokeeper",
    version = crate::VERSION,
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
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// [zoo.cfg], or <port> <dataDir> [tickTime] [maxClientCnxns]
    #[arg(value_name = "CONFIG", allow_negative_numbers = true, value_hint = ValueHint::FilePath)]
    server: Vec<String>,
}

#[derive(Subcommand, Debug, PartialEq)]
pub(crate) enum Command {
    /// Run the server. This is the default command
    Server {
        /// [zoo.cfg], or <port> <dataDir> [tickTime] [maxClientCnxns]
        #[arg(value_name = "CONFIG", allow_negative_numbers = true, value_hint = ValueHint::FilePath)]
        server: Vec<String>,
    },
    /// A client with the commands of zkCli.sh: see `cli --help`
    Cli {
        #[arg(skip)]
        words: Vec<OsString>,
    },
    #[command(flatten)]
    Tool(Tool),
    /// Commands for configuration files
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print a script that completes these commands in a shell: `source <(ferrokeeper completions bash)`
    Completions {
        #[arg(value_parser = ["bash", "fish", "zsh"])]
        shell: String,
    },
    /// Write the manual's pages, for packages
    #[command(hide = true)]
    Manual { to: PathBuf },
}

#[derive(Subcommand, Debug, PartialEq, Eq)]
pub(crate) enum ConfigCommand {
    /// Check a configuration file: show what is wrong, and which settings have no effect
    Check {
        /// The configuration file
        file: PathBuf,
    },
}

/// `words` starts with the program name. Also returns the `key=value` of every `-D`, in order.
pub(crate) fn parse(mut words: Vec<OsString>) -> Result<(Command, Vec<String>), Stop> {
    let rest = words.get(2..).unwrap_or_default().to_vec();
    match (words.get(1).and_then(|word| word.to_str()), &rest[..]) {
        // The shell parses its own arguments.
        (Some("cli"), _) => return Ok((Command::Cli { words: rest }, Vec::new())),
        (Some("help"), [page, section @ ..]) => {
            if let Some(stop) = handbook_command(&page.to_string_lossy(), section) {
                return Err(stop);
            }
        }
        _ => {}
    }
    let definitions = take_definitions(&mut words);
    let parsed = Arguments::try_parse_from(with_server_option(words));
    let Arguments { command, server } = parsed.map_err(|error| Stop {
        text: error.to_string().trim_end().to_owned(),
        exit_code: if error.use_stderr() { 2 } else { 0 },
    })?;
    Ok((command.unwrap_or(Command::Server { server }), definitions))
}

/// The command tree for shell completion, including the client's commands.
pub(crate) fn completed() -> clap::Command {
    let of_client = shell::commands().map(|(name, _)| clap::Command::new(name));
    Arguments::command().mut_subcommand("cli", |client| client.subcommands(of_client))
}

/// `None` if `name` is not meant to be a page of the handbook.
fn handbook_command(name: &str, section: &[OsString]) -> Option<Stop> {
    let Some(page) = Page::find(name) else {
        let meant = misspelled(name, PAGES.iter().map(|page| clap::Command::new(page.name)))?;
        let text = format!("there is no help on {name}: did you mean {meant}?");
        return Some(Stop::invalid(text));
    };
    let section = section.join(OsStr::new(" "));
    let section = section.to_string_lossy();
    Some(match page.section(&section) {
        _ if section.is_empty() => Stop::help(page.text()),
        Some(text) => Stop::help(text),
        None => Stop::invalid(format!(
            "the page {name} has no section {section}. The sections are:\n  {}",
            page.anchors().join("\n  ")
        )),
    })
}

/// The client has the options of zkCli.sh, which clap cannot parse.
pub(crate) fn shell_arguments(words: &[OsString]) -> Result<shell::arguments::Arguments, Stop> {
    if matches!(words, [first, ..] if first == "--help" || first == "-h") {
        return Err(Stop::help(shell::arguments::USAGE.to_owned()));
    }
    let words = words.iter().map(|word| word.to_string_lossy().into_owned());
    shell::arguments::Arguments::parse(words).map_err(Stop::invalid)
}

/// Extracts `-Dkey=value` before clap parses the arguments. As on a java command line, definitions may appear anywhere.
fn take_definitions(words: &mut Vec<OsString>) -> Vec<String> {
    let definition = |word: &OsString| {
        let text = word.to_str()?.strip_prefix("-D")?;
        (!text.is_empty()).then(|| text.to_owned())
    };
    let definitions = words.iter().filter_map(definition).collect();
    words.retain(|word| definition(word).is_none());
    definitions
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
pub(crate) fn no_such_command(word: &str) -> Option<Stop> {
    // Two-letter words are similar to too many commands.
    let looks_like_one = word.len() > 2 && !word.contains(['.', '/']);
    let meant = misspelled(word, []).filter(|_| looks_like_one)?;
    Some(Stop::invalid(format!(
        "{word} is neither a command nor a configuration file: did you mean `ferrokeeper {meant}`?"
    )))
}

pub(crate) fn start(arguments: &[String]) -> Result<Start, Stop> {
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
    let optional = |at: usize, name, min| {
        let parse = |text: &String| number(name, text, min, i32::MAX);
        rest.get(at).map(parse).transpose()
    };
    Ok(Start::Positional(Positional {
        port: port as u16,
        data_dir: data_dir.clone(),
        tick_ms: optional(0, "tickTime", 1)?,
        // In Java every negative number means "no limit".
        connections_per_ip_max: optional(1, "maxClientCnxns", -i32::MAX)?,
    }))
}

/// A negative number counts as 0.
fn number(name: &str, text: &str, min: i32, max: i32) -> Result<u32, Stop> {
    match text.parse::<i32>() {
        Ok(number) if (min..=max).contains(&number) => Ok(number.max(0) as u32),
        _ => Err(wrong(&format!(
            "{name}: For input string: \"{text}\": expected a whole number from {min} to {max}"
        ))),
    }
}

fn wrong(what: &str) -> Stop {
    let text = format!("Invalid arguments, exiting abnormally\n{what}\n{USAGE}");
    Stop::invalid(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn with_definitions(line: &str) -> Result<(Command, Vec<String>), Stop> {
        let words = std::iter::once("ferrokeeper").chain(line.split_whitespace());
        super::parse(words.map(OsString::from).collect())
    }

    /// Also checks the arguments of the server and of the client, as `main` does.
    fn parse(line: &str) -> Result<Command, Stop> {
        let (command, _) = with_definitions(line)?;
        match &command {
            Command::Server { server } => drop(start(server)?),
            Command::Cli { words } => drop(shell_arguments(words)?),
            _ => {}
        }
        Ok(command)
    }

    fn started(line: &str) -> Start {
        match parse(line).unwrap() {
            Command::Server { server } => start(&server).unwrap(),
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
            let (_, definitions) = with_definitions(line).unwrap();
            assert_eq!(started(line), Start::File("z.cfg".into()), "{line}");
            assert_eq!(definitions, ["a=1", "b"], "{line}");
        }
    }

    #[test]
    fn check_names_its_file() {
        let expected = Command::Config(ConfigCommand::Check {
            file: "z.cfg".into(),
        });
        assert_eq!(
            with_definitions("config check z.cfg -Da=1"),
            Ok((expected, vec!["a=1".into()]))
        );
        assert_eq!(parse("config check").unwrap_err().exit_code, 2);
    }

    #[test]
    fn the_client_keeps_its_own_options() {
        let Command::Cli { words } = parse("cli -server a:1 create /x -Dy").unwrap() else {
            panic!("no client")
        };
        let arguments = shell_arguments(&words).unwrap();
        assert_eq!(arguments.connection, ["--server=a:1"]);
        assert_eq!(arguments.command, ["create", "/x", "-Dy"]);
        assert_eq!(parse("cli --help").unwrap_err().exit_code, 0);
        assert_eq!(parse("cli -nonsense").unwrap_err().exit_code, 2);
    }

    #[test]
    fn command_tree_is_valid_and_completions_parse() {
        completed().debug_assert();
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
            "bench get --server a:1 -d 4 --tls",
            "status a:1 --output json",
            "backup z.cfg to --full",
            "ensemble recover z.cfg --voters 3,4 --yes",
            "recover z.cfg --empty --yes",
            "recover z.cfg --quarantine damaged --dry-run",
            "export z.cfg to",
            "ensemble",
            "ensemble --wait 5m --server a:1 --cacert ca.pem --output json",
            "ensemble move-leader",
            "ensemble move-leader --to 2 --server a:1 --auth digest:super:x",
            "restore from --verify",
            "restore from z.cfg --zxid 0x100000007",
            "restore from z.cfg --time 2h",
            "history z.cfg --below /a --session 0x1 --since 1d --zxid 0x1..0x5",
        ] {
            assert!(matches!(parse(line), Ok(Command::Tool { .. })), "{line}");
        }
        for line in [
            "backup",
            "export z.cfg",
            "recover z.cfg --empty --quarantine damaged",
            "ensemble recover z.cfg --voters all",
            "ensemble --wait 5",
            "ensemble --wait 5m move-leader",
            "ensemble move-leader --to=-1",
            "ensemble move-leader --auth password",
            "restore from",
            "restore from z.cfg --zxid 1 --time 1h",
            "history z.cfg --since yesterday",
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
            parse("ensemble move-leder")
                .unwrap_err()
                .text
                .contains("'move-leader'")
        );
        assert!(parse("status --server a:1").is_ok());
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
            format!("ferrokeeper {}", crate::VERSION)
        );
    }
}
