//! The command lines of `import`, `export`, `migration` and `reset`.

use std::path::PathBuf;

use clap::Subcommand;

use super::{export, import, switch};
use crate::arguments::Environment;
use crate::error::{Result, bail};
use crate::output::print_line;
use crate::salvage;

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum MigrateTool {
    /// Import the data of a stopped Java server. The server does that too, when it starts
    Import {
        /// The configuration file of the Java server
        file: PathBuf,
    },
    /// Write the data of this server for a Java server. Stop this server first
    Export {
        /// The configuration file of this server
        file: PathBuf,
        /// The directory that Java will use as dataDir and dataLogDir. By default the server's own directories
        to: Option<PathBuf>,
        #[command(flatten)]
        copy: salvage::QuarantineArgs,
    },
    /// Stop exporting the data for Java at every stop. The server may be running
    FinishMigration {
        /// The server's configuration file
        file: PathBuf,
    },
    /// Let a stopped server start without data. A member then gets the data from its leader. Keeps the old files
    Reset {
        /// The server's configuration file
        file: PathBuf,
    },
}

pub(crate) fn run(tool: &MigrateTool, environment: &Environment) -> Result<()> {
    print_line(match tool {
        MigrateTool::Import { file } => format!("imported: {}", import(&environment.load(file)?)?),
        MigrateTool::Export { file, to, copy } => {
            let config = copy.select(&environment.load(file)?);
            let exported = match (to, &copy.quarantine) {
                (Some(to), _) => export(&config, to, to)?,
                (None, None) => switch::export_in_place(&config)?,
                (None, Some(_)) => bail!("--quarantine needs a directory to export to"),
            };
            format!("exported: {exported}")
        }
        MigrateTool::FinishMigration { file } => {
            switch::finish(&environment.load(file)?)?;
            "finished: from now on Java can start only after `ferrokeeper export`".to_owned()
        }
        MigrateTool::Reset { file } => {
            let copy = switch::reset(&environment.load(file)?)?;
            let copy = copy.display();
            format!("reset: any previous data stays in {copy} until you delete it")
        }
    })
}
