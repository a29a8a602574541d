#![doc = include_str!("../../ARCHITECTURE.md")]
// The entry point: reads the arguments and the configuration, sets up logging, and runs the server.

mod cli;
mod help;
mod java;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::CommandFactory;
use cli::{Command, ConfigCommand, Start, Stop};
use client::shell;
use client::tls::Properties;
use config::{Config, Invalid, SystemProperties};
use server::ServerError;
use telemetry::logging;
use telemetry::logging::LogFormat;

platform::install_allocator!();

/// `docker/compile` adds the commit and date. Defined here because this file recompiles in seconds,
/// unlike the library.
const VERSION: &str = match option_env!("FERROKEEPER_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

/// The Java server's exit codes, which scripts rely on.
const UNEXPECTED: u8 = 1;
const INVALID: u8 = 2;
const ADMIN_SERVER: u8 = 4;

fn main() -> ExitCode {
    std::panic::set_hook(Box::new(abort_on_panic));
    platform::allocator::use_huge_pages();
    unset_empty_variables();

    if java::is_called() {
        return java::main();
    }

    let words = Vec::from_iter(std::env::args_os());
    match &words[..] {
        // Bypasses clap, so that neither the help nor the completions offer this, and a container's
        // command stays as it is.
        [_, command, script @ ..] if command == "image" => image::run(script),
        _ => execute(words).unwrap_or_else(print_stop),
    }
}

/// Templates often define a variable as empty, which clap would reject as a file name.
#[expect(unsafe_code, reason = "only `main` knows that no other thread runs")]
fn unset_empty_variables() {
    for (name, value) in std::env::vars_os() {
        if value.is_empty() && name.as_encoded_bytes().starts_with(b"FERROKEEPER_") {
            // SAFETY: no other thread has started yet.
            unsafe { std::env::remove_var(name) };
        }
    }
}

fn execute(words: Vec<OsString>) -> Result<ExitCode, Stop> {
    let (command, definitions) = cli::parse(words)?;
    let properties = SystemProperties::new(variable, definitions.iter().map(String::as_str));

    Ok(match command {
        Command::Server { server } => {
            let properties = properties.reporting_dropped(variable);
            run(&cli::start(&server)?, &properties, false)
        }
        Command::Config(ConfigCommand::Check { file }) => {
            let properties = properties.reporting_dropped(variable);
            let report = config::report::check(&file, &properties, server::config_check::run);
            let _ = write!(io::stdout(), "{}", report.text);
            ExitCode::from(if report.is_valid { 0 } else { INVALID })
        }
        Command::Tool(tool) => {
            begin_logging("warn");
            let client = client_properties(&definitions, None).map_err(Stop::invalid)?;
            tools::run(&tool, &properties, &client)
        }
        Command::Trial(arguments) => tools::exit(trial::run(&arguments, &properties)),
        Command::Cli { words } => run_shell(cli::shell_arguments(&words)?, false),
        Command::Completions { shell } => {
            let script = cli::completion_script(shell.parse().map_err(Stop::invalid)?);
            let _ = io::stdout().write_all(script.as_bytes());
            ExitCode::SUCCESS
        }
        Command::Help { words } => {
            help::show(&help::find(&words, help::width())?);
            ExitCode::SUCCESS
        }
        Command::Manual { to } => {
            clap_mangen::generate_to(cli::Arguments::command(), &to).map_err(|e| Stop {
                text: format!("{}: {e}", to.display()),
                exit_code: UNEXPECTED,
            })?;
            ExitCode::SUCCESS
        }
    })
}

fn print_stop(Stop { text, exit_code }: Stop) -> ExitCode {
    if exit_code == 0 {
        help::show(&help::wrapped(&text, help::width()));
    } else {
        // The reader may close the pipe early.
        let _ = writeln!(io::stderr(), "{text}");
    }
    ExitCode::from(exit_code)
}

fn run_shell(arguments: shell::arguments::Arguments, as_java: bool) -> ExitCode {
    let file = arguments.client_configuration.as_deref();
    let server = &SystemProperties::new(variable, arguments.definitions.iter().map(String::as_str));
    let done = client_properties(&arguments.definitions, file).and_then(|ref client| {
        let environment = tools::Environment { server, client };
        tools::online::cli::run(arguments, &environment, as_java).map_err(|e| e.to_string())
    });
    done.unwrap_or_else(|why| print_stop(Stop::invalid(why)))
}

/// Aborts the process on a panic, which is a bug in a stage that other stages wait for. All
/// acknowledged transactions are on disk, so a restart recovers a known state.
fn abort_on_panic(panic: &std::panic::PanicHookInfo<'_>) {
    // The message comes first, because reading the line tables takes time and memory.
    eprintln!("ferrokeeper is aborting, this is a bug: {panic}");
    eprintln!("{}", std::backtrace::Backtrace::force_capture());
    tracing::error!("stopping: {panic}");
    logging::flush();
    std::process::abort();
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// The Java client's system properties, keyed without the `zookeeper.` prefix. `file` takes
/// precedence.
fn client_properties(own: &[String], file: Option<&Path>) -> Result<Properties, String> {
    let flags = ["JVMFLAGS", "CLIENT_JVMFLAGS"].map(variable).join(" ");
    let mut pairs: Vec<(String, String)> = flags
        .split_whitespace()
        .filter_map(|flag| flag.strip_prefix("-D"))
        .chain(own.iter().map(String::as_str))
        .filter_map(|definition| definition.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();

    if let Some(file) = file {
        let shown = file.display();
        let bytes = std::fs::read(file).map_err(|e| format!("{shown}: {e}"))?;
        let entries = config::properties::parse(&bytes).map_err(|e| format!("{shown}: {e}"))?;
        pairs.extend(entries.into_iter().map(|entry| (entry.key, entry.value)));
    }

    let named = |(key, value): (String, String)| {
        let name = key.trim_prefix("zookeeper.").to_owned();
        (name, value)
    };
    Ok(pairs.into_iter().map(named).collect())
}

fn begin_logging(level: &str) {
    let format = LogFormat::parse(&variable("FERROKEEPER_LOG_FORMAT"));
    logging::begin(level, format.unwrap_or(LogFormat::Text));
}

fn run(start: &Start, properties: &SystemProperties, replaces_java: bool) -> ExitCode {
    begin_logging("info");

    let loaded = match start {
        Start::File(path) => Config::load(path, properties),
        Start::Positional(arguments) => Config::positional(arguments, properties),
        Start::Embedded => Config::embedded(properties),
    };
    let (config, findings) = match loaded {
        Ok(loaded) => loaded,
        Err(invalid) => return ExitCode::from(refuse(&invalid)),
    };

    if let Some(id) = config.member_id() {
        logging::set_my_id(id);
    }
    tracing::info!("starting Ferrokeeper {VERSION}");
    findings.iter().for_each(server::findings::log);
    if replaces_java {
        java::warn_of_differences(&config);
    }

    server::run(&config, properties, explain)
}

/// Prints why the server cannot start, and returns the exit code.
fn explain(error: ServerError) -> u8 {
    let (what, code) = match &error {
        ServerError::Config(why) => return refuse(&config::ConfigError::general(why).into()),
        ServerError::Storage(error) => ("Unable to access datadir", error.exit_code() as u8),
        ServerError::Admin(server::OpenError::Admin { .. }) => {
            ("Unable to start AdminServer", ADMIN_SERVER)
        }
        _ => ("Unexpected exception", UNEXPECTED),
    };
    report_fatal(what, &format!("{error}{}", error.advice()));
    code
}

/// Prints the errors, and also the warnings about specific lines, because one of them may be the
/// cause.
fn refuse(invalid: &Invalid) -> u8 {
    let warnings = invalid
        .findings
        .iter()
        .filter(|found| found.warns_of_line());
    warnings.for_each(server::findings::log);
    report_fatal("Invalid config", &invalid.to_string());
    INVALID
}

/// Reports a fatal startup error: as plain text on a terminal, otherwise as log lines.
fn report_fatal(what: &str, why: &str) {
    let first = format!("{what}, exiting abnormally");
    if io::stderr().is_terminal() {
        logging::flush();
        eprintln!("{first}\n{why}");
    } else {
        why.lines()
            .for_each(|why| tracing::error!("{first}: {why}"));
    }
}
