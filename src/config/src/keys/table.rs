//! The table of all keys known to ZooKeeper or its documentation.
//!
//! Holds the spellings, and how each key is handled. What a key means is in the handbook's `settings.md`, which a test
//! keeps in step with this table. Java has no counterpart: the names are spread over the classes that read them.

use super::Reload::{self, OnChange, OnChangeOrRemoval};
use super::{Key, Property, Verdict};

impl Key {
    const fn new(name: &'static str, property: Property) -> Key {
        Key {
            name,
            property,
            aliases: &[],
            verdict: Verdict::Honour,
            reload: Reload::Never,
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
const fn direct(name: &'static str) -> Key {
    Key::new(name, Property::None)
}

/// A key that Java turns into the system property `-Dzookeeper.<name>`.
const fn prop(name: &'static str) -> Key {
    Key::new(name, Property::Prefixed)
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
        direct("dataDir"),
        direct("dataLogDir"),
        direct("clientPort"),
        direct("clientPortAddress"),
        direct("tickTime"),
        direct("memory.limit"),
    ]),
    ("Storage", &[
        prop("forceSync"),
        prop("fsync.warningthresholdms").named(&["zookeeper.fsync.warningthresholdms", "fsync.warningthresholdms"]),
        prop("slowRequest.thresholdMs").reload(OnChangeOrRemoval),
        prop("flushDelay"),
        prop("maxWriteQueuePollTime"),
        prop("maxBatchSize"),
        direct("autopurge.purgeInterval"),
        direct("autopurge.snapRetainCount"),
        prop("snapCount"),
        prop("snapSizeLimitInKb"),
        prop("txnLogSizeLimitInKb"),
        prop("snapshot.trust.empty"),
        prop("snapshot.atStop"),
        prop("commitLogCount"),
        prop("datadir.autocreate"),
        prop("db.autocreate"),
        prop("digest.enabled"),
        prop("closeSessionTxn.enabled"),
        prop("jute.maxbuffer").named(&["jute.maxbuffer"]),
        prop("jute.maxbuffer.extrasize")
            .named(&["jute.maxbuffer.extrasize", "zookeeper.jute.maxbuffer.extrasize"]),
    ]),
    ("Sessions and connections", &[
        direct("minSessionTimeout"),
        direct("maxSessionTimeout"),
        direct("maxClientCnxns").reload(OnChange),
        prop("maxCnxns").reload(OnChange),
        direct("clientPortListenBacklog"),
        prop("clientTcpKeepAlive"),
        prop("nio.sessionlessCnxnTimeout"),
        prop("clientThreads"),
        prop("nio.numSelectorThreads"),
        prop("serverCnxnFactory"),
        prop("watchManagerName"),
        prop("4lw.commands.whitelist").reload(OnChangeOrRemoval),
        direct("localSessionsEnabled"),
        direct("localSessionsUpgradingEnabled"),
        prop("readonlymode.enabled").named(&["readonlymode.enabled"]),
    ]),
    ("Znodes", &[
        prop("extendedTypesEnabled"),
        prop("enforceQuota").reload(OnChange),
        prop("znode.container.checkIntervalMs").named(&["znode.container.checkIntervalMs"]),
        prop("znode.container.maxPerMinute").named(&["znode.container.maxPerMinute"]),
        prop("znode.container.maxNeverUsedIntervalMs").named(&["znode.container.maxNeverUsedIntervalMs"]),
        prop("clickhouse.extensions"),
    ]),
    ("Ensemble", &[
        direct("server.*"),
        direct("group.*"),
        direct("weight.*"),
        direct("initLimit"),
        direct("syncLimit"),
        prop("earlyCommits"),
        prop("connectToLearnerMasterLimit"),
        direct("reconfigEnabled"),
        direct("dynamicConfigFile"),
        direct("standaloneEnabled"),
        direct("quorumListenOnAllIPs"),
        prop("java.net.preferIPv4Stack").named(&["java.net.preferIPv4Stack"]),
        prop("java.net.preferIPv6Addresses").named(&["java.net.preferIPv6Addresses"]),
        prop("leaderServes"),
        prop("tcpKeepAlive"),
        prop("multiAddress.enabled"),
        prop("multiAddress.reachabilityCheckEnabled"),
        prop("multiAddress.reachabilityCheckTimeoutMs"),
        prop("leader.maxConcurrentSnapSyncs").aka(&["maxConcurrentSnapSyncs"]),
        prop("leader.maxConcurrentDiffSyncs").aka(&["maxConcurrentDiffSyncs"]),
        prop("forceSnapshotSync"),
        prop("testingonly.initialZxid"),
        prop("leader.ackLoggingFrequency"),
    ]),
    ("Elections", &[
        prop("election.failureTimeoutMs"),
        prop("election.seamless"),
        direct("electionAlg"),
        prop("electionPortBindRetry"),
        prop("cnxTimeout"),
        prop("quorumCnxnTimeoutMs"),
        prop("fastleader.minNotificationInterval"),
        prop("fastleader.maxNotificationInterval"),
        prop("leader.maxTimeToWaitForEpoch").aka(&["maxTimeToWaitForEpoch"]),
        prop("leaderConnectDelayDuringRetryMs"),
    ]),
    ("Observers", &[
        direct("peerType"),
        direct("syncEnabled").aka(&["observer.syncEnabled"]),
        direct("observerMasterPort"),
        prop("observer.reconnectDelayMs"),
        prop("observer.election.DelayMs"),
    ]),
    ("Authentication and ACLs", &[
        prop("skipACL"),
        prop("enableEagerACLCheck"),
        prop("DigestAuthenticationProvider.superDigest").reload(OnChangeOrRemoval),
        prop("DigestAuthenticationProvider.enabled"),
        prop("DigestAuthenticationProvider.digestAlg"),
        prop("authProvider.*"),
        prop("enforce.auth.enabled").reload(OnChange),
        prop("enforce.auth.schemes").reload(OnChange),
        prop("ensembleAuthName"),
        direct("sessionKey.issue"),
        direct("sessionKey.accept"),
        prop("X509AuthenticationProvider.superUser").reload(OnChangeOrRemoval),
        prop("IPAuthenticationProvider.usexforwardedfor"),
        prop("audit.enable"),
        prop("audit.impl.class"),
    ]),
    ("SASL and Kerberos", &[
        prop("java.security.auth.login.config").named(&["java.security.auth.login.config"]),
        prop("sasl.serverconfig"),
        prop("sessionRequireClientSASLAuth").reload(OnChange),
        prop("allowSaslFailedClients"),
        prop("superUser").reload(OnChangeOrRemoval),
        prop("superUser.*").reload(OnChangeOrRemoval),
        prop("SASLAuthenticationProvider.superPassword").reload(OnChange),
        prop("letAnySaslUserDoX"),
        prop("java.security.krb5.conf").named(&["java.security.krb5.conf"]),
        prop("java.security.krb5.realm").named(&["java.security.krb5.realm"]),
        prop("security.auth_to_local"),
        prop("kerberos.removeHostFromPrincipal"),
        prop("kerberos.removeRealmFromPrincipal"),
        prop("fips-mode"),
        direct("quorum.auth.enableSasl"),
        direct("quorum.auth.learnerRequireSasl"),
        direct("quorum.auth.serverRequireSasl"),
        direct("quorum.auth.learner.saslLoginContext"),
        direct("quorum.auth.server.saslLoginContext"),
        direct("quorum.auth.kerberos.servicePrincipal"),
        prop("kerberos.canonicalizeHostNames"),
    ]),
    ("TLS for clients", &[
        direct("secureClientPort"),
        direct("secureClientPortAddress"),
        prop("client.portUnification"),
        prop("client.certReload"),
        prop("ssl.keyStore.location"),
        prop("ssl.keyStore.password"),
        prop("ssl.keyStore.passwordPath"),
        prop("ssl.keyStore.type"),
        prop("ssl.trustStore.location"),
        prop("ssl.trustStore.password"),
        prop("ssl.trustStore.passwordPath"),
        prop("ssl.trustStore.type"),
        prop("ssl.client.keyStore.location"),
        prop("ssl.client.keyStore.password"),
        prop("ssl.client.keyStore.passwordPath"),
        prop("ssl.client.keyStore.type"),
        prop("ssl.server.trustStore.location"),
        prop("ssl.server.trustStore.password"),
        prop("ssl.server.trustStore.passwordPath"),
        prop("ssl.server.trustStore.type"),
        prop("ssl.clientAuth"),
        prop("ssl.protocol"),
        prop("ssl.enabledProtocols"),
        prop("ssl.ciphersuites"),
        prop("ssl.hostnameVerification"),
        prop("ssl.clientHostnameVerification"),
        prop("ssl.allowReverseDnsLookup"),
        prop("ssl.crl"),
        prop("ssl.ocsp"),
        prop("ssl.handshakeDetectionTimeoutMillis"),
        prop("ssl.context.supplier.class"),
        prop("ssl.authProvider"),
        prop("com.sun.net.ssl.checkRevocation").named(&["com.sun.net.ssl.checkRevocation"]),
        prop("netty.server.outstandingHandshake.limit").aka(&["outstandingHandshake.limit"]),
        prop("netty.server.earlyDropSecureConnectionHandshakes"),
    ]),
    ("TLS between members", &[
        direct("sslQuorum"),
        direct("portUnification"),
        direct("sslQuorumReloadCertFiles"),
        prop("ssl.quorum.keyStore.location"),
        prop("ssl.quorum.keyStore.password"),
        prop("ssl.quorum.keyStore.passwordPath"),
        prop("ssl.quorum.keyStore.type"),
        prop("ssl.quorum.trustStore.location"),
        prop("ssl.quorum.trustStore.password"),
        prop("ssl.quorum.trustStore.passwordPath"),
        prop("ssl.quorum.trustStore.type"),
        prop("ssl.quorum.client.keyStore.location"),
        prop("ssl.quorum.client.keyStore.password"),
        prop("ssl.quorum.client.keyStore.passwordPath"),
        prop("ssl.quorum.client.keyStore.type"),
        prop("ssl.quorum.server.trustStore.location"),
        prop("ssl.quorum.server.trustStore.password"),
        prop("ssl.quorum.server.trustStore.passwordPath"),
        prop("ssl.quorum.server.trustStore.type"),
        prop("ssl.quorum.clientAuth"),
        prop("ssl.quorum.protocol"),
        prop("ssl.quorum.enabledProtocols"),
        prop("ssl.quorum.ciphersuites"),
        prop("ssl.quorum.hostnameVerification"),
        prop("ssl.quorum.clientHostnameVerification"),
        prop("ssl.quorum.allowReverseDnsLookup"),
        prop("ssl.quorum.crl"),
        prop("ssl.quorum.ocsp"),
        prop("ssl.quorum.handshakeDetectionTimeoutMillis"),
        prop("ssl.quorum.context.supplier.class"),
    ]),
    ("Throttling", &[
        prop("globalOutstandingLimit"),
        prop("request_throttle_max_requests").aka(&["requestThrottleLimit"]),
        prop("request_throttle_stall_time").aka(&["requestThrottleStallTime"]),
        prop("request_throttle_drop_stale").aka(&["requestThrottleDropStale"]),
        prop("request_stale_connection_check").aka(&["requestStaleConnectionCheck"]),
        prop("request_stale_latency_check").aka(&["requestStaleLatencyCheck"]),
        prop("throttled_op_wait_time").aka(&["throttledOpWaitTime"]),
        prop("largeRequestThreshold"),
        prop("largeRequestMaxBytes"),
        prop("multiRead.maxOps"),
        prop("multiRead.maxResponseBytes"),
        prop("connection_throttle_tokens").aka(&["connectionMaxTokens"]),
        prop("connection_throttle_fill_time").aka(&["connectionTokenFillTime"]),
        prop("connection_throttle_fill_count").aka(&["connectionTokenFillCount"]),
        prop("connection_throttle_freeze_time").aka(&["connectionFreezeTime"]),
        prop("connection_throttle_drop_increase").aka(&["connectionDropIncrease"]),
        prop("connection_throttle_drop_decrease").aka(&["connectionDropDecrease"]),
        prop("connection_throttle_decrease_ratio").aka(&["connectionDecreaseRatio"]),
        prop("connection_throttle_weight_enabled"),
        prop("connection_throttle_global_session_weight"),
        prop("connection_throttle_local_session_weight"),
        prop("connection_throttle_renew_session_weight"),
    ]),
    ("AdminServer", &[
        prop("admin.enableServer"),
        prop("admin.serverAddress"),
        prop("admin.serverPort"),
        prop("admin.commandURL"),
        prop("admin.idleTimeout"),
        prop("admin.forceHttps"),
        prop("admin.portUnification"),
        prop("admin.needClientAuth"),
        prop("admin.snapshot.enabled"),
        prop("admin.restore.enabled"),
        prop("admin.rateLimiterIntervalInMS"),
        prop("admin.allowedHosts"),
    ]),
    ("Metrics", &[
        direct("metricsProvider.className"),
        direct("metricsProvider.httpHost"),
        direct("metricsProvider.httpPort"),
        direct("metricsProvider.httpsPort"),
        direct("metricsProvider.exportJvmInfo"),
        direct("metricsProvider.totalSuffix"),
        direct("metricsProvider.ssl.keyStore.location"),
        direct("metricsProvider.ssl.keyStore.password"),
        direct("metricsProvider.ssl.keyStore.type"),
        direct("metricsProvider.ssl.trustStore.location"),
        direct("metricsProvider.ssl.trustStore.password"),
        direct("metricsProvider.ssl.trustStore.type"),
        direct("metricsProvider.ssl.need.client.auth"),
        direct("metricsProvider.ssl.want.client.auth"),
        direct("metricsProvider.ssl.enabledProtocols"),
        direct("metricsProvider.ssl.ciphersuites"),
    ]),
    ("Settings without effect", &[
        prop("preAllocSize").only_checked(JAVA_FILES),
        prop("snapshot.compression.method").only_checked(JAVA_FILES),
        prop("serializeLastProcessedZxid.enabled").only_checked(JAVA_FILES),
        prop("snapshotSizeFactor").ignored_by_members("0.33",
            "this server decides automatically whether a learner gets transactions or a snapshot"),
        prop("intBufferStartingSizeBytes").silent(),
        direct("quorum.cnxn.threads.size").no_effect(THREADS),
        prop("leader.closeSocketAsync")
            .named(&["zookeeper.leader.closeSocketAsync", "leader.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.closeSocketAsync")
            .named(&["zookeeper.learner.closeSocketAsync", "learner.closeSocketAsync"]).no_effect(JAVA_PIPELINE),
        prop("learner.asyncSending")
            .named(&["zookeeper.learner.asyncSending", "learner.asyncSending"]).no_effect(JAVA_PIPELINE),
        direct("oraclePath").ignored_by_members("",
            "an ensemble of two stops serving as soon as one member is down"),
        prop("emulate353TTLNodes").no_effect("TTL nodes of ZooKeeper 3.5.3 are not written; use extendedTypesEnabled"),
        prop("follower.skipLearnerRequestToNextProcessor").no_effect(JAVA_PIPELINE),
        prop("forward_learner_requests_to_commit_processor_disabled").no_effect(JAVA_PIPELINE),
        prop("leader.nodelay").named(&["leader.nodelay"]).silent(),
        prop("follower.nodelay").named(&["follower.nodelay"]).silent(),
        prop("observerMaster.sizeLimit").ignored_by_members("33554432",
            "a follower serves its observers from its log when transactions are no longer in memory"),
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
        prop("maxResponseCacheSize").only_checked(RESPONSE_CACHE),
        prop("maxGetChildrenResponseCacheSize").only_checked(RESPONSE_CACHE),
        prop("watcherCleanThreadsNum").silent(),
        prop("watcherCleanThreshold").silent(),
        prop("watcherCleanIntervalInSeconds").silent(),
        prop("maxInProcessingDeadWatchers").silent(),
        prop("bitHashCacheSize").silent(),
        prop("netty.advancedFlowControl.enabled").aka(&["advancedFlowControlEnabled"]).silent(),
        prop("request_throttler.shutdownTimeout").only_checked(THROTTLE_SHUTDOWN),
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
