//! Queries the other members on behalf of a tool, with the certificates and the SASL login of this
//! server.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use base::ids::ServerId;
use config::Config;
use net::election::ElectionNetConfig;
use tokio::runtime::Builder;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::error::ServerError;
use crate::sasl;
use crate::tls::TlsContexts;

/// Sends the status query to the election port of each other member, including those of the last
/// seen configuration. Returns the responses in order of the ids. Blocks.
pub fn ask_all(
    config: &Config,
    own: ServerId,
) -> Result<Vec<(ServerId, io::Result<String>)>, ServerError> {
    let configs = std::iter::once(&config.membership).chain(&config.last_seen);
    let others: BTreeSet<ServerId> = configs
        .flat_map(|members| members.servers.keys().copied())
        .filter(|id| *id != own)
        .collect();

    let net = Arc::new(load_election_config(config, own)?);
    let queries = others.iter().map(|&id| {
        let net = net.clone();
        async move { net.ask(id).await }
    });
    let responses = run_all(&net, queries)?;
    Ok(others.into_iter().zip(responses).collect())
}

/// The response to the status query at one election port, which the configuration need not list.
/// Blocks.
pub fn ask_at(
    config: &Config,
    own: ServerId,
    address: String,
) -> Result<io::Result<String>, ServerError> {
    let net = Arc::new(load_election_config(config, own)?);
    let asker = net.clone();
    let query = async move { asker.ask_at(address).await };
    Ok(run_all(&net, [query])?.remove(0))
}

/// Fails if this process cannot load the certificates or the login that a query needs.
pub fn check_credentials(config: &Config, own: ServerId) -> Result<(), ServerError> {
    load_election_config(config, own).map(drop)
}

/// Builds the settings with which a tool connects to election ports as the member `own`. Loads only
/// what connections between members use, and drops the findings, which concern the server.
fn load_election_config(config: &Config, own: ServerId) -> Result<ElectionNetConfig, ServerError> {
    let mut config = config.clone();
    config.client_tls = None;
    config.metrics.tls = None;
    config
        .sasl
        .jaas_file
        .take_if(|_| config.sasl.members.is_none());

    sasl::select_krb5_conf(&config.sasl.kerberos);
    let auth = sasl::accounts(&config.sasl, &mut Vec::new())?.members;
    let security = TlsContexts::new(&config, &mut Vec::new())?.peers;
    Ok(quorum::election_config(&config, own, security, auth))
}

/// Runs the queries concurrently, each within the timeouts of an election connection.
fn run_all(
    net: &ElectionNetConfig,
    queries: impl IntoIterator<Item: Future<Output = io::Result<String>> + Send + 'static>,
) -> io::Result<Vec<io::Result<String>>> {
    let limit = net.connect_timeout + net.handshake_timeout;
    let runtime = Builder::new_current_thread().enable_all().build()?;

    let spawn = |query| runtime.spawn(async move { timeout(limit, query).await? });
    let tasks = Vec::from_iter(queries.into_iter().map(spawn));
    let wait = |task: JoinHandle<io::Result<String>>| runtime.block_on(task)?;
    let responses = tasks.into_iter().map(wait).collect();

    // A DNS lookup cannot be cancelled.
    runtime.shutdown_background();
    Ok(responses)
}
