//! The commands that send requests, one function each. Corresponds to Java's
//! `org.apache.zookeeper.cli`.

mod access;
mod cluster;
mod nodes;
mod quota;
mod watching;

use serde_json::Value;

use super::Failed;
use super::options::{self, Parsed, Specs};
use super::printer::Printer;
use crate::{Client, Watch};

type Run = fn(&Call<'_>) -> Result<Value, Failed>;

pub(crate) struct Command {
    pub name: &'static str,
    /// The argument syntax shown to the user.
    pub syntax: &'static str,
    specs: Specs,
    arguments_min: usize,
    run: Run,
}

/// A command with its arguments.
pub(super) struct Call<'a> {
    client: &'a Client,
    out: &'a Printer,
    given: Parsed,
    command: &'static Command,
    /// False if the commands themselves come from stdin.
    is_stdin_free: bool,
}

impl Call<'_> {
    fn path(&self) -> &str {
        self.argument(0)
    }

    fn argument(&self, at: usize) -> &str {
        self.given.argument(at).unwrap_or_default()
    }

    /// Prints the stat if `-s` asks for it, and adds the stat to the command's result.
    fn with_stat(&self, mut result: Value, stat: &proto::Stat) -> Value {
        if self.given.has("s") {
            self.out.line(super::print::stat_lines(stat));
        }
        result["stat"] = super::print::stat_json(stat);
        result
    }

    /// Reports a failure after which zkCli.sh exits with 0. Only with JSON is that an error.
    fn fail_softly(&self, text: &str) -> Result<(), Failed> {
        if self.out.is_json {
            return Err(Failed::new(text));
        }
        self.out.stderr_line(text);
        Ok(())
    }

    fn acl(&self, text: &str) -> Vec<proto::Acl<'static>> {
        crate::acl::parse_list(text, |complaint| self.out.stderr_line(complaint))
    }

    /// Whether `-w` asks for a watch.
    fn watch(&self) -> Watch {
        if self.given.has("w") {
            Watch::Set
        } else {
            Watch::None
        }
    }

    fn wrong(&self) -> Failed {
        Failed::new(self.command.usage())
    }

    /// Parses an option's value as a number.
    fn number<T: std::str::FromStr>(&self, option: &str, default: T) -> Result<T, Failed> {
        match self.given.value(option) {
            None => Ok(default),
            Some(text) => text
                .parse()
                .map_err(|_| Failed::new(format!("For input string: \"{text}\""))),
        }
    }
}

impl Command {
    pub(crate) fn find(name: &str) -> Option<&'static Command> {
        ALL.iter().find(|command| command.name == name)
    }

    pub(crate) fn options(&self) -> impl Iterator<Item = &'static str> + use<> {
        options::each(self.specs).map(|(name, _)| name)
    }

    pub(crate) fn usage(&self) -> String {
        let help = match self.name {
            "create" => nodes::CREATE_HELP,
            "get" => nodes::GET_HELP,
            "set" => nodes::SET_HELP,
            _ => "",
        };
        format!("{} {}{help}", self.name, self.syntax)
    }

    pub(crate) fn run(
        &'static self,
        client: &Client,
        out: &Printer,
        words: &[String],
        is_stdin_free: bool,
    ) -> Result<Value, Failed> {
        let given = options::parse(self.specs, words).map_err(Failed::new)?;
        let mut call = Call {
            client,
            out,
            given,
            command: self,
            is_stdin_free,
        };
        if call.given.arguments.len() < self.arguments_min {
            return Err(call.wrong());
        }

        call.given = self.accept_deprecated_form(out, call.given, words)?;
        (self.run)(&call)
    }

    /// Accepts the deprecated positional forms, such as `get path true`.
    fn accept_deprecated_form(
        &self,
        out: &Printer,
        given: Parsed,
        words: &[String],
    ) -> Result<Parsed, Failed> {
        let now = match self.name {
            _ if given.arguments.len() < 2 => return Ok(given),
            "get" => "get [-s] [-w] path",
            "stat" => "stat [-w] path",
            "ls" => "ls [-w] path",
            "delete" => {
                out.stderr_line(
                    "'delete path [version]' has been deprecated. Please use 'delete [-v version] path' instead.",
                );
                return Ok(given);
            }
            _ => return Ok(given),
        };

        let name = self.name;
        out.stderr_line(format!(
            "'{name} path [watch]' has been deprecated. Please use '{now}' instead."
        ));

        let mut words = words.to_vec();
        if let Some(second) = words.get_mut(1) {
            *second = "-w".to_owned();
        }
        options::parse(self.specs, &words).map_err(Failed::new)
    }
}

const fn command(
    name: &'static str,
    syntax: &'static str,
    specs: Specs,
    arguments_min: usize,
    run: Run,
) -> Command {
    Command {
        name,
        syntax,
        specs,
        arguments_min,
        run,
    }
}

pub(crate) const ALL: &[Command] = &[
    command("addWatch", watching::ADD_SYNTAX, "m:", 1, watching::add),
    command("addauth", "scheme auth", "", 1, access::add_auth),
    command("close", "", "", 0, |_| Ok(Value::Null)),
    command("config", "[-c] [-w] [-s]", "s w c", 0, cluster::config),
    command(
        "create",
        "[-s] [-e] [-c] [-t ttl] [-p] [-f file] path [data] [acl]",
        "e s c t: p f:",
        1,
        nodes::create,
    ),
    command("delete", "[-v version] path", "v:", 1, nodes::delete),
    command(
        "deleteall",
        "path [-b batch size]",
        "b:",
        1,
        nodes::delete_all,
    ),
    command(
        "delquota",
        "[-n|-b|-N|-B] path",
        "n b N B",
        1,
        quota::delete,
    ),
    command("get", "[-s] [-w] [-b] [-x] path", "s w b x", 1, nodes::get),
    command("getAcl", "[-s] path", "s", 1, access::get),
    command("getAllChildrenNumber", "path", "", 1, nodes::count),
    command("getEphemerals", "path", "", 0, nodes::ephemerals),
    command("listquota", "path", "", 1, quota::list),
    command(
        "ls",
        "[-s] [-w] [-R] [--limit n] [--after name] path",
        "? s w R limit: after:",
        1,
        nodes::list,
    ),
    command(
        "reconfig",
        cluster::RECONFIG_SYNTAX,
        "s v: file: members: add: remove:",
        0,
        cluster::reconfig,
    ),
    command(
        "removewatches",
        "path [-c|-d|-a] [-l]",
        "c d p r a l",
        1,
        watching::remove,
    ),
    command("set", nodes::SET_SYNTAX, "s v: b f:", 1, nodes::set),
    command(
        "setAcl",
        "[-s] [-v version] [-R] path acl",
        "s v: R",
        2,
        access::set,
    ),
    command(
        "setquota",
        "-n|-b|-N|-B val path",
        "n: b: N: B:",
        0,
        quota::set,
    ),
    command("stat", "[-w] path", "w", 1, nodes::stat),
    command("sync", "path", "", 1, nodes::sync),
    command("version", "", "", 0, cluster::version),
    command("whoami", "", "", 0, access::who_am_i),
];
