//! Lists who changed what, and when, from a transaction log. Reads the log of a running or stopped
//! server, a backup or a Java server. Corresponds to Java's `TxnLogToolkit`, which cannot filter.

use std::collections::HashMap;
use std::fmt::Display;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use base::ids::{SessionId, Zxid, parse_hex};
use base::time::WallTime;
use clap::Args;
use config::Config;
use datatree::auth::acl_without_hashes;
use datatree::ops;
use datatree::tree::Kind;
use jute::{Text, from_slice};
use proto::OpCode;
use proto::txn::*;
use serde_json::json;
use storage::java::{self, JavaError};
use storage::view::View;
use telemetry::client_log;
use telemetry::client_log::{ClientEvent, SessionState};

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::output::{Output, stdout};
use crate::common::progress::note;
use crate::common::{arguments, text, time};
use crate::files::backup::manifest::Manifest;
use crate::files::common::data::{self, FOREIGN_LIMITS};
use crate::files::common::locate::Files;
use crate::files::common::moment::{self, MomentSearch};
use crate::files::common::owner::{Owner, become_reader};

#[derive(Debug, PartialEq, Args)]
pub struct HistoryArgs {
    /// The server's configuration file, or the directory of a backup, of a quarantined copy or of a
    /// Java server's logs. Or a znode's path, as with --below, if no such file exists. By default,
    /// the server in this directory or container
    source: Option<PathBuf>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Clone, Default, PartialEq, Args)]
struct Filter {
    /// Only changes of this node
    #[arg(long, value_parser = arguments::path)]
    path: Option<String>,
    /// Only changes of this node and all nodes below it
    #[arg(long, value_parser = arguments::path)]
    below: Option<String>,
    /// Only changes by this session: 0x100000abcdef0000
    #[arg(long, value_parser = arguments::session)]
    session: Option<SessionId>,
    #[command(flatten)]
    period: time::PeriodArgs,
    /// Only this transaction, or a range: first..last
    #[arg(long, value_parser = arguments::zxids)]
    zxid: Option<(Zxid, Zxid)>,
}

impl HistoryArgs {
    /// The argument, if it names a znode instead of files.
    fn znode(&self) -> Option<String> {
        let Filter { path, below, .. } = &self.filter;
        let source = self.source.as_ref()?;
        let is_missing = matches!(source.try_exists(), Ok(false));
        let has_path_filter = path.is_some() || below.is_some();
        if !is_missing || has_path_filter {
            return None;
        }

        arguments::path(source.to_str()?).ok()
    }
}

pub(crate) fn run(arguments: &HistoryArgs, environment: &Environment) -> Result<()> {
    let json = arguments.output.is_json();
    let server = std::env::var("FERROKEEPER_SERVER").ok();
    let find = |named| Files::find(named, server.as_deref(), environment);
    let Some(znode) = arguments.znode() else {
        let files = find(arguments.source.as_deref())?;
        if print_changes(files, &arguments.filter, json)? == 0 && !json {
            note("no matching change was found in the log files that exist");
        }
        return Ok(());
    };

    // The argument may be a mistyped file name, which must not pass for an empty history.
    let neither = |why: &dyn Display| Error::wrong(format!("{znode} is not a file, and {why}"));
    let files = find(None).map_err(|error| neither(&error))?;

    let wanted = Filter {
        below: Some(znode.clone()),
        ..arguments.filter.clone()
    };
    match print_changes(files, &wanted, json)? {
        0 => Err(neither(&"the log has no matching change of such a znode")),
        _ => Ok(()),
    }
}

/// Prints the matching changes, and warns if the log may lack earlier or later ones. Returns the
/// number of changes.
fn print_changes(files: Files, wanted: &Filter, json: bool) -> Result<u64> {
    let (dir, config) = match files {
        Files::Other(path) if !path.is_dir() => {
            let path = path.display();
            return Err(Error::wrong(format!("{path} file is missing")));
        }
        Files::Other(dir) => {
            let (owner, [dir]) = Owner::of([dir])?;
            owner.assume()?;
            (dir, None)
        }
        Files::Server(config) => {
            let config = become_reader(*config)?;
            (config.data_log_dir.clone(), Some(config))
        }
    };

    // Clients are unknown when reading another server's files.
    let clients = config.as_ref().map(|own| read_clients(&own.data_dir));
    let clients = clients.unwrap_or_default();
    let is_member = config.as_ref().is_some_and(Config::is_distributed);

    let mut out = io::BufWriter::new(stdout());
    let mut count = 0;
    let mut print = |header: &TxnHeader, change: &_| {
        count += 1;
        let who = match clients.get(&header.client_id) {
            Some(client) => SessionOrigin::Known(client),
            // Each member only knows its own clients. The top byte of the session id identifies the
            // member that created the session.
            None if is_member && header.client_id != SessionId::NONE => {
                SessionOrigin::AtServer(header.client_id.server_byte())
            }
            None => SessionOrigin::Unknown,
        };
        writeln!(out, "{}", line(header, change, who, json))
    };

    // Read before the log, which may be growing.
    let reached = reached_zxid(&dir, config.as_ref());
    let (after, warning) = match (visit_changes(&dir, wanted, &mut print), &config) {
        // Nothing may have been logged since a restore or a leader's snapshot.
        (Err(Error::Java(JavaError::Nothing { .. })), Some(config)) => {
            (data::open(config)?.log.last_zxid(), None)
        }
        (Err(error @ Error::Java(JavaError::Nothing { .. })), None) => {
            bail!("{error}. For a znode with the path of a directory, use --below")
        }
        (Err(error), _) => return Err(error),
        (Ok(LogSpan { after, last }), _) => (after, end_warning(last, reached)),
    };
    out.flush()?;

    if let Some(warning) = warning {
        note(format!("warning: {warning}"));
    }

    let wants_earlier = after > Zxid::ZERO && wanted.zxids().0 <= after;
    if !json && wants_earlier {
        note(format!(
            "the log begins after zxid {after}: earlier transactions are not retained"
        ));
    }
    Ok(count)
}

/// The last zxid that a server or a backup is known to have had, or why that is unknown. Other
/// directories keep no such record. Does not salvage damaged files, because that loads the tree.
fn reached_zxid(dir: &Path, config: Option<&Config>) -> Result<Zxid, String> {
    let Some(config) = config else {
        let manifest = Manifest::read(dir).map_err(|e| e.to_string())?;
        return Ok(manifest.map_or(Zxid::ZERO, |manifest| manifest.last_zxid()));
    };

    let view = View::open(&server::storage_config(config)).map_err(|e| e.cause())?;
    Ok(view
        .log
        .last_zxid()
        .max(view.rolled_back_from.unwrap_or_default()))
}

/// Says why a log that ends at `last` may lack the newest changes.
fn end_warning(last: Zxid, reached: Result<Zxid, String>) -> Option<String> {
    match reached {
        Ok(reached) if reached <= last => None,
        Ok(reached) => Some(format!(
            "the log ends at zxid {last}, but the server had reached zxid {reached}: any later changes are not listed"
        )),
        Err(why) => Some(format!(
            "the log ends at zxid {last}, and later changes may be missing: {why}"
        )),
    }
}

#[derive(Default)]
struct KnownClient {
    address: String,
    /// For example `digest:bob, sasl:eve`. Empty if the client did not authenticate.
    users: String,
    has_closed: bool,
}

/// The clients by session id. For a client that reconnected, the latest connection.
fn read_clients(data_dir: &Path) -> HashMap<SessionId, KnownClient> {
    let mut clients = HashMap::<SessionId, KnownClient>::new();
    for entry in client_log::read(data_dir) {
        if entry.event != ClientEvent::Refused
            && let Some(address) = entry.address
        {
            let client = clients.entry(entry.session).or_default();
            client.address = address.to_string();
            client.users = entry.users.join(", ");
        } else if let ClientEvent::Session(record) = entry.event
            && let Some(client) = clients.get_mut(&entry.session)
        {
            client.has_closed |= record.state != SessionState::Expired;
        }
    }
    clients
}

/// The client of a session.
#[derive(Clone, Copy)]
enum SessionOrigin<'a> {
    Known(&'a KnownClient),
    AtServer(u8),
    Unknown,
}

/// Formats one change as a line of text or of JSON. A closeSession that the leader has issued is
/// shown as `expireSession`.
fn line(header: &TxnHeader, change: &Change, who: SessionOrigin<'_>, json: bool) -> String {
    let time = header.time().to_string();
    // The leader's own requests have no xid. But a few client libraries close their sessions with
    // xid 0 too.
    let has_closed = matches!(who, SessionOrigin::Known(client) if client.has_closed);
    let is_expiry = header.op == OpCode::CLOSE_SESSION && header.cxid == 0 && !has_closed;
    let op = if is_expiry && change.path.is_none() {
        "expireSession"
    } else {
        change.op
    };

    if json {
        let (address, users, server) = match who {
            SessionOrigin::Known(KnownClient { address, users, .. }) => {
                (Some(address), Some(users), None)
            }
            SessionOrigin::AtServer(number) => (None, None, Some(number)),
            SessionOrigin::Unknown => (None, None, None),
        };
        return json!({
            "time": time,
            "zxid": header.zxid.to_string(),
            "session": header.client_id.to_string(),
            "cxid": header.cxid,
            "op": op,
            "path": change.path,
            "detail": change.detail,
            "address": address,
            "users": users,
            "server": server,
        })
        .to_string();
    }

    let mut text = format!(
        "{time} session {} cxid 0x{:x} zxid {} {}",
        header.client_id, header.cxid, header.zxid, op
    );
    if let Some(path) = &change.path {
        text += &format!(" {path}");
    }
    if !change.detail.is_empty() {
        text += &format!(" ({})", change.detail);
    }

    let by = if is_expiry { "of" } else { "by" };
    text += &match who {
        SessionOrigin::Known(who) if who.users.is_empty() => format!(" {by} {}", who.address),
        SessionOrigin::Known(who) => format!(" {by} {} ({})", who.address, who.users),
        SessionOrigin::AtServer(number) => format!(" {by} a client of server {number}"),
        SessionOrigin::Unknown => String::new(),
    };
    // ACLs contain client-supplied text, which must not inject newlines or terminal control
    // sequences.
    text::escaped(&text)
}

/// One change: a whole transaction, or one operation of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub op: &'static str,
    pub path: Option<String>,
    /// A description that never includes znode data.
    pub detail: String,
    /// The number that a sequential create has used.
    sequence_number: Option<u32>,
}

type OnChange<'a> = &'a mut dyn FnMut(&TxnHeader, &Change) -> io::Result<()>;

impl Filter {
    /// Returns the first and the last zxid that the filter accepts.
    fn zxids(&self) -> (Zxid, Zxid) {
        self.zxid.unwrap_or((Zxid(i64::MIN), Zxid::MAX))
    }

    fn has(&self, header: &TxnHeader) -> bool {
        let (first, last) = self.zxids();
        self.session.is_none_or(|id| header.client_id == id)
            && self.period.period().contains(header.time())
            && (first..=last).contains(&header.zxid)
    }

    fn has_change(&self, change: &Change) -> bool {
        match (&self.path, &self.below, &change.path) {
            (None, None, _) => true,
            (Some(wanted), _, Some(path)) if wanted == path => true,
            (_, Some(root), Some(path)) => client::path::is_within(path, root),
            _ => false,
        }
    }
}

fn visit_changes(dir: &Path, wanted: &Filter, tell: OnChange<'_>) -> Result<LogSpan> {
    read_logs(dir, |entry| match entry {
        Logged::Txn(txn) => visit_changes_of_txn(txn, wanted, tell),
        Logged::Start { .. } | Logged::Gap => Ok(()),
    })
}

/// Visits the parent and the number of each sequential create below `top`, from the transaction
/// `first` on.
pub(crate) fn sequence_numbers(
    dir: &Path,
    top: &str,
    first: Zxid,
    mut visit: impl FnMut(&str, u32),
) -> Result<()> {
    let wanted = Filter {
        below: Some(top.to_owned()),
        zxid: Some((first, Zxid::MAX)),
        ..Filter::default()
    };
    let mut tell = |_: &TxnHeader, change: &Change| {
        if let (Some(path), Some(number)) = (&change.path, change.sequence_number) {
            visit(client::path::split(path).0, number);
        }
        Ok(())
    };

    match visit_changes(dir, &wanted, &mut tell) {
        Ok(_) | Err(Error::Java(JavaError::Nothing { .. })) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The zxid of a server's tree at `time`. A snapshot counts where the log begins or resumes, and
/// after the log's end.
pub(crate) fn zxid_at(config: &Config, time: WallTime) -> Result<Zxid> {
    let snapshots = java::snapshots(&config.data_dir)?;
    let add_snapshots = |search: &mut MomentSearch, zxids: RangeInclusive<Zxid>| {
        for (zxid, path) in snapshots.iter().filter(|(zxid, _)| zxids.contains(zxid)) {
            if let Ok(written_at) = path.metadata().and_then(|file| file.modified()) {
                search.snapshot(*zxid, written_at.into());
            }
        }
    };

    let mut search = MomentSearch::new(time);
    let LogSpan { last, .. } = read_logs(&config.data_log_dir, |entry| {
        match entry {
            Logged::Start { after } => add_snapshots(&mut search, after..=after),
            Logged::Txn(txn) => search.txn(&from_slice(txn)?),
            Logged::Gap => search.gap(),
        }
        Ok(())
    })?;

    add_snapshots(&mut search, last.next()..=Zxid::MAX);
    search.finish()
}

/// The zxid of a server's tree just before the transaction `wanted`.
pub(crate) fn zxid_before(config: &Config, wanted: Zxid) -> Result<Zxid> {
    let snapshots = java::snapshots(&config.data_dir)?;
    let earlier = snapshots.iter().rfind(|(zxid, _)| *zxid < wanted);
    let after = earlier.map_or(Zxid::ZERO, |(zxid, _)| *zxid);

    let log = java::logs_after(&config.data_log_dir, after, FOREIGN_LIMITS)?;
    moment::zxid_before(wanted, after, log)
}

enum Logged<'a> {
    /// The log begins, or resumes after a gap.
    Start {
        after: Zxid,
    },
    Txn(&'a [u8]),
    /// Transactions are missing or damaged.
    Gap,
}

/// Where the logs of a directory begin and end.
struct LogSpan {
    /// The zxid before the first transaction.
    after: Zxid,
    last: Zxid,
}

/// Visits all logs in a directory, and warns of gaps.
fn read_logs(dir: &Path, mut visit: impl FnMut(Logged<'_>) -> Result<()>) -> Result<LogSpan> {
    let (after, mut log) = java::all_logs(dir, FOREIGN_LIMITS)?;
    let mut span = LogSpan { after, last: after };
    let mut resumed = after;
    visit(Logged::Start { after })?;

    loop {
        let error = match log.next() {
            Ok(Some((zxid, txn))) => {
                span.last = zxid;
                visit(Logged::Txn(&txn))?;
                continue;
            }
            Ok(None) => return Ok(span),
            Err(error) => error,
        };

        let next = match &error {
            // The server purged the log between two backups, or got a snapshot from the leader.
            JavaError::Gap { next, .. } => Some(*next),
            JavaError::Log { path, .. } => next_log(dir, path),
            _ => return Err(error.into()),
        };
        tracing::warn!("{error}");
        visit(Logged::Gap)?;

        let Some(next) = next.filter(|next| next.previous() > resumed) else {
            return Ok(span);
        };
        resumed = next.previous();
        visit(Logged::Start { after: resumed })?;
        log = java::logs_after(dir, resumed, FOREIGN_LIMITS)?;
    }
}

/// The first zxid of the log file that follows `path`.
fn next_log(dir: &Path, path: &Path) -> Option<Zxid> {
    let first_zxid = |name: &str| parse_hex(name.rsplit_once("/log.")?.1).map(Zxid);
    let own = first_zxid(&path.to_string_lossy())?;
    let names = java::files(dir);
    names
        .iter()
        .filter_map(|name| first_zxid(name))
        .filter(|zxid| *zxid > own)
        .min()
}

fn visit_changes_of_txn(txn: &[u8], wanted: &Filter, tell: OnChange<'_>) -> Result<()> {
    let mut body = txn;
    let header: TxnHeader = jute::read(&mut body)?;
    if !wanted.has(&header) {
        return Ok(());
    }

    let changes = changes(header.op, body)
        .map_err(|e| format!("transaction {} cannot be read: {e}", header.zxid))?;
    for change in changes.iter().filter(|change| wanted.has_change(change)) {
        tell(&header, change)?;
    }
    Ok(())
}

/// Decodes a transaction into changes: one for each operation of a multi, and for a closeSession
/// one more for each deleted ephemeral.
fn changes(op: OpCode, body: &[u8]) -> Result<Vec<Change>, jute::Error> {
    if op == OpCode::MULTI {
        let multi: MultiTxn<'_> = from_slice(body)?;
        let of_part = |part: &Txn<'_>| change(part.op, part.data.or_empty());
        return multi.txns.iter().map(of_part).collect();
    }

    if op == OpCode::CLOSE_SESSION {
        // Logs before 3.6 do not list the deleted nodes.
        let closed = from_slice::<CloseSessionTxn<'_>>(body);
        let paths = closed.map_or_default(|txn| txn.paths2_delete);
        let detail = format!("{} ephemeral nodes", paths.len());
        let mut all = vec![plain("closeSession", None, detail)];
        let gone = |at: &Text<'_>| plain("delete", Some(at.or_empty()), "with its session".into());
        all.extend(paths.iter().map(gone));
        return Ok(all);
    }

    Ok(vec![change(op, body)?])
}

fn plain(op: &'static str, path: Option<&str>, detail: String) -> Change {
    Change {
        op,
        path: path.map(str::to_owned),
        detail,
        sequence_number: None,
    }
}

fn change(op: OpCode, mut body: &[u8]) -> Result<Change, jute::Error> {
    let with_data = |op, path: Text<'_>, kind: &str, data: jute::Buffer<'_>| {
        let detail = format!(
            "{kind}{}",
            text::count(data.or_empty().len() as u64, "byte")
        );
        plain(op, Some(path.or_empty()), detail)
    };
    let told = |op, path: Text<'_>, detail| plain(op, Some(path.or_empty()), detail);

    Ok(match op {
        _ if op.is_create() => {
            let txn = ops::create::read(op, SessionId::NONE, &mut body)?;
            let kind = match txn.kind {
                Kind::Persistent => "",
                Kind::Ephemeral(_) => "ephemeral, ",
                Kind::Container => "container, ",
                Kind::Ttl(ttl) => &format!("ttl {} ms, ", ttl.as_millis()),
            };
            Change {
                sequence_number: txn.sequence_number(),
                ..with_data("create", txn.path, kind, txn.data)
            }
        }
        OpCode::DELETE => told("delete", from_slice(body)?, String::new()),
        OpCode::DELETE_CONTAINER => told("delete", from_slice(body)?, "by the server".to_owned()),
        OpCode::SET_DATA | OpCode::RECONFIG => {
            let txn: SetDataTxn<'_> = from_slice(body)?;
            let op = match op {
                OpCode::RECONFIG => "reconfig",
                _ => "setData",
            };
            let version = format!("version {}, ", txn.version);
            with_data(op, txn.path, &version, txn.data)
        }
        OpCode::SET_ACL => {
            let SetAclTxn { path, acl, version } = from_slice(body)?;
            let acl = acl_without_hashes(&acl.unwrap_or_default());
            told("setAcl", path, format!("version {version}, {acl}"))
        }
        OpCode::CHECK => {
            let CheckVersionTxn { path, version } = from_slice(body)?;
            told("check", path, format!("version {version}"))
        }
        OpCode::CREATE_SESSION => {
            let CreateSessionTxn { time_out } = from_slice(body)?;
            plain("createSession", None, format!("timeout {time_out} ms"))
        }
        OpCode::ERROR => plain("error", None, from_slice::<ErrorTxn>(body)?.err.to_string()),
        other => plain("other", None, format!("operation {other}")),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proto::{Acl, Id};

    use super::*;

    fn wanted(path: Option<&str>, below: Option<&str>) -> Filter {
        Filter {
            path: path.map(str::to_owned),
            below: below.map(str::to_owned),
            ..Filter::default()
        }
    }

    /// The server had purged its log between two backups.
    #[test]
    fn transactions_after_gap_are_listed() {
        let dir = tempfile::tempdir().unwrap();
        let aside = tempfile::tempdir().unwrap();
        let txns = storage::testing::golden_txns();
        let parts = [&txns[..2], &txns[4..6], &txns[8..9]];
        std::fs::create_dir(dir.path().join("version-2")).unwrap();
        for part in parts {
            let mut log = java::LogWriter::create(aside.path(), part[0].0).unwrap();
            part.iter().for_each(|(_, txn)| log.append(txn).unwrap());
            log.finish().unwrap();
            let name = format!("version-2/log.{:x}", part[0].0);
            std::fs::rename(aside.path().join(&name), dir.path().join(&name)).unwrap();
        }
        let mut told = Vec::new();
        let mut tell = |header: &TxnHeader, _: &Change| {
            told.push(header.zxid);
            Ok(())
        };
        visit_changes(dir.path(), &Filter::default(), &mut tell).unwrap();
        told.dedup();
        let kept: Vec<Zxid> = parts.concat().iter().map(|(zxid, _)| *zxid).collect();
        assert_eq!(told, kept);
    }

    #[test]
    fn time_is_found_only_where_the_log_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let config = crate::testing::config(dir.path());
        let mut txns = storage::testing::golden_txns();
        for ((_, txn), ms) in txns.iter_mut().zip([10_i64, 20, 30, 40, 50, 60]) {
            txn[20..28].copy_from_slice(&ms.to_be_bytes());
        }
        for part in txns[..6].chunks(2) {
            crate::testing::append(&config, part);
        }
        let at = |ms| {
            zxid_at(&config, WallTime::from_millis(ms))
                .ok()
                .map(|zxid| zxid.0 - txns[0].0.0)
        };
        assert_eq!([9, 10, 39, 999].map(at), [None, Some(0), Some(2), Some(5)]);

        let middle = dir.path().join(format!("version-2/log.{:x}", txns[2].0));
        let mut bytes = std::fs::read(&middle).unwrap();
        bytes[30] ^= 1;
        std::fs::write(&middle, bytes).unwrap();
        assert_eq!([19, 39, 50].map(at), [Some(0), None, Some(4)]);
        std::fs::remove_file(middle).unwrap();
        assert_eq!([19, 39, 50].map(at), [Some(0), None, Some(4)]);

        // A snapshot that ends the gap has the tree from its own time until the next write.
        let snapshot = dir
            .path()
            .join(format!("version-2/snapshot.{:x}", txns[3].0));
        std::fs::copy(dir.path().join("version-2/snapshot.0"), &snapshot).unwrap();
        assert_eq!(at(49), None);
        let file = std::fs::File::open(snapshot).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!([49, 50].map(at), [Some(3), Some(4)]);
    }

    #[test]
    fn path_and_subtree_filters() {
        let at = |path: &str| plain("create", Some(path), String::new());
        assert!(wanted(None, Some("/a")).has_change(&at("/a")));
        assert!(wanted(None, Some("/a")).has_change(&at("/a/b")));
        assert!(!wanted(None, Some("/a")).has_change(&at("/ab")));
        assert!(wanted(None, Some("/")).has_change(&at("/ab")));
        assert!(!wanted(Some("/a"), None).has_change(&at("/a/b")));
        assert!(!wanted(Some("/a"), None).has_change(&plain("error", None, String::new())));
        assert!(wanted(None, None).has_change(&plain("error", None, String::new())));
    }

    #[test]
    fn multi_ops_are_listed_without_password_hashes() {
        let acl = Acl {
            perms: 31,
            id: Id {
                scheme: "digest".into(),
                id: "bob:hash".into(),
            },
        };
        let set = SetAclTxn {
            path: "/a".into(),
            acl: Some(vec![acl]),
            version: 1,
        };
        let delete = DeleteTxn { path: "/b".into() };
        let multi = MultiTxn {
            txns: vec![
                Txn {
                    op: OpCode::SET_ACL,
                    data: jute::to_vec(&set).unwrap().into(),
                },
                Txn {
                    op: OpCode::DELETE,
                    data: jute::to_vec(&delete).unwrap().into(),
                },
            ],
        };
        let told = changes(OpCode::MULTI, &jute::to_vec(&multi).unwrap()).unwrap();
        let acl = plain(
            "setAcl",
            Some("/a"),
            "version 1, digest:bob:cdrwa".to_owned(),
        );
        assert_eq!(told, [acl, plain("delete", Some("/b"), String::new())]);
    }

    #[test]
    fn control_characters_are_escaped_in_output() {
        let change = Change {
            op: "setAcl",
            path: Some("/a".to_owned()),
            detail: "digest:x\n2026-12-22 delete /b\u{1b}[2J:r".to_owned(),
            sequence_number: None,
        };
        let header = TxnHeader {
            client_id: SessionId(1),
            cxid: 1,
            zxid: Zxid(1),
            time: 0,
            op: proto::OpCode::SET_ACL,
        };
        let told = line(&header, &change, SessionOrigin::Unknown, false);
        let end = " setAcl /a (digest:x\\n2026-12-22 delete /b\\u{1b}[2J:r)";
        assert!(told.ends_with(end), "{told}");
        let visitor = KnownClient {
            has_closed: false,
            address: "10.0.0.7:4711".to_owned(),
            users: "digest:bob".to_owned(),
        };
        let told = line(&header, &change, SessionOrigin::Known(&visitor), false);
        assert!(told.ends_with(" by 10.0.0.7:4711 (digest:bob)"), "{told}");
    }
}
