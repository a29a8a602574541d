//! Opens the ports for clients and operators. The quorum peer opens its own.

use std::net::SocketAddr;
use std::sync::Arc;

use admin::{AdminServer, Status};
use config::{Config, Finding, Impact, ListenAddress};
use net::listener::PerFamily;
use net::resolve::resolve;
use quorum::Listeners;
use telemetry::process;

use crate::client_port::loops::Loops;
use crate::client_port::transport::Security;
use crate::client_port::{ClientPort, ClientPorts};
use crate::error::ServerError;
use crate::tls::TlsContexts;

/// Starts the AdminServer and the metrics port on the current runtime, and lets other members query
/// this one.
pub(crate) fn open_admin(tls: &TlsContexts, status: &Arc<Status>) -> Result<(), ServerError> {
    admin::serve(status);
    if let Some(port) = AdminServer::open(tls.admin.clone(), status)? {
        tokio::spawn(port.with_users(tls.admin_users.clone()).run());
    }
    if let Some(port) = admin::open_metrics_port(tls.metrics.clone(), status)? {
        tokio::spawn(port.run());
    }
    Ok(())
}

/// Opens the plain and the secure client port, at the addresses from [`client_addresses`]. A port
/// without an address stays closed, and the secure port exists only with certificates. A member's
/// ports then follow its `server.N` line.
pub(crate) fn open_for_clients(
    config: &Config,
    [plain_at, secure_at]: [Option<Resolved>; 2],
    tls: &TlsContexts,
    loops: &Arc<Loops>,
    status: &Arc<Status>,
) -> Result<ClientPorts, ServerError> {
    let open = |at: Option<Resolved>, security| {
        let port = ClientPort::new(config, security, loops, &status.pipeline, status.clone());
        if let Some((name, addresses)) = at {
            let address = addresses.preferred;
            let opened = port.open(name, addresses);
            opened.map_err(|error| ServerError::Listen { address, error })?;
        }
        Ok::<_, ServerError>(port)
    };

    let is_unified = config.client_tls.as_ref().is_some_and(|tls| tls.unified);
    let unified = tls.clients.clone().filter(|_| is_unified);
    let secure = tls.clients.clone().map(Security::Tls);
    let listeners = ClientPorts {
        plain: open(plain_at, unified.map_or(Security::Plain, Security::Either))?,
        secure: secure.map(|tls| open(secure_at, tls)).transpose()?,
        dashboard: status.dashboard.get().map(|url| browsable_url(url)),
    };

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

/// A configured address, and the addresses to bind.
type Resolved = (ListenAddress, PerFamily<SocketAddr>);

/// Resolves the addresses of the plain and the secure client port. A port that has no address is
/// closed until a reconfiguration opens that port. Adds a warning if a name resolves to both
/// address families, because Java listens on only one.
pub(crate) fn client_addresses(
    config: &Config,
    findings: &mut Vec<Finding>,
) -> Result<[Option<Resolved>; 2], ServerError> {
    if config.client_tls.is_none() && config.secure_client_address.is_some() {
        let why = "a secure port without certificates";
        return Err(ServerError::Config(why.to_owned()));
    }

    let mut resolved = |name: &ListenAddress| {
        let addresses = resolve(name, config.preferred_family).map_err(ServerError::config)?;
        if let Some(other) = addresses.other {
            let text = format!(
                "clients can also connect at {other}, where Java listens only on {}. If ip ACLs or the firewall cover \
                 only one family, configure one address instead of the name, or set -Djava.net.preferIPv4Stack=true",
                addresses.preferred
            );
            findings.push(Finding::new(Impact::Warning, text));
        }
        Ok::<_, ServerError>((name.clone(), addresses))
    };

    let plain = config.client_address.as_ref().map(&mut resolved);
    let secure = config.secure_client_address.as_ref().map(resolved);
    Ok([plain.transpose()?, secure.transpose()?])
}
