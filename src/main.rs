#![doc = include_str!("ARCHITECTURE.md")]
// The entry point: reads the arguments and the configuration, sets up logging, and runs the server.

mod cli;
mod handbook;
mod java;

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;

use base::logging::{self, LogFormat};
use cli::{Command, Start};
use client::shell;
use client::tls::Properties;
use config::{Config, Invalid, Level, Notice, SystemProperties};
use server::ServerError;
use tools::migrate::switch;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The heap consists of 64 MiB arenas. All but the first use huge pages where available, because a large tree is
/// accessed randomly and with small pages address translation dominates. The first arena uses small pages and is
/// committed on demand, because 8 MB would be a lot for an idle server.
///
/// mimalloc reads its options and creates the first arena at the first allocation, which happens before `main`.
#[used]
#[unsafe(link_section = ".init_array")]
static LEAN_HEAP: extern "C" fn() = {
    extern "C" fn lean_heap() {
        // SAFETY: no other thread runs before `main`, and all strings are NUL-terminated. Variables that are already
        // set are not overwritten.
        unsafe {
            libc::setenv(c"MIMALLOC_ARENA_EAGER_COMMIT".as_ptr(), c"0".as_ptr(), 0);
            libc::setenv(c"MIMALLOC_ARENA_RESERVE".as_ptr(), c"64MiB".as_ptr(), 0);
        }
    }
    lean_heap
};

/// Makes mimalloc commit new arenas eagerly, and therefore request huge pages for them.
fn huge_pages_from_now_on() {
    const ARENA_EAGER_COMMIT: libc::c_int = 4;
    unsafe extern "C" {
        fn mi_option_set(option: libc::c_int, value: libc::c_long);
    }
    // SAFETY: the call only sets an integer option, and is part of the linked allocator's stable API.
    unsafe { mi_option_set(ARENA_EAGER_COMMIT, 1) };
}

/// `docker/release` adds the commit and date. Defined here because this file recompiles in seconds, unlike the library.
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
    huge_pages_from_now_on();
    if java::is_called() {
        return java::main();
    }
    match Command::parse(std::env::args_os(), VERSION) {
        Ok(Command::Run { start, definitions }) => {
            run(&start, &server_properties(&definitions), false)
        }
        Ok(Command::CheckConfig { file, definitions }) => {
            let report = config::report::check(
                &file,
                &server_properties(&definitions),
                server::files::check,
            );
            let _ = write!(io::stdout(), "{}", report.text);
            if report.is_valid {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(INVALID)
            }
        }
        Ok(Command::Tool { tool, definitions }) => {
            begin_logging("warn");
            match client_properties(&definitions, None) {
                Ok(client) => tools::run(&tool, &properties(&definitions), &client),
                Err(why) => {
                    eprintln!("{why}");
                    ExitCode::from(INVALID)
                }
            }
        }
        Ok(Command::Shell(arguments)) => run_shell(arguments),
        Ok(Command::Bench(arguments)) => ferrokeeper_bench::run("ferrokeeper bench", arguments),
        Ok(Command::Completions { shell }) => {
            let mut script = Vec::new();
            if let Ok(shell) = shell.parse::<clap_complete::Shell>() {
                let mut program = cli::completed(VERSION);
                clap_complete::generate(shell, &mut program, "ferrokeeper", &mut script);
            }
            let _ = io::stdout().write_all(&script);
            ExitCode::SUCCESS
        }
        Ok(Command::Manual { to }) => {
            match clap_mangen::generate_to(cli::described(VERSION), &to) {
                Ok(()) => ExitCode::SUCCESS,
                Err(e) => {
                    eprintln!("{}: {e}", to.display());
                    ExitCode::from(UNEXPECTED)
                }
            }
        }
        Err(stop) if stop.exit_code == 0 => {
            // The reader may close the pipe early.
            let _ = writeln!(io::stdout(), "{}", stop.text);
            ExitCode::SUCCESS
        }
        Err(stop) => {
            eprintln!("{}", stop.text);
            ExitCode::from(stop.exit_code)
        }
    }
}

fn run_shell(arguments: shell::arguments::Arguments) -> ExitCode {
    match client_properties(
        &arguments.definitions,
        arguments.client_configuration.as_deref(),
    ) {
        Ok(properties) => shell::run(arguments, &properties),
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(INVALID)
        }
    }
}

/// Aborts the process on a panic, which is a bug in a stage that other stages wait for. All acknowledged transactions
/// are on disk, so a restart recovers a known state.
fn abort_on_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let trace = std::backtrace::Backtrace::force_capture();
    eprintln!("ferrokeeper is aborting, this is a bug: {panic}\n{trace}");
    tracing::error!("stopping: {panic}");
    std::process::abort();
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

fn properties(definitions: &[String]) -> SystemProperties {
    SystemProperties::new(variable, definitions.iter().map(String::as_str))
}

fn server_properties(definitions: &[String]) -> SystemProperties {
    properties(definitions).reporting_dropped(variable)
}

/// The Java client's system properties, keyed without the `zookeeper.` prefix. `file` takes precedence.
fn client_properties(own: &[String], file: Option<&Path>) -> Result<Properties, String> {
    let (client, jvm) = (variable("CLIENT_JVMFLAGS"), variable("JVMFLAGS"));
    let from_flags = |text: &str| {
        let definitions = text
            .split_whitespace()
            .filter_map(|word| word.strip_prefix("-D"));
        definitions.map(str::to_owned).collect::<Vec<_>>()
    };
    let mut definitions = from_flags(&jvm);
    definitions.extend(from_flags(&client));
    definitions.extend(own.iter().cloned());
    let mut pairs: Vec<(String, String)> = definitions
        .iter()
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
        let name = key.strip_prefix("zookeeper.").unwrap_or(&key).to_owned();
        (name, value)
    };
    Ok(pairs.into_iter().map(named).collect())
}

fn begin_logging(level: &str) {
    let shape = std::env::var("FERROKEEPER_LOG_FORMAT");
    logging::begin(
        level,
        shape
            .ok()
            .and_then(|name| LogFormat::named(&name))
            .unwrap_or(LogFormat::Text),
    );
}

fn run(start: &Start, properties: &SystemProperties, replaces_java: bool) -> ExitCode {
    if let Start::File(path) = start
        && !path.exists()
        && let Some(stop) = path.to_str().and_then(cli::no_such_command)
    {
        eprintln!("{}", stop.text);
        return ExitCode::from(stop.exit_code);
    }
    begin_logging("info");
    let loaded = match start {
        Start::File(path) => Config::load(path, properties),
        Start::Positional(arguments) => Config::positional(arguments, properties),
        Start::Embedded => Config::embedded(properties),
    };
    let config = match loaded {
        Ok((config, notices)) => {
            if let Some(id) = config.server_id.filter(|_| config.is_distributed()) {
                logging::set_my_id(id);
            }
            notices.iter().for_each(log);
            if replaces_java {
                java::warn_of_differences(&config);
            }
            config
        }
        Err(invalid) => return ExitCode::from(refuse(&invalid)),
    };
    server::run(
        &config,
        &mut switch::on_phase(&config, replaces_java),
        explain,
    )
}

/// Prints why the server cannot start, and returns the exit code.
fn explain(error: ServerError) -> u8 {
    if let ServerError::Config(error) = error {
        return refuse(&config::ConfigError::general(error).into());
    }
    let (what, code) = match &error {
        ServerError::Storage(error) => ("Unable to access datadir", error.exit_code() as u8),
        ServerError::Admin(server::OpenError::Admin { .. }) => {
            ("Unable to start AdminServer", ADMIN_SERVER)
        }
        ServerError::Refused(_) => ("Unable to access datadir", UNEXPECTED),
        _ => ("Unexpected exception", UNEXPECTED),
    };
    report_fatal(what, &format!("{error}{}", error.advice()));
    code
}

/// Prints the errors, and also the warnings about specific lines, because one of them may be the cause.
fn refuse(invalid: &Invalid) -> u8 {
    let notices = invalid.notices.iter();
    notices
        .filter(|notice| notice.level > Level::Info && notice.line.is_some())
        .for_each(log);
    report_fatal("Invalid config", &invalid.to_string());
    INVALID
}

/// Reports a fatal startup error: as plain text on a terminal, otherwise as log lines.
fn report_fatal(what: &str, why: &str) {
    let first = format!("{what}, exiting abnormally");
    if io::stderr().is_terminal() {
        eprintln!("{first}\n{why}");
    } else {
        why.lines()
            .for_each(|why| tracing::error!("{first}: {why}"));
    }
}

fn log(notice: &Notice) {
    match notice.level {
        Level::Info => tracing::info!("{notice}"),
        Level::Warn => tracing::warn!("{notice}"),
        Level::Error => tracing::error!("{notice}"),
    }
}
