//! Builds a `Config` from settings: all defaults, ranges and validation.
//!
//! Must not read files or know a key's alternative spellings. Corresponds to the body of Java's
//! `QuorumPeerConfig.parseProperties` and to the static initialisers that read system properties.

mod addresses;
mod auth;
pub(super) mod cluster;
mod limits;
mod operation;
mod sasl;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;

use base::ids::ServerId;
use base::injected_bug::{InjectedBug, is_enabled};
use proto::membership::MembershipError;

use crate::diagnostics::{ConfigError, Invalid, Level, Notice, Origin};
use crate::load::{SourceFile, Sources};
use crate::settings::{Diagnostics, RawSetting, Reader, Settings};
use crate::system_properties::SystemProperties;
use crate::{
    Config, ConfigSource, Loaded, Membership, Positional, ServerLine, dynamic, properties, redact,
    release,
};

const MILLISECONDS: &str = "a number of milliseconds";
const TICKS: &str = "a number of ticks";
const COUNT: &str = "a whole number";
const BYTES: &str = "a number of bytes";
const INT: std::ops::RangeInclusive<i64> = i32::MIN as i64..=i32::MAX as i64;
const POSITIVE: std::ops::RangeInclusive<i64> = 1..=i32::MAX as i64;
const LONG: std::ops::RangeInclusive<i64> = i64::MIN..=i64::MAX;

pub(super) fn from_sources(
    sources: &Sources,
    properties: &SystemProperties,
) -> Result<Loaded, Invalid> {
    let mut diagnostics = Diagnostics::default();
    let reading = format!("Reading configuration from: {}", sources.zoo_cfg.name);
    diagnostics.general(Level::Info, reading);
    warn_of_relative(
        "the configuration file",
        &sources.zoo_cfg.name,
        None,
        &mut diagnostics,
    );
    let settings = settings(sources, properties, &mut diagnostics);
    let source = ConfigSource {
        path: Some(PathBuf::from(&sources.zoo_cfg.name)),
        text: String::from_utf8_lossy(&sources.zoo_cfg.bytes).into_owned(),
        properties: Vec::new(),
    };
    let server_id = sources
        .my_id
        .as_ref()
        .and_then(|file| my_id(file, &mut diagnostics));
    let version = sources
        .dynamic
        .as_ref()
        .map_or(0, |file| dynamic::version_of(&file.name));
    let last_seen = sources
        .next
        .as_ref()
        .and_then(|file| members_of(file, str::parse, &mut diagnostics));
    let own = sources
        .own
        .as_ref()
        .and_then(|file| members_of(file, Membership::part, &mut diagnostics));
    let identity = Identity {
        server_id,
        unlisted: own.and_then(|mut own| own.servers.remove(&ServerId(server_id?))),
    };
    finish(source, identity, version, last_seen, &settings, diagnostics)
}

/// Merges zoo.cfg, the dynamic file and the system properties, without validating the values.
pub(super) fn settings(
    sources: &Sources,
    properties: &SystemProperties,
    diagnostics: &mut Diagnostics,
) -> Settings {
    let mut given = lines_of(&sources.zoo_cfg, diagnostics);
    if let Some(dynamic) = &sources.dynamic {
        if sources.is_dynamic_in_data_dir {
            drop_superseded(&mut given, dynamic, sources, diagnostics)
        } else {
            forbid_static_membership(&given, diagnostics)
        }
        given.extend(dynamic_lines(dynamic, diagnostics));
    }
    Settings::resolve(given, properties, diagnostics)
}

pub(super) fn positional(
    arguments: &Positional,
    properties: &SystemProperties,
) -> Result<Loaded, Invalid> {
    let tick_ms = arguments.tick_ms.unwrap_or(3000).to_string();
    let connections = arguments.connections_per_ip_max.unwrap_or(0).to_string();
    let given = [
        ("dataDir", arguments.data_dir.clone()),
        ("clientPort", arguments.port.to_string()),
        ("tickTime", tick_ms),
        ("maxClientCnxns", connections),
    ];
    from_arguments(given, properties)
}

pub(super) fn embedded(properties: &SystemProperties) -> Result<Loaded, Invalid> {
    let given = [
        ("dataDir", "./data"),
        ("clientPort", "2181"),
        ("clientPortAddress", "127.0.0.1"),
        ("tickTime", "2000"),
    ];
    let (config, mut notices) = from_arguments(
        given.map(|(key, value)| (key, value.to_owned())),
        properties,
    )?;
    // A user who runs the program without arguments may have been looking for help.
    let text = "no configuration file is given: this server keeps its data in ./data; \
                `ferrokeeper --help` lists the other commands";
    notices.insert(0, Notice::general(Level::Info, text));
    Ok((config, notices))
}

fn from_arguments<const N: usize>(
    given: [(&str, String); N],
    properties: &SystemProperties,
) -> Result<Loaded, Invalid> {
    let given = given.map(|(key, value)| RawSetting {
        key: key.to_owned(),
        value,
        origin: Origin::Arguments,
    });
    let mut diagnostics = Diagnostics::default();
    let settings = Settings::resolve(given.into(), properties, &mut diagnostics);
    finish(
        ConfigSource::default(),
        Identity::default(),
        0,
        None,
        &settings,
        diagnostics,
    )
}

/// The id and the address of this server.
#[derive(Default)]
struct Identity {
    server_id: Option<i64>,
    /// This server's line, if the membership does not list it.
    unlisted: Option<ServerLine>,
}

fn finish(
    source: ConfigSource,
    identity: Identity,
    version: i64,
    last_seen: Option<Membership>,
    settings: &Settings,
    mut diagnostics: Diagnostics,
) -> Result<Loaded, Invalid> {
    let mut reader = Reader::new(settings, &mut diagnostics);
    let mut config = read(source, identity, version, &mut reader);
    config.source.properties = redact::properties(settings);
    config.last_seen = last_seen;
    config.warn_unsupported(settings, &mut diagnostics);
    // Sorted by line. Messages without a line come first.
    diagnostics.errors.sort_by_key(|error| error.line);
    diagnostics.errors.dedup();
    diagnostics.notices.sort_by_key(|notice| notice.line);
    diagnostics.notices.dedup();
    if diagnostics.errors.is_empty() {
        Ok((config, diagnostics.notices))
    } else {
        let Diagnostics { errors, notices } = diagnostics;
        Err(Invalid { errors, notices })
    }
}

fn lines_of(file: &SourceFile, diagnostics: &mut Diagnostics) -> Vec<RawSetting> {
    let name: Arc<str> = file.name.as_str().into();
    match properties::parse(&file.bytes) {
        Ok(entries) => entries
            .into_iter()
            .map(|entry| RawSetting {
                key: normalize_group_or_weight(&entry.key).unwrap_or(entry.key),
                value: entry.value,
                origin: Origin::File {
                    name: name.clone(),
                    line: entry.line,
                },
            })
            .collect(),
        Err(error) => {
            let line = Some(error.line);
            let error = ConfigError {
                line,
                ..ConfigError::in_file(&file.name, error.to_string())
            };
            diagnostics.errors.push(error);
            Vec::new()
        }
    }
}

/// Normalizes a key such as `groups.1`. Java looks only at the prefix and at the number after the dot, and all members
/// must agree on what a quorum is.
fn normalize_group_or_weight(key: &str) -> Option<String> {
    let (name, number) = key.split_once('.')?;
    let mut families = ["group", "weight"].into_iter();
    let family = families.find(|family| name.starts_with(family))?;
    crate::values::integer(number).map(|_| format!("{family}.{number}"))
}

fn is_membership(key: &str) -> bool {
    ["server.", "group.", "weight."]
        .iter()
        .any(|family| key.starts_with(family))
}

fn forbid_static_membership(given: &[RawSetting], diagnostics: &mut Diagnostics) {
    for line in given.iter().filter(|line| is_membership(&line.key)) {
        let message = format!(
            "parameter: {} must be in a separate dynamic config file",
            line.key
        );
        diagnostics.error(&line.origin, &line.key, message);
    }
}

/// Drops the settings that a reconfiguration would have removed from zoo.cfg.
fn drop_superseded(
    given: &mut Vec<RawSetting>,
    dynamic: &SourceFile,
    sources: &Sources,
    diagnostics: &mut Diagnostics,
) {
    let text = format!(
        "using the members in {}, written by the last reconfiguration, not those in {}, which could not be replaced",
        dynamic.name, sources.zoo_cfg.name
    );
    diagnostics.general(Level::Warn, text);
    let id = sources.my_id.as_ref();
    let id = id.and_then(|file| my_id(file, &mut Diagnostics::default()));
    // Earlier server lines count too: a port that a reconfiguration removed from the line stays closed.
    let first = given.iter().filter(|line| line.key.starts_with("server."));
    let first =
        first.filter_map(|line| Membership::part(&format!("{}={}", line.key, line.value)).ok());
    let read = |file: &SourceFile| members_of(file, Membership::part, &mut Diagnostics::default());
    let earlier = first.chain(sources.earlier.iter().filter_map(read));
    let own: Vec<ServerLine> = [Some(dynamic), sources.own.as_ref()]
        .into_iter()
        .flatten()
        .filter_map(read)
        .filter_map(|mut members| members.servers.remove(&ServerId(id?)))
        .collect();
    let has_ports = own.iter().any(ServerLine::has_client_ports);
    let earlier = earlier.filter_map(|mut members| members.servers.remove(&ServerId(id?)));
    let own: Vec<ServerLine> = earlier.filter(|_| has_ports).chain(own).collect();
    given.retain(|line| !dynamic::is_moved(&line.key, &own));
}

fn dynamic_lines(file: &SourceFile, diagnostics: &mut Diagnostics) -> Vec<RawSetting> {
    let mut lines = lines_of(file, diagnostics);
    lines.retain(|line| {
        if is_membership(&line.key) {
            return true;
        }
        let message = match line.key.as_str() {
            "version" => {
                "dynamic file shouldn't have version inside; the version is the suffix of the file name"
                    .to_owned()
            }
            key => format!(
                "Unrecognised parameter: {key}. Only server, group and weight lines are allowed here"
            ),
        };
        diagnostics.error(&line.origin, &line.key, message);
        false
    });
    lines
}

fn members_of(
    file: &SourceFile,
    read: fn(&str) -> Result<Membership, MembershipError>,
    diagnostics: &mut Diagnostics,
) -> Option<Membership> {
    let members = read(&String::from_utf8_lossy(&file.bytes));
    let wrong = |error: MembershipError| {
        let error = ConfigError::in_file(&file.name, error.to_string());
        diagnostics.errors.push(error);
    };
    members.map_err(wrong).ok()
}

fn my_id(file: &SourceFile, diagnostics: &mut Diagnostics) -> Option<i64> {
    let text = String::from_utf8_lossy(&file.bytes);
    let first = text.lines().next().unwrap_or_default();
    let id = first.parse().ok();
    if id.is_none() {
        let message = format!("serverid {first} is not a number");
        let error = ConfigError {
            line: Some(1),
            ..ConfigError::in_file(&file.name, message)
        };
        diagnostics.errors.push(error);
    }
    id
}

fn warn_of_relative(
    what: &str,
    path: &str,
    origin: Option<&Origin>,
    diagnostics: &mut Diagnostics,
) {
    if !path.starts_with(['/', '.']) {
        let text = format!("{path} is relative. Prepend ./ to indicate that you're sure!");
        match origin {
            Some(origin) => diagnostics.warn(origin, format!("{what}: {text}")),
            None => diagnostics.general(Level::Info, text),
        }
    }
}

/// Reads the whole configuration. Continues after an error, so that one run reports all errors.
fn read(source: ConfigSource, identity: Identity, version: i64, r: &mut Reader<'_>) -> Config {
    let Identity {
        server_id,
        unlisted,
    } = identity;
    let (data_dir, data_log_dir) = addresses::directories(r);
    let standalone_enabled = r.boolean("standaloneEnabled", true);
    let membership = cluster::membership(version, standalone_enabled, r);
    let listed = server_id.and_then(|id| membership.servers.get(&ServerId(id)));
    let unlisted = unlisted.filter(|_| listed.is_none());
    let own = listed.or(unlisted
        .as_ref()
        .filter(|_| !is_enabled(InjectedBug::RemovedMemberRefused)));
    // A server that is missing from the membership must not run standalone, even if only one member is listed.
    let is_distributed = membership.is_distributed(standalone_enabled) || unlisted.is_some();
    if !is_distributed {
        let text = "Either no config or no quorum defined in config, running in standalone mode";
        r.diagnostics.general(Level::Warn, text);
    }
    let (client_address, secure_client_address) = addresses::for_clients(
        own,
        release::only_member(&membership).filter(|_| server_id.is_none()),
        r,
    );
    if let Some(address) = &client_address {
        let text = format!("clientPortAddress is {address}");
        r.diagnostics.general(Level::Info, text);
    }
    let (tick_ms, session_timeout_ms_min, session_timeout_ms_max) = addresses::session_times(r);
    let frame_bytes_max = r.int("jute.maxbuffer", 0xf_ffff, POSITIVE, BYTES) as u32;
    let frame_bytes_extra = r.int(
        "jute.maxbuffer.extrasize",
        i64::from(frame_bytes_max),
        0..=i64::from(i32::MAX),
        BYTES,
    ) as u32;
    let read_only_mode = r.boolean("readonlymode.enabled", false);
    let flush_delay_ms = r.int("flushDelay", 0, 0..=i64::MAX, MILLISECONDS) as u64;
    let write_queue_poll_ms_max = r.int(
        "maxWriteQueuePollTime",
        (flush_delay_ms / 3) as i64,
        0..=i64::MAX,
        MILLISECONDS,
    ) as u64;
    let backlog = r.int("clientPortListenBacklog", -1, INT, COUNT);
    let skip_acl = r.is_word("skipACL", "yes");
    if skip_acl {
        r.diagnostics.general(
            Level::Warn,
            "skipACL=\"yes\", ACL checks will be skipped: every client may do everything",
        );
    }
    let force_sync = !r.is_word("forceSync", "no");
    if !force_sync {
        r.diagnostics.general(
            Level::Warn,
            "forceSync=no: writes are acknowledged before they are on the disk, and a power failure LOSES them",
        );
    }
    operation::check_known_class(
        "serverCnxnFactory",
        &["NIOServerCnxnFactory", "NettyServerCnxnFactory"],
        "the built-in connection handling is used",
        r,
    );
    operation::check_known_class(
        "watchManagerName",
        &["WatchManager", "WatchManagerOptimized"],
        "the built-in watch manager is used",
        r,
    );
    operation::check_known_class(
        "audit.impl.class",
        &["Slf4jAuditLogger", "Log4jAuditLogger"],
        "with audit.enable=true audit records go to the server log",
        r,
    );
    if r.int("electionAlg", 3, INT, COUNT) != 3
        && let Some(setting) = r.setting("electionAlg")
    {
        r.diagnostics.error(
            &setting.origin,
            "electionAlg",
            "Invalid electionAlg value. Only 3 is supported.",
        );
    }
    let throttled_op_wait_time_ms = r.int("throttled_op_wait_time", 0, INT, MILLISECONDS);
    let reconfig_enabled = r.boolean("reconfigEnabled", false);
    let may_get_port = is_distributed && reconfig_enabled;
    let client_tls = tls::client(secure_client_address.is_some(), may_get_port, r);
    // A leader validates the ACLs that clients of other members set, so their secure ports count too.
    let has_tls = client_tls.is_some() || membership.has_secure_ports();
    let enforce_auth = auth::enforce_auth(has_tls, r);
    let sasl_is_enforced =
        enforce_auth.enabled && enforce_auth.schemes.iter().any(|scheme| scheme == "sasl");
    let is_member = server_id.is_some() && is_distributed;
    let quorum_tls = tls::quorum(is_member, r);
    if let (true, None, Some(id)) = (is_member, own, server_id) {
        let message = format!("My id {id} not in the peer list: add a line server.{id}=...");
        r.diagnostics.errors.push(ConfigError::general(message));
    }
    let ensemble = cluster::ensemble(server_id, &membership, is_distributed, tick_ms, r);
    limits::check_ineffective(r);
    let config = Config {
        source,
        data_dir,
        data_log_dir,
        data_dir_autocreate: r.boolean("datadir.autocreate", true),
        db_autocreate: r.boolean("db.autocreate", true),
        eager_acl_check: r.boolean("enableEagerACLCheck", false),
        clickhouse_extensions: r.boolean("clickhouse.extensions", true),
        memory_limit_bytes: limits::memory_limit_bytes(r),
        client_address,
        secure_client_address,
        listen_backlog: u32::try_from(backlog).ok().filter(|backlog| *backlog > 0),
        client_tcp_keepalive: r.boolean("clientTcpKeepAlive", false),
        tick_ms,
        session_timeout_ms_min,
        session_timeout_ms_max,
        connections_per_ip_max: count("maxClientCnxns", 60, r),
        connections_max: count("maxCnxns", 0, r),
        sessionless_timeout_ms: r.int("nio.sessionlessCnxnTimeout", 10_000, POSITIVE, MILLISECONDS)
            as u32,
        client_threads_min: r.int("nio.numSelectorThreads", 1, POSITIVE, COUNT) as usize,
        global_outstanding_limit: r.int("globalOutstandingLimit", 1000, POSITIVE, COUNT) as u32,
        frame_bytes_max,
        frame_bytes_extra,
        force_sync,
        flush_delay_ms,
        write_queue_poll_ms_max,
        batch_txns_max: r.int("maxBatchSize", 1000, POSITIVE, COUNT) as u32,
        fsync_warning_threshold_ms: r.int(
            "fsync.warningthresholdms",
            1000,
            0..=i64::MAX,
            MILLISECONDS,
        ) as u64,
        autopurge: operation::autopurge(r),
        retained_txns_min: r.int("commitLogCount", 500, INT, COUNT).max(500) as u32,
        tree_digest_enabled: r.boolean("digest.enabled", true),
        close_session_txn_enabled: r.boolean("closeSessionTxn.enabled", true),
        four_letter_whitelist: operation::four_letter_whitelist(read_only_mode, r),
        skip_acl,
        auth: auth::auth(has_tls, r),
        enforce_auth,
        sasl: sasl::sasl(sasl_is_enforced, is_member, r),
        enforce_quota: r.boolean("enforceQuota", false),
        extended_types_enabled: r.boolean("extendedTypesEnabled", false),
        container: limits::container(r),
        request_throttle: limits::request_throttle(r),
        connection_throttle: limits::connection_throttle(r),
        large_request: limits::large_request(r),
        multi_read: limits::multi_read(r),
        throttled_op_wait_time_ms: u32::try_from(throttled_op_wait_time_ms)
            .ok()
            .filter(|ms| *ms > 0),
        read_only_mode,
        reconfig_enabled,
        standalone_enabled,
        server_id,
        membership,
        unlisted,
        last_seen: None,
        ensemble,
        client_tls,
        quorum_tls,
        admin: operation::admin(r),
        metrics: operation::metrics(r),
        audit_enabled: r.boolean("audit.enable", false),
    };
    cluster::check_extended_server_ids(&config, r);
    config
}

/// Reads a count, clamping negative values to 0.
fn count(name: &str, default: u32, r: &mut Reader<'_>) -> u32 {
    r.int(name, i64::from(default), INT, COUNT).max(0) as u32
}

/// The keys that `read` uses, with their defaults, for tests of the key table.
#[cfg(test)]
pub(super) fn keys_read() -> std::collections::BTreeMap<String, Option<String>> {
    let mut diagnostics = Diagnostics::default();
    let settings = Settings::default();
    let mut reader = Reader::new(&settings, &mut diagnostics);
    read(ConfigSource::default(), Identity::default(), 0, &mut reader);
    reader.asked
}
