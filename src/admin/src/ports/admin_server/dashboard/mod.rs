//! The dashboard's HTTP API. Data, children and ACLs are shown only to identities that may read
//! them, according to the request's `Authorization` header; without one, the permissions of
//! `world:anyone` apply. It changes nothing. For the views of all members see `relay`.
//!
//! Every response is bounded, and locks the tree no longer than a batch of requests does. The page
//! itself is in `assets`. Java has no dashboard.

mod assets;
mod children;
mod history;
mod members;
pub(crate) mod relay;
mod view_request;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::ids::Zxid;
use base::time::WallTime;
use base64::prelude::{BASE64_STANDARD, Engine};
use datatree::auth::{AclEntry, perm, without_hash};
use history::History;
use jute::Text;
use net::http::{HttpRequest, Response, StatusCode};
use proto::Stat;
use proto::txn::TxnHeader;
use serde_json::{Value, json};
use telemetry::alarms::Alarm;
use telemetry::logging::abridged;
use view_request::ViewRequest;

use super::auth;
use super::response::{error, json};
use crate::diagnoses::query::{Inquiry, NoResponse, Period, Query, sourced};
use crate::diagnoses::{clients, events, lock, sessions, slow};
use crate::report::ReportedRole;
use crate::status::Status;

const DATA_BYTES_MAX: usize = 64 << 10;
/// The size at which a displayed ACL is truncated. An ACL can be megabytes long.
const ACL_BYTES_MAX: usize = 64 << 10;
const TXNS_MAX: i64 = 100;
/// The length at which a displayed path is truncated. A path can be as long as a request.
const PATH_BYTES_MAX: usize = 4 << 10;
const HOT_PATHS_MAX: usize = 50;
const SLOW_WINDOW: Duration = Duration::from_hours(1);
const ONLY_OWN_CLIENTS: &str =
    "Users, and the clients of other members, need all permissions on /. Sign in on the Tree tab.";
const NOT_AN_OPERATOR: &str = "this view needs all permissions on the root znode";

base::named_enum! {
    /// What a GET below `/dashboard/api/` shows.
    enum View {
        Overview = "overview",
        History = "history",
        Events = "events",
        Sessions = "sessions",
        Session = "session",
        Node = "node",
        Transactions = "transactions",
        Hot = "hot",
        Slow = "slow",
        Lock = "lock",
    }
}

pub(super) struct Dashboard {
    status: Arc<Status>,
    members: members::Poller,
    history: History,
}

impl Dashboard {
    pub(crate) fn new(status: Arc<Status>) -> Arc<Dashboard> {
        let dashboard = Arc::new(Dashboard {
            status,
            members: Default::default(),
            history: Default::default(),
        });
        let own = dashboard.clone();
        tokio::spawn(async move { own.history.record(&own.status).await });
        dashboard
    }

    /// Serves the page, or renders a view in the pool that fits the view's cost. Returns `None` if
    /// the request is not for the dashboard.
    pub(crate) async fn respond(self: &Arc<Self>, request: &HttpRequest) -> Option<Response> {
        if !request.head.is_get() {
            return None;
        }
        let path = &request.head.path;
        let Some(rest) = path.strip_prefix("/dashboard/api/") else {
            return assets::get(path);
        };

        if rest == "children" {
            return Some(match self.children(request).await {
                Ok(list) => json(StatusCode::OK, &list),
                Err(denied) => json(denied.status(), &error(denied.text())),
            });
        }

        let view = View::parse(rest)?;
        let asked = match ViewRequest::new(&self.status, request) {
            Ok(asked) => asked,
            Err(denied) => return Some(json(denied.status(), &error(denied.text()))),
        };

        let pools = &self.status.pools;
        let (pool, needs_poll) = match view {
            View::Events | View::Sessions | View::Session | View::Slow | View::Lock => {
                (&pools.ensemble, true)
            }
            View::Overview => (&pools.cheap, true),
            View::History | View::Node | View::Hot => (&pools.cheap, false),
            View::Transactions => (&pools.expensive, false),
        };
        let poll = if needs_poll {
            self.members
                .poll_members(&self.status, asked.viewer.remote)
                .await
        } else {
            members::Poll::default()
        };

        let own = self.clone();
        let show = move || {
            let shown = own.render(view, &asked, &poll);
            json(
                StatusCode::OK,
                &shown.unwrap_or_else(|why| error(&why.to_string())),
            )
        };
        let shown = pool.run(request.remote.ip(), show).await;
        Some(shown.unwrap_or_else(|_| Response::of_status(StatusCode::INTERNAL_SERVER_ERROR)))
    }

    /// Builds the JSON of one view. The views that query all members need the right to operate the
    /// server. Without that right, events and sessions show only this server's public part.
    fn render(
        &self,
        view: View,
        asked: &ViewRequest,
        poll: &members::Poll,
    ) -> Result<Value, NoResponse> {
        let members = |query: &Query| relay::ask_all(asked, &poll.survey.members, query);
        let mut inquiry = Inquiry::new(&members);
        let order = asked.argument("order");
        let offset = asked.argument("offset").parse().unwrap_or(0);

        let found = match view {
            View::Overview => return Ok(overview(asked, poll)),
            View::History => {
                return Ok(self
                    .history
                    .show(asked.argument("after").parse().unwrap_or(0)));
            }
            View::Node => return Ok(node(asked)),
            View::Transactions => return Ok(transactions(asked)),
            View::Hot => return Ok(hot(asked)),
            // The views of the whole ensemble need the right that their commands need.
            View::Events if !asked.may_operate() => return Ok(own_events(&asked.status)),
            View::Sessions if !asked.may_operate() => {
                inquiry.warnings.push(ONLY_OWN_CLIENTS.to_owned());
                json!(clients::public_page(&asked.status, order, offset))
            }
            _ if !asked.may_operate() => {
                // `denied` makes the page ask the viewer to sign in.
                return Ok(json!({ "error": NOT_AN_OPERATOR, "denied": true }));
            }
            View::Events => json!({ "events": events::gather(&mut inquiry, Period::ALWAYS)? }),
            View::Sessions => json!(clients::gather(&mut inquiry, order, offset)?),
            View::Session => {
                let who = asked.argument("who");
                json!({ "sessions": sessions::gather(&mut inquiry, who, Period::ALWAYS)? })
            }
            View::Slow => json!(slow::gather(&mut inquiry, WallTime::now() - SLOW_WINDOW)?),
            View::Lock => json!(lock::gather(&mut inquiry, asked.argument("path"))?),
        };
        Ok(inquiry.finish(found))
    }

    /// Lists one page of a znode's children. Also serves the AdminServer's `children` command.
    pub(crate) async fn children(&self, request: &HttpRequest) -> Result<Value, auth::Denied> {
        let asked = ViewRequest::new(&self.status, request)?;
        let listed = children::children(asked).await;
        Ok(listed.unwrap_or_else(|_| error("cannot list the children")))
    }
}

fn overview(asked: &ViewRequest, poll: &members::Poll) -> Value {
    let status = &asked.status;
    let role = status.role();
    let summary = status.summary(role);
    let report = status.report();
    let (data_bytes, ephemerals, global_sessions) = {
        let tree = status.context.tree.read();
        (
            tree.data_bytes(),
            tree.ephemeral_count(),
            tree.session_count(),
        )
    };

    let mut out = json!({
        "version": summary.version,
        "implementation": format!("Ferrokeeper {}", report.version),
        "state": role.map_or("not serving", ReportedRole::name),
        "serving": role.is_some(),
        "zxid": summary.zxid.to_string(),
        "unix_ms": WallTime::now(),
        "uptime_ms": status.context.now().as_millis(),
        "connections": summary.connections,
        "nodes": summary.nodes,
        "data_bytes": data_bytes,
        "ephemerals": ephemerals,
        "sessions": global_sessions + status.context.local_session_count(),
        "watches": status.connections.watch_count(),
        "watched_paths": status.connections.watched_path_count(),
        "long_nodes": summary.long_nodes,
        "slow_syncs": status.log.slow_syncs(),
        "digest_mismatches": status.metrics().digest_mismatches_count.get(),
        "auth_failed": status.context.stats.auth_failed.load(Ordering::Relaxed),
    });

    if let Some(checkpoint) = status.backup.checkpoints.last() {
        out["checkpoint_zxid"] = json!(checkpoint.zxid.to_string());
        out["checkpoint_unix_s"] = json!(checkpoint.time.as_secs());
    }
    out["alarms"] = json!(alarms(asked));
    members::show(status, report, poll, &mut out);
    out
}

fn alarms(asked: &ViewRequest) -> Vec<Value> {
    let may_see = |path: &str| asked.is_served && asked.may_find(path);
    let shown = |alarm: &Alarm| {
        json!({
            "name": alarm.kind,
            "severity": alarm.kind.severity(),
            "since": alarm.since,
            "text": alarm.describe(may_see),
        })
    };
    let alarms = asked.status.context.alarms.list();
    alarms.iter().map(shown).collect()
}

/// The recently busiest paths. Requires all permissions on the root, and shows only paths that the
/// user could discover by listing children.
fn hot(asked: &ViewRequest) -> Value {
    if !asked.may_operate() {
        return json!({ "shows_paths": false });
    }

    let paths = asked
        .status
        .context
        .hot_paths
        .top(telemetry::hot_paths::WINDOW_MAX);
    let found = paths.iter().filter(|hot| asked.may_find(&hot.path));
    let shown = found.take(HOT_PATHS_MAX);
    let long = asked.status.large_nodes.found();
    let long = long.named.iter().filter(|one| asked.may_find(&one.path));

    json!({
        "shows_paths": true,
        "paths": shown.collect::<Vec<_>>(),
        "long": long.collect::<Vec<_>>(),
    })
}

/// Lists this server's own events, which anybody may read.
fn own_events(status: &Status) -> Value {
    let server = status.member_id();
    json!({
        "events": events::merge(sourced(server, status.context.events.list())),
        "warnings": Vec::from_iter(server.map(|_| format!("other members: {NOT_AN_OPERATOR}"))),
    })
}

/// Shows one znode's stat, ACL and data, if the viewer may read the znode. The hashes of passwords
/// are left out.
fn node(asked: &ViewRequest) -> Value {
    let wanted = asked.argument("path");
    let tree = asked.status.context.tree.read();
    let Some(id) = children::find(&tree, wanted) else {
        return error("no such node");
    };
    let node = tree.node(id);
    if !asked.may_read(&tree, node) {
        return json!({ "path": wanted, "denied": true });
    }

    let mut out = json!({ "path": wanted, "stat": stat_json(&tree.stat(node)) });
    out["subtree"] = children::subtree(&tree, id);

    let (shown, left_out) = split_acl(tree.acl(node));
    let list = shown.iter().map(|entry| {
        let id = without_hash(&entry.scheme, &entry.id);
        let hash = if id == &*entry.id { "" } else { ":…" };
        format!("{}:{id}{hash}:{}", entry.scheme, perm::letters(entry.perms))
    });
    let more = (!left_out.is_empty()).then(|| format!("… {} more", left_out.len()));
    out["acl"] = json!(list.chain(more).collect::<Vec<_>>());

    match node.data().map(beginning).transpose() {
        Ok(text) => out["data"] = json!(text),
        Err(bytes) => out["base64"] = json!(BASE64_STANDARD.encode(bytes)),
    }
    out
}

/// Formats a stat for the page. Ids are strings, because JavaScript numbers would lose precision.
fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": stat.czxid.to_string(),
        "mzxid": stat.mzxid.to_string(),
        "pzxid": stat.pzxid.to_string(),
        "ctime": stat.ctime,
        "mtime": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": format!("{:#x}", stat.ephemeral_owner),
        "dataLength": stat.data_length,
        "numChildren": stat.num_children,
    })
}

/// Splits an ACL into the entries shown and those omitted.
fn split_acl(acl: &[AclEntry]) -> (&[AclEntry], &[AclEntry]) {
    let mut bytes = 0;
    let fitting = acl.iter().take_while(|entry| {
        bytes += entry.scheme.len() + entry.id.len() + "::cdrwa,".len();
        bytes <= ACL_BYTES_MAX
    });
    acl.split_at(fitting.count())
}

/// The start of the data, as text if valid UTF-8. Tolerates truncation in the middle of a
/// character.
fn beginning(data: &[u8]) -> Result<&str, &[u8]> {
    let shown = &data[..data.len().min(DATA_BYTES_MAX)];
    let whole = match std::str::from_utf8(shown) {
        Err(e) if e.error_len().is_none() && shown.len() < data.len() => &shown[..e.valid_up_to()],
        _ => shown,
    };
    std::str::from_utf8(whole).map_err(|_| shown)
}

/// The most recent transactions in the log. Paths are shown only to users who have all permissions
/// on the root and could discover them by listing children.
fn transactions(asked: &ViewRequest) -> Value {
    let status = &asked.status;
    let shows_paths = asked.may_operate();
    let applied = status.context.tree.read().applied_zxid();
    let epoch_begin = Zxid::new(applied.epoch(), 1);
    let from = Zxid(applied.0 - TXNS_MAX + 1).max(epoch_begin);

    let mut all = Vec::new();
    let mut reader = status.log.read_from(from);
    while let Ok(Some((zxid, bytes))) = reader.next() {
        let mut body = bytes;
        let Ok(header) = jute::read::<TxnHeader>(&mut body) else {
            break;
        };
        if zxid > applied || all.len() as i64 >= TXNS_MAX {
            break;
        }

        let mut one = json!({
            "zxid": zxid.to_string(),
            "time": header.time,
            "session": header.client_id.to_string(),
            "op": header.op.0,
            "bytes": bytes.len(),
        });
        // The records of these operations begin with a path.
        if shows_paths && matches!(header.op.0, 1 | 2 | 5 | 7 | 15 | 19 | 20 | 21) {
            let path = jute::read::<Text<'_>>(&mut body).ok();
            let path = path.as_ref().and_then(Text::as_str);
            let path = path.filter(|path| asked.may_find(path));
            one["path"] = json!(path.map(|path| abridged(path, PATH_BYTES_MAX)));
        }
        all.push(one);
    }

    all.reverse();
    json!({ "shows_paths": shows_paths, "transactions": all })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{MOMENT, http_get, standalone};

    #[tokio::test]
    async fn every_view_waits_for_a_permit() {
        let dir = tempfile::tempdir().expect("there is room");
        let dashboard = Dashboard::new(standalone(dir.path()));
        let pools = &dashboard.status.pools;
        let cheap = ["overview", "history", "hot", "node"].map(|view| (view, &pools.cheap));
        let expensive = ["transactions", "children"].map(|view| (view, &pools.expensive));
        let of_all =
            ["events", "sessions", "session", "slow", "lock"].map(|view| (view, &pools.ensemble));
        for (view, pool) in cheap.into_iter().chain(expensive).chain(of_all) {
            let request = http_get(&format!("/dashboard/api/{view}?path=/"), &[]);
            let taken = Vec::from_iter(std::iter::from_fn(|| pool.take(request.remote.ip())));
            let mut shown = std::pin::pin!(dashboard.respond(&request));
            let early = tokio::time::timeout(MOMENT, &mut shown).await;
            assert!(early.is_err(), "{view}");
            drop(taken);
            assert_eq!(
                shown.await.map(|response| response.status),
                Some(StatusCode::OK)
            );
        }
    }

    #[test]
    fn long_acl_is_truncated() {
        let entry = |bytes| AclEntry::new(perm::READ, "digest", "x".repeat(bytes).as_str());
        let counts = |acl: &[AclEntry]| {
            let (shown, left_out) = split_acl(acl);
            (shown.len(), left_out.len())
        };
        assert_eq!(counts(&vec![entry(40); 1000]), (1000, 0));
        assert_eq!(counts(&vec![entry(30_000); 5]), (2, 3));
        assert_eq!(counts(&[entry(ACL_BYTES_MAX), entry(1)]), (0, 2));
    }

    #[test]
    fn truncated_utf8_is_still_shown_as_text() {
        let text = "é".repeat(DATA_BYTES_MAX);
        for from in [0, 1] {
            let text = format!("{}{text}", &"x"[from..]);
            let shown = beginning(text.as_bytes());
            assert!(shown.is_ok_and(|shown| shown.len() + 1 >= DATA_BYTES_MAX));
        }
        assert!(beginning(b"a\xc3").is_err() && beginning(b"\xff").is_err());
        assert_eq!(beginning(b""), Ok(""));
    }

    #[test]
    fn long_paths_are_truncated() {
        assert_eq!(abridged("/a", PATH_BYTES_MAX), "/a");
        let cut = abridged(&format!("/{}", "é".repeat(PATH_BYTES_MAX)), PATH_BYTES_MAX);
        assert!(cut.len() < PATH_BYTES_MAX + 4 && cut.ends_with("é…"));
    }
}
