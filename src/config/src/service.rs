//! Finds the JVM flags that a server gets from its service, for a tool that runs outside of that
//! service, as under `sudo`.
//!
//! The files are parsed and never executed, because the tool may run as root. So only plain
//! assignments count, and [`ServiceFlags::unknown`] names the files that may set more. A server
//! never calls this: it has its environment. Corresponds to the files that `zkEnv.sh`, Debian's
//! init script and systemd read.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;

use crate::system_properties::{READ, split_flags};

const PACKAGE_DIR: &str = "/etc/ferrokeeper";
const PACKAGE_ENVIRONMENT: &str = "/etc/default/ferrokeeper";
/// What ZooKeeper's scripts source beside zoo.cfg, in that order.
const APACHE_FILES: [&str; 2] = ["zookeeper-env.sh", "java.env"];
/// What Debian's init script sources. If this file exists, it and [`DEBIAN_DEFAULTS`] are read
/// before Apache's files, and [`DEBIAN_VARIABLE`] holds flags too.
const DEBIAN_FILE: &str = "environment";
const DEBIAN_DEFAULTS: &str = "/etc/default/zookeeper";
const DEBIAN_VARIABLE: &str = "JAVA_OPTS";

/// Stands for text that only a shell could compute. No variable can contain this character.
const UNKNOWN: char = '\0';

/// The flags of a server's service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceFlags {
    /// Later ones win.
    pub(crate) flags: Vec<String>,
    /// The files that have supplied a `-D` flag.
    pub sources: Vec<PathBuf>,
    /// The files that may set further `-D` flags, because they are unreadable or need a shell.
    pub unknown: Vec<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// systemd's `EnvironmentFile`: a value is the rest of its line, and `$` means nothing.
    Systemd,
    Shell,
}

type Variables = BTreeMap<String, String>;

impl ServiceFlags {
    /// Reads the files that belong to this zoo.cfg. Most sites have none of them.
    pub fn find(zoo_cfg: &Path) -> ServiceFlags {
        let Ok(dir) = zoo_cfg.with_file_name(".").canonicalize() else {
            return ServiceFlags::default();
        };

        let is_package = Path::new(PACKAGE_DIR)
            .canonicalize()
            .is_ok_and(|own| own == dir);
        if is_package {
            let files = [PathBuf::from(PACKAGE_ENVIRONMENT)];
            return ServiceFlags::read(&files, Syntax::Systemd, &READ, &dir);
        }

        let debian = dir.join(DEBIAN_FILE);
        let mut files = Vec::from(APACHE_FILES.map(|name| dir.join(name)));
        let mut names = Vec::from(READ);
        if debian.is_file() {
            files.splice(..0, [debian, DEBIAN_DEFAULTS.into()]);
            names.insert(0, DEBIAN_VARIABLE);
        }
        ServiceFlags::read(&files, Syntax::Shell, &names, &dir)
    }

    /// `names` are the variables that hold flags.
    fn read(files: &[PathBuf], syntax: Syntax, names: &[&str], dir: &Path) -> ServiceFlags {
        let mut variables =
            Variables::from_iter(names.iter().map(|name| (name.to_string(), String::new())));
        variables.insert("ZOOCFGDIR".to_owned(), dir.display().to_string());

        let mut found = ServiceFlags::default();
        let mut gaps = 0;
        for file in files {
            let text = match fs::read(file) {
                Ok(bytes) => String::from_utf8_lossy_owned(bytes),
                Err(e) if e.kind() == ErrorKind::NotFound => continue,
                Err(_) => {
                    found.unknown.push(file.clone());
                    continue;
                }
            };

            let includes_more = assign(&text, syntax, &mut variables);
            let (flags, more_gaps) = definitions(&variables, names);
            if flags != found.flags {
                found.sources.push(file.clone());
            }
            if includes_more || more_gaps > gaps {
                found.unknown.push(file.clone());
            }
            found.flags = flags;
            gaps = more_gaps;
        }
        found
    }

    /// Tells the operator how to pass a flag that is missing.
    pub fn advice(&self) -> String {
        let mut text =
            "If the server gets -D flags from its service, add them to this command, as in \
                        -Dzookeeper.NAME=VALUE or -Djava.security.auth.login.config=FILE."
                .to_owned();
        for file in &self.sources {
            text += &format!(" Those in {} are in effect already.", file.display());
        }
        for file in &self.unknown {
            text += &format!(
                " {} may set flags that only the service can read.",
                file.display()
            );
        }
        text
    }
}

/// The `-D` flags in these variables, and the number of words that may be such a flag but are
/// unknown.
fn definitions(variables: &Variables, names: &[&str]) -> (Vec<String>, usize) {
    let words = names
        .iter()
        .flat_map(|name| split_flags(name, &variables[*name]));
    let candidates = words.filter(|word| word.starts_with("-D") || word.starts_with(UNKNOWN));
    let (unknown, known): (Vec<String>, _) = candidates.partition(|word| word.contains(UNKNOWN));
    (known, unknown.len())
}

/// Applies the assignments in `text`. Returns whether the text may set more, as by sourcing another
/// file.
fn assign(text: &str, syntax: Syntax, variables: &mut Variables) -> bool {
    let mut input = text.chars().peekable();
    let mut includes_more = false;
    // The number of compound commands that are open, such as `if`.
    let mut depth = 0_usize;

    while input.peek().is_some() {
        let words = statement(&mut input, syntax, variables);
        let mut words = words.iter().map(String::as_str).peekable();
        while words
            .next_if(|word| ["then", "else", "do", "export"].contains(word))
            .is_some()
        {}

        match words.peek().copied().unwrap_or_default() {
            "if" | "case" | "for" | "while" | "until" => depth += 1,
            "fi" | "esac" | "done" | "}" => depth = depth.saturating_sub(1),
            // The usual argument of `:` is `${NAME:=default}`.
            "." | "source" | "eval" | ":" => includes_more = true,
            _ => {}
        }

        let words = Vec::from_iter(words.map(|word| without_append(word, variables)));
        depth += words.iter().filter(|word| word.ends_with('{')).count();

        // An assignment inside a compound command, or beside a command, may not take effect.
        let assignments = Vec::from_iter(words.iter().filter_map(|word| assignment(word)));
        let is_plain = words
            .iter()
            .all(|word| assignment(word).is_some() || is_name(word));
        let is_certain =
            depth == 0 && is_plain && words.first().is_some_and(|word| word.contains('='));
        for (name, value) in assignments {
            let value = if is_certain {
                value.to_owned()
            } else if READ.contains(&name) || name == DEBIAN_VARIABLE {
                // Such an assignment usually appends, so the earlier flags stay.
                let before = variables.get(name).map_or("", String::as_str);
                format!("{before} {UNKNOWN}")
            } else {
                UNKNOWN.to_string()
            };
            variables.insert(name.to_owned(), value);
        }
    }
    includes_more
}

/// Turns `NAME+=more` into a plain assignment.
fn without_append(word: &str, variables: &Variables) -> String {
    match word.split_once("+=").filter(|(name, _)| is_name(name)) {
        Some((name, more)) => format!("{name}={}{more}", value_of(name, variables)),
        None => word.to_owned(),
    }
}

fn value_of(name: &str, variables: &Variables) -> String {
    variables.get(name).cloned().unwrap_or(UNKNOWN.to_string())
}

fn assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| is_name(name))
}

fn is_name(word: &str) -> bool {
    !word.is_empty() && word.chars().all(is_name_char)
}

fn is_name_char(next: char) -> bool {
    next.is_ascii_alphanumeric() || next == '_'
}

/// Reads the words of one statement, without their quotes, and with their variables expanded.
fn statement(
    input: &mut Peekable<Chars<'_>>,
    syntax: Syntax,
    variables: &Variables,
) -> Vec<String> {
    let is_shell = syntax == Syntax::Shell;
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;

    while let Some(next) = input.next() {
        match (next, quote) {
            (_, Some(open)) if next == open => quote = None,
            (_, Some('\'')) => word.push(next),
            ('\\', _) => match input.next() {
                Some('\n') | None => {}
                Some(escaped) if quote.is_none() || "\"\\$`".contains(escaped) => {
                    word.push(escaped)
                }
                Some(other) => word.extend(['\\', other]),
            },
            ('$' | '`', _) if is_shell => word += &expand(next, input, variables),
            (_, Some(_)) => word.push(next),
            ('"' | '\'', None) if is_shell || word.ends_with('=') => quote = Some(next),
            ('\n', None) => break,
            ('#' | ';', None) if word.is_empty() && (next == '#' || !is_shell) => {
                while input.next_if(|next| *next != '\n').is_some() {}
            }
            (';', None) if is_shell => break,
            (' ' | '\t' | '\r', None) if is_shell || word.is_empty() => {
                words.push(std::mem::take(&mut word));
            }
            (_, None) => word.push(next),
        }
    }

    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

/// Reads an expansion that begins with `first`. Only `$NAME`, `${NAME}` and `${NAME:-}` have a
/// known value.
fn expand(first: char, input: &mut Peekable<Chars<'_>>, variables: &Variables) -> String {
    let name = if first == '`' {
        while input.next().is_some_and(|next| next != '`') {}
        String::new()
    } else if input.next_if_eq(&'(').is_some() {
        enclosed(input, '(', ')');
        String::new()
    } else if input.next_if_eq(&'{').is_some() {
        enclosed(input, '{', '}')
            .trim_end_matches([':', '-'])
            .to_owned()
    } else {
        std::iter::from_fn(|| input.next_if(|next| is_name_char(*next))).collect()
    };
    value_of(&name, variables)
}

/// Reads up to the bracket that closes the one just read.
fn enclosed(input: &mut Peekable<Chars<'_>>, open: char, close: char) -> String {
    let mut depth = 1;
    let is_inside = |next: &char| {
        depth += i32::from(*next == open) - i32::from(*next == close);
        depth > 0
    };
    input.take_while(is_inside).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::process::Command;

    use proptest::prelude::*;

    use super::*;

    fn flags_in(text: &str, syntax: Syntax) -> ServiceFlags {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("java.env");
        fs::write(&file, text).unwrap();
        ServiceFlags::read(&[file], syntax, &READ, Path::new("/conf"))
    }

    #[test]
    fn systemd_takes_the_rest_of_the_line_literally() {
        let text = "#JVMFLAGS=-Dx\n; JVMFLAGS=-Dy\nSERVER_JVMFLAGS=\"-Da=1 \\\n -Db=2\"\n JVMFLAGS=-Xmx1g -Dc=$HOME;d\n";
        let found = flags_in(text, Syntax::Systemd);
        assert_eq!(found.flags, ["-Da=1", "-Db=2", "-Dc=$HOME;d"]);
        assert_eq!((found.sources.len(), found.unknown.len()), (1, 0));
    }

    #[test]
    fn only_a_flag_that_needs_a_shell_is_unknown() {
        let cases = [
            (
                "export JVMFLAGS=\"-Xmx$(free | wc -l)m -Da=$ZOOCFGDIR/x\"",
                &["-Da=/conf/x"][..],
                false,
            ),
            ("JVMFLAGS=\"-Da=1 -Db=`hostname`\"", &["-Da=1"], true),
            ("JVMFLAGS=\"$OTHER -Da=1\"", &["-Da=1"], true),
            (
                "JVMFLAGS=-Da=1\nif true; then JVMFLAGS=-Db=2; fi",
                &["-Da=1"],
                true,
            ),
            ("[ -f x ] && JVMFLAGS=-Db=2", &[], true),
            (
                "if true; then\n  JAVA=java\nfi\nJVMFLAGS=-Da=1",
                &["-Da=1"],
                false,
            ),
            ("D=/a; if x; then D=/b; fi; JVMFLAGS=-Dk=$D/f", &[], true),
            (". /etc/more", &[], true),
            (": ${JVMFLAGS:=-Da=1}", &[], true),
            (
                "JVMFLAGS=-Da=1\nexport JVMFLAGS+=\" -Db=2\"",
                &["-Da=1", "-Db=2"],
                false,
            ),
            (
                "JVMFLAGS=-Da=1\n[ -d x ] && {\nJVMFLAGS=-Db=2\n}\nSERVER_JVMFLAGS=-Dc=3",
                &["-Dc=3", "-Da=1"],
                true,
            ),
        ];
        for (text, flags, has_unknown) in cases {
            let found = flags_in(text, Syntax::Shell);
            assert_eq!(found.flags, flags, "{text}");
            assert_eq!(found.unknown.len(), usize::from(has_unknown), "{text}");
        }
    }

    #[test]
    fn files_beside_zoo_cfg_are_read_in_the_order_of_the_scripts() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name, text| fs::write(dir.path().join(name), text).unwrap();
        write("zookeeper-env.sh", "JVMFLAGS=-Da=1\nJAVA_OPTS=-Dz=0");
        write("java.env", "JVMFLAGS=\"${JVMFLAGS:-} -Db=2\"");
        assert_eq!(
            ServiceFlags::find(&dir.path().join("zoo.cfg")).flags,
            ["-Da=1", "-Db=2"]
        );

        write("environment", "");
        assert_eq!(
            ServiceFlags::find(&dir.path().join("zoo.cfg")).flags,
            ["-Dz=0", "-Da=1", "-Db=2"]
        );
    }

    fn any_line() -> impl Strategy<Value = String> {
        let plain = "(-D[ab]=[xy]|-Xmx1g|\\$JVMFLAGS|\\$\\{JVMFLAGS\\}|\\$\\{JVMFLAGS:-\\}|-Dc=\\$DIR/f|-Dd=\\\\\\$x)";
        let value = format!("({plain}|\"({plain}( | \\\\\n)){{0,3}}\"|'(-D[ab]=[xy$#] ){{0,2}}')");
        let line =
            format!("(# )? ?(export )?(JVMFLAGS={value}|DIR=/[ab])( # it's so)?|export JVMFLAGS");
        prop::string::string_regex(&line).unwrap()
    }

    proptest! {
        #[test]
        fn plain_assignments_give_the_flags_that_a_shell_gives(lines in prop::collection::vec(any_line(), 0..5)) {
            // A comment ends at its line break, and would leave half of a quotation.
            let lines = lines.iter().filter(|line| !(line.starts_with('#') && line.contains('\n')));
            let text = format!("DIR=/first\n{}\n", Vec::from_iter(lines.cloned()).join("\n"));

            let script = format!("{text}printf %s \"$JVMFLAGS\"");
            let output = Command::new("/bin/sh").env_clear().args(["-c", &script]).output().unwrap();
            let mut expected = split_flags("JVMFLAGS", &String::from_utf8(output.stdout).unwrap());
            expected.retain(|flag| flag.starts_with("-D"));

            let found = flags_in(&text, Syntax::Shell);
            prop_assert_eq!((found.flags, found.unknown.len()), (expected, 0), "{}", text);
        }

        #[test]
        fn any_text_can_be_read(text in "[-a-zJ=$(){}`'\"\\\\#; \n\0]{0,60}") {
            flags_in(&text, Syntax::Shell);
            flags_in(&text, Syntax::Systemd);
        }
    }
}
