//! Parses the command line into a [`Command`], which `main` executes.
//!
//! Reads neither files nor the environment. Corresponds to the argument handling of Java's
//! `QuorumPeerMain` and `ZooKeeperServerMain`, whose forms `server` accepts.

// The doc comments here are help texts, not Markdown.
#![allow(rustdoc::broken_intra_doc_links, rustdoc::invalid_html_tags)]

use std::ffi::OsString;
use std::path::PathBuf;

use base::time::millis;
use clap::error::{ContextKind, ErrorKind};
use clap::{CommandFactory, Parser, Subcommand, ValueHint};
use client::shell;
use config::Positional;
use tools::Tool;

use crate::help::OVERVIEW;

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

    pub(crate) fn invalid(why: impl ToString) -> Stop {
        let text = why.to_string();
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
    disable_help_subcommand = true,
    override_help = OVERVIEW,
    after_help = "If something is wrong, start with `ferrokeeper help troubleshooting`."
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand, Debug, PartialEq)]
pub(crate) enum Command {
    /// Start a server
    #[command(
        after_help = "Without arguments the server listens on 127.0.0.1:2181, and keeps its data in ./data.\n\n\
        -Dkey=value, anywhere on the command line, sets a Java system property of ZooKeeper, and so do JVMFLAGS and \
        SERVER_JVMFLAGS. The configuration file wins over them."
    )]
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
    /// Check beside a running ZooKeeper whether Ferrokeeper would have given the same responses.
    /// Changes nothing
    Trial(trial::TrialArgs),
    /// Commands for configuration files
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print a script that completes these commands in a shell:
    /// `source <(ferrokeeper completions bash)`
    Completions {
        #[arg(value_parser = ["bash", "fish", "zsh"])]
        shell: String,
    },
    /// Explain a command, a page or section of the handbook, a setting or an alarm
    Help {
        #[arg(value_name = "WORD")]
        words: Vec<String>,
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
    move_commands_first(&mut words);
    if let Some(word) = words.get_mut(1).filter(|word| *word == "version") {
        *word = "--version".into();
    }

    // The shell parses its own arguments.
    if words.get(1).is_some_and(|word| word == "cli") {
        let words = words.split_off(2);
        return Ok((Command::Cli { words }, Vec::new()));
    }

    let values = words.split_off(
        words
            .iter()
            .position(|word| word == "--")
            .unwrap_or(words.len()),
    );
    let definitions = take_definitions(&mut words);
    // The spelling of zkCli.sh.
    for word in words.iter_mut().filter(|word| *word == "-server") {
        *word = "--server".into();
    }

    let parsed = Arguments::try_parse_from(words.into_iter().chain(values));
    let command = parsed.map_err(explain)?.command;
    Ok((
        command.unwrap_or(Command::Help { words: Vec::new() }),
        definitions,
    ))
}

/// Lets options stand before the words of their command. Clap's global options would be accepted by
/// all commands, also by those that have no use for them.
fn move_commands_first(words: &mut [OsString]) {
    let root = Arguments::command();
    let mut command = &root;
    let mut moved = 0;
    let mut at = 1;
    while let Some(word) = words.get(at).and_then(|word| word.to_str()) {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            moved += 1;
            words[moved..=at].rotate_right(1);
        } else if !word.starts_with('-') || word == "--" {
            break;
        } else if takes_value(command, word.trim_start_matches('-')) {
            at += 1;
        }
        at += 1;
    }
}

/// Whether this is an option with a value, of the command or of any subcommand.
fn takes_value(command: &clap::Command, name: &str) -> bool {
    let is_named = |option: &clap::Arg| {
        option.get_long() == Some(name)
            || option
                .get_short()
                .is_some_and(|short| name.chars().eq([short]))
    };

    command
        .get_arguments()
        .any(|option| is_named(option) && option.get_action().takes_values())
        || command
            .get_subcommands()
            .any(|subcommand| takes_value(subcommand, name))
}

fn explain(error: clap::Error) -> Stop {
    match error.get(ContextKind::InvalidSubcommand) {
        Some(word) if error.kind() == ErrorKind::InvalidSubcommand => {
            Stop::invalid(no_such_command(&word.to_string()))
        }
        _ => Stop {
            text: error.to_string().trim_end().to_owned(),
            exit_code: if error.use_stderr() { 2 } else { 0 },
        },
    }
}

/// The commands that do what this word means in a shell or in zkCli.sh.
fn counterparts(word: &str) -> &'static [&'static str] {
    match word {
        "cp" | "copy" => &["tree dump", "tree load"],
        "mv" | "move" | "rename" => &["tree dump", "tree load", "rm"],
        "deleteall" | "rmr" => &["rm"],
        _ => &[],
    }
}

/// Suggests the word's counterparts, or the commands whose name or summary has the word, or one
/// with a similar name.
fn no_such_command(word: &str) -> String {
    let is_server_argument = word.contains(['.', '/', ':']) || word.parse::<u16>().is_ok();
    if is_server_argument {
        return format!(
            "{word} is not a command. `ferrokeeper server {word}` starts a server, and `--server {word}` names a running one."
        );
    }

    let all = commands();
    let summary = |command: &clap::Command| command.get_about().unwrap_or_default().to_string();
    let mentions = |(path, command): &&(String, clap::Command)| {
        let text = format!("{path} {}", summary(command));
        text.split([' ', ',', '.', ':'])
            .any(|known| known.eq_ignore_ascii_case(word))
    };

    let by_path = |path: &&str| all.iter().find(|(known, _)| known == path);
    let mut meant = Vec::from_iter(counterparts(word).iter().filter_map(by_path));
    if meant.is_empty() {
        meant.extend(all.iter().filter(mentions));
    }
    let of_client = shell::commands().find(|(name, _)| *name == word);
    if meant.is_empty() && of_client.is_none() {
        let name =
            shell::arguments::similar(word, all.iter().map(|(_, command)| command.get_name()));
        meant.extend(
            all.iter()
                .find(|(_, command)| Some(command.get_name()) == name),
        );
    }

    let mut text = format!("{word} is not a command. `ferrokeeper help` lists the commands.");
    if !meant.is_empty() || of_client.is_some() {
        text += " Did you mean:";
    }
    for (path, command) in meant {
        text += &format!("\n  ferrokeeper {path}\n      {}", summary(command));
    }
    if let Some((name, _)) = of_client {
        text += &format!("\n  ferrokeeper cli {name}\n      Run this command of zkCli.sh");
    }
    text
}

/// All visible commands with their words, such as `ensemble drain`. Subcommands come last.
pub(crate) fn commands() -> Vec<(String, clap::Command)> {
    let mut root = Arguments::command();
    root.build();

    let top = || {
        root.get_subcommands()
            .filter(|command| !command.is_hide_set())
    };
    let nested = top().flat_map(clap::Command::get_subcommands);
    let with_words = |command: &clap::Command| {
        let words = command.get_bin_name().unwrap_or_default();
        (
            words.trim_start_matches("ferrokeeper ").to_owned(),
            command.clone(),
        )
    };
    top().chain(nested).map(with_words).collect()
}

/// Returns the script that completes the commands in a shell.
pub(crate) fn completion_script(shell: clap_complete::Shell) -> String {
    /// Where the function for Bash has found the command. The other shells' scripts have no such
    /// line.
    const DISPATCH: &str = r#"case "${cmd}" in"#;
    /// Bash offers local files wherever nothing else matches, and the generator has no hint against
    /// that for operands.
    const NO_FILES: &str = r#"case "${cmd},${prev}" in
        *[\<\>] | *,-f | *,-file | *,--cacert | *,--cert | *,--key) ;;
        *_ls,* | *_get,* | *_set,* | *_create,* | *_rm,* | *_stat,* | *_watch,* | *_lock,* | \
        *_du,* | *_find,* | *_dump,* | *_cli_* | *,--to | *,--path | *,--below)
            compopt +o default +o bashdefault 2> /dev/null ;;
    esac"#;

    let mut script = Vec::new();
    clap_complete::generate(shell, &mut completed(), "ferrokeeper", &mut script);
    String::from_utf8_lossy(&script).replace(DISPATCH, &format!("{NO_FILES}\n\n    {DISPATCH}"))
}

/// The command tree for shell completion, including the client's commands.
fn completed() -> clap::Command {
    let of_client = shell::commands().map(|(name, _)| clap::Command::new(name));
    // The generator offers hidden options too.
    let without_hidden = |dev: clap::Command| {
        clap::Command::new("dev")
            .about(dev.get_about().cloned().unwrap_or_default())
            .args(dev.get_arguments().filter(|option| !option.is_hide_set()))
    };
    with_znode_hints(Arguments::command())
        .mut_subcommand("cli", |client| client.subcommands(of_client))
        .mut_subcommand("dev", without_hidden)
}

/// Marks the arguments that name a znode, so that no local files are offered for them.
fn with_znode_hints(command: clap::Command) -> clap::Command {
    let hinted = |argument: clap::Arg| match argument.get_value_names() {
        Some([name]) if name == "PATH" || name == "BELOW" => argument.value_hint(ValueHint::Other),
        _ => argument,
    };
    command.mut_args(hinted).mut_subcommands(with_znode_hints)
}

/// The client has the options of zkCli.sh, which clap cannot parse.
pub(crate) fn shell_arguments(words: &[OsString]) -> Result<shell::arguments::Arguments, Stop> {
    if matches!(words, [first, ..] if first == "--help" || first == "-h") {
        return Err(Stop::help(shell::arguments::USAGE.to_owned()));
    }
    let words = words.iter().map(|word| word.to_string_lossy().into_owned());
    shell::arguments::Arguments::parse(words).map_err(Stop::invalid)
}

/// Extracts `-Dkey=value` before clap parses the arguments. As on a java command line, definitions
/// may appear anywhere.
fn take_definitions(words: &mut Vec<OsString>) -> Vec<String> {
    let definition = |word: &OsString| {
        let text = word.to_str()?.strip_prefix("-D")?;
        (!text.is_empty()).then(|| text.to_owned())
    };
    let definitions = words.iter().filter_map(definition).collect();
    words.retain(|word| definition(word).is_none());
    definitions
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

    let port = number("port", port, 0, 65535)?;
    let optional = |at: usize, name, min| {
        let parse = |text: &String| number(name, text, min, i32::MAX);
        rest.get(at).map(parse).transpose()
    };
    Ok(Start::Positional(Positional {
        port: port as u16,
        data_dir: data_dir.clone(),
        tick: optional(0, "tickTime", 1)?.map(millis),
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
    use std::assert_matches;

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

    fn positional(tick: Option<u32>, connections_per_ip_max: Option<u32>) -> Start {
        let data_dir = "/d".to_owned();
        Start::Positional(Positional {
            port: 2181,
            data_dir,
            tick: tick.map(millis),
            connections_per_ip_max,
        })
    }

    #[test]
    fn server_takes_the_forms_of_java() {
        let started = |rest: &str| started(&format!("server {rest}"));
        assert_eq!(started(""), Start::Embedded);
        assert_eq!(started("conf/zoo.cfg"), Start::File("conf/zoo.cfg".into()));
        assert_eq!(started("2181 /d"), positional(None, None));
        assert_eq!(started("2181 /d 2000"), positional(Some(2000), None));
        assert_eq!(started("2181 /d 2000 0"), positional(Some(2000), Some(0)));
        assert_eq!(started("2181 /d 2000 -1"), positional(Some(2000), Some(0)));
    }

    #[test]
    fn definitions_are_accepted_at_any_position() {
        for line in [
            "-Da=1 -Db server z.cfg",
            "server -Da=1 z.cfg -Db",
            "server z.cfg -Da=1 -Db",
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
            "ensemble",
            "ensemble --wait 5m --server a:1 --cacert ca.pem --output json",
            "ensemble move-leader",
            "ensemble move-leader --to 2 --server a:1 --auth digest:super:x",
            "restore from --verify",
            "restore from z.cfg --zxid 0x100000007",
            "restore from z.cfg --time 2h",
            "history z.cfg --below /a --session 0x1 --since 1d --zxid 0x1..0x5",
        ] {
            assert_matches!(parse(line), Ok(Command::Tool { .. }), "{line}");
        }
        for line in [
            "backup",
            "recover z.cfg --empty --quarantine damaged",
            "ensemble recover z.cfg --voters all",
            "ensemble --wait 5",
            "--server a:1 digest",
            "log-level debug",
            "rm -r /a --if-version 1",
            "create /a --acl world:anyone:x",
            "ensemble --wait 5m move-leader",
            "ensemble move-leader --to=-1",
            "ensemble move-leader --auth password",
            "restore from",
            "restore from z.cfg --zxid 1 --time 1h",
            "restore from z.cfg --zxid 1 --before 2",
            "tree dump --before 2 --time 1h",
            "history z.cfg --since yesterday",
            "status --output xml",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code, 2, "{line}");
        }
    }

    #[test]
    fn options_stand_anywhere() {
        let expected = parse("ensemble drain 2 --server ls --undo --output json").unwrap();
        for line in [
            "--server ls --undo --output json ensemble drain 2",
            "--output=json ensemble --undo -server ls drain 2",
        ] {
            assert_eq!(parse(line).unwrap(), expected, "{line}");
        }
        assert_eq!(parse("-r rm /a").unwrap(), parse("rm /a -r").unwrap());
        assert_eq!(
            parse("--server a:1 cli ls /"),
            parse("cli --server a:1 ls /")
        );
        assert!(with_definitions("set /a -- -Dvalue").unwrap().1.is_empty());
    }

    #[test]
    fn an_option_has_the_same_type_in_all_commands() {
        let mut types = std::collections::HashMap::new();
        for (path, command) in commands() {
            for option in command.get_arguments() {
                // What these three select or lead to depends on the command.
                let Some(name) = option
                    .get_long()
                    .filter(|name| !["sort", "to", "zxid"].contains(name))
                else {
                    continue;
                };
                let own = option.get_value_parser().type_id();
                assert_eq!(
                    *types.entry(name.to_owned()).or_insert(own),
                    own,
                    "{path} --{name}"
                );
            }
        }
    }

    #[test]
    fn until_comes_with_since() {
        for (path, command) in commands() {
            let options = Vec::from_iter(command.get_arguments().filter_map(clap::Arg::get_long));
            assert!(
                options.contains(&"since") || !options.contains(&"until"),
                "{path}"
            );
        }
    }

    #[test]
    fn wrong_counts_and_numbers_print_the_usage_line() {
        for line in [
            "server 1 2 3 4 5",
            "server x /d",
            "server 65536 /d",
            "server 2181 /d x",
            "server 2181 /d 0",
            "server 2181 /d 1 x",
        ] {
            let stop = parse(line).unwrap_err();
            assert_eq!(stop.exit_code, 2, "{line}");
            assert!(stop.text.ends_with(USAGE), "{line}: {}", stop.text);
        }
        assert_eq!(parse("--nonsense").unwrap_err().exit_code, 2);
    }

    #[test]
    fn unknown_commands_get_a_suggestion() {
        for (line, meant) in [
            ("bakup zoo.cfg to", "ferrokeeper backup\n"),
            ("health", "ferrokeeper ensemble\n"),
            ("delete /a", "ferrokeeper rm\n"),
            ("log zoo.cfg", "ferrokeeper history\n"),
            ("drain 2", "ferrokeeper ensemble drain\n"),
            ("ensemble leader", "ferrokeeper ensemble move-leader\n"),
            ("ensemble move-leder", "ferrokeeper ensemble move-leader\n"),
            ("zoo.cfg", "`ferrokeeper server zoo.cfg`"),
            ("2181 /d", "`ferrokeeper server 2181`"),
        ] {
            let stop = parse(line).unwrap_err();
            assert!(stop.exit_code == 2 && stop.text.contains(meant), "{stop:?}");
        }
    }

    #[test]
    fn words_of_shells_get_their_counterparts_and_nothing_else() {
        let suggested = |word| {
            let text = no_such_command(word);
            let lines = text
                .lines()
                .filter_map(|line| line.strip_prefix("  ferrokeeper "));
            Vec::from_iter(lines.map(str::to_owned))
        };
        assert_eq!(suggested("cp"), ["tree dump", "tree load"]);
        assert_eq!(suggested("mv"), ["tree dump", "tree load", "rm"]);
        assert_eq!(suggested("rmr"), ["rm"]);
        for word in ["cd", "pwd", "mkfs"] {
            assert_eq!(suggested(word), [""; 0], "{word}");
        }
        assert_eq!(suggested("deleteall"), ["rm", "cli deleteall"]);
        for (name, _) in shell::commands() {
            assert!(suggested(name).contains(&format!("cli {name}")));
        }
    }

    #[test]
    fn without_a_command_there_is_help() {
        assert_eq!(parse(""), parse("help"));
        assert_eq!(parse("--help").unwrap_err().text, OVERVIEW);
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
