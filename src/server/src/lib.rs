//! Server lifecycle: opens the store, starts the threads and listeners, and shuts them down in
//! order. Corresponds to Java's `ZooKeeperServerMain`.

mod alarms;
mod client_port;
pub mod config_check;
mod containers;
mod data;
mod data_dir;
mod error;
pub mod findings;
mod housekeeping;
pub mod members;
mod next_start;
mod ports;
mod reload;
mod restart;
mod sasl;
mod sasl_pool;
mod session_keys;
mod signals;
mod systemd;
mod thread_counts;
mod threads;
mod tls;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub use admin::OpenError;
use admin::Status;
use admin::checks::self_check::SelfCheck;
use base::hooks;
use config::{Config, SystemProperties};
use context::settings::{Settings, rules, settings};
use net::descriptors;
use net::election::ElectionInbox;
use net::peer_auth::PeerAuth;
use pipeline::Pipeline;
use quorum::{JoinError, QuorumPeer, Stores};
use telemetry::audit;
use telemetry::audit::Outcome;
use telemetry::process::end_process;
use tokio::runtime::{Builder, Runtime};

pub use crate::data::storage_config;
pub use crate::error::ServerError;
use crate::reload::ConfigFile;
use crate::session_keys::SessionSecrets;
use crate::signals::Hangup;
use crate::systemd::Notifier;
use crate::thread_counts::ThreadCounts;
use crate::threads::Threads;
use crate::tls::TlsContexts;

/// Runs a server until a stop signal arrives, then exits the process. If startup fails, `explain`
/// reports the error and returns the exit code. `properties` are those with which `config` was
/// loaded.
pub fn run(
    config: &Config,
    properties: &SystemProperties,
    explain: impl FnOnce(ServerError) -> u8,
) -> ! {
    signals::ignore_until_started();
    sasl::select_krb5_conf(&config.sasl.kerberos);
    if let Some(weaknesses) = platform::WEAKNESSES {
        tracing::warn!("{weaknesses}. See `ferrokeeper help requirements`");
    }

    if data::has_other_voter(config)
        && let Err(e) = restart::enable()
    {
        tracing::warn!("a self-repair will need a restart by hand: {e}");
    }

    let code = telemetry::logging::write_in_background()
        .and_then(|()| Notifier::start())
        .map_err(ServerError::from)
        .and_then(|systemd| serve(config, systemd, Some(properties), signals::catch))
        .map_or_else(explain, |()| 0);

    // The stores may still be open: a member and its pipeline form a reference cycle, and a failed
    // start leaves threads running.
    end_process(code.into())
}

/// Runs a server until the future returned by `listen_for_stop` completes. `listen_for_stop` is
/// called before any port serves requests. The server never rereads its configuration, and so does
/// not check itself.
pub fn run_until<Stop: Future<Output = ()>>(
    config: &Config,
    listen_for_stop: impl FnOnce() -> Result<Stop, ServerError>,
) -> Result<(), ServerError> {
    serve(config, Notifier::default(), None, |_| listen_for_stop())
}

/// Starts a server, runs until the future from `listen_for_stop` completes, and then stops the
/// server in order.
///
/// The start checks the configuration, loads the data, creates the quorum peer, opens the admin
/// ports, starts the threads, and opens the client ports. Only then does a member begin its
/// election. The server rereads its configuration only if `properties` are given.
fn serve<Stop: Future<Output = ()>>(
    config: &Config,
    systemd: Notifier,
    properties: Option<&SystemProperties>,
    listen_for_stop: impl FnOnce(Hangup) -> Result<Stop, ServerError>,
) -> Result<(), ServerError> {
    raise_descriptor_limit();

    // Errors in the configuration come first, because loading the data takes long.
    let rules = rules(config).map_err(ServerError::config)?;
    findings::logged(|found| findings::check_enforcement(config, found));
    let sasl = findings::logged(|found| sasl::accounts(&config.sasl, found))?;
    let secrets = SessionSecrets::read(config).map_err(|found| ServerError::config(found.text))?;
    let settings = Settings {
        session_keys: secrets.derive_keys(),
        ..settings(config)
    };
    let tls = findings::logged(|found| TlsContexts::new(config, found))?;
    let listen = findings::logged(|found| ports::client_addresses(config, found))?;

    restart::wait_for_previous_stop(&config.data_dir);
    let (pipeline, stores, writers) = data::load(config, rules, settings)?;
    let backup = data::backup(config, &pipeline, &writers);

    let counts = ThreadCounts::choose(config, &pipeline.context().settings.memory);
    let runtime = runtime(config, counts.workers)?;
    let joining = join(config, &pipeline, stores, &tls, sasl.members);
    let (member, inbox) = runtime.block_on(joining)?.unzip();

    let in_runtime = runtime.enter();
    if let Some(mechanism) = sasl.clients {
        sasl_pool::serve(config, mechanism, &pipeline);
    }
    hooks::on_start(&(pipeline.clone(), writers.checkpoints.clone()));
    let status = Arc::new(Status::new(
        config,
        backup,
        member.clone(),
        writers.log.handle(),
    ));

    let file =
        properties.and_then(|properties| ConfigFile::new(config, properties, sasl.jaas, &status));
    let self_check = file
        .clone()
        .and_then(|file| next_start::Examiner::new(file, &status, &tls))
        .map(|examiner| SelfCheck::new(move || examiner.examine()));
    let stop_signal = listen_for_stop(Hangup {
        certificates: tls.certificates.clone(),
        file,
        self_check: self_check.clone(),
    })?;

    ports::open_admin(&tls, &status)?;
    if let Some((self_check, member)) = self_check.zip(member.as_ref()) {
        self_check.start(&status, member);
    }
    drop(in_runtime);

    let threads = Threads::start(config, counts.io, &status, writers, &tls, runtime.handle())?;
    let listeners = ports::open_for_clients(config, listen, &tls, &threads.loops, &status)?;

    audit_start(config);
    match member.zip(inbox) {
        Some((member, inbox)) => member.begin(inbox, listeners),
        None => {
            // Testcontainers waits for this line of Java's, after the AdminServer's.
            tracing::info!("PrepRequestProcessor (sid:0) started");
            tracing::info!("serving as a standalone server: {listeners}");
        }
    }
    systemd.notify_ready(&status);

    runtime.block_on(stop_signal);
    status.is_stopping.store(true, Ordering::Relaxed);
    restart::disable();
    systemd.notify_stopping();
    restart::announce_stop(&config.data_dir);
    if config.audit_enabled {
        audit::log_server_operation("serverStop", Outcome::Invoked);
    }

    threads.stop();
    // Do not wait for AdminServer commands: they may be blocked on the log thread or a checkpoint,
    // and both have stopped.
    runtime.shutdown_background();
    tracing::info!("Exiting normally");
    Ok(())
}

fn raise_descriptor_limit() {
    match platform::descriptors::raise_limit() {
        Ok(limit) => {
            tracing::debug!("{limit} file descriptors");
            descriptors::grow_table(limit);
        }
        Err(e) => tracing::warn!("cannot raise the limit of file descriptors: {e}"),
    }
}

/// The runtime for everything but clients: links between members, the AdminServer and signals.
fn runtime(config: &Config, workers: usize) -> io::Result<Runtime> {
    let mut builder = if config.is_distributed() {
        Builder::new_multi_thread()
    } else {
        Builder::new_current_thread()
    };
    // A task cannot be sent to a certain worker, so each worker checks for itself.
    builder.on_thread_park(|| {
        storage::release_thread_memory_if_asked(client_port::free_thread_buffers);
    });
    builder.worker_threads(workers).enable_all().build()
}

/// Creates the quorum peer, unless the server is standalone. The election has not started yet.
async fn join(
    config: &Config,
    pipeline: &Pipeline,
    mut stores: Stores,
    tls: &TlsContexts,
    auth: Option<Arc<PeerAuth>>,
) -> Result<Option<(Arc<QuorumPeer>, ElectionInbox)>, JoinError> {
    let Some(id) = config.member_id() else {
        quorum::forget_initialize(&config.data_log_dir)?;
        quorum::start_standalone(&mut stores)?;
        return Ok(None);
    };

    let security = tls.peers.clone();
    let member = QuorumPeer::new(config, id, pipeline, stores, security, auth);
    member.await.map(Some)
}

fn audit_start(config: &Config) {
    if config.audit_enabled {
        tracing::info!("ZooKeeper audit is enabled.");
        audit::log_server_operation("serverStart", Outcome::Success);
    } else {
        tracing::info!("ZooKeeper audit is disabled.")
    }
}

#[cfg(test)]
mod tests;
