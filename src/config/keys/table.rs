//! The table of all keys known to ZooKeeper or its documentation.
//!
//! Holds the spellings, how each key is handled, and the text of the handbook's reference. Java has no counterpart: the
//! names are spread over the classes that read them.

use super::Feature::{Audit, JavaFiles, ResponseCache, ThrottleShutdown, Tls};
use super::{Feature, Key, Property, Verdict};

impl Key {
    const fn new(name: &'static str, property: Property) -> Key {
        Key {
            name,
            property,
            aliases: &[],
            verdict: Verdict::Honour,
            feature: Feature::Core,
            secret: false,
            about: "",
            default: None,
        }
    }

    const fn about(mut self, about: &'static str) -> Key {
        self.about = about;
        self
    }

    const fn default_is(mut self, default: &'static str) -> Key {
        self.default = Some(default);
        self
    }

    const fn verdict(mut self, verdict: Verdict) -> Key {
        self.verdict = verdict;
        self
    }

    const fn named(mut self, properties: &'static [&'static str]) -> Key {
        self.property = Property::Named(properties);
        self
    }

    const fn aka(mut self, aliases: &'static [&'static str]) -> Key {
        self.aliases = aliases;
        self
    }

    const fn of(mut self, feature: Feature) -> Key {
        self.feature = feature;
        self
    }

    const fn secret(mut self) -> Key {
        self.secret = true;
        self
    }

    const fn ensemble(self) -> Key {
        self.verdict(Verdict::EnsembleOnly)
    }

    const fn silent(self) -> Key {
        self.verdict(Verdict::Silent)
    }

    const fn no_effect(self, reason: &'static str) -> Key {
        self.verdict(Verdict::NoEffect(reason))
    }
}

/// A key that ZooKeeper parses directly: it works only in the file, and an invalid value is an error.
const fn direct(name: &'static str) -> Key {
    Key::new(name, Property::None)
}

/// A key that Java turns into the system property `-Dzookeeper.<name>`.
const fn prop(name: &'static str) -> Key {
    Key::new(name, Property::Prefixed)
}

const THREADS: &str = "this server sizes its thread pools automatically";
const JAVA_PIPELINE: &str = "it only tunes Java's request pipeline";
const TESTING: &str = "it exists for ZooKeeper's own tests";
const NO_RENEWAL_THREAD: &str =
    "no thread renews Kerberos tickets: a member gets a ticket when a connection needs one";
const NEVER_READ: &str = "ZooKeeper does not read it either";

const NONE: &str = "";
const KEY_STORE: &str = "The file with this server's key and certificate.";
const TRUST_STORE: &str = "The file with the trusted certificates.";
const PASSWORD: &str = "The store's password.";
const PASSWORD_PATH: &str = "A file that contains the store's password.";
const STORE_TYPE: &str = "`JKS`, `PKCS12` or `PEM`. By default the file's extension decides.";
const PROTOCOLS: &str = "The allowed versions of TLS: `TLSv1.3`, `TLSv1.2` or both.";
const CIPHERS: &str = "The allowed cipher suites, by Java's names, in order of preference.";

/// The keys by the headings of the reference.
#[rustfmt::skip]
pub(crate) static SECTIONS: &[(&str, &[Key])] = &[
    ("Basics", &[
        direct("dataDir").about("The directory of the data tree and of `myid`. Required."),
        direct("dataLogDir").about("The directory of the transaction log. A disk of its own lowers write latency.")
            .default_is("dataDir"),
        direct("clientPort").about("The port for clients without TLS. A `server.N` line may give the port instead.")
            .default_is(NONE),
        direct("clientPortAddress").about("The address on which `clientPort` listens.").default_is("all addresses"),
        direct("tickTime")
            .about("The unit of `initLimit`, `syncLimit` and the default session timeouts, in milliseconds."),
        direct("memory.limit").about("The memory that the server may use, such as `4g`. Ferrokeeper only.")
            .default_is("the cgroup's limit, or the machine's memory"),
    ]),
    ("Storage", &[
        prop("forceSync").about("`no` acknowledges writes before they are on disk. A power failure then loses them.")
            .default_is("yes"),
        prop("fsync.warningthresholdms").named(&["zookeeper.fsync.warningthresholdms", "fsync.warningthresholdms"])
            .about("An fsync that takes longer is logged."),
        prop("flushDelay").about("How many milliseconds a group commit waits for more writes."),
        prop("maxWriteQueuePollTime").about("That wait also ends after this many milliseconds without a new write.")
            .default_is("flushDelay / 3"),
        prop("maxBatchSize").about("The most transactions in one group commit."),
        direct("autopurge.purgeInterval")
            .about("How long to keep the log: hours, or a duration such as `2d`. 0 keeps the log while there is space.")
            .default_is("until the tree is saved"),
        direct("autopurge.snapRetainCount")
            .about("Only checked, because the server keeps no old snapshots. Use backups instead."),
        prop("commitLogCount").ensemble()
            .about("How many transactions a purge keeps for members that lag. At least 500."),
        prop("datadir.autocreate").about("Whether a missing data directory is created."),
        prop("db.autocreate").ensemble()
            .about("If false, a member without data votes only if `dataDir` has a file named `initialize`."),
        prop("digest.enabled")
            .about("Whether transactions carry a digest of the tree, by which members compare their trees."),
        prop("closeSessionTxn.enabled")
            .about("Whether the end of a session lists the session's ephemeral znodes in the log."),
        prop("jute.maxbuffer").named(&["jute.maxbuffer"])
            .about("The largest request, and so the largest znode, in bytes. Use one value on all members."),
        prop("jute.maxbuffer.extrasize")
            .named(&["jute.maxbuffer.extrasize", "zookeeper.jute.maxbuffer.extrasize"]).ensemble()
            .about("The bytes that a transaction may have beyond `jute.maxbuffer`.").default_is("jute.maxbuffer"),
    ]),
    ("Sessions and connections", &[
        direct("minSessionTimeout").about("The shortest session timeout that a client gets, in milliseconds.")
            .default_is("2 x tickTime"),
        direct("maxSessionTimeout").about("The longest session timeout that a client gets, in milliseconds.")
            .default_is("20 x tickTime"),
        direct("maxClientCnxns").about("The most connections from one IP address. 0 means no limit."),
        prop("maxCnxns").about("The most connections to one client port. 0 means no limit."),
        direct("clientPortListenBacklog")
            .about("The length of the kernel's queue of new connections. -1 leaves the choice to the server."),
        prop("clientTcpKeepAlive").about("Whether client connections use TCP keepalive."),
        prop("nio.sessionlessCnxnTimeout")
            .about("A connection without a session is closed after this many milliseconds."),
        prop("nio.numSelectorThreads").about("The least number of threads that serve clients."),
        prop("serverCnxnFactory")
            .about("Only checked: both of ZooKeeper's classes mean the built-in connection handling."),
        prop("watchManagerName").about("Only checked: both of ZooKeeper's classes mean the built-in watch manager."),
        prop("4lw.commands.whitelist")
            .about("The allowed four-letter commands, separated by commas. `*` allows all but `rqld` and `ydld`.")
            .default_is("srvr"),
        direct("localSessionsEnabled").ensemble()
            .about("Whether new sessions are local: known to one member only, and not logged."),
        direct("localSessionsUpgradingEnabled").ensemble()
            .about("Whether a local session becomes global when it creates an ephemeral znode."),
        prop("readonlymode.enabled").named(&["readonlymode.enabled"])
            .about("Whether a member without a quorum serves reads to clients that allow this."),
    ]),
    ("Znodes", &[
        prop("extendedTypesEnabled").about("Allows znodes with a TTL. Server ids must then be at most 254."),
        prop("enforceQuota").about("Whether a write beyond a hard quota fails. Otherwise the write is only logged."),
        prop("znode.container.checkIntervalMs").named(&["znode.container.checkIntervalMs"])
            .about("How often empty containers and expired TTL znodes are deleted."),
        prop("znode.container.maxPerMinute").named(&["znode.container.maxPerMinute"])
            .about("The most containers that are deleted in a minute."),
        prop("znode.container.maxNeverUsedIntervalMs").named(&["znode.container.maxNeverUsedIntervalMs"])
            .about("A container that never had a child is deleted at this age. 0 means never."),
        prop("clickhouse.extensions")
            .about("Whether ClickHouse finds the extensions of ClickHouse Keeper. Ferrokeeper only."),
    ]),
    ("Ensemble", &[
        direct("server.*").about("A member: `server.ID=HOST:QUORUM_PORT:ELECTION_PORT[:observer][;CLIENT_PORT]`."),
        direct("group.*").about("A group of a hierarchical quorum: `group.1=1:2:3`."),
        direct("weight.*").about("The weight of a member's vote within its group: `weight.ID=2`.").default_is("1"),
        direct("initLimit").ensemble()
            .about("The ticks that a follower has to connect and catch up. Required in an ensemble.").default_is(NONE),
        direct("syncLimit").ensemble()
            .about("The ticks that a member may take to acknowledge a write. Required in an ensemble.")
            .default_is(NONE),
        prop("connectToLearnerMasterLimit").ensemble()
            .about("The ticks that a follower has to connect to a new leader.").default_is("initLimit"),
        direct("reconfigEnabled").about("Whether members can be added and removed at run time."),
        direct("dynamicConfigFile").about("The file with the `server.N` lines. A reconfiguration writes this setting."),
        direct("standaloneEnabled")
            .about("If false, a single `server.N` line makes an ensemble of one, which can grow."),
        direct("quorumListenOnAllIPs").ensemble()
            .about("Whether the quorum and election ports listen on all addresses."),
        prop("leaderServes").ensemble().about("`no` keeps clients away from the leader.").default_is("yes"),
        prop("tcpKeepAlive").ensemble().about("Whether election connections use TCP keepalive."),
        prop("multiAddress.enabled").about("Whether a `server.N` line may list several addresses."),
        prop("multiAddress.reachabilityCheckEnabled").ensemble()
            .about("Whether those addresses are tried at once, rather than in sequence."),
        prop("multiAddress.reachabilityCheckTimeoutMs").ensemble()
            .about("How long to wait for the first of those addresses to respond."),
        prop("leader.maxConcurrentSnapSyncs").aka(&["maxConcurrentSnapSyncs"]).ensemble()
            .about("The most snapshots that a leader sends at a time."),
        prop("leader.maxConcurrentDiffSyncs").aka(&["maxConcurrentDiffSyncs"]).ensemble()
            .about("The most members that catch up from the leader's log at a time."),
        prop("forceSnapshotSync").ensemble().about("Whether a member that joins always gets a snapshot."),
        prop("leader.ackLoggingFrequency").ensemble()
            .about("The latency of acknowledgements is sampled for one in this many proposals."),
    ]),
    ("Elections", &[
        prop("election.failureTimeoutMs").ensemble()
            .about("A member that is silent for this long counts as failed. Ferrokeeper only."),
        prop("election.seamless").ensemble()
            .about("If false, an election closes all client connections, as in ZooKeeper. Ferrokeeper only."),
        direct("electionAlg").about("Must be 3."),
        prop("electionPortBindRetry").ensemble()
            .about("The attempts to bind the election port, one a second. 0 means no limit."),
        prop("cnxTimeout").ensemble().about("The timeout for connecting to an election port, in milliseconds."),
        prop("quorumCnxnTimeoutMs").ensemble().about("The timeout for the handshake on an election port.")
            .default_is("syncLimit x tickTime"),
        prop("fastleader.minNotificationInterval").ensemble()
            .about("An unanswered vote is first sent again after this many milliseconds."),
        prop("fastleader.maxNotificationInterval").ensemble()
            .about("The longest interval between two such votes, in milliseconds."),
        prop("leader.maxTimeToWaitForEpoch").aka(&["maxTimeToWaitForEpoch"]).ensemble()
            .about("After this many milliseconds, a new leader gives up if a voter looks again. -1 means never."),
        prop("leaderConnectDelayDuringRetryMs").ensemble()
            .about("The delay between attempts to connect to a new leader."),
    ]),
    ("Observers", &[
        direct("peerType").about("`participant` or `observer`. The member's `server.N` line takes precedence.")
            .default_is("participant"),
        direct("syncEnabled").aka(&["observer.syncEnabled"]).ensemble()
            .about("Whether an observer waits for its log to reach the disk."),
        direct("observerMasterPort").ensemble()
            .about("The port on which followers serve observers, to relieve the leader.").default_is(NONE),
        prop("observer.reconnectDelayMs").ensemble()
            .about("An observer waits a random time, up to this long, before connecting to a leader."),
        prop("observer.election.DelayMs").ensemble()
            .about("An observer waits a random time, up to this long, before looking for a leader again."),
    ]),
    ("Authentication and ACLs", &[
        prop("skipACL").about("`yes` lets every client do everything.").default_is("no"),
        prop("enableEagerACLCheck").ensemble()
            .about("Whether a follower checks the ACL of a write before forwarding the write."),
        prop("DigestAuthenticationProvider.superDigest").secret()
            .about("The super user, to whom no ACL applies: `super:` and the hash of the password."),
        prop("DigestAuthenticationProvider.enabled")
            .about("Whether clients can authenticate with the scheme `digest`."),
        prop("DigestAuthenticationProvider.digestAlg")
            .about("The hash algorithm of that scheme. A change invalidates existing ACLs.").default_is("SHA1"),
        prop("authProvider.*")
            .about("Enables one of ZooKeeper's own providers by its class name. Other classes cannot be loaded."),
        prop("enforce.auth.enabled").about("Whether clients must authenticate with one of `enforce.auth.schemes`."),
        prop("enforce.auth.schemes").about("The schemes that satisfy `enforce.auth.enabled`, separated by commas."),
        prop("ensembleAuthName").about("The ensemble's names. A client that expects another name is disconnected."),
        prop("X509AuthenticationProvider.superUser").of(Tls).about("The subject of the super user's certificate."),
        prop("IPAuthenticationProvider.usexforwardedfor")
            .about("Whether the AdminServer takes a client's address from `X-Forwarded-For`."),
        prop("audit.enable").of(Audit).about("Whether the log gets an audit record of each change."),
        prop("audit.impl.class").of(Audit).about("Only checked: audit records always go to the server's log."),
    ]),
    ("SASL and Kerberos", &[
        prop("java.security.auth.login.config").named(&["java.security.auth.login.config"])
            .about("The JAAS file, with accounts or keytabs."),
        prop("sasl.serverconfig").about("The section of the JAAS file that authenticates clients.")
            .default_is("Server"),
        prop("sessionRequireClientSASLAuth").about("Whether clients must authenticate with SASL."),
        prop("allowSaslFailedClients").about("Whether a client whose SASL authentication failed stays connected."),
        prop("superUser").about("The SASL name of a super user."),
        prop("superUser.*").about("The SASL names of more super users."),
        prop("SASLAuthenticationProvider.superPassword").secret().about("The DIGEST-MD5 password of the user `super`."),
        prop("letAnySaslUserDoX").about("An ACL entry with this id matches every SASL user."),
        prop("java.security.krb5.conf").named(&["java.security.krb5.conf"]).about("The Kerberos configuration file."),
        prop("java.security.krb5.realm").named(&["java.security.krb5.realm"]).about("The default realm."),
        prop("security.auth_to_local").about("The rules that map principals to user names.").default_is("DEFAULT"),
        prop("kerberos.removeHostFromPrincipal").about("Whether a user's name omits the principal's host.")
            .default_is("false"),
        prop("kerberos.removeRealmFromPrincipal").about("Whether a user's name omits the principal's realm.")
            .default_is("false"),
        prop("fips-mode").of(Tls).about("If true, DIGEST-MD5 is refused. The cryptography is not FIPS 140 validated.")
            .default_is(NONE),
        direct("quorum.auth.enableSasl").about("Whether members authenticate each other with SASL."),
        direct("quorum.auth.learnerRequireSasl").about("Whether this member authenticates when connecting to another."),
        direct("quorum.auth.serverRequireSasl").about("Whether this member refuses members that do not authenticate."),
        direct("quorum.auth.learner.saslLoginContext").about("The JAAS section for connections to other members.")
            .default_is("QuorumLearner"),
        direct("quorum.auth.server.saslLoginContext").about("The JAAS section for connections from other members.")
            .default_is("QuorumServer"),
        direct("quorum.auth.kerberos.servicePrincipal")
            .about("The principal of the other members. `_HOST` stands for the host in a member's `server.N` line.")
            .default_is("zkquorum/localhost"),
        prop("kerberos.canonicalizeHostNames").about("Whether members' principals have the names from reverse DNS.")
            .default_is("false"),
    ]),
    ("TLS for clients", &[
        direct("secureClientPort").of(Tls).about("The port for clients with TLS.").default_is(NONE),
        direct("secureClientPortAddress").of(Tls).about("The address on which `secureClientPort` listens.")
            .default_is("all addresses"),
        prop("client.portUnification").of(Tls).about("Whether `clientPort` accepts TLS too."),
        prop("client.certReload").of(Tls).about("Whether changed stores are loaded without a restart."),
        tls("ssl.keyStore.location").about(KEY_STORE),
        prop("ssl.keyStore.password").of(Tls).secret().about(PASSWORD),
        tls("ssl.keyStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.keyStore.type").about(STORE_TYPE),
        tls("ssl.trustStore.location").about(TRUST_STORE),
        prop("ssl.trustStore.password").of(Tls).secret().about(PASSWORD),
        tls("ssl.trustStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.trustStore.type").about(STORE_TYPE),
        tls("ssl.client.keyStore.location").about("Replaces the key store for outgoing connections."),
        tls("ssl.client.keyStore.password").secret().about(PASSWORD),
        tls("ssl.client.keyStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.client.keyStore.type").about(STORE_TYPE),
        tls("ssl.server.trustStore.location").about("Replaces the trust store for incoming connections."),
        tls("ssl.server.trustStore.password").secret().about(PASSWORD),
        tls("ssl.server.trustStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.server.trustStore.type").about(STORE_TYPE),
        tls("ssl.clientAuth").about("Whether the connecting side shows a certificate: `need`, `want` or `none`.")
            .default_is("need"),
        tls("ssl.protocol").about("The highest version of TLS.").default_is("TLSv1.3"),
        tls("ssl.enabledProtocols").about(PROTOCOLS),
        tls("ssl.ciphersuites").about(CIPHERS),
        tls("ssl.hostnameVerification").about("Whether certificates must name their hosts."),
        tls("ssl.clientHostnameVerification").about("Whether that also applies to the connecting side."),
        tls("ssl.allowReverseDnsLookup").about("Whether a certificate may name the reverse DNS name of an address."),
        tls("ssl.crl").about("Whether certificates are checked against the revocation lists that they name."),
        tls("ssl.ocsp").about("Not available. If true without CRLs, the server refuses to start."),
        tls("ssl.handshakeDetectionTimeoutMillis").about("How long a unified port waits for the first bytes."),
        tls("ssl.context.supplier.class").about("Not available. If set, the server refuses to start."),
        tls("ssl.authProvider").about("The scheme that identifies clients by their certificates. Must be `x509`.")
            .default_is("x509"),
        tls("com.sun.net.ssl.checkRevocation").named(&["com.sun.net.ssl.checkRevocation"])
            .about("The default of `ssl.crl` and `ssl.quorum.crl`."),
        prop("netty.server.outstandingHandshake.limit").aka(&["outstandingHandshake.limit"]).of(Tls)
            .about("The most handshakes at a time. -1 means no limit."),
        prop("netty.server.earlyDropSecureConnectionHandshakes").of(Tls)
            .about("Whether a member that does not serve skips the handshake."),
    ]),
    ("TLS between members", &[
        direct("sslQuorum").of(Tls).about("Whether this member uses TLS for connections to other members."),
        direct("portUnification").of(Tls).about("Whether the quorum and election ports accept both TLS and plaintext."),
        direct("sslQuorumReloadCertFiles").of(Tls).about("Whether changed stores are loaded without a restart."),
        tls("ssl.quorum.keyStore.location").about(KEY_STORE),
        prop("ssl.quorum.keyStore.password").of(Tls).secret().about(PASSWORD),
        tls("ssl.quorum.keyStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.quorum.keyStore.type").about(STORE_TYPE),
        tls("ssl.quorum.trustStore.location").about(TRUST_STORE),
        prop("ssl.quorum.trustStore.password").of(Tls).secret().about(PASSWORD),
        tls("ssl.quorum.trustStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.quorum.trustStore.type").about(STORE_TYPE),
        tls("ssl.quorum.client.keyStore.location").about("Replaces the key store for outgoing connections."),
        tls("ssl.quorum.client.keyStore.password").secret().about(PASSWORD),
        tls("ssl.quorum.client.keyStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.quorum.client.keyStore.type").about(STORE_TYPE),
        tls("ssl.quorum.server.trustStore.location").about("Replaces the trust store for incoming connections."),
        tls("ssl.quorum.server.trustStore.password").secret().about(PASSWORD),
        tls("ssl.quorum.server.trustStore.passwordPath").about(PASSWORD_PATH),
        tls("ssl.quorum.server.trustStore.type").about(STORE_TYPE),
        tls("ssl.quorum.clientAuth")
            .about("Whether the connecting side shows a certificate: `need`, `want` or `none`.").default_is("need"),
        tls("ssl.quorum.protocol").about("The highest version of TLS.").default_is("TLSv1.3"),
        tls("ssl.quorum.enabledProtocols").about(PROTOCOLS),
        tls("ssl.quorum.ciphersuites").about(CIPHERS),
        tls("ssl.quorum.hostnameVerification").about("Whether certificates must name their hosts."),
        tls("ssl.quorum.clientHostnameVerification").about("Whether that also applies to the connecting side."),
        tls("ssl.quorum.allowReverseDnsLookup")
            .about("Whether a certificate may name the reverse DNS name of an address."),
        tls("ssl.quorum.crl").about("Whether certificates are checked against the revocation lists that they name."),
        tls("ssl.quorum.ocsp").about("Not available. If true without CRLs, the server refuses to start."),
        tls("ssl.quorum.handshakeDetectionTimeoutMillis").about("How long a unified port waits for the first bytes."),
        tls("ssl.quorum.context.supplier.class").about("Not available. If set, the server refuses to start."),
    ]),
    ("Throttling", &[
        prop("globalOutstandingLimit").about("With this many requests in flight, the server reads no more."),
        prop("request_throttle_max_requests").aka(&["requestThrottleLimit"])
            .about("With this many requests in flight, further requests wait. 0 means no limit."),
        prop("request_throttle_stall_time").aka(&["requestThrottleStallTime"])
            .about("How many milliseconds such a request waits before the next check."),
        prop("request_throttle_drop_stale").aka(&["requestThrottleDropStale"])
            .about("Whether a stale request that waits there is dropped."),
        prop("request_stale_connection_check").aka(&["requestStaleConnectionCheck"])
            .about("Whether a request is stale once its connection has closed."),
        prop("request_stale_latency_check").aka(&["requestStaleLatencyCheck"])
            .about("Whether a request is stale once it has waited longer than its session timeout."),
        prop("throttled_op_wait_time").aka(&["throttledOpWaitTime"])
            .about("A request that has waited this many milliseconds fails as throttled. 0 means never."),
        prop("largeRequestThreshold").about("A request of this many bytes counts as large. -1 means that none does."),
        prop("largeRequestMaxBytes")
            .about("The most bytes of large requests in flight. One more request closes its connection."),
        prop("multiRead.maxOps").about("The most operations in one read-only multi. 0 means no limit."),
        prop("multiRead.maxResponseBytes").about("The largest response to a read-only multi. 0 means no limit."),
        prop("connection_throttle_tokens").aka(&["connectionMaxTokens"])
            .about("The size of the token bucket for new connections. 0 means no throttle."),
        prop("connection_throttle_fill_time").aka(&["connectionTokenFillTime"])
            .about("The bucket is refilled at this interval, in milliseconds."),
        prop("connection_throttle_fill_count").aka(&["connectionTokenFillCount"]).about("The tokens of one refill."),
        prop("connection_throttle_freeze_time").aka(&["connectionFreezeTime"])
            .about("How often the probability of a drop may change, in milliseconds. -1 means no random drops."),
        prop("connection_throttle_drop_increase").aka(&["connectionDropIncrease"])
            .about("The step by which that probability rises when the bucket is empty."),
        prop("connection_throttle_drop_decrease").aka(&["connectionDropDecrease"])
            .about("The step by which that probability falls."),
        prop("connection_throttle_decrease_ratio").aka(&["connectionDecreaseRatio"])
            .about("The probability falls while at most this fraction of the tokens is missing."),
        prop("connection_throttle_weight_enabled")
            .about("Whether a connection costs tokens by the kind of its session."),
        prop("connection_throttle_global_session_weight").about("The tokens for a new global session."),
        prop("connection_throttle_local_session_weight").about("The tokens for a new local session."),
        prop("connection_throttle_renew_session_weight").about("The tokens for a resumed session."),
    ]),
    ("AdminServer", &[
        prop("admin.enableServer").about("Whether the AdminServer and the dashboard run."),
        prop("admin.serverAddress").about("The address to listen on. ZooKeeper's default is all addresses.")
            .default_is("127.0.0.1"),
        prop("admin.serverPort").about("The port to listen on."),
        prop("admin.commandURL").about("The path of the commands.").default_is("/commands"),
        prop("admin.idleTimeout").about("An idle connection is closed after this many milliseconds."),
        prop("admin.forceHttps").about("Whether only HTTPS is accepted, with the stores of `ssl.quorum`."),
        prop("admin.portUnification").about("Whether both HTTP and HTTPS are accepted."),
        prop("admin.needClientAuth").about("Whether HTTPS clients need a certificate."),
        prop("admin.snapshot.enabled").about("Whether the command `snapshot` is allowed."),
        prop("admin.restore.enabled").about("Whether the command `restore` is allowed."),
        prop("admin.rateLimiterIntervalInMS")
            .about("At most one `snapshot` and one `restore` are allowed in this interval."),
        prop("admin.dashboard.edit")
            .about("Whether the dashboard can change znodes, subject to ACLs. Ferrokeeper only."),
        prop("admin.allowedHosts")
            .about("More host names that requests may use, separated by commas. Ferrokeeper only."),
    ]),
    ("Metrics", &[
        direct("metricsProvider.className")
            .about("`org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider` opens a metrics port."),
        direct("metricsProvider.httpHost").about("The address on which that port listens.").default_is("all addresses"),
        direct("metricsProvider.httpPort").about("The port for HTTP.").default_is("7000"),
        direct("metricsProvider.httpsPort").about("The port for HTTPS, which replaces the port for HTTP."),
        direct("metricsProvider.exportJvmInfo").about("Whether the metrics of the process are exported too.")
            .default_is("true"),
        direct("metricsProvider.totalSuffix").about("Whether the names of counters end in `_total`. Ferrokeeper only."),
        direct("metricsProvider.ssl.keyStore.location").about(KEY_STORE),
        direct("metricsProvider.ssl.keyStore.password").secret().about(PASSWORD),
        direct("metricsProvider.ssl.keyStore.type").about(STORE_TYPE),
        direct("metricsProvider.ssl.trustStore.location").about(TRUST_STORE),
        direct("metricsProvider.ssl.trustStore.password").secret().about(PASSWORD),
        direct("metricsProvider.ssl.trustStore.type").about(STORE_TYPE),
        direct("metricsProvider.ssl.need.client.auth").about("Whether scrapers need a certificate.").default_is("true"),
        direct("metricsProvider.ssl.want.client.auth").about("Whether scrapers are asked for a certificate.")
            .default_is("true"),
        direct("metricsProvider.ssl.enabledProtocols").about(PROTOCOLS),
        direct("metricsProvider.ssl.ciphersuites").about(CIPHERS),
    ]),
    ("Settings without effect", &[
        prop("preAllocSize").of(JavaFiles),
        prop("snapCount").of(JavaFiles),
        prop("snapSizeLimitInKb").of(JavaFiles),
        prop("txnLogSizeLimitInKb").of(JavaFiles),
        prop("snapshot.compression.method").of(JavaFiles),
        prop("snapshot.trust.empty").of(JavaFiles),
        prop("serializeLastProcessedZxid.enabled").of(JavaFiles),
        prop("snapshotSizeFactor").ensemble(),
        prop("intBufferStartingSizeBytes").silent(),
        direct("quorum.cnxn.threads.size").no_effect(THREADS),
        prop("leader.closeSocketAsync")
            .named(&["zookeeper.leader.closeSocketAsync", "leader.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.closeSocketAsync")
            .named(&["zookeeper.learner.closeSocketAsync", "learner.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.asyncSending")
            .named(&["zookeeper.learner.asyncSending", "learner.asyncSending"]).no_effect(JAVA_PIPELINE),
        direct("oraclePath").ensemble(),
        prop("emulate353TTLNodes").no_effect("TTL nodes of ZooKeeper 3.5.3 are not written; use extendedTypesEnabled"),
        prop("follower.skipLearnerRequestToNextProcessor").no_effect(JAVA_PIPELINE),
        prop("forward_learner_requests_to_commit_processor_disabled").no_effect(JAVA_PIPELINE),
        prop("leader.nodelay").named(&["leader.nodelay"]).silent(),
        prop("follower.nodelay").named(&["follower.nodelay"]).silent(),
        prop("observerMaster.sizeLimit").ensemble(),
        prop("kerberos.minReLoginTimeMs").no_effect(NO_RENEWAL_THREAD),
        prop("kerberos.shutdownTimeoutMs").no_effect(NO_RENEWAL_THREAD),
        prop("requireKerberosConfig").no_effect(NO_RENEWAL_THREAD),
        prop("server.realm").no_effect("krb5.conf maps a server's host to its realm"),
        prop("java.security.krb5.kdc").named(&["java.security.krb5.kdc"]).no_effect("only krb5.conf names the KDC"),
        prop("kinit").no_effect(NO_RENEWAL_THREAD),
        prop("requireClientAuthScheme").no_effect(NEVER_READ),
        prop("jaasLoginRenew").no_effect(NEVER_READ),
        prop("ssl.sslProvider").silent(),
        prop("nio.numWorkerThreads").no_effect(THREADS),
        prop("nio.directBufferBytes").silent(),
        prop("nio.shutdownTimeout").silent(),
        prop("commitProcessor.numWorkerThreads").no_effect(THREADS),
        prop("commitProcessor.shutdownTimeout").silent(),
        prop("commitProcessor.maxReadBatchSize").no_effect(JAVA_PIPELINE),
        prop("commitProcessor.maxCommitBatchSize").no_effect(JAVA_PIPELINE),
        prop("maxResponseCacheSize").of(ResponseCache),
        prop("maxGetChildrenResponseCacheSize").of(ResponseCache),
        prop("watcherCleanThreadsNum").silent(),
        prop("watcherCleanThreshold").silent(),
        prop("watcherCleanIntervalInSeconds").silent(),
        prop("maxInProcessingDeadWatchers").silent(),
        prop("bitHashCacheSize").silent(),
        prop("netty.advancedFlowControl.enabled").aka(&["advancedFlowControlEnabled"]).silent(),
        prop("request_throttler.shutdownTimeout").of(ThrottleShutdown),
        prop("admin.httpVersion").silent(),
        direct("metricsProvider.numWorkerThreads").silent(),
        direct("metricsProvider.maxQueueSize").silent(),
        direct("metricsProvider.workerShutdownTimeoutMs").silent(),
        direct("metricsProvider.prometheusMetricsSummaryRotateIntervalSeconds")
            .no_effect("summaries are over the last five minutes"),
        direct("jvm.pause.monitor").silent(),
        direct("jvm.pause.sleep.time.ms").silent(),
        direct("jvm.pause.warn-threshold.ms").silent(),
        direct("jvm.pause.info-threshold.ms").silent(),
        prop("messageTracker.BufferSize").no_effect("messages between servers are not recorded"),
        prop("messageTracker.Enabled").no_effect("messages between servers are not recorded"),
        prop("pathStats.*").no_effect("the busiest paths are not logged"),
        prop("jmx.log4j.disable").silent(),
        prop("jmx.log4j.mbean").silent(),
        prop("com.sun.management.jmxremote.port")
            .named(&["com.sun.management.jmxremote.port"]).no_effect("there is no JVM and so no JMX"),
        prop("controllerPort").no_effect(TESTING),
        prop("testingonly.initialZxid").no_effect(TESTING),
        prop("test.allowDiscontinuousProposals").no_effect(TESTING),
        prop("log.dir").silent(),
        prop("log.file").silent(),
        prop("log.threshold").silent(),
        prop("log.maxfilesize").silent(),
        prop("log.maxbackupindex").silent(),
        prop("root.logger").silent(),
        prop("console.threshold").silent(),
        prop("tracelog.dir").silent(),
        prop("tracelog.file").silent(),
        prop("auditlog.file").silent(),
        prop("auditlog.threshold").silent(),
        prop("audit.logger").silent(),
        prop("server.principal").silent(),
        prop("sasl.client").silent(),
        prop("sasl.clientconfig").silent(),
        prop("sasl.client.*").silent(),
        prop("client.secure").silent(),
        prop("clientCnxnSocket").silent(),
        prop("request.timeout").silent(),
        prop("disableAutoWatchReset").silent(),
        prop("shuffleDnsResponse").silent(),
        prop("hostProvider.*").silent(),
    ]),
];

const fn tls(name: &'static str) -> Key {
    prop(name).of(Tls)
}
