//! The stand-in: called by the name `java`, the program takes the JVM's place in ZooKeeper's start
//! scripts.
//!
//! ZooKeeper's main classes map to this program's commands, and run in the process that the script
//! started, so that pid files and searches in `ps` stay right. Everything else goes to a real JVM.

mod purge;

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{self, ExitCode};
use std::{env, fs};

use client::shell::arguments::Arguments;
use client::tls::ClientTls;
use config::{Config, ConfigError, SystemProperties};
use tools::common::java_command_line::CommandLine;

use crate::cli::{self, Start};
use crate::{UNEXPECTED, VERSION};

/// `PID:N`: that process has tried the first N directories of the PATH. A `java` there may be a
/// script that leads back here through JAVA_HOME.
const SEARCHED: &str = "FERROKEEPER_JAVA_SEARCHED";

pub(crate) fn is_called() -> bool {
    let program = env::args_os().next().unwrap_or_default();
    Path::new(&program).ends_with("java")
}

pub(crate) fn main() -> ExitCode {
    let words = env::args_os().skip(1);
    let line = CommandLine::parse(
        words.map(|word| word.to_string_lossy().into_owned()),
        crate::variable,
    );
    line.and_then(|line| run(&line)).unwrap_or_else(|why| {
        eprintln!("Error: {why}");
        ExitCode::from(UNEXPECTED)
    })
}

fn run(line: &CommandLine) -> Result<ExitCode, String> {
    let output = match line.main.strip_prefix("org.apache.zookeeper.") {
        Some("server.quorum.QuorumPeerMain" | "server.ZooKeeperServerMain") => {
            return Ok(serve(line));
        }
        Some("ZooKeeperMain") => {
            let mut arguments =
                Arguments::parse(line.arguments.clone()).map_err(|e| e.to_string())?;
            arguments.definitions.splice(..0, line.definitions());
            return Ok(crate::run_shell(arguments, true));
        }
        Some("client.FourLetterWordMain") => four_letter_command(line)?,
        Some("version.VersionInfoMain") => {
            let version = base::version::FULL.replace(", built on", "");
            format!("Apache ZooKeeper, version {version}")
        }
        Some("server.PurgeTxnLog") => {
            return purge::run(&line.arguments).map(|()| ExitCode::SUCCESS);
        }
        _ => {
            exec_real_java();
            return without_jvm(&line.main);
        }
    };

    let _ = writeln!(io::stdout(), "{output}");
    Ok(ExitCode::SUCCESS)
}

fn serve(line: &CommandLine) -> ExitCode {
    // For `pgrep java`. The restart for a self-repair executes the link's target, which renames the
    // process.
    platform::process::set_name("java");

    let properties = SystemProperties::of_jvm(&line.flags);
    let logger = properties.get("zookeeper.root.logger").unwrap_or_default();
    let is_console_only = logger.split(',').skip(1).map(str::trim).eq(["CONSOLE"]);
    if !is_console_only && let Some(directory) = properties.get("zookeeper.log.dir") {
        let name = properties
            .get("zookeeper.log.file")
            .filter(|name| !name.is_empty());
        telemetry::logging::copy_to(Path::new(directory).join(name.unwrap_or("zookeeper.log")));
    }

    let refusal = |start: &Start| {
        let Start::File(file) = start else {
            return None;
        };
        let (config, _) = Config::load(file, &properties).ok()?;
        server::findings::of_main_class(&line.main, &config)
    };
    let why = match cli::start(&line.arguments) {
        Err(stop) => stop.text,
        Ok(Start::Embedded) => cli::USAGE.to_owned(),
        Ok(start) => match refusal(&start) {
            Some(finding) => finding.text,
            None => return crate::run(&start, &properties, true),
        },
    };

    crate::begin_logging("info");
    ExitCode::from(crate::refuse(&ConfigError::general(why).into()))
}

/// Warns about differences from Java that an unchanged configuration hides.
pub(crate) fn warn_of_differences(config: &Config) {
    // Listening on all addresses could open what was closed: without Jetty's jars, Java has no
    // AdminServer.
    if config.admin.enabled && !config.admin.is_address_explicit {
        tracing::warn!(
            "other hosts cannot reach the AdminServer, unlike Java's. If probes or monitoring need it, set \
             admin.serverAddress=0.0.0.0, and otherwise admin.serverAddress=127.0.0.1"
        );
    }

    if config.is_distributed() {
        let config = config.clone();
        // A member that does not respond must not delay the start.
        let _ = base::threads::spawn_named("java-members", move || {
            for warning in tools::online::ensemble::java_members::check(&config) {
                tracing::warn!("{warning}: see `ferrokeeper help migration`");
            }
        });
    }
}

fn four_letter_command(line: &CommandLine) -> Result<String, String> {
    let (host, port, command, secure) = match line.arguments.as_slice() {
        [host, port, command] => (host, port, command, "false"),
        [host, port, command, secure] => (host, port, command, secure.as_str()),
        _ => {
            return Err(
                "Usage: FourLetterWordMain <host> <port> <cmd> <secure(optional)>".to_owned(),
            );
        }
    };
    let port = port
        .parse()
        .map_err(|_| format!("{port} is not a port number"))?;

    let mut properties = crate::client_properties(&line.definitions(), None)?;
    properties.insert("client.secure".to_owned(), secure.to_owned());
    let tls = ClientTls::new(&properties).map_err(|e| e.to_string())?;

    client::four_letter::send(
        (host.trim_matches(['[', ']']), port),
        tls.as_deref(),
        command.as_bytes(),
    )
    .map_err(|e| format!("{host}:{port}: {e}"))
}

/// Replaces the process with the next other `java` on the PATH. Returns if there is none.
fn exec_real_java() {
    let identity = |path: &Path| fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    let own = platform::process::program().and_then(|path| identity(&path));
    let prefix = format!("{}:", process::id());
    let searched = crate::variable(SEARCHED);
    let searched = searched
        .strip_prefix(&prefix)
        .and_then(|count| count.parse().ok());

    let path = env::var_os("PATH").unwrap_or_default();
    for (index, directory) in env::split_paths(&path)
        .enumerate()
        .skip(searched.unwrap_or(0))
    {
        let java = directory.join("java");
        let is_other_java = java.is_absolute() && java.is_file() && identity(&java) != own;
        if is_other_java {
            let error = process::Command::new(&java)
                .args(env::args_os().skip(1))
                .env(SEARCHED, format!("{prefix}{}", index + 1))
                .exec();
            eprintln!("{}: {error}", java.display());
        }
    }
}

fn without_jvm(main: &str) -> Result<ExitCode, String> {
    let about = format!(
        "This java is Ferrokeeper {VERSION}, which runs only ZooKeeper's server and client"
    );
    // Start scripts parse the first line, and refuse old versions.
    let _ = match main {
        "-version" => writeln!(io::stderr(), "java version \"17.0.0\"\n{about}"),
        "--version" => writeln!(io::stdout(), "java 17.0.0\n{about}"),
        "" => return Err(format!("no main class is given. {about}")),
        _ => return Err(format!("{main} needs a JVM: add one to the PATH. {about}")),
    };
    Ok(ExitCode::SUCCESS)
}
