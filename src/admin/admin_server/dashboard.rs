//! The dashboard's HTTP API. Data, children and ACLs are shown only to identities that may read them, according to the
//! request's `Authorization` header; without one, the permissions of `world:anyone` apply. For writes see `edit`.
//!
//! Every response is bounded, and locks the tree no longer than a batch of requests does. The page itself is compiled
//! in from `dashboard/page`. Java has no dashboard.

mod children;
mod edit;
mod history;
pub mod members;
mod recent_requests;
mod sessions;
mod view_request;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::alarms::Alarm;
use base::events::Event;
use base::ids::Zxid;
use base::json::{Json, Object};
use base::timestamp::wall_ms;
use base::version;
use base64::Engine;
use config::{ClientAuth, Config};
use datatree::auth::{AclEntry, Id, perm};
use datatree::tree::path;
use history::History;
use jute::Text;
use net::http::{Body, Request, Response};
use proto::txn::TxnHeader;
use recent_requests::RecentRequests;
pub(crate) use sessions::users;
use view_request::ViewRequest;
pub(crate) use view_request::{is_public, may_find};

use super::auth;
use super::response::{HTML, error, hex, json, not_allowed};
use crate::commands::AdminSource;
use crate::four_letter::{ServerState, StatusSource};
use crate::status::Status;

/// A single document, so that one request loads everything.
const PAGE: &str = concat!(
    include_str!("dashboard/page/head.html"),
    "<style>\n",
    include_str!("dashboard/page/page.css"),
    "</style>\n",
    include_str!("dashboard/page/page.html"),
    "<script>\n",
    include_str!("dashboard/page/page.js"),
    include_str!("dashboard/page/events.js"),
    include_str!("dashboard/page/charts.js"),
    include_str!("dashboard/page/overview.js"),
    include_str!("dashboard/page/tree.js"),
    include_str!("dashboard/page/tabs.js"),
    "</script>\n",
);
/// The page loads no external resources, contacts no other server and cannot be framed.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const NOT_SERVED: &str = "editing requires the same authentication as the client port";

const DATA_BYTES_MAX: usize = 64 << 10;
/// A longer ACL is shown truncated and cannot be edited. An ACL can be megabytes long.
const ACL_BYTES_MAX: usize = 64 << 10;
const TXNS_MAX: i64 = 100;
/// Longer paths are truncated. A path can be as long as a request.
const PATH_BYTES_MAX: usize = 4 << 10;
const HOT_PATHS_MAX: usize = 50;

pub(super) struct Dashboard {
    status: Arc<Status>,
    trusts_forwarded_for: bool,
    /// The secure client port requires a client certificate.
    needs_certificate: bool,
    edits: bool,
    members: members::Poller,
    history: Arc<History>,
    lately: Arc<RecentRequests>,
}

impl Dashboard {
    pub fn new(status: Arc<Status>, config: &Config) -> Dashboard {
        let (history, lately) = <(Arc<History>, Arc<RecentRequests>)>::default();
        let recording = history.clone().record(status.clone(), lately.clone());
        tokio::spawn(recording);
        Dashboard {
            status,
            trusts_forwarded_for: config.admin.trusts_forwarded_for,
            needs_certificate: needs_certificate(config),
            edits: config.admin.dashboard_edits,
            members: Default::default(),
            history,
            lately,
        }
    }

    /// Returns `None` if the request is not for the dashboard.
    pub async fn respond(&self, request: &Request, body: &mut Body<'_>) -> Option<Response> {
        let path = request.head.path.strip_prefix("/dashboard/api/");
        match &*request.head.method {
            "GET" | "HEAD" => self.show(request).await,
            "POST" if matches!(path, Some("data" | "acl")) => Some(self.edit(request, body).await),
            _ if matches!(path, Some("data" | "acl")) => Some(not_allowed("POST")),
            _ => None,
        }
    }

    async fn show(&self, request: &Request) -> Option<Response> {
        let rest = match &*request.head.path {
            "/" | "/dashboard" | "/dashboard/" => {
                let page = Response::new(200, HTML, PAGE);
                return Some(
                    page.with("Content-Security-Policy", POLICY)
                        .with("Referrer-Policy", "no-referrer"),
                );
            }
            path => path.strip_prefix("/dashboard/api/")?,
        };
        let ask: fn(&ViewRequest) -> Object = match rest {
            "overview" => overview,
            "history" => history,
            "events" => events,
            "sessions" => sessions::sessions,
            "node" => node,
            "transactions" => transactions,
            "hot" => hot,
            "children" => {
                return Some(match self.children(request).await {
                    Ok(list) => json(200, &list),
                    Err(denied) => json(denied.status(), &error(denied.text())),
                });
            }
            "data" | "acl" => return Some(not_allowed("POST")),
            _ => return None,
        };
        let mut asked = match self.asked(request) {
            Ok(asked) => asked,
            Err(denied) => return Some(json(denied.status(), &error(denied.text()))),
        };
        if rest == "overview" {
            asked.members = self.members.look(&self.status).await;
        }
        let show = move || json(200, &ask(&asked));
        let pools = &self.status.pools;
        let pool = if rest == "transactions" {
            &pools.expensive
        } else {
            &pools.cheap
        };
        let shown = pool.run(request.remote.ip(), show).await;
        Some(shown.unwrap_or_else(|_| Response::of_status(500)))
    }

    /// Whether this user could connect to a client port. No one else may read or write data over HTTP.
    pub fn serves(&self, request: &Request, ids: &[Id]) -> bool {
        let [plain_port, _] = self.status.client_ports();
        let needs_certificate = self.needs_certificate && plain_port < 0;
        let has_certificate = !needs_certificate || !request.certificates.is_empty();
        auth::is_super(ids) || has_certificate && auth::is_served(&self.status.pipeline, ids)
    }

    fn asked(&self, request: &Request) -> Result<ViewRequest, auth::Denied> {
        let providers = &self.status.pipeline.rules().providers;
        let ids = match request.head.header("authorization") {
            None => Vec::new(),
            Some(_) => auth::identities(request, providers, self.trusts_forwarded_for)?,
        };
        Ok(ViewRequest {
            status: self.status.clone(),
            is_served: self.serves(request, &ids),
            ids,
            arguments: request.head.arguments.clone(),
            members: Default::default(),
            history: self.history.clone(),
            lately: self.lately.clone(),
            edits: self.edits,
        })
    }

    /// Also serves the AdminServer's `children` command.
    pub async fn children(&self, request: &Request) -> Result<Object, auth::Denied> {
        let asked = self.asked(request)?;
        let pool = &self.status.pools.expensive;
        let listed = children::children(asked, pool, request.remote.ip()).await;
        Ok(listed.unwrap_or_else(|_| error("cannot list the children")))
    }

    async fn edit(&self, request: &Request, body: &mut Body<'_>) -> Response {
        match self.try_edit(request, body).await {
            Ok(()) => json(200, &Object::default().with("error", Json::Null)),
            Err(edit::Refused(status, why)) => {
                let (remote, path) = (request.remote, &request.head.path);
                tracing::warn!(%remote, "a change by {path} is refused: {why}");
                json(status, &error(&why))
            }
        }
    }

    async fn try_edit(&self, request: &Request, body: &mut Body<'_>) -> Result<(), edit::Refused> {
        if !self.edits {
            let why = "editing is disabled: set admin.dashboard.edit=true to enable it";
            return Err(edit::Refused(403, why.to_owned()));
        }
        let pipeline = &self.status.pipeline;
        let providers = &pipeline.rules().providers;
        let editor = edit::editor(request, providers, self.trusts_forwarded_for)?;
        if !self.serves(request, &editor.ids) {
            return Err(edit::Refused(403, NOT_SERVED.to_owned()));
        }
        let arguments = &request.head.arguments;
        let path = arguments.get("path").map_or("", String::as_str);
        // The request must give the expected version, so that the second of two concurrent edits fails.
        let version = arguments.get("version").and_then(|text| text.parse().ok());
        let Some(version) = version else {
            let why =
                "the argument version is missing: give the expected data version or ACL version";
            return Err(edit::Refused(400, why.to_owned()));
        };
        if request.head.path.ends_with("/acl") {
            edit::list(pipeline, editor, path, version, body).await
        } else {
            edit::data(pipeline, editor, path, version, body).await
        }
    }
}

fn needs_certificate(config: &Config) -> bool {
    let tls = config.client_tls.as_ref();
    tls.is_some_and(|clients| clients.tls.client_auth == ClientAuth::Need)
}

fn overview(asked: &ViewRequest) -> Object {
    let status = &asked.status;
    let (state, server, gauges) = (status.state(), status.server(), status.gauges());
    let pipeline = &status.pipeline;
    let mut out = Object::default()
        .with("version", version::FULL)
        .with(
            "implementation",
            format!("Ferrokeeper {}", env!("CARGO_PKG_VERSION")),
        )
        .with("state", state.map_or("not serving", ServerState::name))
        .with("serving", state.is_some())
        .with("zxid", hex(server.zxid))
        .with("unix_ms", wall_ms())
        .with("uptime_ms", gauges.uptime_ms)
        .with("connections", server.connections)
        .with("nodes", server.nodes)
        .with("data_bytes", gauges.approximate_data_bytes)
        .with("ephemerals", gauges.ephemerals)
        .with("sessions", gauges.global_sessions + gauges.local_sessions)
        .with("watches", gauges.watches)
        .with("watched_paths", pipeline.connections.watched_path_count())
        .with("long_nodes", pipeline.large_nodes.found().count)
        .with("slow_syncs", status.slow_syncs())
        .with(
            "digest_mismatches",
            status.metrics().digest_mismatches_count.get(),
        )
        .with(
            "auth_failed",
            pipeline.stats.auth_failed.load(Ordering::Relaxed),
        );
    if let Some(peer_state) = status.peer_state() {
        out.put("peer_state", peer_state);
    }
    if let Some(snapshot) = status.last_snapshot() {
        out.put("checkpoint_zxid", hex(snapshot.zxid));
        out.put("checkpoint_unix_s", snapshot.unix_s);
    }
    out.put("edits", asked.edits);
    out.put("alarms", alarms(asked));
    if let Some((free, total)) = status.disk_space() {
        out.put("disk_free", free);
        out.put("disk_total", total);
    }
    members::show(status, server.zxid, &asked.members, &mut out);
    out
}

fn alarms(asked: &ViewRequest) -> Vec<Object> {
    let may_see = |path: &str| asked.is_served && asked.may_find(path);
    let shown = |alarm: &Alarm| {
        Object::default()
            .with("name", alarm.kind.name())
            .with("severity", alarm.kind.severity().name())
            .with("since", alarm.since_unix_ms)
            .with("text", alarm.describe(may_see))
    };
    let alarms = asked.status.pipeline.alarms.list();
    alarms.iter().map(shown).collect()
}

/// The recently busiest paths. Requires all permissions on the root, and shows only paths that the user could discover
/// by listing children.
fn hot(asked: &ViewRequest) -> Object {
    let pipeline = &asked.status.pipeline;
    if !asked.may_operate() {
        return Object::default().with("shows_paths", false);
    }
    let paths = pipeline.hot_paths.top(pipeline::hot_paths::WINDOW_MAX);
    let found = paths.iter().filter(|hot| asked.may_find(&hot.path));
    let shown = found.take(HOT_PATHS_MAX).map(|hot| {
        Object::default()
            .with("path", &*hot.path)
            .with("reads_per_s", hot.reads_per_s)
            .with("writes_per_s", hot.writes_per_s)
    });
    let long = pipeline.large_nodes.found();
    let long = long.named.iter().filter(|one| asked.may_find(&one.path));
    let long = long.map(|one| {
        Object::default()
            .with("path", &*one.path)
            .with("bytes", one.bytes)
            .with("children", one.has_long_list)
    });
    Object::default()
        .with("shows_paths", true)
        .with("paths", shown.collect::<Vec<_>>())
        .with("long", long.collect::<Vec<_>>())
}

fn history(asked: &ViewRequest) -> Object {
    asked
        .history
        .show(asked.argument("after").parse().unwrap_or(0))
}

fn events(asked: &ViewRequest) -> Object {
    let pipeline = &asked.status.pipeline;
    let shown = |event: Event| {
        Object::default()
            .with("unix_ms", event.unix_ms)
            .with("kind", event.kind.name())
            .with("text", event.text)
    };
    let events = pipeline.alarms.events.list().into_iter().map(shown);
    Object::default()
        .with("started_unix_ms", wall_ms() - pipeline.now_ms())
        .with("events", events.collect::<Vec<_>>())
}

fn node(asked: &ViewRequest) -> Object {
    let wanted = asked.argument("path");
    let tree = asked.status.pipeline.tree();
    if !path::is_valid(wanted) {
        return error("no such node");
    }
    let Some(id) = tree.find(wanted) else {
        return error("no such node");
    };
    let node = tree.node(id);
    if !asked.may_read(&tree, node) {
        return Object::default().with("path", wanted).with("denied", true);
    }
    let providers = &asked.status.pipeline.rules().providers;
    let stat = tree.stat(node);
    let stat = Object::default()
        .with("czxid", hex(stat.czxid))
        .with("mzxid", hex(stat.mzxid))
        .with("pzxid", hex(stat.pzxid))
        .with("ctime", stat.ctime)
        .with("mtime", stat.mtime)
        .with("version", stat.version)
        .with("cversion", stat.cversion)
        .with("aversion", stat.aversion)
        .with("ephemeral_owner", hex(stat.ephemeral_owner))
        .with("data_length", stat.data_length)
        .with("children", stat.num_children);
    let mut out = Object::default().with("path", wanted).with("stat", stat);
    out.put("subtree", children::subtree(&tree, id));
    let (shown, left_out) = split_acl(tree.acl(node));
    let list = shown.iter().map(|entry| {
        // For digest identities, show only the user name.
        let id = match (&*entry.scheme, entry.id.split_once(':')) {
            ("digest", Some((user, _))) => format!("{user}:…"),
            _ => entry.id.to_string(),
        };
        Json::from(format!("{}:{id}:{}", entry.scheme, letters(entry.perms)))
    });
    let more = (!left_out.is_empty()).then(|| format!("… {} more", left_out.len()).into());
    out.put("acl", Json::List(list.chain(more).collect()));
    if left_out.is_empty() && providers.check(tree.acl(node), perm::ADMIN, &asked.ids) {
        // The complete ACL, as returned by getACL to users with the ADMIN permission.
        let whole = tree.acl(node).iter();
        let whole = whole.map(|e| format!("{}:{}:{}", e.scheme, e.id, letters(e.perms)));
        out.put("acl_text", whole.collect::<Vec<_>>().join(","));
    }
    out.put(
        "writable",
        providers.check(tree.acl(node), perm::WRITE, &asked.ids),
    );
    let data = node.data();
    match data.map(beginning) {
        None => out.put("data", Json::Null),
        Some(Ok(text)) => out.put("data", text),
        Some(Err(bytes)) => {
            let text = base64::engine::general_purpose::STANDARD.encode(bytes);
            out.put("base64", text);
        }
    }
    out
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

/// The start of the data, as text if valid UTF-8. Tolerates truncation in the middle of a character.
fn beginning(data: &[u8]) -> Result<&str, &[u8]> {
    let shown = &data[..data.len().min(DATA_BYTES_MAX)];
    let whole = match std::str::from_utf8(shown) {
        Err(e) if e.error_len().is_none() && shown.len() < data.len() => &shown[..e.valid_up_to()],
        _ => shown,
    };
    std::str::from_utf8(whole).map_err(|_| shown)
}

fn letters(perms: i32) -> String {
    let all = [
        (perm::CREATE, 'c'),
        (perm::DELETE, 'd'),
        (perm::READ, 'r'),
        (perm::WRITE, 'w'),
        (perm::ADMIN, 'a'),
    ];
    let held = all.into_iter().filter(|(bit, _)| perms & bit != 0);
    held.map(|(_, letter)| letter).collect()
}

/// The most recent transactions in the log. Paths are shown only to users who have all permissions on the root and
/// could discover them by listing children.
fn transactions(asked: &ViewRequest) -> Object {
    let status = &asked.status;
    let shows_paths = asked.may_operate();
    let applied = status.pipeline.tree().applied_zxid();
    let epoch_begin = Zxid::new(applied.epoch(), 1);
    let from = (applied.0 - TXNS_MAX + 1).max(epoch_begin.0);
    let mut all = Vec::new();
    let mut reader = status.log().read_from(from);
    while let Ok(Some((zxid, bytes))) = reader.next() {
        let mut body = bytes;
        let Ok(header) = jute::read::<TxnHeader>(&mut body) else {
            break;
        };
        if zxid > applied.0 || all.len() as i64 >= TXNS_MAX {
            break;
        }
        let mut one = Object::default()
            .with("zxid", hex(zxid))
            .with("time", header.time)
            .with("session", hex(header.client_id))
            .with("op", i64::from(header.op.0))
            .with("bytes", bytes.len());
        // The records of these operations begin with a path.
        if shows_paths && matches!(header.op.0, 1 | 2 | 5 | 7 | 15 | 19 | 20 | 21) {
            let path = jute::read::<Text<'_>>(&mut body).ok();
            let path = path.and_then(|path| path.as_str().map(str::to_owned));
            let path = path.filter(|path| asked.may_find(path));
            one.put("path", path.map_or(Json::Null, |path| cut(path).into()));
        }
        all.push(one);
    }
    all.reverse();
    Object::default()
        .with("shows_paths", shows_paths)
        .with("transactions", all)
}

/// Truncates an overlong path and appends an ellipsis.
fn cut(mut path: String) -> String {
    if path.len() > PATH_BYTES_MAX {
        path.truncate(path.floor_char_boundary(PATH_BYTES_MAX));
        path.push('…');
    }
    path
}

#[cfg(test)]
mod tests {
    use net::http::head;

    use super::*;
    use crate::admin_server::tests::{MOMENT, parts};

    #[tokio::test]
    async fn every_view_waits_for_a_permit() {
        let dir = tempfile::tempdir().expect("there is room");
        let (config, status, _backup) = parts(dir.path());
        let dashboard = Dashboard::new(status, &config);
        let pools = &dashboard.status.pools;
        let cheap = ["overview", "history", "events", "sessions", "hot", "node"]
            .map(|view| (view, &pools.cheap));
        let expensive = ["transactions", "children"].map(|view| (view, &pools.expensive));
        for (view, pool) in cheap.into_iter().chain(expensive) {
            let text = format!("GET /dashboard/api/{view}?path=/ HTTP/1.0\r\n\r\n");
            let parsed = head::parse(text.as_bytes()).expect("it is valid");
            let request = Request {
                head: parsed.expect("it is whole").0,
                remote: ([10, 0, 0, 1], 1).into(),
                is_secure: false,
                certificates: Vec::new(),
            };
            let taken = Vec::from_iter(std::iter::from_fn(|| pool.take(request.remote.ip())));
            let mut shown = std::pin::pin!(dashboard.show(&request));
            let early = tokio::time::timeout(MOMENT, &mut shown).await;
            assert!(early.is_err(), "{view}");
            drop(taken);
            assert_eq!(shown.await.map(|response| response.status), Some(200));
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
        assert_eq!(cut("/a".to_owned()), "/a");
        let cut = cut(format!("/{}", "é".repeat(PATH_BYTES_MAX)));
        assert!(cut.len() < PATH_BYTES_MAX + 4 && cut.ends_with("é…"));
    }
}
