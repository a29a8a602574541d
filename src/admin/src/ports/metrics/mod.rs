//! The Prometheus `/metrics` endpoint: all metrics under the names that ZooKeeper dashboards
//! expect, plus some that only Ferrokeeper has. Without scrapes, metrics cost only their updates.
//!
//! Corresponds to Java's `PrometheusMetricsProvider`.

mod runtime_metrics;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::locks::{Mutex, Rank};
use base::memory::{Account, MemoryBudget};
use base::version;
use config::MetricsProvider;
use net::fair_semaphore::FairSemaphore;
use net::http::{
    Body, HttpPort, HttpRequest, Response, ResponseFuture, Site, StatusCode, Transport,
};
use net::resolve::resolve;
use security::tls::context::TlsContext;
use telemetry::alarms::{AlarmKind, Alarms};
use telemetry::metrics::{Value, Windows};
use telemetry::prometheus::{CONTENT_TYPE, Exposition, Kind};

use crate::common::pools::in_pool;
use crate::ports::error::OpenError;
use crate::ports::gauges::gauges;
use crate::report::{ReportedRole, Summary};
use crate::status::Status;

const IDLE: Duration = Duration::from_secs(30);

/// Opens the port, if configured. A failure is fatal, as in Java.
pub fn open(
    context: Option<Arc<TlsContext>>,
    status: &Arc<Status>,
) -> Result<Option<HttpPort>, OpenError> {
    let settings = &status.config.metrics;
    if settings.provider != MetricsProvider::Prometheus {
        return Ok(None);
    }

    let addresses = resolve(&settings.address, status.config.preferred_family)?;
    let address = addresses.preferred;

    let exports_process_metrics = settings.exports_process_metrics;
    let scraped = status.clone();
    let windows = Rank::AboveLeaves.mutex(Windows::new(Instant::now()));
    let site = Scrapes {
        text: Arc::new(move |wanted| text(&scraped, &windows, wanted)),
        pool: status.pools.cheap.clone(),
    };

    let (transport, spoken) = match context {
        None => (Transport::Plain, "HTTP"),
        Some(context) if settings.accepts_plaintext => {
            (Transport::Either(context), "HTTP and HTTPS")
        }
        Some(context) => (Transport::Tls(context), "HTTPS"),
    };
    let port = HttpPort::bind(addresses, transport, IDLE, Arc::new(site))
        .map_err(|error| OpenError::Metrics { address, error })?;

    tracing::info!(
        "Starting /metrics {spoken} endpoint at host: {}, port: {}, exportJvmInfo: {exports_process_metrics}",
        settings.address.host.as_deref().unwrap_or("0.0.0.0"),
        port.local_addr().map_or(address.port(), |at| at.port()),
    );
    Ok(Some(port))
}

fn text(status: &Status, windows: &Mutex<Windows>, wanted: Vec<String>) -> String {
    let mut out = Exposition::new(wanted, status.config.metrics.has_totals);
    let role = status.role();
    let summary = status.summary(role);

    if role.is_some() {
        let mut sink = |name: &str, value: Value| match value {
            Value::Int(value) => out.gauge(name, value as f64),
            Value::Float(value) => out.gauge(name, value),
        };
        gauges(status, &summary, &mut sink);
    }

    for (name, values) in datatree::ops::quota_gauges(&status.context.tree.read()) {
        out.family(name, Kind::Gauge);
        for (namespace, value) in values {
            out.sample(name, &[("key", namespace)], value as f64);
        }
    }

    let metrics = status.metrics();
    let mut windows = windows.lock();
    windows.begin(Instant::now());
    metrics.expose(&mut windows, &mut out);
    drop(windows);

    expose_own(status, role, &summary, &mut out);
    if status.config.metrics.exports_process_metrics {
        let tree_bytes_max = status.context.rules.tree_limit.content_bytes_max();
        runtime_metrics::expose(tree_bytes_max, &mut out);
    }
    out.text()
}

/// Metrics that Java does not have.
fn expose_own(
    status: &Status,
    role: Option<ReportedRole>,
    summary: &Summary,
    out: &mut Exposition,
) {
    out.family("server_state", Kind::Gauge);
    for &one in ReportedRole::ALL {
        let value = f64::from(role == Some(one));
        out.sample("server_state", &[("state", one.name())], value);
    }
    let leads = matches!(role, Some(ReportedRole::Leader | ReportedRole::Standalone));
    out.gauge("is_leader", f64::from(leads));

    let labels = [
        ("version", env!("CARGO_PKG_VERSION")),
        ("zookeeper_version", version::FULL),
    ];
    out.single("ferrokeeper_build_info", Kind::Gauge, &labels, 1.0);

    expose_alarms(&status.context.alarms, out);
    status.context.events.expose(out);
    let slow = &status.context.slow_log.counts;
    slow.expose("ferrokeeper_slow_requests_total", "cause", out);
    status.context.stats.stages.expose(out);
    expose_memory(status.memory.sample(), out);

    let clients = status.connections.all();
    let queued: usize = clients.iter().map(|client| client.queued()).sum();
    out.gauge("ferrokeeper_queued_requests", queued as f64);
    let waiting_bytes = status.pipeline.waiting_bytes();
    out.gauge("ferrokeeper_waiting_bytes", waiting_bytes as f64);
    out.gauge(
        "ferrokeeper_nodes_near_client_limit",
        summary.long_nodes as f64,
    );

    if let Some((free, total)) = status.disk_space() {
        out.gauge("ferrokeeper_disk_free_bytes", free as f64);
        out.gauge("ferrokeeper_disk_total_bytes", total as f64);
    }
    let bytes_behind = status.backup.state.log_bytes_behind();
    out.gauge("ferrokeeper_log_bytes_behind", bytes_behind as f64);
    out.counter("ferrokeeper_slow_syncs_total", status.log.slow_syncs());
    let repairs = status.context.stats.repairs.load(Ordering::Relaxed);
    out.counter("ferrokeeper_repairs_total", repairs);

    for (name, of_state) in status.backup.state.metrics() {
        let name = format!("ferrokeeper_rocksdb_{name}");
        out.single(&name, Kind::Gauge, &[("db", "state")], of_state as f64);
    }
}

/// Exposes which alarms are raised. Every kind has a sample, so that a rule can tell "no alarm"
/// from "no data".
fn expose_alarms(alarms: &Alarms, out: &mut Exposition) {
    let name = "ferrokeeper_alarm";
    out.family(name, Kind::Gauge);
    for kind in AlarmKind::ALL {
        let labels = [("name", kind.name()), ("severity", kind.severity().name())];
        out.sample(name, &labels, f64::from(alarms.is_raised(*kind)));
    }
}

fn expose_memory(budget: &MemoryBudget, out: &mut Exposition) {
    out.gauge("ferrokeeper_memory_total_bytes", budget.total_bytes as f64);

    let mut family = |name, kind, value: fn(&Account) -> f64| {
        out.family(name, kind);
        for (label, account) in budget.accounts() {
            out.sample(name, &[("account", label)], value(account));
        }
    };

    family("ferrokeeper_memory_used_bytes", Kind::Gauge, |one| {
        one.used() as f64
    });
    family("ferrokeeper_memory_limit_bytes", Kind::Gauge, |one| {
        one.limit() as f64
    });
    family("ferrokeeper_memory_refusals_total", Kind::Counter, |one| {
        one.refusals() as f64
    });
}

/// Runs scrapes in the cheap pool. This port shares its threads with the quorum links, and a scrape
/// takes longer the more client connections there are.
struct Scrapes {
    text: Arc<dyn Fn(Vec<String>) -> String + Send + Sync>,
    pool: Arc<FairSemaphore>,
}

impl Scrapes {
    async fn scrape(&self, remote: IpAddr, wanted: Vec<String>) -> Response {
        let text = self.text.clone();
        in_pool(&self.pool, remote, CONTENT_TYPE, move || text(wanted)).await
    }
}

impl Site for Scrapes {
    fn answer<'a>(&'a self, request: &'a HttpRequest, _: &'a mut Body<'_>) -> ResponseFuture<'a> {
        Box::pin(async move {
            let head = &request.head;
            if head.path != "/metrics" {
                return Response::of_status(StatusCode::NOT_FOUND);
            }
            if !head.is_get() {
                return Response::not_allowed("GET, HEAD");
            }
            // Not streamed: even the full set of metrics is small.
            self.scrape(request.remote.ip(), wanted(&head.query)).await
        })
    }
}

/// The names in the `name[]=` parameters.
fn wanted(query: &str) -> Vec<String> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let named = pairs.filter_map(|(name, value)| {
        let decode = |text| net::http::head::decode(text, net::http::head::UrlPart::Query);
        if decode(name)? != "name[]" {
            return None;
        }
        decode(value)
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_name_parameters() {
        assert_eq!(wanted("name[]=a&x=b&name%5B%5D=c%20d&name[]"), ["a", "c d"]);
        assert_eq!(wanted(""), Vec::<String>::new());
    }

    #[tokio::test]
    async fn scrape_runs_on_a_blocking_thread() {
        let port = std::thread::current().id();
        let text = move |_| {
            assert_ne!(std::thread::current().id(), port);
            String::new()
        };
        let site = Scrapes {
            text: Arc::new(text),
            pool: Arc::new(FairSemaphore::new(1, 0)),
        };
        assert_eq!(
            site.scrape([10, 0, 0, 1].into(), Vec::new()).await.status,
            StatusCode::OK
        );
    }
}
