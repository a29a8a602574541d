//! Opens the ports for clients and operators. The quorum peer opens its own.

use std::sync::Arc;

use admin::admin_server::dashboard::members;
use admin::admin_server::{AdminServer, Backup};
use admin::metrics_port;
use admin::status::{Status, status};
use base::process;
use config::{Config, ListenAddress};
use net::listener::{BACKLOG, ListenSettings};
use net::resolve::resolve;
use pipeline::Pipeline;
use quorum::{Listeners, QuorumPeer};
use storage::LogHandle;

use crate::client_port::loops::Loops;
use crate::client_port::transport::Security;
use crate::client_port::{ClientPort, ClientPorts};
use crate::error::ServerError;
use crate::tls::TlsContexts;

/// Starts the AdminServer and the metrics port on the current runtime, and lets other members query this one. Returns
/// the source of all their reports, which also serves four-letter commands.
pub(crate) fn open_admin(
    config: &Config,
    tls: &TlsContexts,
    backup: Backup,
    member: Option<&Arc<QuorumPeer>>,
    log: LogHandle,
) -> Result<Arc<Status>, ServerError> {
    let status = Arc::new(status(
        config,
        &backup.pipeline,
        member.cloned(),
        log.clone(),
    ));
    if let Some(member) = member {
        let status = Arc::downgrade(&status);
        let about = move || {
            status
                .upgrade()
                .map_or_else(String::new, |s| members::about(&s))
        };
        member.respond_with(Arc::new(about));
    }
    let backup = Arc::new(backup);
    if config.admin.snapshot_enabled {
        admin::requests::backup::enable(&status, backup.clone(), log.clone());
    }
    admin::requests::serve(&status);
    if config.ensemble.listen_on_all_addresses {
        tokio::spawn(admin::duplicate::watch(status.clone()));
    }
    let state = backup.state.clone();
    if let Some(port) = AdminServer::open(config, tls.admin.clone(), status.clone(), backup)? {
        tokio::spawn(port.with_users(tls.admin_users.clone()).run());
    }
    let context = tls.metrics.clone();
    if let Some(port) = metrics_port::open(config, context, status.clone(), log, state)? {
        tokio::spawn(port.run());
    }
    Ok(status)
}

pub(crate) fn open_for_clients(
    config: &Config,
    listen: Vec<Listen>,
    loops: &Arc<Loops>,
    pipeline: &Arc<Pipeline>,
    status: &Arc<Status>,
) -> Result<ClientPorts, ServerError> {
    let mut listeners = ClientPorts {
        dashboard: status.dashboard.get().map(|url| browsable_url(url)),
        ..ClientPorts::default()
    };
    for Listen {
        address,
        settings,
        security,
    } in listen
    {
        let is_secure = matches!(security, Security::Tls(_));
        let at = settings.address;
        let (loops, pipeline) = (loops.clone(), pipeline.clone());
        let opened = ClientPort::open(address, settings, security, loops, pipeline, status.clone());
        let opened = opened.map_err(|error| ServerError::Listen { address: at, error })?;
        if is_secure {
            listeners.secure = Some(opened)
        } else {
            listeners.plain = Some(opened)
        }
    }
    if let Some(own) = config.own_line() {
        listeners.follow(own);
    }
    Ok(listeners)
}

/// Replaces a wildcard address, which a browser cannot open, with the host name.
fn browsable_url(url: &str) -> String {
    let named = ["//0.0.0.0:", "//[::]:"]
        .into_iter()
        .find_map(|all| url.split_once(all));
    match named {
        Some((scheme, rest)) => format!("{scheme}//{}:{rest}", process::host_name()),
        None => url.to_owned(),
    }
}

/// The settings of one client port.
pub(crate) struct Listen {
    /// `None`: closed, until a reconfiguration opens it.
    address: Option<ListenAddress>,
    settings: ListenSettings,
    security: Security,
}

pub(crate) fn listen_settings(
    config: &Config,
    tls: &TlsContexts,
) -> Result<Vec<Listen>, ServerError> {
    let unified = config.client_tls.as_ref().is_some_and(|tls| tls.unified);
    let tls = tls.clients.clone();
    let plain = tls.clone().filter(|_| unified);
    let plain = (
        &config.client_address,
        plain.map_or(Security::Plain, Security::Either),
    );
    let secure = tls.map(|tls| (&config.secure_client_address, Security::Tls(tls)));
    if secure.is_none() && config.secure_client_address.is_some() {
        return Err(ServerError::Config(
            "a secure port without certificates".to_owned(),
        ));
    }
    let mut listen = Vec::new();
    for (address, security) in [plain].into_iter().chain(secure) {
        let resolved = address.as_ref().map(resolve).transpose()?;
        let settings = ListenSettings {
            address: resolved.unwrap_or(([0; 4], 0).into()),
            backlog: config.listen_backlog.unwrap_or(BACKLOG),
            per_ip_max: config.connections_per_ip_max as usize,
            total_max: config.connections_max as usize,
            keepalive: config.client_tcp_keepalive,
        };
        listen.push(Listen {
            address: address.clone(),
            settings,
            security,
        });
    }
    Ok(listen)
}
