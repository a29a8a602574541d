//! The AdminServer: routes, authorizes and executes the commands. Also serves the `/live` and
//! `/ready` probes for orchestrators. Client requests do not pass through here.
//!
//! Corresponds to Java's `JettyAdminServer`.

mod auth;
mod commands;
mod dashboard;
mod host;
mod limiter;
mod response;
mod shed;
#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::sync::Arc;

use auth::Denied;
use base::time::AsMillis;
use dashboard::Dashboard;
pub(crate) use dashboard::relay;
use datatree::access::{Forbidden, Right};
use host::Hosts;
use limiter::Limiter;
use net::http::head::Head;
use net::http::{
    Body, Content, HttpPort, HttpRequest, Method, Response, ResponseFuture, Site, StatusCode,
    Transport,
};
use net::resolve::resolve;
use net::slots::ConnectionSlots;
use proto::four_letter::NOT_SERVING;
use response::{HTML, JSON, TEXT, json};
use security::tls::context::TlsContext;
use serde_json::json;
use telemetry::alarms::AlarmKind;

use self::commands::{Action, Command, Reply};
use crate::backup::Destination;
use crate::common::pools::in_pool;
use crate::ports::error::OpenError;
use crate::ports::json;
use crate::report::ReportedRole;
use crate::status::Status;

const OTHER_NAME: &str = "host name not allowed (possible DNS rebinding): use an IP address, or list the name in \
                          admin.allowedHosts";
/// Concurrent snapshot downloads, each from a separate file. A further download evicts the slowest.
const SNAPSHOTS_SENT_MAX: usize = 2;

pub struct AdminServer {
    hosts: Hosts,
    status: Arc<Status>,
    dashboard: Arc<Dashboard>,
    snapshots: Limiter,
    sent: Arc<ConnectionSlots>,
    restores: Limiter,
}

impl AdminServer {
    /// Opens the port, if configured. As in Java, a failure is fatal only for a standalone server
    /// on which the AdminServer was enabled explicitly.
    pub fn open(
        context: Option<Arc<TlsContext>>,
        status: &Arc<Status>,
    ) -> Result<Option<HttpPort>, OpenError> {
        let config = &status.config;
        let settings = &status.config.admin;
        let is_without_its_certificates = settings.tls.is_some() && context.is_none();
        if !settings.enabled || is_without_its_certificates {
            return Ok(None);
        }

        let is_tls = context.is_some() && !settings.accepts_plaintext;
        let transport = match context {
            None => Transport::Plain,
            Some(context) if settings.accepts_plaintext => Transport::Either(context),
            Some(context) => Transport::Tls(context),
        };

        let idle = settings.idle_timeout;
        let interval = settings.rate_interval;
        let asked = &settings.address;
        let url = &settings.command_url;
        let must_start = config.requires_admin_server();
        let server = AdminServer {
            dashboard: Dashboard::new(status.clone()),
            hosts: Hosts::new(config),
            status: status.clone(),
            // Java interprets this setting as microseconds, and existing backup jobs rely on that.
            snapshots: Limiter::new(interval / 1000),
            sent: ConnectionSlots::new(SNAPSHOTS_SENT_MAX),
            restores: Limiter::new(interval),
        };

        let resolved = resolve(asked, config.preferred_family);
        let opened = resolved.map_err(OpenError::from).and_then(|addresses| {
            let address = addresses.preferred;
            HttpPort::bind(addresses, transport, idle, Arc::new(server))
                .map_err(|error| OpenError::Admin { address, error })
        });

        let host = asked.host.as_deref().unwrap_or("0.0.0.0");
        match opened {
            Ok(port) => {
                let number = port.local_addr().map_or(asked.port, |at| at.port());
                if let Ok(at) = port.local_addr() {
                    let scheme = if is_tls { "https" } else { "http" };
                    let _ = status.dashboard.set(format!("{scheme}://{at}/"));
                }
                tracing::info!(
                    "Started AdminServer on address {host}, port {number} and command URL {url}"
                );
                Ok(Some(port))
            }
            Err(error) if must_start => Err(error),
            Err(error) => {
                tracing::warn!(
                    "Problem starting AdminServer on address {host}, port {} and command URL {url}: {error}",
                    asked.port
                );
                Ok(None)
            }
        }
    }

    /// Dispatches a request to the probes, the dashboard or a command. Only the probes skip the
    /// check of the `Host` header.
    async fn route(&self, request: &HttpRequest, body: &mut Body<'_>) -> Response {
        let head = &request.head;
        match &*head.path {
            "/live" | "/ready" if !head.is_get() => return Response::not_allowed("GET, HEAD"),
            "/live" => return Response::new(StatusCode::OK, TEXT, "live\n"),
            "/ready" => return self.readiness(),
            _ => {}
        }

        if !self.hosts.allow(request) {
            let remote = request.remote;
            let path = &head.path;
            tracing::warn!(%remote, "{path} is refused: {OTHER_NAME}");
            return json(StatusCode::FORBIDDEN, &response::error(OTHER_NAME));
        }

        if let Some(response) = self.dashboard.respond(request).await {
            return response;
        }

        let command_url = &*self.status.config.admin.command_url;
        let behind = match command_url {
            "/" => Some(&head.path[..]),
            url => head.path.strip_prefix(url),
        };
        match behind {
            Some("" | "/") if head.is_get() || head.method == Method::POST => {
                Response::new(StatusCode::OK, HTML, commands::links(command_url))
            }
            Some(rest) if rest.starts_with('/') => self.command(&rest[1..], request, body).await,
            _ => Response::of_status(StatusCode::NOT_FOUND),
        }
    }

    /// Whether this server should get clients. Alarms do not count: all members may share a full
    /// disk or a full memory, and deletes must still arrive.
    fn readiness(&self) -> Response {
        let context = &self.status.context;
        let why = match self.status.role() {
            None if context.alarms.is_raised(AlarmKind::Synchronising) => "synchronising",
            None => "not serving",
            Some(_) if !context.serves_clients() => "leads, and serves no clients",
            Some(ReportedRole::ReadOnly) => "read-only",
            Some(_) if self.status.connections.drain.is_on() => "drained",
            Some(_) if context.alarms.is_raised(AlarmKind::NotAMember) => "not a member",
            Some(_) => return Response::new(StatusCode::OK, TEXT, "ready\n"),
        };
        Response::new(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{why}\n"))
    }

    /// Runs the command of this name, after checking that the server serves if the command needs
    /// that, that the user has the command's right, and that the HTTP method fits.
    async fn command(&self, name: &str, request: &HttpRequest, body: &mut Body<'_>) -> Response {
        let is_post = match request.head.method {
            Method::GET | Method::HEAD => false,
            Method::POST => true,
            _ => return Response::not_allowed("GET, HEAD, POST"),
        };

        let Some(command) = commands::find(name) else {
            let error = format!("Unknown command: {name}");
            return bare(StatusCode::OK, name, Some(&error));
        };
        if command.needs_server && self.status.role().is_none() {
            return bare(StatusCode::OK, name, Some(NOT_SERVING));
        }

        let right = match command.action {
            Action::Snapshot if is_streaming(request) => Some(Right::ReadTree),
            Action::Snapshot | Action::Shed => Some(Right::Operate),
            Action::Restore => Some(Right::ReplaceTree),
            Action::Reply(_)
            | Action::Scan(_)
            | Action::List(_)
            | Action::Children
            | Action::SetTraceMask => None,
        };
        if let Some(right) = right
            && let Err(denied) = self.authorize(request, right).await
        {
            return deny(name, request, denied);
        }

        if is_post != command.is_post() {
            let method = if command.is_post() { "POST" } else { "GET" };
            let error = format!("{} takes {method}", command.name());
            let response = bare(StatusCode::METHOD_NOT_ALLOWED, command.name(), Some(&error));
            return response.with("Allow", method);
        }

        let pools = &self.status.pools;
        let remote = request.remote.ip();
        let done = |members| json(StatusCode::OK, &commands::finished(members, command.name()));
        match command.action {
            Action::Reply(reply) => {
                in_pool(&pools.cheap, remote, JSON, self.reply(command, reply)).await
            }
            Action::Scan(reply) => {
                in_pool(&pools.expensive, remote, JSON, self.reply(command, reply)).await
            }
            Action::List(reply) => match pools.list(remote, self.reply(command, reply)).await {
                Ok(Ok(text)) => Response::new(StatusCode::OK, JSON, text),
                Ok(Err(why)) => bare(
                    StatusCode::SERVICE_UNAVAILABLE,
                    command.name(),
                    Some(&why.to_string()),
                ),
                Err(_) => Response::of_status(StatusCode::INTERNAL_SERVER_ERROR),
            },
            Action::SetTraceMask => done(commands::set_trace_mask(
                &self.status,
                &request.head.arguments,
            )),
            Action::Snapshot => self.snapshot(command, request).await,
            Action::Restore => self.restore(command, request, body).await,
            Action::Shed => match shed::shed(&self.status.connections, body).await {
                Ok(counts) => done(counts),
                Err(why) => bare(StatusCode::BAD_REQUEST, command.name(), Some(why)),
            },
            Action::Children => match self.dashboard.children(request).await {
                Ok(list) => done(list),
                Err(denied) => deny(name, request, denied),
            },
        }
    }

    /// Returns a closure that builds the response.
    fn reply(&self, command: &Command, reply: Reply) -> impl FnOnce() -> String + Send + use<> {
        let status = self.status.clone();
        let name = command.name();
        move || json::print(&commands::finished(reply(&status), name))
    }

    async fn authorize(&self, request: &HttpRequest, right: Right) -> Result<(), Denied> {
        let status = self.status.clone();
        let viewer = auth::Viewer::of(&status, request)?;
        if viewer.ids.is_empty() {
            return Err(Denied::Missing);
        }

        let refused = Err(Denied::Forbidden(Forbidden::NoAdministrator));
        let check = move || viewer.authorize(&status, right);
        let pool = &self.status.pools.cheap;
        let checked = pool.run(request.remote.ip(), check).await;
        checked.map_or(refused, |result| result.map_err(Denied::Forbidden))
    }

    /// Runs the `snapshot` command, which sends the snapshot unless `streaming` is false. A
    /// download is authorized again after the file is written.
    async fn snapshot(&self, command: &Command, request: &HttpRequest) -> Response {
        let metrics = &self.status.context.stats.metrics;
        let bare_response = |status| bare(status, command.name(), None);

        if !self.status.config.admin.snapshot_enabled {
            tracing::warn!("Snapshot command is disabled");
            return bare_response(StatusCode::SERVICE_UNAVAILABLE);
        }
        if !self.snapshots.allow() {
            metrics.snapshot_rate_limited_count.increment();
            return bare_response(StatusCode::TOO_MANY_REQUESTS);
        }

        let streaming = is_streaming(request);
        // Take the slot before writing the file, which may need the disk space of the evicted
        // snapshot.
        let slot = if streaming {
            self.sent.enter(request.remote.ip())
        } else {
            None
        };
        if streaming && slot.is_none() {
            return bare_response(StatusCode::SERVICE_UNAVAILABLE);
        }

        let backup = self.status.backup.clone();
        let released = || self.status.context.tree.read().released_protected_acls();
        let released_before = released();
        let destination = if streaming {
            Destination::Download
        } else {
            Destination::DataDir
        };
        let taken = tokio::task::spawn_blocking(move || backup.take(destination)).await;

        if streaming {
            // The file may have protected znodes that were created since the first check, and even
            // deleted again.
            let mut allowed = self.authorize(request, Right::ReadTree).await;
            if released() != released_before {
                allowed = self.authorize(request, Right::ReadHistory).await;
            }
            if let Err(denied) = allowed {
                return deny(command.name(), request, denied);
            }
        }

        match taken.map_err(std::io::Error::other).flatten() {
            Ok(taken) => {
                let response = match taken.file.zip(slot) {
                    Some((file, slot)) => Response {
                        status: StatusCode::OK,
                        headers: vec![("Content-Type", "application/octet-stream".to_owned())],
                        content: Content::File(file, taken.bytes, slot),
                    },
                    None => bare_response(StatusCode::OK),
                };
                response
                    .with("last_zxid", taken.zxid.to_string())
                    .with("snapshot_size", taken.bytes.to_string())
            }
            Err(e) => {
                metrics.snapshot_error_count.increment();
                tracing::error!("cannot take a snapshot for the AdminServer: {e}");
                bare_response(StatusCode::INTERNAL_SERVER_ERROR)
            }
        }
    }

    /// Runs the `restore` command, which replaces the tree with the snapshot in the request's body.
    async fn restore(
        &self,
        command: &Command,
        request: &HttpRequest,
        body: &mut Body<'_>,
    ) -> Response {
        let metrics = &self.status.context.stats.metrics;
        let bare_response = |status| bare(status, command.name(), None);

        if !self.status.config.admin.restore_enabled {
            tracing::warn!("Restore command is disabled");
            return bare_response(StatusCode::SERVICE_UNAVAILABLE);
        }
        if let Some(why) = self.status.backup.restore_refusal() {
            return bare(StatusCode::SERVICE_UNAVAILABLE, command.name(), Some(why));
        }
        if !self.restores.allow() {
            metrics.restore_rate_limited_count.increment();
            return bare_response(StatusCode::TOO_MANY_REQUESTS);
        }

        let began = std::time::Instant::now();
        let authorized = self.authorize(request, Right::ReplaceTree);
        match self.status.backup.restore(body, authorized).await {
            Ok(Err(denied)) => deny(command.name(), request, denied),
            Ok(Ok(zxid)) => {
                metrics.restore_time.record(began.elapsed().millis_i64());
                tracing::warn!("all data was replaced by a snapshot of zxid {zxid}");
                let members = json!({ "last_zxid": zxid });
                json(StatusCode::OK, &commands::finished(members, command.name()))
            }
            Err(e) => {
                metrics.restore_error_count.increment();
                tracing::error!("cannot restore the snapshot uploaded to the AdminServer: {e}");
                let why = matches!(e.kind(), ErrorKind::OutOfMemory | ErrorKind::StorageFull)
                    .then(|| e.to_string());
                bare(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    command.name(),
                    why.as_deref(),
                )
            }
        }
    }
}

fn is_streaming(request: &HttpRequest) -> bool {
    let streaming = request.head.arguments.get("streaming");
    streaming.is_none_or(|value| value.eq_ignore_ascii_case("true"))
}

fn deny(command: &str, request: &HttpRequest, denied: Denied) -> Response {
    let why = denied.text();
    tracing::warn!(remote = %request.remote, "{command}: {why}");
    bare(denied.status(), command, Some(why))
}

/// A response with only the common fields.
fn bare(status: StatusCode, command: &str, error: Option<&str>) -> Response {
    json(status, &json!({ "command": command, "error": error }))
}

impl Site for AdminServer {
    fn answer<'a>(
        &'a self,
        request: &'a HttpRequest,
        body: &'a mut Body<'_>,
    ) -> ResponseFuture<'a> {
        Box::pin(async move {
            let response = self.route(request, body).await;
            response.with("Cache-Control", "no-store")
        })
    }

    fn is_quick(&self, head: &Head) -> bool {
        matches!(&*head.path, "/live" | "/ready")
    }

    fn on_plaintext(&self) {
        self.status
            .context
            .stats
            .metrics
            .insecure_admin_count
            .increment();
    }
}
