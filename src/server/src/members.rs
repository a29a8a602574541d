//! Queries the other members on behalf of a tool, with the certificates and the SASL login of this server.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use base::ids::ServerId;
use config::Config;
use tokio::runtime::Builder;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::error::ServerError;
use crate::tls::TlsContexts;
use crate::{findings, sasl};

/// The response of each other member to the status query at the election port, in order of the ids. Blocks.
pub fn ask_all(
    config: &Config,
    own: ServerId,
) -> Result<Vec<(ServerId, io::Result<String>)>, ServerError> {
    sasl::select_krb5_conf(&config.sasl.kerberos);
    let auth = findings::logged(|found| sasl::accounts(&config.sasl, found))?.members;
    let security = findings::logged(|found| TlsContexts::new(config, found))?.peers;

    let net = Arc::new(quorum::election_config(config, own, security, auth));
    let limit = net.connect_timeout + net.handshake_timeout;
    let configs = std::iter::once(&config.membership).chain(&config.last_seen);
    let others: BTreeSet<ServerId> = configs
        .flat_map(|members| members.servers.keys().copied())
        .filter(|id| *id != own)
        .collect();

    let runtime = Builder::new_current_thread().enable_all().build()?;
    let ask = |&id: &ServerId| {
        let net = net.clone();
        runtime.spawn(async move { timeout(limit, net.ask(id)).await? })
    };

    let queries: Vec<_> = others.iter().map(ask).collect();
    let wait = |query: JoinHandle<io::Result<String>>| runtime.block_on(query)?;
    let responses = others.into_iter().zip(queries.into_iter().map(wait));
    let responses = responses.collect();

    // A DNS lookup cannot be cancelled.
    runtime.shutdown_background();
    Ok(responses)
}
