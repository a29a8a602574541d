//! Server lifecycle: opens the store, starts the threads and listeners, and shuts them down in order. Corresponds to
//! Java's `ZooKeeperServerMain`.

pub mod client_log;
mod client_port;
mod containers;
pub mod files;
mod footprint;
mod keytab;
mod sasl;
mod tls;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use admin::admin_server::dashboard::members;
use admin::admin_server::{AdminServer, Backup};
use admin::metrics_port;
use admin::status::status;
use base::hooks;
use base::ids::ServerId;
use base::process::{self, end_process, thread};
use client_port::{ClientPort, ClientPorts};
use config::{Config, ListenAddress};
use containers::Containers;
use datatree::tree::Tree;
use net::FourLetterHandler;
use net::descriptors;
use net::listener::{BACKLOG, ListenSettings};
use net::resolve::{Unresolved, resolve};
use pipeline::checkpoint::Retained;
use pipeline::checkpoint::recovery::{Restoring, check_types};
use pipeline::connection::sasl::{Mechanism, SaslSettings};
use pipeline::finalize::audit::{self, Outcome};
use pipeline::role::Role;
use pipeline::settings::{rules, settings};
use pipeline::{Pipeline, Settings};
use quorum::{JoinError, Listeners, QuorumPeer, Stores};
use storage::snapshot::Limits;
use storage::{Replay, Storage, StorageConfig, StorageError, fatal};
use tls::TlsContexts;

use crate::client_port::loops::Loops;
use crate::client_port::transport::Security;

#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("invalid configuration: {0}")]
    Config(String),
    /// A tool cannot perform the requested operation.
    #[error("{0}")]
    Refused(String),
    #[error("cannot listen on {address}: {error}")]
    Listen {
        address: SocketAddr,
        error: std::io::Error,
    },
    #[error(transparent)]
    Admin(admin::OpenError),
    #[error("cannot join the ensemble: {0}")]
    Ensemble(String),
    #[error("cannot start: {0}")]
    Start(#[from] std::io::Error),
}

impl From<JoinError> for ServerError {
    fn from(error: JoinError) -> ServerError {
        match error {
            JoinError::Storage(error) => ServerError::Storage(error),
            JoinError::Config(why) => ServerError::Config(why),
            JoinError::Ensemble(why) => ServerError::Ensemble(why),
            JoinError::Start(error) => ServerError::Start(error),
        }
    }
}

impl From<Unresolved> for ServerError {
    fn from(error: Unresolved) -> ServerError {
        ServerError::Config(error.to_string())
    }
}

impl From<admin::OpenError> for ServerError {
    fn from(error: admin::OpenError) -> ServerError {
        match error {
            admin::OpenError::Unresolved(error) => error.into(),
            error => ServerError::Admin(error),
        }
    }
}

impl ServerError {
    /// Advice for the operator, if the error alone does not say what to do.
    pub fn advice(&self) -> &'static str {
        use std::io::ErrorKind;
        let (error, is_port) = match self {
            ServerError::Listen { error, .. }
            | ServerError::Admin(
                admin::OpenError::Admin { error, .. } | admin::OpenError::Metrics { error, .. },
            ) => (error, true),
            ServerError::Storage(
                StorageError::CannotCreateDirectory { source, .. }
                | StorageError::CannotWriteDirectory { source, .. },
            ) => (source, false),
            _ => return "",
        };
        match (error.kind(), is_port) {
            (ErrorKind::AddrInUse, _) => {
                ". Another program has this port: stop it, or configure another port."
            }
            (ErrorKind::AddrNotAvailable, _) => {
                ". This machine does not have that address: correct it in the configuration."
            }
            (ErrorKind::PermissionDenied, true) => {
                ". The server's user may not open this port: configure one above 1023."
            }
            (ErrorKind::PermissionDenied, false) => {
                ". Give the server's user the right to write there, or configure another directory."
            }
            (ErrorKind::ReadOnlyFilesystem, false) => {
                ". If systemd runs this server, name the directory in ReadWritePaths of its unit (systemctl edit)."
            }
            (_, true) => "",
            (_, false) => ". Correct dataDir or dataLogDir in the configuration.",
        }
    }
}

/// Interval of housekeeping, such as closing connections that have not completed a handshake.
const SWEEP: Duration = Duration::from_secs(1);

/// How long a leader rejects writes on a nearly full disk before stepping down. A checkpoint may free space in the
/// meantime.
const DISK_FULL_GRACE: Duration = Duration::from_secs(3);

/// Runs a server until a stop signal arrives, then exits the process. If startup fails, `explain` reports the error and
/// returns the exit code.
pub fn run(config: &Config, explain: impl FnOnce(ServerError) -> u8) -> ! {
    let code = run_until(config, catch_signals).map_or_else(explain, |()| 0);
    // The stores may still be open: a member and its pipeline form a reference cycle, and a failed start leaves threads
    // running.
    end_process(code.into())
}

/// Runs a server until the future returned by `listen_for_stop` completes. `listen_for_stop` is called before any port
/// serves requests.
pub fn run_until<Stop: Future<Output = ()>>(
    config: &Config,
    listen_for_stop: impl FnOnce() -> Result<Stop, ServerError>,
) -> Result<(), ServerError> {
    let began = Instant::now();
    match descriptors::raise_limit() {
        Ok(limit) => {
            tracing::debug!("{limit} file descriptors");
            descriptors::grow_table(limit);
        }
        Err(e) => tracing::warn!("cannot raise the limit of file descriptors: {e}"),
    }
    let rules = rules(config).map_err(ServerError::Config)?;
    let sasl = sasl::accounts(&config.sasl)?;
    let settings = Settings {
        sasl: sasl
            .clients
            .map(|mechanism| sasl_settings(config, mechanism)),
        ..settings(config)
    };
    let securities = TlsContexts::new(config)?;
    let listen = listen_settings(config, &securities)?;

    let storage_config = storage_config(config).within_memory(settings.memory.rocksdb.limit());
    let (store, tree) = open_store(config, &storage_config)?;
    let opened = store.opened;
    let (pipeline, checkpoints) = Pipeline::new(tree, rules, settings);
    tracing::info!(
        "{} nodes at zxid {} ({} transactions replayed) in {} ms",
        pipeline.tree().node_count(),
        pipeline.tree().last_zxid(),
        opened.replayed,
        began.elapsed().as_millis()
    );
    let metrics = &pipeline.stats.metrics;
    metrics.dbinittime.record(opened.took.as_millis() as i64);
    metrics.startup_txns_loaded.record(opened.replayed as i64);
    let Storage {
        log,
        state,
        epochs,
        places,
        ..
    } = store;
    let state = Arc::new(state);
    let log_handle = log.handle();
    pipeline.sync.poll_free_space(&log);
    let mut runtime = if config.is_distributed() {
        // Multi-threaded, because one worker may block on the disk.
        tokio::runtime::Builder::new_multi_thread()
    } else {
        tokio::runtime::Builder::new_current_thread()
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = runtime.worker_threads(cores.max(2)).enable_all().build()?;
    let backup = Backup {
        pipeline: pipeline.clone(),
        state: state.clone(),
        storage: storage_config.clone(),
        places: (!config.is_distributed()).then(|| places.clone()),
        dir: config.data_dir.clone(),
        limits: snapshot_limits(config),
        extended_types: config.extended_types_enabled,
        has_digest: config.tree_digest_enabled,
        is_busy: AtomicBool::new(false),
    };
    let member = match config.server_id.filter(|_| config.is_distributed()) {
        None => {
            quorum::forget_initialize(&config.data_log_dir)?;
            None
        }
        Some(id) => Some(runtime.block_on(QuorumPeer::new(
            config,
            ServerId(id),
            pipeline.clone(),
            Stores {
                log: log_handle.clone(),
                state: state.clone(),
                places,
                epochs,
                ran_out_of_space: opened.ran_out_of_space,
            },
            securities.peers.clone(),
            sasl.members,
        ))?),
    };
    let told_to_stop = {
        let _inside = runtime.enter();
        listen_for_stop()?
    };
    hooks::started(&pipeline);
    let quorum_peer = member.as_ref().map(|(member, _)| member.clone());
    let status = Arc::new(status(
        config,
        &pipeline,
        quorum_peer.clone(),
        log_handle.clone(),
    ));
    if let Some(member) = &quorum_peer {
        let status = Arc::downgrade(&status);
        let about = move || {
            status
                .upgrade()
                .map_or_else(String::new, |s| members::about(&s))
        };
        member.respond_with(Arc::new(about));
    }
    let words: Arc<dyn FourLetterHandler> = status.clone();
    {
        let _inside = runtime.enter();
        let context = securities.admin.clone();
        if let Some(port) = AdminServer::open(config, context, status.clone(), backup)? {
            runtime.spawn(port.with_users(securities.admin_users.clone()).run());
        }
        let (log, state) = (log_handle.clone(), state.clone());
        let context = securities.metrics.clone();
        if let Some(port) = metrics_port::open(config, context, status.clone(), log, state)? {
            runtime.spawn(port.run());
        }
    }
    let stop = Arc::new(AtomicBool::new(false));
    let disk = {
        let pipeline = pipeline.clone();
        thread("disk", move || match pipeline.sync.run(log) {
            Ok(log) => drop(log),
            Err(e) => fatal(&e),
        })?
    };
    let checkpointer = {
        let pipeline = pipeline.clone();
        let retained = Retained {
            txns_min: hooks::scaled(config.retained_txns_min as usize) as u64,
            ms_min: config.autopurge.interval_ms,
        };
        thread("checkpoint", move || {
            let checkpointer = pipeline.checkpointer(&state, &log_handle);
            if let Err(e) = checkpointer.run(&checkpoints, retained) {
                fatal(&e);
            }
        })?
    };
    let clock = {
        let (pipeline, stop) = (pipeline.clone(), stop.clone());
        let handshake_timeout = Duration::from_millis(u64::from(config.sessionless_timeout_ms));
        thread("clock", move || {
            run_clock(&pipeline, quorum_peer.as_ref(), &stop, handshake_timeout)
        })?
    };

    let client_log = client_log::spawn_writer(&config.data_dir, pipeline.clone(), stop.clone())?;

    let (loops, threads) = Loops::start(net::io_thread::count(config.client_threads_min))?;
    let certificates = securities.watch(stop.clone())?;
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
        let opened = ClientPort::open(address, settings, security, loops, pipeline, words.clone());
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
    if config.audit_enabled {
        tracing::info!("ZooKeeper audit is enabled.");
        audit::of_server("serverStart", Outcome::Success);
    } else {
        tracing::info!("ZooKeeper audit is disabled.")
    }
    let leaving = member.as_ref().map(|(member, _)| member.clone());
    match member {
        Some((member, inbox)) => member.begin(inbox, listeners),
        None => tracing::info!("serving as a standalone server: {listeners}"),
    }
    runtime.block_on(told_to_stop);
    if config.audit_enabled {
        audit::of_server("serverStop", Outcome::Invoked);
    }
    // Stop reading client requests, finish the accepted ones, then close everything.
    loops.stop();
    for thread in threads {
        let _ = thread.join();
    }
    if let Some(member) = leaving {
        member.leave();
    }
    pipeline.sync.stop();
    let _ = disk.join();
    pipeline.checkpoints.make_last();
    let _ = checkpointer.join();
    stop.store(true, Ordering::Relaxed);
    let helpers = [Some(clock), Some(client_log), certificates];
    for helper in helpers.into_iter().flatten() {
        helper.thread().unpark();
        let _ = helper.join();
    }
    // Do not wait for AdminServer commands: they may be blocked on the log thread or a checkpoint, and both have
    // stopped.
    runtime.shutdown_background();
    tracing::info!("Exiting normally");
    Ok(())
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

pub fn storage_config(config: &Config) -> StorageConfig {
    StorageConfig {
        data_log_dir: config.data_log_dir.clone(),
        force_sync: config.force_sync,
        autocreate: config.data_dir_autocreate,
        fsync_warning_threshold_ms: config.fsync_warning_threshold_ms,
        replay: if config.is_distributed() {
            Replay::None
        } else {
            Replay::All
        },
        ..StorageConfig::new(&config.data_dir)
    }
}

/// Opens the stores, and builds the tree from them.
fn open_store(config: &Config, storage: &StorageConfig) -> Result<(Storage, Tree), ServerError> {
    let mut restoring = Restoring::new(config.extended_types_enabled, config.tree_digest_enabled);
    let store = storage::open(storage, &mut restoring)?;
    if store.epochs.is_restored() && !config.is_distributed() {
        return Err(ServerError::Config(
            "the data was restored for an ensemble, and a standalone server would revive its sessions and their \
             locks. Start it as a member, or restore the backup again with this configuration"
                .to_owned(),
        ));
    }
    let mut tree = restoring.finish();
    if store.epochs.is_fuzzy_at(store.opened.marker) {
        tree.mark_from_snapshot();
    }
    check_types(&tree).map_err(ServerError::Config)?;
    Ok((store, tree))
}

/// Installs handlers for SIGTERM and SIGINT. The future completes when either arrives.
fn catch_signals() -> Result<impl Future<Output = ()>, ServerError> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        let name = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        tracing::info!("{name}: stopping");
    })
}

fn run_clock(
    pipeline: &Pipeline,
    member: Option<&Arc<QuorumPeer>>,
    stop: &AtomicBool,
    handshake_timeout: Duration,
) {
    let mut clock = Housekeeper::new(pipeline, handshake_timeout);
    while !stop.load(Ordering::Relaxed) {
        std::thread::park_timeout(clock.until_due(pipeline));
        clock.act(pipeline, member);
    }
}

/// Periodic work: expires sessions, closes connections without a handshake, and deletes empty containers and expired
/// TTL znodes.
struct Housekeeper {
    containers: Containers,
    handshake_timeout: Duration,
    next_sweep: Instant,
    /// Whether the startup code has been dropped from memory.
    settled: bool,
    last_had_space: Instant,
}

impl Housekeeper {
    fn new(pipeline: &Pipeline, handshake_timeout: Duration) -> Housekeeper {
        let now = Instant::now();
        Housekeeper {
            containers: Containers::new(pipeline.settings(), now),
            handshake_timeout,
            next_sweep: now + SWEEP,
            settled: false,
            last_had_space: now,
        }
    }

    fn until_due(&self, pipeline: &Pipeline) -> Duration {
        let now = Instant::now();
        let due = pipeline
            .session_tracker()
            .until_expiry()
            .min(self.next_sweep.saturating_duration_since(now))
            .min(self.containers.next.saturating_duration_since(now));
        due.max(Duration::from_millis(1))
    }

    fn act(&mut self, pipeline: &Pipeline, member: Option<&Arc<QuorumPeer>>) {
        pipeline.session_tracker().expire_sessions();
        let now = Instant::now();
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP;
            self.sweep(pipeline, member, now);
        }
        self.containers.act(pipeline, now);
    }

    fn sweep(&mut self, pipeline: &Pipeline, member: Option<&Arc<QuorumPeer>>, now: Instant) {
        if !self.settled && !hooks::shares_process() {
            // Deferred until now, because each thread first runs its own startup code.
            self.settled = true;
            footprint::drop_start_code();
        }
        pipeline
            .session_tracker()
            .check_connections(self.handshake_timeout);
        if let Some(member) = member {
            member.note_committed();
            member.send_heartbeat_if_due();
            member.check_restored_sessions();
        }
        pipeline.sync.poll_free_space_if_idle();
        pipeline.large_nodes.advance(pipeline);
        pipeline.check_memory();
        if !pipeline.prep.disk_space.is_low() {
            self.last_had_space = now;
        }
        let full_for = now - self.last_had_space;
        if let Some(member) = member
            && full_for >= DISK_FULL_GRACE
            && pipeline.role() == Role::Leading
        {
            // Another leader may have space. If all members are full, they still serve reads.
            member.is_out_of_space();
        }
    }
}

fn sasl_settings(config: &Config, mechanism: Mechanism) -> SaslSettings {
    SaslSettings {
        mechanism,
        super_users: config.auth.sasl_super_users.clone(),
        lets_failed_go_on: config.auth.allow_sasl_failed_clients,
    }
}

/// The settings of one client port.
struct Listen {
    /// `None`: closed, until a reconfiguration opens it.
    address: Option<ListenAddress>,
    settings: ListenSettings,
    security: Security,
}

fn listen_settings(config: &Config, securities: &TlsContexts) -> Result<Vec<Listen>, ServerError> {
    let unified = config.client_tls.as_ref().is_some_and(|tls| tls.unified);
    let tls = securities.clients.clone();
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

/// Limits for a snapshot from another server or a file.
fn snapshot_limits(config: &Config) -> Limits {
    Limits {
        field_bytes_max: config.field_bytes_max(),
    }
}

#[cfg(test)]
mod tests;
