//! The table of all keys known to ZooKeeper or its documentation.
//!
//! Holds the spellings, and how each key is handled. What a key means is in the handbook's `settings.md`, which a test
//! keeps in step with this table. Java has no counterpart: the names are spread over the classes that read them.

use super::Reload::{self, OnChange, OnChangeOrRemoval};
use super::Restart::{self, Loaded, Members, Probed, SafeIf, Tried, Unverified};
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

/// A key that ZooKeeper parses directly: it works only in the file, and an invalid value is an error.
const fn direct(name: &'static str, restart: Restart) -> Key {
    Key::new(name, Property::None, restart)
}

/// A key that Java turns into the system property `-Dzookeeper.<name>`.
const fn prop(name: &'static str, restart: Restart) -> Key {
    Key::new(name, Property::Prefixed, restart)
}

/// For a limit that may rise, or a feature that may be turned on. The data or the network may need the present value.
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
        direct("clientPort", Tried),
        direct("clientPortAddress", Tried),
        direct("tickTime", Unverified),
        direct("memory.limit", Tried),
    ]),
    ("Storage", &[
        prop("forceSync", Loaded),
        prop("fsync.warningthresholdms", Loaded).named(&["zookeeper.fsync.warningthresholdms", "fsync.warningthresholdms"]),
        prop("slowRequest.thresholdMs", Loaded).reload(OnChangeOrRemoval),
        prop("flushDelay", Unverified),
        prop("maxWriteQueuePollTime", Loaded),
        prop("maxBatchSize", Loaded),
        direct("autopurge.purgeInterval", Loaded),
        direct("autopurge.snapRetainCount", Loaded),
        prop("snapCount", Loaded),
        prop("snapSizeLimitInKb", Loaded),
        prop("txnLogSizeLimitInKb", Loaded),
        prop("snapshot.trust.empty", Loaded),
        prop("snapshot.atStop", Loaded),
        prop("commitLogCount", Loaded),
        prop("datadir.autocreate", Loaded),
        prop("db.autocreate", Loaded),
        prop("digest.enabled", Loaded),
        prop("closeSessionTxn.enabled", Loaded),
        prop("jute.maxbuffer", if_raised!(frame_bytes_max)).named(&["jute.maxbuffer"]),
        prop("jute.maxbuffer.extrasize", if_raised!(field_bytes_max()))
            .named(&["jute.maxbuffer.extrasize", "zookeeper.jute.maxbuffer.extrasize"]),
    ]),
    ("Sessions and connections", &[
        direct("minSessionTimeout", Loaded),
        direct("maxSessionTimeout", Loaded),
        direct("maxClientCnxns", Loaded).reload(OnChange),
        prop("maxCnxns", Loaded).reload(OnChange),
        direct("clientPortListenBacklog", Loaded),
        prop("clientTcpKeepAlive", Loaded),
        prop("nio.sessionlessCnxnTimeout", Loaded),
        prop("clientThreads", Loaded),
        prop("nio.numSelectorThreads", Loaded),
        prop("serverCnxnFactory", Loaded),
        prop("watchManagerName", Loaded),
        prop("4lw.commands.whitelist", Loaded).reload(OnChangeOrRemoval),
        direct("localSessionsEnabled", Loaded),
        direct("localSessionsUpgradingEnabled", Loaded),
        prop("readonlymode.enabled", Loaded).named(&["readonlymode.enabled"]),
    ]),
    ("Znodes", &[
        prop("extendedTypesEnabled", if_raised!(extended_types_enabled)),
        prop("enforceQuota", Loaded).reload(OnChange),
        prop("znode.container.checkIntervalMs", Loaded).named(&["znode.container.checkIntervalMs"]),
        prop("znode.container.maxPerMinute", Loaded).named(&["znode.container.maxPerMinute"]),
        prop("znode.container.maxNeverUsedIntervalMs", Loaded).named(&["znode.container.maxNeverUsedIntervalMs"]),
        prop("clickhouse.extensions", Loaded),
    ]),
    ("Ensemble", &[
        direct("server.*", Members),
        direct("group.*", Members),
        direct("weight.*", Members),
        direct("initLimit", if_raised!(init_limit())),
        direct("syncLimit", if_raised!(sync_limit())),
        prop("earlyCommits", Loaded),
        prop("connectToLearnerMasterLimit", if_raised!(ensemble.connect_limit)),
        direct("reconfigEnabled", if_raised!(reconfig_enabled)),
        direct("dynamicConfigFile", Members),
        direct("standaloneEnabled", Loaded),
        direct("quorumListenOnAllIPs", Unverified),
        prop("java.net.preferIPv4Stack", Unverified).named(&["java.net.preferIPv4Stack"]),
        prop("java.net.preferIPv6Addresses", Unverified).named(&["java.net.preferIPv6Addresses"]),
        prop("leaderServes", Loaded),
        prop("tcpKeepAlive", Loaded),
        prop("multiAddress.enabled", Unverified),
        prop("multiAddress.reachabilityCheckEnabled", Probed),
        prop("multiAddress.reachabilityCheckTimeoutMs", Probed),
        prop("leader.maxConcurrentSnapSyncs", Loaded).aka(&["maxConcurrentSnapSyncs"]),
        prop("leader.maxConcurrentDiffSyncs", Loaded).aka(&["maxConcurrentDiffSyncs"]),
        prop("forceSnapshotSync", Loaded),
        prop("testingonly.initialZxid", Unverified),
        prop("leader.ackLoggingFrequency", Loaded),
    ]),
    ("Elections", &[
        prop("election.failureTimeoutMs", if_raised!(ensemble.failure_timeout)),
        prop("election.seamless", Loaded),
        direct("electionAlg", Loaded),
        prop("electionPortBindRetry", Loaded),
        prop("cnxTimeout", if_raised!(ensemble.election.connect_timeout)),
        prop("quorumCnxnTimeoutMs", if_raised!(ensemble.election.handshake_timeout)),
        prop("fastleader.minNotificationInterval", Unverified),
        prop("fastleader.maxNotificationInterval", Unverified),
        prop("leader.maxTimeToWaitForEpoch", Unverified).aka(&["maxTimeToWaitForEpoch"]),
        prop("leaderConnectDelayDuringRetryMs", Unverified),
    ]),
    ("Observers", &[
        direct("peerType", Loaded),
        direct("syncEnabled", Loaded).aka(&["observer.syncEnabled"]),
        direct("observerMasterPort", Unverified),
        prop("observer.reconnectDelayMs", Unverified),
        prop("observer.election.DelayMs", Unverified),
    ]),
    ("Authentication and ACLs", &[
        prop("skipACL", Loaded),
        prop("enableEagerACLCheck", Loaded),
        prop("DigestAuthenticationProvider.superDigest", Loaded).reload(OnChangeOrRemoval),
        prop("DigestAuthenticationProvider.enabled", Loaded),
        prop("DigestAuthenticationProvider.digestAlg", Loaded),
        prop("authProvider.*", Loaded),
        prop("enforce.auth.enabled", Loaded).reload(OnChange),
        prop("enforce.auth.schemes", Loaded).reload(OnChange),
        prop("ensembleAuthName", Loaded),
        direct("sessionKey.issue", Probed),
        direct("sessionKey.accept", Probed),
        prop("X509AuthenticationProvider.superUser", Loaded).reload(OnChangeOrRemoval),
        prop("IPAuthenticationProvider.usexforwardedfor", Loaded),
        prop("audit.enable", Loaded),
        prop("audit.impl.class", Loaded),
    ]),
    ("SASL and Kerberos", &[
        prop("java.security.auth.login.config", Probed).named(&["java.security.auth.login.config"]),
        prop("sasl.serverconfig", Loaded),
        prop("sessionRequireClientSASLAuth", Loaded).reload(OnChange),
        prop("allowSaslFailedClients", Loaded),
        prop("superUser", Loaded).reload(OnChangeOrRemoval),
        prop("superUser.*", Loaded).reload(OnChangeOrRemoval),
        prop("SASLAuthenticationProvider.superPassword", Loaded).reload(OnChange),
        prop("letAnySaslUserDoX", Loaded),
        prop("java.security.krb5.conf", Unverified).named(&["java.security.krb5.conf"]),
        prop("java.security.krb5.realm", Probed).named(&["java.security.krb5.realm"]),
        prop("security.auth_to_local", Loaded),
        prop("kerberos.removeHostFromPrincipal", Loaded),
        prop("kerberos.removeRealmFromPrincipal", Loaded),
        prop("fips-mode", SafeIf(|_, new| new.sasl.fips != Some(true))),
        direct("quorum.auth.enableSasl", Probed),
        direct("quorum.auth.learnerRequireSasl", Probed),
        direct("quorum.auth.serverRequireSasl", Probed),
        direct("quorum.auth.learner.saslLoginContext", Probed),
        direct("quorum.auth.server.saslLoginContext", Probed),
        direct("quorum.auth.kerberos.servicePrincipal", Probed),
        prop("kerberos.canonicalizeHostNames", Probed),
    ]),
    ("TLS for clients", &[
        direct("secureClientPort", Tried),
        direct("secureClientPortAddress", Tried),
        prop("client.portUnification", Loaded),
        prop("client.certReload", Loaded),
        prop("ssl.keyStore.location", Loaded),
        prop("ssl.keyStore.password", Loaded),
        prop("ssl.keyStore.passwordPath", Loaded),
        prop("ssl.keyStore.type", Loaded),
        prop("ssl.trustStore.location", Loaded),
        prop("ssl.trustStore.password", Loaded),
        prop("ssl.trustStore.passwordPath", Loaded),
        prop("ssl.trustStore.type", Loaded),
        prop("ssl.client.keyStore.location", Loaded),
        prop("ssl.client.keyStore.password", Loaded),
        prop("ssl.client.keyStore.passwordPath", Loaded),
        prop("ssl.client.keyStore.type", Loaded),
        prop("ssl.server.trustStore.location", Loaded),
        prop("ssl.server.trustStore.password", Loaded),
        prop("ssl.server.trustStore.passwordPath", Loaded),
        prop("ssl.server.trustStore.type", Loaded),
        prop("ssl.clientAuth", Loaded),
        prop("ssl.protocol", Loaded),
        prop("ssl.enabledProtocols", Loaded),
        prop("ssl.ciphersuites", Loaded),
        prop("ssl.hostnameVerification", Loaded),
        prop("ssl.clientHostnameVerification", Loaded),
        prop("ssl.allowReverseDnsLookup", Loaded),
        prop("ssl.crl", Loaded),
        prop("ssl.ocsp", Loaded),
        prop("ssl.handshakeDetectionTimeoutMillis", Loaded),
        prop("ssl.context.supplier.class", Loaded),
        prop("ssl.authProvider", Loaded),
        prop("com.sun.net.ssl.checkRevocation", Probed).named(&["com.sun.net.ssl.checkRevocation"]),
        prop("netty.server.outstandingHandshake.limit", Loaded).aka(&["outstandingHandshake.limit"]),
        prop("netty.server.earlyDropSecureConnectionHandshakes", Loaded),
    ]),
    ("TLS between members", &[
        direct("sslQuorum", Probed),
        direct("portUnification", Probed),
        direct("sslQuorumReloadCertFiles", Loaded),
        prop("ssl.quorum.keyStore.location", Probed),
        prop("ssl.quorum.keyStore.password", Probed),
        prop("ssl.quorum.keyStore.passwordPath", Probed),
        prop("ssl.quorum.keyStore.type", Probed),
        prop("ssl.quorum.trustStore.location", Probed),
        prop("ssl.quorum.trustStore.password", Probed),
        prop("ssl.quorum.trustStore.passwordPath", Probed),
        prop("ssl.quorum.trustStore.type", Probed),
        prop("ssl.quorum.client.keyStore.location", Probed),
        prop("ssl.quorum.client.keyStore.password", Probed),
        prop("ssl.quorum.client.keyStore.passwordPath", Probed),
        prop("ssl.quorum.client.keyStore.type", Probed),
        prop("ssl.quorum.server.trustStore.location", Probed),
        prop("ssl.quorum.server.trustStore.password", Probed),
        prop("ssl.quorum.server.trustStore.passwordPath", Probed),
        prop("ssl.quorum.server.trustStore.type", Probed),
        prop("ssl.quorum.clientAuth", Probed),
        prop("ssl.quorum.protocol", Probed),
        prop("ssl.quorum.enabledProtocols", Probed),
        prop("ssl.quorum.ciphersuites", Probed),
        prop("ssl.quorum.hostnameVerification", Probed),
        prop("ssl.quorum.clientHostnameVerification", Probed),
        prop("ssl.quorum.allowReverseDnsLookup", Probed),
        prop("ssl.quorum.crl", Probed),
        prop("ssl.quorum.ocsp", Probed),
        prop("ssl.quorum.handshakeDetectionTimeoutMillis", Probed),
        prop("ssl.quorum.context.supplier.class", Probed),
    ]),
    ("Throttling", &[
        prop("globalOutstandingLimit", Loaded),
        prop("request_throttle_max_requests", Loaded).aka(&["requestThrottleLimit"]),
        prop("request_throttle_stall_time", Loaded).aka(&["requestThrottleStallTime"]),
        prop("request_throttle_drop_stale", Loaded).aka(&["requestThrottleDropStale"]),
        prop("request_stale_connection_check", Loaded).aka(&["requestStaleConnectionCheck"]),
        prop("request_stale_latency_check", Loaded).aka(&["requestStaleLatencyCheck"]),
        prop("throttled_op_wait_time", Loaded).aka(&["throttledOpWaitTime"]),
        prop("largeRequestThreshold", Loaded),
        prop("largeRequestMaxBytes", Loaded),
        prop("multiRead.maxOps", Loaded),
        prop("multiRead.maxResponseBytes", Loaded),
        prop("connection_throttle_tokens", Loaded).aka(&["connectionMaxTokens"]),
        prop("connection_throttle_fill_time", Loaded).aka(&["connectionTokenFillTime"]),
        prop("connection_throttle_fill_count", Loaded).aka(&["connectionTokenFillCount"]),
        prop("connection_throttle_freeze_time", Loaded).aka(&["connectionFreezeTime"]),
        prop("connection_throttle_drop_increase", Loaded).aka(&["connectionDropIncrease"]),
        prop("connection_throttle_drop_decrease", Loaded).aka(&["connectionDropDecrease"]),
        prop("connection_throttle_decrease_ratio", Loaded).aka(&["connectionDecreaseRatio"]),
        prop("connection_throttle_weight_enabled", Loaded),
        prop("connection_throttle_global_session_weight", Loaded),
        prop("connection_throttle_local_session_weight", Loaded),
        prop("connection_throttle_renew_session_weight", Loaded),
    ]),
    ("AdminServer", &[
        prop("admin.enableServer", Tried),
        prop("admin.serverAddress", Tried),
        prop("admin.serverPort", Tried),
        prop("admin.commandURL", Loaded),
        prop("admin.idleTimeout", Loaded),
        prop("admin.forceHttps", Loaded),
        prop("admin.portUnification", Loaded),
        prop("admin.needClientAuth", Loaded),
        prop("admin.snapshot.enabled", Loaded),
        prop("admin.restore.enabled", Loaded),
        prop("admin.rateLimiterIntervalInMS", Loaded),
        prop("admin.allowedHosts", Loaded),
    ]),
    ("Metrics", &[
        direct("metricsProvider.className", Tried),
        direct("metricsProvider.httpHost", Tried),
        direct("metricsProvider.httpPort", Tried),
        direct("metricsProvider.httpsPort", Tried),
        direct("metricsProvider.exportJvmInfo", Loaded),
        direct("metricsProvider.totalSuffix", Loaded),
        direct("metricsProvider.ssl.keyStore.location", Loaded),
        direct("metricsProvider.ssl.keyStore.password", Loaded),
        direct("metricsProvider.ssl.keyStore.type", Loaded),
        direct("metricsProvider.ssl.trustStore.location", Loaded),
        direct("metricsProvider.ssl.trustStore.password", Loaded),
        direct("metricsProvider.ssl.trustStore.type", Loaded),
        direct("metricsProvider.ssl.need.client.auth", Loaded),
        direct("metricsProvider.ssl.want.client.auth", Loaded),
        direct("metricsProvider.ssl.enabledProtocols", Loaded),
        direct("metricsProvider.ssl.ciphersuites", Loaded),
    ]),
    ("Settings without effect", &[
        prop("preAllocSize", Loaded).only_checked(JAVA_FILES),
        prop("snapshot.compression.method", Loaded).only_checked(JAVA_FILES),
        prop("serializeLastProcessedZxid.enabled", Loaded).only_checked(JAVA_FILES),
        prop("snapshotSizeFactor", Loaded).ignored_by_members("0.33",
            "this server decides automatically whether a learner gets transactions or a snapshot"),
        prop("intBufferStartingSizeBytes", Loaded).silent(),
        direct("quorum.cnxn.threads.size", Loaded).no_effect(THREADS),
        prop("leader.closeSocketAsync", Loaded)
            .named(&["zookeeper.leader.closeSocketAsync", "leader.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.closeSocketAsync", Loaded)
            .named(&["zookeeper.learner.closeSocketAsync", "learner.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.asyncSending", Loaded)
            .named(&["zookeeper.learner.asyncSending", "learner.asyncSending"]).no_effect(JAVA_PIPELINE),
        direct("oraclePath", Loaded).ignored_by_members("",
            "an ensemble of two stops serving as soon as one member is down"),
        prop("emulate353TTLNodes", Loaded).no_effect("TTL nodes of ZooKeeper 3.5.3 are not written; use extendedTypesEnabled"),
        prop("follower.skipLearnerRequestToNextProcessor", Loaded).no_effect(JAVA_PIPELINE),
        prop("forward_learner_requests_to_commit_processor_disabled", Loaded).no_effect(JAVA_PIPELINE),
        prop("leader.nodelay", Loaded).named(&["leader.nodelay"]).silent(),
        prop("follower.nodelay", Loaded).named(&["follower.nodelay"]).silent(),
        prop("observerMaster.sizeLimit", Loaded).ignored_by_members("33554432",
            "a follower serves its observers from its log when transactions are no longer in memory"),
        prop("kerberos.minReLoginTimeMs", Loaded).no_effect(NO_RENEWAL_THREAD),
        prop("kerberos.shutdownTimeoutMs", Loaded).no_effect(NO_RENEWAL_THREAD),
        prop("requireKerberosConfig", Loaded).no_effect(NO_RENEWAL_THREAD),
        prop("server.realm", Loaded).no_effect("krb5.conf maps a server's host to its realm"),
        prop("java.security.krb5.kdc", Loaded).named(&["java.security.krb5.kdc"]).no_effect("only krb5.conf names the KDC"),
        prop("kinit", Loaded).no_effect(NO_RENEWAL_THREAD),
        prop("requireClientAuthScheme", Loaded).no_effect(NEVER_READ),
        prop("jaasLoginRenew", Loaded).no_effect(NEVER_READ),
        prop("ssl.sslProvider", Loaded).silent(),
        prop("nio.numWorkerThreads", Loaded).no_effect(THREADS),
        prop("nio.directBufferBytes", Loaded).silent(),
        prop("nio.shutdownTimeout", Loaded).silent(),
        prop("commitProcessor.numWorkerThreads", Loaded).no_effect(THREADS),
        prop("commitProcessor.shutdownTimeout", Loaded).silent(),
        prop("commitProcessor.maxReadBatchSize", Loaded).no_effect(JAVA_PIPELINE),
        prop("commitProcessor.maxCommitBatchSize", Loaded).no_effect(JAVA_PIPELINE),
        prop("maxResponseCacheSize", Loaded).only_checked(RESPONSE_CACHE),
        prop("maxGetChildrenResponseCacheSize", Loaded).only_checked(RESPONSE_CACHE),
        prop("watcherCleanThreadsNum", Loaded).silent(),
        prop("watcherCleanThreshold", Loaded).silent(),
        prop("watcherCleanIntervalInSeconds", Loaded).silent(),
        prop("maxInProcessingDeadWatchers", Loaded).silent(),
        prop("bitHashCacheSize", Loaded).silent(),
        prop("netty.advancedFlowControl.enabled", Loaded).aka(&["advancedFlowControlEnabled"]).silent(),
        prop("request_throttler.shutdownTimeout", Loaded).only_checked(THROTTLE_SHUTDOWN),
        prop("admin.httpVersion", Loaded).silent(),
        direct("metricsProvider.numWorkerThreads", Loaded).silent(),
        direct("metricsProvider.maxQueueSize", Loaded).silent(),
        direct("metricsProvider.workerShutdownTimeoutMs", Loaded).silent(),
        direct("metricsProvider.prometheusMetricsSummaryRotateIntervalSeconds", Loaded)
            .no_effect("summaries are over the last five minutes"),
        direct("jvm.pause.monitor", Loaded).silent(),
        direct("jvm.pause.sleep.time.ms", Loaded).silent(),
        direct("jvm.pause.warn-threshold.ms", Loaded).silent(),
        direct("jvm.pause.info-threshold.ms", Loaded).silent(),
        prop("messageTracker.BufferSize", Loaded).no_effect("messages between servers are not recorded"),
        prop("messageTracker.Enabled", Loaded).no_effect("messages between servers are not recorded"),
        prop("pathStats.*", Loaded).no_effect("the busiest paths are not logged"),
        prop("jmx.log4j.disable", Loaded).silent(),
        prop("jmx.log4j.mbean", Loaded).silent(),
        prop("com.sun.management.jmxremote.port", Loaded)
            .named(&["com.sun.management.jmxremote.port"]).no_effect("there is no JVM and so no JMX"),
        prop("controllerPort", Loaded).no_effect(TESTING),
        prop("test.allowDiscontinuousProposals", Loaded).no_effect(TESTING),
        prop("log.dir", Loaded).silent(),
        prop("log.file", Loaded).silent(),
        prop("log.threshold", Loaded).silent(),
        prop("log.maxfilesize", Loaded).silent(),
        prop("log.maxbackupindex", Loaded).silent(),
        prop("root.logger", Loaded).silent(),
        prop("console.threshold", Loaded).silent(),
        prop("tracelog.dir", Loaded).silent(),
        prop("tracelog.file", Loaded).silent(),
        prop("auditlog.file", Loaded).silent(),
        prop("auditlog.threshold", Loaded).silent(),
        prop("audit.logger", Loaded).silent(),
        prop("server.principal", Loaded).silent(),
        prop("sasl.client", Loaded).silent(),
        prop("sasl.clientconfig", Loaded).silent(),
        prop("sasl.client.*", Loaded).silent(),
        prop("client.secure", Loaded).silent(),
        prop("clientCnxnSocket", Loaded).silent(),
        prop("request.timeout", Loaded).silent(),
        prop("disableAutoWatchReset", Loaded).silent(),
        prop("shuffleDnsResponse", Loaded).silent(),
        prop("hostProvider.*", Loaded).silent(),
    ]),
];
