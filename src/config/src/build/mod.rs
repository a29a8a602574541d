//! Builds a `Config` from settings: all defaults, ranges and validation.
//!
//! Leaves files to `load`, and a key's alternative spellings to `settings`. Corresponds to the body
//! of Java's `QuorumPeerConfig.parseProperties` and to the static initialisers that read system
//! properties.

mod addresses;
mod auth;
pub(super) mod cluster;
mod ignored;
mod limits;
mod operation;
mod sasl;
mod tls;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::{ServerId, Zxid};
use base::time::AsMillis;
use proto::membership::MembershipError;
pub(crate) use sasl::super_password;

use crate::diagnostics::{Diagnostics, Invalid, Origin};
use crate::load::{self, SourceFile, Sources};
use crate::membership::{self, is_membership_key};
use crate::settings::{BYTES, COUNT, INT, LONG, POSITIVE, RawSetting, Reader, Settings};
use crate::system_properties::SystemProperties;
use crate::{
    Auth, Config, ConfigSource, Impact, Loaded, Membership, Positional, Purpose, Reloadable,
    ServerLine, dynamic, properties, redact,
};

/// Inputs other than settings.
#[derive(Default)]
pub(crate) struct Files {
    source: ConfigSource,
    server_id: Option<ServerId>,
    /// The version of the membership.
    version: Zxid,
    last_seen: Option<Membership>,
    /// This server's line, in case the membership does not list it.
    own: Option<ServerLine>,
}

impl Config {
    /// Reads zoo.cfg and the files it names.
    pub fn load(path: &Path, properties: &SystemProperties) -> Result<Loaded, Invalid> {
        Config::load_for(Purpose::Server, path, properties)
    }

    /// Like `load`, but ignores the errors that do not matter for `purpose`.
    pub fn load_for(
        purpose: Purpose,
        path: &Path,
        properties: &SystemProperties,
    ) -> Result<Loaded, Invalid> {
        Config::build(purpose, &load::read(path, Err)?, properties)
    }

    /// Like `load`, from files that have already been read.
    pub fn from_sources(
        sources: &Sources,
        properties: &SystemProperties,
    ) -> Result<Loaded, Invalid> {
        Config::build(Purpose::Server, sources, properties)
    }

    fn build(
        purpose: Purpose,
        sources: &Sources,
        properties: &SystemProperties,
    ) -> Result<Loaded, Invalid> {
        let mut diagnostics = Diagnostics::default();
        let SourceFile { name, bytes } = &sources.zoo_cfg;
        diagnostics.general(Impact::Echo, format!("Reading configuration from: {name}"));
        if let Some(text) = addresses::warning_if_relative(name) {
            diagnostics.general(Impact::Echo, text);
        }

        let settings = settings(sources, properties, &mut diagnostics);
        let server_id = my_id(sources, &mut diagnostics);
        let last_seen = members_of(sources.next.as_ref(), str::parse, &mut diagnostics);
        let own = members_of(sources.own.as_ref(), Membership::part, &mut diagnostics);

        let dynamic = sources.dynamic.as_ref();
        let files = Files {
            source: ConfigSource {
                path: Some(PathBuf::from(name)),
                text: String::from_utf8_lossy(bytes).into_owned(),
                dynamic_files: sources.found_files(),
                ..ConfigSource::default()
            },
            server_id,
            version: dynamic.map_or(Zxid::ZERO, |file| dynamic::version_of(&file.name)),
            last_seen,
            own: own.and_then(|mut own| own.servers.remove(&server_id?)),
        };
        finish(purpose, files, &settings, diagnostics)
    }

    /// The configuration for the arguments `<port> <dataDir> [tickTime] [maxClientCnxns]`.
    pub fn positional(
        arguments: &Positional,
        properties: &SystemProperties,
    ) -> Result<Loaded, Invalid> {
        let connections = arguments.connections_per_ip_max.unwrap_or(0);
        let given = [
            ("dataDir", arguments.data_dir.clone()),
            ("clientPort", arguments.port.to_string()),
            (
                "tickTime",
                arguments
                    .tick
                    .map_or(3000, AsMillis::millis_i64)
                    .to_string(),
            ),
            ("maxClientCnxns", connections.to_string()),
        ];
        from_arguments(given, properties, Diagnostics::default())
    }

    /// The configuration for no arguments: a standalone server on the loopback interface with its
    /// data in `./data`.
    pub fn embedded(properties: &SystemProperties) -> Result<Loaded, Invalid> {
        let given = [
            ("dataDir", "./data"),
            ("clientPort", "2181"),
            ("clientPortAddress", "127.0.0.1"),
            ("tickTime", "2000"),
        ];

        let text = "no configuration file is given: this server keeps its data in ./data";
        let mut diagnostics = Diagnostics::default();
        diagnostics.general(Impact::Hint, text);
        from_arguments(given, properties, diagnostics)
    }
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

fn from_arguments(
    given: [(&str, impl Into<String>); 4],
    properties: &SystemProperties,
    mut diagnostics: Diagnostics,
) -> Result<Loaded, Invalid> {
    let given = given.map(|(key, value)| RawSetting {
        key: key.to_owned(),
        value: value.into(),
        origin: Origin::Arguments,
    });
    let settings = Settings::resolve(given.into(), properties, &mut diagnostics);
    finish(Purpose::Server, Files::default(), &settings, diagnostics)
}

fn finish(
    purpose: Purpose,
    files: Files,
    settings: &Settings,
    mut diagnostics: Diagnostics,
) -> Result<Loaded, Invalid> {
    let mut config = read(files, &mut Reader::new(settings, &mut diagnostics));
    config.source.properties = redact::properties(settings);
    config.source.settings = settings.clone();

    diagnostics
        .errors
        .retain(|error| purpose.fails_with(error, &config));

    // Sorted by line. Messages without a line come first.
    diagnostics.errors.sort_by_key(|error| error.line);
    diagnostics.errors.dedup();
    diagnostics.findings.sort_by_key(|finding| finding.line);
    diagnostics.findings.dedup();

    if diagnostics.errors.is_empty() {
        Ok((config, diagnostics.findings))
    } else {
        Err(diagnostics)
    }
}

fn lines_of(file: &SourceFile, diagnostics: &mut Diagnostics) -> Vec<RawSetting> {
    let name: Arc<str> = file.name.as_str().into();
    let entries = properties::parse(&file.bytes)
        .map_err(|error| diagnostics.syntax_error(&name, error.line, error));
    let lines = entries.into_iter().flatten().map(|entry| RawSetting {
        key: normalize_group_or_weight(&entry.key).unwrap_or(entry.key),
        value: entry.value,
        origin: Origin::File {
            name: name.clone(),
            line: entry.line,
        },
    });
    lines.collect()
}

/// Normalizes a key such as `groups.1`. Java looks only at the prefix and at the number after the
/// dot, and all members must agree on what a quorum is.
fn normalize_group_or_weight(key: &str) -> Option<String> {
    let (name, number) = key.split_once('.')?;
    let mut families = ["group", "weight"].into_iter();
    let family = families.find(|family| name.starts_with(family))?;
    crate::values::integer(number).map(|_| format!("{family}.{number}"))
}

fn forbid_static_membership(given: &[RawSetting], diagnostics: &mut Diagnostics) {
    for RawSetting { key, origin, .. } in given.iter().filter(|line| is_membership_key(&line.key)) {
        let message = format!("parameter: {key} must be in a separate dynamic config file");
        diagnostics.error(origin, key, message);
    }
}

/// Drops the settings that a reconfiguration would have removed from zoo.cfg.
fn drop_superseded(
    given: &mut Vec<RawSetting>,
    dynamic: &SourceFile,
    sources: &Sources,
    diagnostics: &mut Diagnostics,
) {
    report_precedence(given, dynamic, sources, diagnostics);

    let id = my_id(sources, &mut Diagnostics::default());
    let own_line = |text: &str| Membership::part(text).ok()?.servers.remove(&id?);
    let in_file = |file: &SourceFile| own_line(&String::from_utf8_lossy(&file.bytes));
    let current = std::iter::once(dynamic).chain(&sources.own);
    let mut own: Vec<ServerLine> = current.filter_map(in_file).collect();
    // Earlier server lines count too: a port that a reconfiguration removed from the line stays
    // closed.
    if own.iter().any(ServerLine::has_client_ports) {
        let first = given.iter().filter(|line| line.key.starts_with("server."));
        own.extend(first.filter_map(|line| own_line(&format!("{}={}", line.key, line.value))));
        let earlier = sources.overruled.iter().chain(&sources.earlier);
        own.extend(earlier.filter_map(in_file));
    }

    given.retain(|line| !dynamic::is_moved(&line.key, &own));
}

/// Says that the list in dataDir is in force, and warns if zoo.cfg has another.
fn report_precedence(
    given: &[RawSetting],
    dynamic: &SourceFile,
    sources: &Sources,
    diagnostics: &mut Diagnostics,
) {
    let in_file = |file: &SourceFile| Membership::part(&String::from_utf8_lossy(&file.bytes)).ok();
    let of_zoo_cfg = match &sources.overruled {
        Some(named) => in_file(named),
        None => {
            let lines = given.iter().filter(|line| is_membership_key(&line.key));
            let lines = lines.map(|line| format!("{}={}\n", line.key, line.value));
            Membership::part(&String::from_iter(lines)).ok()
        }
    };

    let in_force = &dynamic.name;
    let zoo_cfg = &sources.zoo_cfg.name;
    let both = of_zoo_cfg.zip(in_file(dynamic));
    if both.is_some_and(|(one, other)| one.has_same_members(&other)) {
        let text = format!(
            "using the members in {in_force}, which overrule any change of those in {zoo_cfg}"
        );
        diagnostics.general(Impact::Hint, text);
    } else {
        let text = format!(
            "using the members in {in_force}, and not the other list in {zoo_cfg}. Put the present list there too, \
             because a new disk or Java would start from that file. To put the list of zoo.cfg in force instead, stop \
             this server, check the client ports there, and delete members.dynamic.* in dataDir. See `ferrokeeper help change-members \
             which-list-of-members-is-in-force`"
        );
        diagnostics.general(Impact::Warning, text);
    }
}

fn dynamic_lines(file: &SourceFile, diagnostics: &mut Diagnostics) -> Vec<RawSetting> {
    let mut lines = lines_of(file, diagnostics);
    for line in lines.extract_if(.., |line| !is_membership_key(&line.key)) {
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
    }
    lines
}

fn members_of(
    file: Option<&SourceFile>,
    read: fn(&str) -> Result<Membership, MembershipError>,
    diagnostics: &mut Diagnostics,
) -> Option<Membership> {
    let SourceFile { name, bytes } = file?;
    let report = |error| diagnostics.general_error(format!("{name}: {error}"));
    read(&String::from_utf8_lossy(bytes)).map_err(report).ok()
}

fn my_id(sources: &Sources, diagnostics: &mut Diagnostics) -> Option<ServerId> {
    let SourceFile { name, bytes } = sources.my_id.as_ref()?;
    let text = String::from_utf8_lossy(bytes);
    let first = text.lines().next().unwrap_or_default();
    let report = |_| diagnostics.syntax_error(name, 1, format!("serverid {first} is not a number"));
    first.parse().map(ServerId).map_err(report).ok()
}

/// Reads the whole configuration. Continues after an error, so that one run reports all errors.
pub(crate) fn read(files: Files, r: &mut Reader<'_>) -> Config {
    let server_id = files.server_id;
    let (data_dir, data_log_dir) = addresses::directories(r);
    let standalone_enabled = r.boolean("standaloneEnabled", true);
    let mut membership = membership::read(standalone_enabled, r);
    membership.version = files.version;

    let listed = server_id.and_then(|id| membership.servers.get(&id));
    let unlisted = files.own.filter(|_| listed.is_none());
    let own = listed.or(unlisted.as_ref());

    // A server that is missing from the membership must not run standalone, even if only one member
    // is listed.
    let is_distributed = membership.is_distributed(standalone_enabled) || unlisted.is_some();
    if !is_distributed {
        let text = "Either no config or no quorum defined in config, running in standalone mode";
        r.diagnostics.general(Impact::Harmless, text);
    }

    let first = membership.servers.values().next();
    let only = first.filter(|_| membership.servers.len() == 1 && server_id.is_none());
    let (client_address, secure_client_address) = addresses::for_clients(own, only, r);
    if let Some(address) = &client_address {
        let text = format!("clientPortAddress is {address}");
        r.diagnostics.general(Impact::Hint, text);
    }

    let (tick, session_timeout_min, session_timeout_max) = addresses::session_times(r);
    let frame_bytes_max = r.int("jute.maxbuffer", 0xf_ffff, POSITIVE, BYTES);
    let frame_bytes_extra = r.int("jute.maxbuffer.extrasize", frame_bytes_max, INT, BYTES);
    let read_only_mode = r.boolean("readonlymode.enabled", false);

    let skip_acl = r.is_word("skipACL", "yes");
    if skip_acl {
        let text = "skipACL=\"yes\", ACL checks will be skipped: every client may do everything";
        r.diagnostics.general(Impact::Warning, text);
    }
    let force_sync = !r.is_word("forceSync", "no");
    if !force_sync {
        let text = "forceSync=no: writes are acknowledged before they are on the disk, and a power failure LOSES them";
        r.diagnostics.general(Impact::Warning, text);
    }

    ignored::check_classes(r);
    if r.int("electionAlg", 3, INT, COUNT) != 3 {
        let message = "Invalid electionAlg value. Only 3 is supported.";
        r.error("electionAlg", message);
    }

    let reconfig_enabled = r.boolean("reconfigEnabled", false);
    let may_get_port = is_distributed && reconfig_enabled;
    let client_tls = tls::client(secure_client_address.is_some(), may_get_port, r);
    // A leader validates the ACLs that clients of other members set, so their secure ports count
    // too.
    let has_tls = client_tls.is_some() || membership.has_secure_ports();
    let auth = auth::auth(has_tls, r);
    let reloadable = reloadable(&auth, read_only_mode, r);
    let sasl_is_enforced = reloadable.enforces_sasl();

    let is_member = server_id.is_some() && is_distributed;
    let quorum_tls = tls::quorum(is_member, r);
    if is_member
        && own.is_none()
        && let Some(id) = server_id
    {
        let message = format!("My id {id} not in the peer list: add a line server.{id}=...");
        r.diagnostics.general_error(message);
    }

    let ensemble = cluster::ensemble(server_id, &membership, is_distributed, tick, r);
    let local_sessions = r.boolean("localSessionsEnabled", false) && is_distributed;
    ignored::check_values(r);

    let config = Config {
        source: files.source,
        reloadable,
        data_dir,
        data_log_dir,
        data_dir_autocreate: r.boolean("datadir.autocreate", true),
        db_autocreate: r.boolean("db.autocreate", true),
        eager_acl_check: r.boolean("enableEagerACLCheck", false),
        clickhouse_extensions: r.boolean("clickhouse.extensions", true),
        memory_limit_bytes: limits::memory_limit_bytes(r),
        client_address,
        secure_client_address,
        preferred_family: cluster::preferred_family(r),
        listen_backlog: r.limit("clientPortListenBacklog"),
        client_tcp_keepalive: r.boolean("clientTcpKeepAlive", false),
        tick,
        session_timeout_min,
        session_timeout_max,
        sessionless_timeout: r.positive_duration("nio.sessionlessCnxnTimeout", 10_000),
        client_threads: limits::client_threads(r),
        client_threads_min: r.int("nio.numSelectorThreads", 1, POSITIVE, COUNT) as usize,
        global_outstanding_limit: r.count("globalOutstandingLimit", 1000).max(1),
        frame_bytes_max: frame_bytes_max as u32,
        frame_bytes_extra: frame_bytes_extra.max(0) as u32,
        force_sync,
        group_commit: limits::group_commit(r),
        fsync_warning_threshold: r.duration("fsync.warningthresholdms", 1000, LONG),
        files: operation::files(r),
        log_retention: operation::log_retention(r),
        retained_txns_min: r.int("commitLogCount", 500, INT, COUNT).max(500) as u32,
        tree_digest_enabled: r.boolean("digest.enabled", true),
        close_session_txn_enabled: r.boolean("closeSessionTxn.enabled", true),
        skip_acl,
        auth,
        sasl: sasl::sasl(sasl_is_enforced, is_member, r),
        extended_types_enabled: r.boolean("extendedTypesEnabled", false),
        container: limits::container(r),
        request_throttle: limits::request_throttle(r),
        connection_throttle: limits::connection_throttle(local_sessions, r),
        large_request: limits::large_request(r),
        multi_read: limits::multi_read(r),
        read_only_mode,
        local_sessions,
        reconfig_enabled,
        standalone_enabled,
        server_id,
        membership,
        unlisted,
        last_seen: files.last_seen,
        ensemble,
        client_tls,
        quorum_tls,
        admin: operation::admin(r),
        metrics: operation::metrics(r),
        audit_enabled: r.boolean("audit.enable", false),
    };

    cluster::check_extended_server_ids(&config, r);
    ignored::warn(&config, r);
    if config.admin.enabled && !config.admin.is_address_explicit {
        let text = "admin.serverAddress is not set: the AdminServer listens on 127.0.0.1 only";
        r.diagnostics.general(Impact::Hint, text);
    }
    config
}

pub(crate) fn reloadable(auth: &Auth, read_only_mode: bool, r: &mut Reader<'_>) -> Reloadable {
    Reloadable {
        connections_per_ip_max: r.count("maxClientCnxns", 60),
        connections_max: r.count("maxCnxns", 0),
        four_letter_whitelist: operation::four_letter_whitelist(read_only_mode, r),
        enforced_schemes: auth::enforced_schemes(auth, r).into(),
        super_digest: r.secret("DigestAuthenticationProvider.superDigest"),
        x509_super_user: r.nonempty("X509AuthenticationProvider.superUser"),
        sasl_super_users: auth::sasl_super_users(r),
        enforce_quota: r.boolean("enforceQuota", false),
        slow_request_threshold: r.positive_duration("slowRequest.thresholdMs", 250),
    }
}
