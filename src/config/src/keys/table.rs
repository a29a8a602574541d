//! The table of all keys known to ZooKeeper or its documentation.
//!
//! Holds the spellings, and how each key is handled. What a key means is in the handbook's
//! `settings.md`, which a test keeps in step with this table. Java has no counterpart: the names
//! are spread over the classes that read them.

use super::Reload::{self, OnChange, OnChangeOrRemoval};
use super::Restart::{self, Covered, Members, SafeIf, Unverified};
use super::{Key, Property, Verdict};

impl Key {
    const fn new(name: &'static str, property: Property, restart: Restart) -> Key {
        Key {
            name,
            property,
            aliases: &[],
            verdict: Verdict::Honour,
            reload: Reload::Never,
            restart,
        }
    }

    const fn verdict(mut self, verdict: Verdict) -> Key {
        self.verdict = verdict;
        self
    }

    const fn reload(mut self, reload: Reload) -> Key {
        self.reload = reload;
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

    const fn only_checked(self, reason: &'static str) -> Key {
        self.verdict(Verdict::OnlyChecked(reason))
    }

    const fn ignored_by_members(self, default: &'static str, reason: &'static str) -> Key {
        self.verdict(Verdict::IgnoredByMembers { default, reason })
    }

    const fn silent(self) -> Key {
        self.verdict(Verdict::Silent)
    }

    const fn no_effect(self, reason: &'static str) -> Key {
        self.verdict(Verdict::NoEffect(reason))
    }
}

/// A key that ZooKeeper parses directly: it works only in the file, and an invalid value is an
/// error.
const fn direct(name: &'static str, restart: Restart) -> Key {
    Key::new(name, Property::None, restart)
}

/// A key that Java turns into the system property `-Dzookeeper.<name>`.
const fn prop(name: &'static str, restart: Restart) -> Key {
    Key::new(name, Property::Prefixed, restart)
}

/// For a limit that may rise, or a feature that may be turned on. The data or the network may need
/// the present value.
macro_rules! if_raised {
    ($($value:tt)+) => {
        SafeIf(|old, new| new.$($value)+ >= old.$($value)+)
    };
}

pub(crate) const JAVA_FILES: &str = "logs are preallocated automatically, and snapshots are written uncompressed and with their last zxid";
pub(crate) const THROTTLE_SHUTDOWN: &str =
    "throttled requests get no response when the server stops";
pub(crate) const RESPONSE_CACHE: &str = "reads are served from memory, without a response cache";
const THREADS: &str = "this server sizes its thread pools automatically";
const JAVA_PIPELINE: &str = "it only tunes Java's request pipeline";
const TESTING: &str = "it exists for ZooKeeper's own tests";
const NO_RENEWAL_THREAD: &str =
    "no thread renews Kerberos tickets: a member gets a ticket when a connection needs one";
const NEVER_READ: &str = "ZooKeeper does not read it either";

/// The keys by the headings of the reference.
#[rustfmt::skip]
pub(crate) static SECTIONS: &[(&str, &[Key])] = &[
    ("Basics", &[
        direct("dataDir", SafeIf(|old, new| new.data_dir == old.data_dir)),
        direct("dataLogDir", SafeIf(|old, new| new.data_log_dir == old.data_log_dir)),
        direct("clientPort", Covered),
        direct("clientPortAddress", Covered),
        direct("tickTime", Unverified),
        direct("memory.limit", Covered),
    ]),
    ("Storage", &[
        prop("forceSync", Covered),
        prop("fsync.warningthresholdms", Covered).named(&["zookeeper.fsync.warningthresholdms", "fsync.warningthresholdms"]),
        prop("slowRequest.thresholdMs", Covered).reload(OnChangeOrRemoval),
        prop("flushDelay", Unverified),
        prop("maxWriteQueuePollTime", Covered),
        prop("maxBatchSize", Covered),
        direct("autopurge.purgeInterval", Covered),
        direct("autopurge.snapRetainCount", Covered),
        prop("snapCount", Covered),
        prop("snapSizeLimitInKb", Covered),
        prop("txnLogSizeLimitInKb", Covered),
        prop("snapshot.trust.empty", Covered),
        prop("snapshot.atStop", Covered),
        prop("commitLogCount", Covered),
        prop("datadir.autocreate", Covered),
        prop("db.autocreate", Covered),
        prop("digest.enabled", Covered),
        prop("closeSessionTxn.enabled", Covered),
        prop("jute.maxbuffer", if_raised!(frame_bytes_max)).named(&["jute.maxbuffer"]),
        prop("jute.maxbuffer.extrasize", if_raised!(field_bytes_max()))
            .named(&["jute.maxbuffer.extrasize", "zookeeper.jute.maxbuffer.extrasize"]),
    ]),
    ("Sessions and connections", &[
        direct("minSessionTimeout", Covered),
        direct("maxSessionTimeout", Covered),
        direct("maxClientCnxns", Covered).reload(OnChange),
        prop("maxCnxns", Covered).reload(OnChange),
        direct("clientPortListenBacklog", Covered),
        prop("clientTcpKeepAlive", Covered),
        prop("nio.sessionlessCnxnTimeout", Covered),
        prop("clientThreads", Covered),
        prop("nio.numSelectorThreads", Covered),
        prop("serverCnxnFactory", Covered),
        prop("watchManagerName", Covered),
        prop("4lw.commands.whitelist", Covered).reload(OnChangeOrRemoval),
        direct("localSessionsEnabled", Covered),
        direct("localSessionsUpgradingEnabled", Covered),
        prop("readonlymode.enabled", Covered).named(&["readonlymode.enabled"]),
    ]),
    ("Znodes", &[
        prop("extendedTypesEnabled", if_raised!(extended_types_enabled)),
        prop("enforceQuota", Covered).reload(OnChange),
        prop("znode.container.checkIntervalMs", Covered).named(&["znode.container.checkIntervalMs"]),
        prop("znode.container.maxPerMinute", Covered).named(&["znode.container.maxPerMinute"]),
        prop("znode.container.maxNeverUsedIntervalMs", Covered).named(&["znode.container.maxNeverUsedIntervalMs"]),
        prop("clickhouse.extensions", Covered),
    ]),
    ("Ensemble", &[
        direct("server.*", Members),
        direct("group.*", Members),
        direct("weight.*", Members),
        direct("initLimit", if_raised!(init_limit())),
        direct("syncLimit", if_raised!(sync_limit())),
        prop("earlyCommits", Covered),
        prop("connectToLearnerMasterLimit", if_raised!(ensemble.connect_limit)),
        direct("reconfigEnabled", if_raised!(reconfig_enabled)),
        direct("dynamicConfigFile", Members),
        direct("standaloneEnabled", Covered),
        direct("quorumListenOnAllIPs", Unverified),
        prop("java.net.preferIPv4Stack", Unverified).named(&["java.net.preferIPv4Stack"]),
        prop("java.net.preferIPv6Addresses", Unverified).named(&["java.net.preferIPv6Addresses"]),
        prop("leaderServes", Covered),
        prop("tcpKeepAlive", Covered),
        prop("multiAddress.enabled", Unverified),
        prop("multiAddress.reachabilityCheckEnabled", Covered),
        prop("multiAddress.reachabilityCheckTimeoutMs", Covered),
        prop("leader.maxConcurrentSnapSyncs", Covered).aka(&["maxConcurrentSnapSyncs"]),
        prop("leader.maxConcurrentDiffSyncs", Covered).aka(&["maxConcurrentDiffSyncs"]),
        prop("forceSnapshotSync", Covered),
        prop("testingonly.initialZxid", Unverified),
        prop("leader.ackLoggingFrequency", Covered),
    ]),
    ("Elections", &[
        prop("election.failureTimeoutMs", if_raised!(ensemble.failure_timeout)),
        prop("election.seamless", Covered),
        direct("electionAlg", Covered),
        prop("electionPortBindRetry", Covered),
        prop("cnxTimeout", if_raised!(ensemble.election.connect_timeout)),
        prop("quorumCnxnTimeoutMs", if_raised!(ensemble.election.handshake_timeout)),
        prop("fastleader.minNotificationInterval", Unverified),
        prop("fastleader.maxNotificationInterval", Unverified),
        prop("leader.maxTimeToWaitForEpoch", Unverified).aka(&["maxTimeToWaitForEpoch"]),
        prop("leaderConnectDelayDuringRetryMs", Unverified),
    ]),
    ("Observers", &[
        direct("peerType", Covered),
        direct("syncEnabled", Covered).aka(&["observer.syncEnabled"]),
        direct("observerMasterPort", Unverified),
        prop("observer.reconnectDelayMs", Unverified),
        prop("observer.election.DelayMs", Unverified),
    ]),
    ("Authentication and ACLs", &[
        prop("skipACL", Covered),
        prop("enableEagerACLCheck", Covered),
        prop("DigestAuthenticationProvider.superDigest", Covered).reload(OnChangeOrRemoval),
        prop("DigestAuthenticationProvider.enabled", Covered),
        prop("DigestAuthenticationProvider.digestAlg", Covered),
        prop("authProvider.*", Covered),
        prop("enforce.auth.enabled", Covered).reload(OnChange),
        prop("enforce.auth.schemes", Covered).reload(OnChange),
        prop("ensembleAuthName", Covered),
        direct("sessionKey.issue", Covered),
        direct("sessionKey.accept", Covered),
        prop("X509AuthenticationProvider.superUser", Covered).reload(OnChangeOrRemoval),
        prop("IPAuthenticationProvider.usexforwardedfor", Covered),
        prop("audit.enable", Covered),
        prop("audit.impl.class", Covered),
    ]),
    ("SASL and Kerberos", &[
        prop("java.security.auth.login.config", Covered).named(&["java.security.auth.login.config"]),
        prop("sasl.serverconfig", Covered),
        prop("sessionRequireClientSASLAuth", Covered).reload(OnChange),
        prop("allowSaslFailedClients", Covered),
        prop("superUser", Covered).reload(OnChangeOrRemoval),
        prop("superUser.*", Covered).reload(OnChangeOrRemoval),
        prop("SASLAuthenticationProvider.superPassword", Covered).reload(OnChange),
        prop("letAnySaslUserDoX", Covered),
        prop("java.security.krb5.conf", Unverified).named(&["java.security.krb5.conf"]),
        prop("java.security.krb5.realm", Covered).named(&["java.security.krb5.realm"]),
        prop("security.auth_to_local", Covered),
        prop("kerberos.removeHostFromPrincipal", Covered),
        prop("kerberos.removeRealmFromPrincipal", Covered),
        prop("fips-mode", SafeIf(|_, new| new.sasl.fips != Some(true))),
        direct("quorum.auth.enableSasl", Covered),
        direct("quorum.auth.learnerRequireSasl", Covered),
        direct("quorum.auth.serverRequireSasl", Covered),
        direct("quorum.auth.learner.saslLoginContext", Covered),
        direct("quorum.auth.server.saslLoginContext", Covered),
        direct("quorum.auth.kerberos.servicePrincipal", Covered),
        prop("kerberos.canonicalizeHostNames", Covered),
    ]),
    ("TLS for clients", &[
        direct("secureClientPort", Covered),
        direct("secureClientPortAddress", Covered),
        prop("client.portUnification", Covered),
        prop("client.certReload", Covered),
        prop("ssl.keyStore.location", Covered),
        prop("ssl.keyStore.password", Covered),
        prop("ssl.keyStore.passwordPath", Covered),
        prop("ssl.keyStore.type", Covered),
        prop("ssl.trustStore.location", Covered),
        prop("ssl.trustStore.password", Covered),
        prop("ssl.trustStore.passwordPath", Covered),
        prop("ssl.trustStore.type", Covered),
        prop("ssl.client.keyStore.location", Covered),
        prop("ssl.client.keyStore.password", Covered),
        prop("ssl.client.keyStore.passwordPath", Covered),
        prop("ssl.client.keyStore.type", Covered),
        prop("ssl.server.trustStore.location", Covered),
        prop("ssl.server.trustStore.password", Covered),
        prop("ssl.server.trustStore.passwordPath", Covered),
        prop("ssl.server.trustStore.type", Covered),
        prop("ssl.clientAuth", Covered),
        prop("ssl.protocol", Covered),
        prop("ssl.enabledProtocols", Covered),
        prop("ssl.ciphersuites", Covered),
        prop("ssl.hostnameVerification", Covered),
        prop("ssl.clientHostnameVerification", Covered),
        prop("ssl.allowReverseDnsLookup", Covered),
        prop("ssl.crl", Covered),
        prop("ssl.ocsp", Covered),
        prop("ssl.handshakeDetectionTimeoutMillis", Covered),
        prop("ssl.context.supplier.class", Covered),
        prop("ssl.authProvider", Covered),
        prop("com.sun.net.ssl.checkRevocation", Covered).named(&["com.sun.net.ssl.checkRevocation"]),
        prop("netty.server.outstandingHandshake.limit", Covered).aka(&["outstandingHandshake.limit"]),
        prop("netty.server.earlyDropSecureConnectionHandshakes", Covered),
    ]),
    ("TLS between members", &[
        direct("sslQuorum", Covered),
        direct("portUnification", Covered),
        direct("sslQuorumReloadCertFiles", Covered),
        prop("ssl.quorum.keyStore.location", Covered),
        prop("ssl.quorum.keyStore.password", Covered),
        prop("ssl.quorum.keyStore.passwordPath", Covered),
        prop("ssl.quorum.keyStore.type", Covered),
        prop("ssl.quorum.trustStore.location", Covered),
        prop("ssl.quorum.trustStore.password", Covered),
        prop("ssl.quorum.trustStore.passwordPath", Covered),
        prop("ssl.quorum.trustStore.type", Covered),
        prop("ssl.quorum.client.keyStore.location", Covered),
        prop("ssl.quorum.client.keyStore.password", Covered),
        prop("ssl.quorum.client.keyStore.passwordPath", Covered),
        prop("ssl.quorum.client.keyStore.type", Covered),
        prop("ssl.quorum.server.trustStore.location", Covered),
        prop("ssl.quorum.server.trustStore.password", Covered),
        prop("ssl.quorum.server.trustStore.passwordPath", Covered),
        prop("ssl.quorum.server.trustStore.type", Covered),
        prop("ssl.quorum.clientAuth", Covered),
        prop("ssl.quorum.protocol", Covered),
        prop("ssl.quorum.enabledProtocols", Covered),
        prop("ssl.quorum.ciphersuites", Covered),
        prop("ssl.quorum.hostnameVerification", Covered),
        prop("ssl.quorum.clientHostnameVerification", Covered),
        prop("ssl.quorum.allowReverseDnsLookup", Covered),
        prop("ssl.quorum.crl", Covered),
        prop("ssl.quorum.ocsp", Covered),
        prop("ssl.quorum.handshakeDetectionTimeoutMillis", Covered),
        prop("ssl.quorum.context.supplier.class", Covered),
    ]),
    ("Throttling", &[
        prop("globalOutstandingLimit", Covered),
        prop("request_throttle_max_requests", Covered).aka(&["requestThrottleLimit"]),
        prop("request_throttle_stall_time", Covered).aka(&["requestThrottleStallTime"]),
        prop("request_throttle_drop_stale", Covered).aka(&["requestThrottleDropStale"]),
        prop("request_stale_connection_check", Covered).aka(&["requestStaleConnectionCheck"]),
        prop("request_stale_latency_check", Covered).aka(&["requestStaleLatencyCheck"]),
        prop("throttled_op_wait_time", Covered).aka(&["throttledOpWaitTime"]),
        prop("largeRequestThreshold", Covered),
        prop("largeRequestMaxBytes", Covered),
        prop("multiRead.maxOps", Covered),
        prop("multiRead.maxResponseBytes", Covered),
        prop("connection_throttle_tokens", Covered).aka(&["connectionMaxTokens"]),
        prop("connection_throttle_fill_time", Covered).aka(&["connectionTokenFillTime"]),
        prop("connection_throttle_fill_count", Covered).aka(&["connectionTokenFillCount"]),
        prop("connection_throttle_freeze_time", Covered).aka(&["connectionFreezeTime"]),
        prop("connection_throttle_drop_increase", Covered).aka(&["connectionDropIncrease"]),
        prop("connection_throttle_drop_decrease", Covered).aka(&["connectionDropDecrease"]),
        prop("connection_throttle_decrease_ratio", Covered).aka(&["connectionDecreaseRatio"]),
        prop("connection_throttle_weight_enabled", Covered),
        prop("connection_throttle_global_session_weight", Covered),
        prop("connection_throttle_local_session_weight", Covered),
        prop("connection_throttle_renew_session_weight", Covered),
    ]),
    ("AdminServer", &[
        prop("admin.enableServer", Covered),
        prop("admin.serverAddress", Covered),
        prop("admin.serverPort", Covered),
        prop("admin.commandURL", Covered),
        prop("admin.idleTimeout", Covered),
        prop("admin.forceHttps", Covered),
        prop("admin.portUnification", Covered),
        prop("admin.needClientAuth", Covered),
        prop("admin.snapshot.enabled", Covered),
        prop("admin.restore.enabled", Covered),
        prop("admin.rateLimiterIntervalInMS", Covered),
        prop("admin.allowedHosts", Covered),
    ]),
    ("Metrics", &[
        direct("metricsProvider.className", Covered),
        direct("metricsProvider.httpHost", Covered),
        direct("metricsProvider.httpPort", Covered),
        direct("metricsProvider.httpsPort", Covered),
        direct("metricsProvider.exportJvmInfo", Covered),
        direct("metricsProvider.totalSuffix", Covered),
        direct("metricsProvider.ssl.keyStore.location", Covered),
        direct("metricsProvider.ssl.keyStore.password", Covered),
        direct("metricsProvider.ssl.keyStore.type", Covered),
        direct("metricsProvider.ssl.trustStore.location", Covered),
        direct("metricsProvider.ssl.trustStore.password", Covered),
        direct("metricsProvider.ssl.trustStore.type", Covered),
        direct("metricsProvider.ssl.need.client.auth", Covered),
        direct("metricsProvider.ssl.want.client.auth", Covered),
        direct("metricsProvider.ssl.enabledProtocols", Covered),
        direct("metricsProvider.ssl.ciphersuites", Covered),
    ]),
    ("Settings without effect", &[
        prop("preAllocSize", Covered).only_checked(JAVA_FILES),
        prop("snapshot.compression.method", Covered).only_checked(JAVA_FILES),
        prop("serializeLastProcessedZxid.enabled", Covered).only_checked(JAVA_FILES),
        prop("snapshotSizeFactor", Covered).ignored_by_members("0.33",
            "this server decides automatically whether a learner gets transactions or a snapshot"),
        prop("intBufferStartingSizeBytes", Covered).silent(),
        direct("quorum.cnxn.threads.size", Covered).no_effect(THREADS),
        prop("leader.closeSocketAsync", Covered)
            .named(&["zookeeper.leader.closeSocketAsync", "leader.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.closeSocketAsync", Covered)
            .named(&["zookeeper.learner.closeSocketAsync", "learner.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.asyncSending", Covered)
            .named(&["zookeeper.learner.asyncSending", "learner.asyncSending"]).no_effect(JAVA_PIPELINE),
        direct("oraclePath", Covered).ignored_by_members("",
            "an ensemble of two stops serving as soon as one member is down"),
        prop("emulate353TTLNodes", Covered).no_effect("TTL nodes of ZooKeeper 3.5.3 are not written; use extendedTypesEnabled"),
        prop("follower.skipLearnerRequestToNextProcessor", Covered).no_effect(JAVA_PIPELINE),
        prop("forward_learner_requests_to_commit_processor_disabled", Covered).no_effect(JAVA_PIPELINE),
        prop("leader.nodelay", Covered).named(&["leader.nodelay"]).silent(),
        prop("follower.nodelay", Covered).named(&["follower.nodelay"]).silent(),
        prop("observerMaster.sizeLimit", Covered).ignored_by_members("33554432",
            "a follower serves its observers from its log when transactions are no longer in memory"),
        prop("kerberos.minReLoginTimeMs", Covered).no_effect(NO_RENEWAL_THREAD),
        prop("kerberos.shutdownTimeoutMs", Covered).no_effect(NO_RENEWAL_THREAD),
        prop("requireKerberosConfig", Covered).no_effect(NO_RENEWAL_THREAD),
        prop("server.realm", Covered).no_effect("krb5.conf maps a server's host to its realm"),
        prop("java.security.krb5.kdc", Covered).named(&["java.security.krb5.kdc"]).no_effect("only krb5.conf names the KDC"),
        prop("kinit", Covered).no_effect(NO_RENEWAL_THREAD),
        prop("requireClientAuthScheme", Covered).no_effect(NEVER_READ),
        prop("jaasLoginRenew", Covered).no_effect(NEVER_READ),
        prop("ssl.sslProvider", Covered).silent(),
        prop("nio.numWorkerThreads", Covered).no_effect(THREADS),
        prop("nio.directBufferBytes", Covered).silent(),
        prop("nio.shutdownTimeout", Covered).silent(),
        prop("commitProcessor.numWorkerThreads", Covered).no_effect(THREADS),
        prop("commitProcessor.shutdownTimeout", Covered).silent(),
        prop("commitProcessor.maxReadBatchSize", Covered).no_effect(JAVA_PIPELINE),
        prop("commitProcessor.maxCommitBatchSize", Covered).no_effect(JAVA_PIPELINE),
        prop("maxResponseCacheSize", Covered).only_checked(RESPONSE_CACHE),
        prop("maxGetChildrenResponseCacheSize", Covered).only_checked(RESPONSE_CACHE),
        prop("watcherCleanThreadsNum", Covered).silent(),
        prop("watcherCleanThreshold", Covered).silent(),
        prop("watcherCleanIntervalInSeconds", Covered).silent(),
        prop("maxInProcessingDeadWatchers", Covered).silent(),
        prop("bitHashCacheSize", Covered).silent(),
        prop("netty.advancedFlowControl.enabled", Covered).aka(&["advancedFlowControlEnabled"]).silent(),
        prop("request_throttler.shutdownTimeout", Covered).only_checked(THROTTLE_SHUTDOWN),
        prop("admin.httpVersion", Covered).silent(),
        direct("metricsProvider.numWorkerThreads", Covered).silent(),
        direct("metricsProvider.maxQueueSize", Covered).silent(),
        direct("metricsProvider.workerShutdownTimeoutMs", Covered).silent(),
        direct("metricsProvider.prometheusMetricsSummaryRotateIntervalSeconds", Covered)
            .no_effect("summaries are over the last five minutes"),
        direct("jvm.pause.monitor", Covered).silent(),
        direct("jvm.pause.sleep.time.ms", Covered).silent(),
        direct("jvm.pause.warn-threshold.ms", Covered).silent(),
        direct("jvm.pause.info-threshold.ms", Covered).silent(),
        prop("messageTracker.BufferSize", Covered).no_effect("messages between servers are not recorded"),
        prop("messageTracker.Enabled", Covered).no_effect("messages between servers are not recorded"),
        prop("pathStats.*", Covered).no_effect("the busiest paths are not logged"),
        prop("jmx.log4j.disable", Covered).silent(),
        prop("jmx.log4j.mbean", Covered).silent(),
        prop("com.sun.management.jmxremote.port", Covered)
            .named(&["com.sun.management.jmxremote.port"]).no_effect("there is no JVM and so no JMX"),
        prop("controllerPort", Covered).no_effect(TESTING),
        prop("test.allowDiscontinuousProposals", Covered).no_effect(TESTING),
        prop("log.dir", Covered).silent(),
        prop("log.file", Covered).silent(),
        prop("log.threshold", Covered).silent(),
        prop("log.maxfilesize", Covered).silent(),
        prop("log.maxbackupindex", Covered).silent(),
        prop("root.logger", Covered).silent(),
        prop("console.threshold", Covered).silent(),
        prop("tracelog.dir", Covered).silent(),
        prop("tracelog.file", Covered).silent(),
        prop("auditlog.file", Covered).silent(),
        prop("auditlog.threshold", Covered).silent(),
        prop("audit.logger", Covered).silent(),
        prop("server.principal", Covered).silent(),
        prop("sasl.client", Covered).silent(),
        prop("sasl.clientconfig", Covered).silent(),
        prop("sasl.client.*", Covered).silent(),
        prop("client.secure", Covered).silent(),
        prop("clientCnxnSocket", Covered).silent(),
        prop("request.timeout", Covered).silent(),
        prop("disableAutoWatchReset", Covered).silent(),
        prop("shuffleDnsResponse", Covered).silent(),
        prop("hostProvider.*", Covered).silent(),
    ]),
];
