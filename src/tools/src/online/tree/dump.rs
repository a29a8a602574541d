//! `ferrokeeper tree dump`: writes a subtree in the [`mod@format`] that `tree load` reads.

use std::io::{self, Write};

use datatree::tree::Kind;

use super::source::{Scope, Source, WalkEntry, check_complete};
use super::{Warnings, format, incomplete, note};
use crate::common::error::Result;
use crate::common::output::stdout;
use crate::common::progress::Progress;
use crate::common::text::count;

pub(super) fn run(source: Source) -> Result<()> {
    let mut out = io::BufWriter::with_capacity(64 << 10, stdout());
    // Written with the first znode, so that a dump of a missing path is empty.
    let mut header = Some(format::header(&source.top, source.zxid()));
    let mut znodes = 0;
    let mut ephemerals = 0;
    let mut masked = Warnings::default();
    let later_counters = source.later_counters();
    let mut used_later = Warnings::default();

    let scope = Scope {
        depth_max: usize::MAX,
        with_data: true,
    };
    let progress = Progress::beside_output("dumping znodes", 0);
    let unreadable = source.walk(scope, progress, |entry| {
        if let Some(header) = header.take() {
            writeln!(out, "{header}")?;
        }

        match entry {
            WalkEntry::Unreadable(path) => writeln!(out, "{}", format::unreadable(&path))?,
            WalkEntry::Znode(znode) if matches!(znode.kind, Kind::Ephemeral(_)) => ephemerals += 1,
            WalkEntry::Znode(znode) => {
                if znode.acl.iter().any(format::is_masked) {
                    masked.add(format_args!(
                        "the server hides the digests in the ACL of {}",
                        znode.path
                    ));
                }

                let later_counter = later_counters.get(&znode.path).copied();
                if later_counter.is_some() {
                    used_later.add(format_args!(
                        "{} got sequential children after the moment of the dump. A load skips their numbers",
                        znode.path
                    ));
                }

                znodes += 1;
                writeln!(out, "{}", format::znode(&znode, later_counter))?;
            }
        }
        Ok(())
    })?;
    writeln!(out, "{}", format::end(znodes, ephemerals))?;
    out.flush()?;

    let mut summary = format!("dumped {}", count(znodes, "znode"));
    if ephemerals > 0 {
        summary += &format!(", without {}", count(ephemerals, "ephemeral"));
    }
    note(match source.zxid() {
        Some(zxid) => format!("{summary}, as of zxid {zxid}"),
        None => format!(
            "{summary}. A dump of a server is no snapshot, and a Java server shows containers and TTL znodes as \
             persistent; a dump --from a backup is exact"
        ),
    });

    check_complete(unreadable)?;
    match masked.count {
        0 => Ok(()),
        znodes => Err(incomplete(format!(
            "incomplete: the ACLs of {} lack their digests. Add --auth with the ADMIN permission, or \
             read a backup with --from",
            count(znodes, "znode")
        ))),
    }
}
