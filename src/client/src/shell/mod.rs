//! `ferrokeeper cli`: the commands of zkCli.sh, with the same names, options and messages. Commands
//! come from a terminal, a script on stdin, or the command line. Output is text or JSON.
//!
//! Must not know how requests are sent. Corresponds to Java's `ZooKeeperMain`.

pub mod arguments;
mod commands;
mod editor;
mod options;
pub mod pager;
pub mod print;
mod printer;

use std::io::{self, Read};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use arguments::Arguments;
use commands::Command;
use printer::{Printer, complain};
use proto::ErrorCode;
use serde_json::{Value, json};

use crate::connect_string::ConnectString;
use crate::tls::ClientTls;
use crate::{CallError, Client, ClientState, Options, sasl};

const WRONG_OPTIONS: u8 = 2;
const NOT_FOUND: u8 = 127;
/// Poll interval while waiting for a connection.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for a connection before the first prompt, which shows the connection state.
const FIRST_PROMPT: Duration = Duration::from_secs(1);
/// The limit on data read from a file or from stdin, which is above any `jute.maxbuffer` used in
/// practice.
const DATA_BYTES_MAX: u64 = 128 << 20;

/// The shell's built-in commands, with their argument syntax.
const BUILTINS: [(&str, &str); 7] = [
    ("connect", "host:port"),
    ("exit", ""),
    ("help", "[command]"),
    ("history", ""),
    ("printwatches", "on|off"),
    ("quit", ""),
    ("redo", "cmdno"),
];

/// The error from a failed command.
#[derive(Debug)]
pub struct Failed {
    text: String,
    exit_code: u8,
    /// The error code and the path, if a request has failed.
    failure: Option<(ErrorCode, Option<String>)>,
}

impl Failed {
    fn new(text: impl ToString) -> Failed {
        Failed {
            text: text.to_string(),
            exit_code: 1,
            failure: None,
        }
    }

    fn of_code(code: ErrorCode) -> Failed {
        CallError::Server(code, None).into()
    }
}

impl From<CallError> for Failed {
    fn from(error: CallError) -> Failed {
        match error {
            CallError::Path(error) => Failed::new(error),
            CallError::Server(code, path) => Failed {
                text: failure_text(code, path.as_deref()),
                exit_code: 1,
                failure: Some((code, path)),
            },
        }
    }
}

/// zkCli.sh's message for the error, falling back to `KeeperException`'s.
fn failure_text(code: ErrorCode, path: Option<&str>) -> String {
    let said = match code {
        ErrorCode::NO_NODE => "Node does not exist: ",
        ErrorCode::NO_CHILDREN_FOR_EPHEMERALS => "Ephemerals cannot have children: ",
        ErrorCode::NODE_EXISTS => "Node already exists: ",
        ErrorCode::NOT_EMPTY => "Node not empty: ",
        ErrorCode::NOT_READ_ONLY => "Not a read-only call: ",
        ErrorCode::INVALID_ACL => "Acl is not valid : ",
        ErrorCode::NO_AUTH => "Insufficient permission : ",
        ErrorCode::BAD_ARGUMENTS => "Arguments are not valid : ",
        ErrorCode::BAD_VERSION => "version No is not valid : ",
        ErrorCode::QUOTA_EXCEEDED => "Quota has exceeded : ",
        ErrorCode::RECONFIG_IN_PROGRESS => {
            return "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)"
                .to_owned();
        }
        ErrorCode::NEW_CONFIG_NO_QUORUM => {
            return "No quorum of new config is connected and up-to-date with the leader of last committed config - \
                    try invoking reconfiguration after new servers are connected and synced"
                .to_owned();
        }
        code => return exception_text(code, path),
    };
    format!("{said}{}", path.unwrap_or("null"))
}

fn exception_text(code: ErrorCode, path: Option<&str>) -> String {
    let name = match code {
        ErrorCode::SYSTEM_ERROR => "SystemError",
        ErrorCode::RUNTIME_INCONSISTENCY => "RuntimeInconsistency",
        ErrorCode::DATA_INCONSISTENCY => "DataInconsistency",
        ErrorCode::CONNECTION_LOSS => "ConnectionLoss",
        ErrorCode::MARSHALLING_ERROR => "MarshallingError",
        ErrorCode::UNIMPLEMENTED => "Unimplemented",
        ErrorCode::OPERATION_TIMEOUT => "OperationTimeout",
        ErrorCode::API_ERROR => "APIError",
        ErrorCode::NO_NODE => "NoNode",
        ErrorCode::NO_AUTH => "NoAuth",
        ErrorCode::INVALID_ACL => "InvalidACL",
        ErrorCode::AUTH_FAILED => "AuthFailed",
        ErrorCode::SESSION_EXPIRED => "Session expired",
        ErrorCode::SESSION_MOVED => "Session moved",
        ErrorCode::EPHEMERAL_ON_LOCAL_SESSION => "Ephemeral node on local session",
        ErrorCode::NO_WATCHER => "No such watcher",
        ErrorCode::RECONFIG_DISABLED => "Reconfig is disabled",
        ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH => {
            "Session closed because client failed to authenticate"
        }
        ErrorCode::THROTTLED_OP => "Op throttled due to high load",
        other => return format!("KeeperErrorCode = Unknown error {other}"),
    };

    match path.filter(|path| !path.is_empty()) {
        Some(path) => format!("KeeperErrorCode = {name} for {path}"),
        None => format!("KeeperErrorCode = {name}"),
    }
}

/// What the shell presents to every server that it connects to.
#[derive(Default)]
pub struct Security {
    pub tls: Option<Arc<ClientTls>>,
    pub login: Option<sasl::Mechanism>,
    /// Schemes and their credentials.
    pub auth: Vec<(String, String)>,
}

#[derive(Default)]
struct Shell {
    arguments: Arguments,
    security: Security,
    client: Option<Arc<Client>>,
    host: String,
    printer: Arc<Printer>,
    history: Vec<String>,
    /// Whether a user types the commands at a terminal.
    is_interactive: bool,
    /// Whether the command came from the command line.
    is_stdin_free: bool,
    exit_code: u8,
    is_done: bool,
}

/// Runs the shell and returns its exit code.
pub fn run(mut arguments: Arguments, server: &str, security: Security) -> ExitCode {
    let command = std::mem::take(&mut arguments.command);
    let mut shell = Shell {
        printer: Arc::new(Printer::new(arguments.is_json, arguments.is_quiet)),
        arguments,
        security,
        is_interactive: command.is_empty() && editor::is_wanted(),
        is_stdin_free: !command.is_empty(),
        ..Shell::default()
    };
    if command.first().map(String::as_str) == Some("help") {
        shell.help(&command[1..]);
        return ExitCode::SUCCESS;
    }

    let printer = shell.printer.clone();
    std::thread::spawn(move || printer.run_event_loop());

    shell.printer.remark(&format!("Connecting to {server}"));
    if let Err(failed) = shell.connect(server) {
        shell.printer.print_events();
        shell.report(&failed);
        return ExitCode::from(match shell.client {
            None => WRONG_OPTIONS,
            Some(_) => failed.exit_code,
        });
    }

    if command.is_empty() {
        shell.read_commands();
    } else {
        shell.execute(&command);
    }

    if let Some(client) = shell.client.take() {
        // Events during the close are not shown.
        shell.printer.shows_events.store(false, Ordering::Relaxed);
        drop(client);
    }
    shell.printer.print_events();
    ExitCode::from(shell.exit_code)
}

impl Shell {
    fn connect(&mut self, host: &str) -> Result<(), Failed> {
        let servers = ConnectString::parse(host).map_err(Failed::new)?;
        self.client = None;
        host.clone_into(&mut self.host);

        let timeout = self.arguments.timeout;
        let options = Options {
            servers,
            session_timeout: timeout,
            read_only: self.arguments.read_only,
            tls: self.security.tls.clone(),
            login: self.security.login.clone(),
        };
        let printer = self.printer.clone();
        let listener = Arc::new(move |event| printer.event(&event));
        let client = Client::begin(options, listener).map_err(Failed::new)?;
        for (scheme, secret) in &self.security.auth {
            client.add_auth(scheme, secret.as_bytes());
        }

        let client = self.client.insert(Arc::new(client));
        if self.arguments.wait_for_connection && !wait_while_connecting(client, timeout) {
            return Err(Failed::new(match client.last_failure() {
                Some(why) => format!("KeeperErrorCode = ConnectionLoss ({why})"),
                None => "KeeperErrorCode = ConnectionLoss".to_owned(),
            }));
        }
        if self.is_interactive
            && !wait_while_connecting(client, FIRST_PROMPT)
            && let Some(why) = client.last_failure()
        {
            complain(&format!("not connected yet: {why}"));
        }
        Ok(())
    }

    fn read_commands(&mut self) {
        self.printer.remark("Welcome to ZooKeeper!");
        if self.is_interactive && editor::run(self).is_ok() {
            return;
        }

        self.printer.remark("JLine support is disabled");
        for line in arguments::lines(io::stdin().lock()) {
            self.execute_line(&line);
            if self.is_done {
                break;
            }
        }
    }

    fn execute_line(&mut self, line: &str) {
        if line.is_empty() {
            return;
        }
        self.history.push(line.to_owned());
        self.execute(&arguments::words(line));
    }

    fn execute(&mut self, words: &[String]) {
        let result = self.process(words);
        self.printer.print_events();
        match result {
            Ok(Some(value)) => {
                self.exit_code = 0;
                self.printer.json(&value);
            }
            Ok(None) => {}
            Err(failed) => {
                self.exit_code = failed.exit_code;
                self.report(&failed);
            }
        }
    }

    fn report(&self, failed: &Failed) {
        if !self.printer.is_json {
            complain(&failed.text);
            if let Some((ErrorCode::CONNECTION_LOSS | ErrorCode::AUTH_FAILED, _)) = failed.failure
                && let Some(why) = self.client.as_deref().and_then(Client::last_failure)
            {
                complain(&why);
            }
            return;
        }

        let mut error = json!({ "message": failed.text });
        if let Some((code, path)) = &failed.failure {
            error["code"] = code.0.into();
            error["name"] = code.to_string().into();
            error["path"] = path.clone().into();
        }
        complain(&json!({ "error": error }).to_string());
    }

    /// Executes one command, built-in or not, and returns the result as JSON. `Ok(None)` leaves the
    /// exit code as an earlier or nested command set it.
    fn process(&mut self, words: &[String]) -> Result<Option<Value>, Failed> {
        let Some((name, rest)) = words.split_first() else {
            usage(&self.printer);
            return Err(Failed::new("No command entered"));
        };

        let first = rest.first().map(String::as_str);
        match (name.as_str(), first) {
            ("quit" | "exit", _) => {
                self.is_done = true;
                return Ok(None);
            }
            ("help", _) => {
                self.help(rest);
                return Ok(Some(Value::Null));
            }
            ("redo", Some(number)) => self.redo(number)?,
            ("history", _) => {
                let now = self.history.len().saturating_sub(1);
                for i in now.saturating_sub(10)..=now {
                    let line = self.history.get(i).map_or("null", String::as_str);
                    self.printer.line(format!("{i} - {line}"));
                }
            }
            ("printwatches", None) => {
                let is_on = self.printer.shows_events.load(Ordering::Relaxed);
                let state = if is_on { "on" } else { "off" };
                self.printer.line(format!("printwatches is {state}"));
            }
            ("printwatches", Some(word)) => {
                let shows = &self.printer.shows_events;
                shows.store(word == "on", Ordering::Relaxed);
            }
            ("connect", host) => {
                let host = host.unwrap_or(&self.host).to_owned();
                self.connect(&host)?;
            }
            _ => {}
        }

        let is_builtin = BUILTINS.iter().any(|(own, _)| own == name);
        let command = Command::find(name);
        if command.is_none() && !is_builtin {
            return Err(Failed {
                exit_code: NOT_FOUND,
                ..Failed::new(self.not_found(name))
            });
        }

        // There is no client after `close`. A session that has ended by itself keeps its client, so
        // that each request fails with the reason. zkCli.sh skips the command then, and exits with
        // 0 or 1 depending on timing.
        let Some(client) = self.client.clone() else {
            self.printer.line("Not connected");
            return if self.printer.is_json {
                Err(Failed::new("Not connected"))
            } else {
                Ok(Some(Value::Null))
            };
        };

        // These commands see no response, which would tell them that the session has ended.
        if matches!(name.as_str(), "addauth" | "close" | "connect")
            && let Some(code) = client.state().end_code()
        {
            return Err(Failed::of_code(code));
        }

        match (command, name.as_str()) {
            (Some(_), "close") => {
                drop(client);
                self.client = None;
                Ok(Some(Value::Null))
            }
            (Some(command), _) => command
                .run(&client, &self.printer, rest, self.is_stdin_free)
                .map(Some),
            (None, "redo") => Ok(None),
            (None, _) => Ok(Some(Value::Null)),
        }
    }

    fn not_found(&self, name: &str) -> String {
        if !self.printer.is_for_human() {
            usage(&self.printer);
            return format!("Command not found: Command not found {name}");
        }

        let commands = all_commands().into_iter().map(|(name, _)| name);
        let meant = arguments::similar(name, commands);
        let meant = meant.map_or(String::new(), |meant| format!(" Did you mean {meant}?"));
        format!("Command not found: {name}.{meant} `help` lists the commands.")
    }

    fn redo(&mut self, number: &str) -> Result<(), Failed> {
        // The last line is this command itself.
        let before = self.history.len().saturating_sub(1);
        let found = number.parse().ok().filter(|at: &usize| *at < before);
        let line = found.map(|at| self.history[at].clone());
        let line = line.ok_or_else(|| Failed::new("Command index out of range"))?;

        let words = arguments::words(&line);
        if words.first().map(String::as_str) == Some("redo") {
            return Err(Failed::new("No redoing redos"));
        }

        self.history[before] = line;
        self.execute(&words);
        Ok(())
    }

    fn help(&self, names: &[String]) {
        match names.first().and_then(|name| Command::find(name)) {
            Some(command) => self.printer.line(command.usage()),
            None => usage(&self.printer),
        }
    }

    fn prompt(&self) -> String {
        let state = self
            .client
            .as_ref()
            .map_or(ClientState::Closed, |c| c.state());
        let number = self.history.len();
        format!("[zk: {}({state}) {number}] ", self.host)
    }
}

/// Waits until the client has a session or has failed for good. Returns `false` on timeout.
fn wait_while_connecting(client: &Client, limit: Duration) -> bool {
    let limit = Instant::now() + limit;
    while client.state() == ClientState::Connecting {
        if Instant::now() >= limit {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

/// Reads the data for a znode, up to a limit.
pub fn read_data(source: impl Read) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    if source.take(DATA_BYTES_MAX + 1).read_to_end(&mut data)? as u64 > DATA_BYTES_MAX {
        return Err(io::Error::other("too large for a znode"));
    }
    Ok(data)
}

/// The commands that send requests, with their argument syntax.
pub fn commands() -> impl Iterator<Item = (&'static str, &'static str)> {
    commands::ALL.iter().map(|c| (c.name, c.syntax))
}

/// All commands, sorted as in Java.
fn all_commands() -> Vec<(&'static str, &'static str)> {
    let mut all: Vec<_> = BUILTINS.into_iter().chain(commands()).collect();
    all.sort_unstable();
    all
}

fn usage(printer: &Printer) {
    printer
        .stderr_line("ZooKeeper -server host:port -client-configuration properties-file cmd args");
    for (name, syntax) in all_commands() {
        printer.stderr_line(format!("\t{name} {syntax}"));
    }
}
