//! Asks the operator before a recovery changes files.

use std::io::{self, Write};

use crate::common::error::{Error, Result, bail};

/// Fails unless the operator types `yes`.
pub(crate) fn confirm() -> Result<()> {
    let mut out = io::stdout();
    write!(out, "Type yes to go on: ").map_err(Error::failed)?;
    out.flush().map_err(Error::failed)?;

    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if answer.trim() != "yes" {
        bail!("not confirmed: nothing was changed");
    }
    Ok(())
}
