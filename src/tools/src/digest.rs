//! `ferrokeeper digest`: the id for `superDigest` or for an ACL of the scheme `digest`. Corresponds
//! to the `main` of Java's `DigestAuthenticationProvider`, which takes the password from the
//! command line, where others can read it.

use std::io::{self, IsTerminal, Write};

use clap::Args;
use datatree::auth::digest::{self, Algorithm};
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use serde_json::json;

use crate::common::error::{Error, Result, bail};
use crate::common::output::Output;

#[derive(Debug, PartialEq, Args)]
#[command(after_help = "Example:\n  \
    echo \"DigestAuthenticationProvider.superDigest=$(ferrokeeper digest < password.txt)\" >> zoo.cfg\n\n\
    The password is the first line of stdin. Exit codes: 0 done, 1 failed, 2 wrong arguments.")]
pub struct DigestArgs {
    /// The user's name
    #[arg(default_value = "super")]
    user: String,
    /// The servers' DigestAuthenticationProvider.digestAlg, such as SHA-256
    #[arg(long, value_name = "NAME", default_value = "SHA1", value_parser = algorithm)]
    algorithm: Algorithm,
    #[command(flatten)]
    output: Output,
}

fn algorithm(name: &str) -> Result<Algorithm, &'static str> {
    Algorithm::from_name(name)
        .ok_or("expected a name as in Java, such as SHA1, SHA-256 or SHA3-256")
}

pub(super) fn run(arguments: &DigestArgs) -> Result<()> {
    // Checked here, because clap's error would repeat the password of `user:password`.
    if arguments.user.is_empty() || arguments.user.contains(':') {
        return Err(Error::wrong(
            "name only the user: the password comes from stdin or a prompt",
        ));
    }

    let password = if io::stdin().is_terminal() {
        prompt()?
    } else {
        read_line()?
    };
    if password.is_empty() {
        bail!("the password is empty");
    }

    let credentials = format!("{}:{password}", arguments.user);
    let id = digest::id_of(arguments.algorithm, &credentials);
    let json = json!({ "digest": id });
    arguments.output.print(id, json)
}

fn prompt() -> Result<String> {
    let _hidden = HiddenInput::begin()?;
    let ask = |question: &str| {
        write!(io::stderr(), "{question}")?;
        read_line()
    };

    let password = ask("Password: ")?;
    if password != ask("Again: ")? {
        bail!("the passwords differ");
    }
    Ok(password)
}

fn read_line() -> io::Result<String> {
    io::stdin().lines().next().unwrap_or(Ok(String::new()))
}

/// The terminal echoes only newlines until this is dropped.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> io::Result<HiddenInput> {
        let before = tcgetattr(io::stdin())?;
        let mut hidden = before.clone();
        hidden.local_flags.remove(LocalFlags::ECHO);
        hidden.local_flags.insert(LocalFlags::ECHONL);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &hidden)?;
        Ok(HiddenInput(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0);
    }
}
