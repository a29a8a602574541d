//! The variables and defaults of the three images.

use crate::variables::Image;

pub(super) type Pairs = &'static [(&'static str, &'static str)];

pub(super) fn defaults(image: Image) -> Pairs {
    match image {
        Image::Official => &[
            ("tickTime", "2000"),
            ("initLimit", "5"),
            ("syncLimit", "2"),
            ("maxClientCnxns", "60"),
            ("standaloneEnabled", "true"),
            ("autopurge.snapRetainCount", "3"),
            ("autopurge.purgeInterval", "0"),
            ("admin.enableServer", "true"),
        ],
        Image::Bitnami => &[
            ("tickTime", "2000"),
            ("initLimit", "10"),
            ("syncLimit", "5"),
            ("maxClientCnxns", "60"),
            ("clientPort", "2181"),
            ("admin.enableServer", "true"),
            ("4lw.commands.whitelist", "srvr, mntr"),
        ],
        Image::Confluent => &[
            ("initLimit", "10"),
            ("syncLimit", "5"),
            ("admin.enableServer", "true"),
        ],
    }
}

/// The keys whose variable has the same letters: `ZOO_TICK_TIME` and `ZOOKEEPER_TICK_TIME` set
/// `tickTime`.
pub(super) const KEYS: &[&str] = &[
    "4lw.commands.whitelist",
    "X509AuthenticationProvider.superUser",
    "admin.commandURL",
    "admin.enableServer",
    "admin.idleTimeout",
    "admin.serverAddress",
    "admin.serverPort",
    "autopurge.purgeInterval",
    "autopurge.snapRetainCount",
    "client.portUnification",
    "clientPort",
    "clientPortAddress",
    "cnxTimeout",
    "electionAlg",
    "forceSync",
    "fsync.warningthresholdms",
    "globalOutstandingLimit",
    "initLimit",
    "jaasLoginRenew",
    "jute.maxbuffer",
    "leaderServes",
    "maxClientCnxns",
    "maxCnxns",
    "maxSessionTimeout",
    "minSessionTimeout",
    "peerType",
    "preAllocSize",
    "quorumListenOnAllIPs",
    "reconfigEnabled",
    "requireClientAuthScheme",
    "secureClientPort",
    "serverCnxnFactory",
    "skipACL",
    "snapCount",
    "sslQuorum",
    "standaloneEnabled",
    "syncEnabled",
    "syncLimit",
    "tickTime",
];

/// More such keys, each after `ssl.` and after `ssl.quorum.`.
pub(super) const TLS_KEYS: &[&str] = &[
    "authProvider",
    "ciphersuites",
    "clientAuth",
    "context.supplier.class",
    "crl",
    "enabledProtocols",
    "handshakeDetectionTimeoutMillis",
    "hostnameVerification",
    "keyStore.location",
    "keyStore.password",
    "keyStore.type",
    "ocsp",
    "trustStore.location",
    "trustStore.password",
    "trustStore.type",
];

/// The variables whose key has other letters, without `ZOO_` or `ZOOKEEPER_`.
pub(super) const IRREGULAR: Pairs = &[
    ("ADMINSERVER_ENABLED", "admin.enableServer"),
    ("ADMIN_SERVER_PORT_NUMBER", "admin.serverPort"),
    ("AUTOPURGE_INTERVAL", "autopurge.purgeInterval"),
    ("AUTOPURGE_RETAIN_COUNT", "autopurge.snapRetainCount"),
    ("ENABLE_ADMIN_SERVER", "admin.enableServer"),
    ("FIPS_MODE", "fips-mode"),
    ("LISTEN_ALLIPS_ENABLED", "quorumListenOnAllIPs"),
    ("PORT_NUMBER", "clientPort"),
    ("SSL_OCPS", "ssl.ocsp"),
    ("SSL_QUORUM_OCPS", "ssl.quorum.ocsp"),
];

/// A feature of Bitnami's image, whose settings apply only while its variable is on.
pub(super) struct Feature {
    pub switch: &'static str,
    /// Keys and values.
    pub settings: Pairs,
    /// Variables and the keys that they set, which override `settings`.
    pub options: Pairs,
    pub logins: Option<Logins>,
}

impl Feature {
    /// The variable that sets this key.
    pub(super) fn option_for(&self, key: &str) -> Option<&'static str> {
        let (name, _) = self.options.iter().find(|(_, of)| *of == key)?;
        Some(name)
    }
}

/// The two JAAS sections of a feature.
pub(super) struct Logins {
    pub server: JaasSection,
    pub client: JaasSection,
    pub is_client_optional: bool,
}

/// The name of a section, and the variables with its users and passwords.
pub(super) struct JaasSection {
    pub name: &'static str,
    pub user: &'static str,
    pub password: &'static str,
}

pub(super) const FEATURES: &[Feature] = &[
    Feature {
        switch: "ZOO_ENABLE_PROMETHEUS_METRICS",
        settings: &[
            (
                "metricsProvider.className",
                "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
            ),
            ("metricsProvider.httpPort", "7000"),
        ],
        options: &[(
            "ZOO_PROMETHEUS_METRICS_PORT_NUMBER",
            "metricsProvider.httpPort",
        )],
        logins: None,
    },
    Feature {
        switch: "ZOO_TLS_CLIENT_ENABLE",
        settings: &[("secureClientPort", "3181"), ("ssl.clientAuth", "need")],
        options: &[
            ("ZOO_TLS_PORT_NUMBER", "secureClientPort"),
            ("ZOO_TLS_CLIENT_AUTH", "ssl.clientAuth"),
            ("ZOO_TLS_CLIENT_KEYSTORE_FILE", "ssl.keyStore.location"),
            ("ZOO_TLS_CLIENT_KEYSTORE_TYPE", "ssl.keyStore.type"),
            ("ZOO_TLS_CLIENT_KEYSTORE_PASSWORD", "ssl.keyStore.password"),
            ("ZOO_TLS_CLIENT_TRUSTSTORE_FILE", "ssl.trustStore.location"),
            ("ZOO_TLS_CLIENT_TRUSTSTORE_TYPE", "ssl.trustStore.type"),
            (
                "ZOO_TLS_CLIENT_TRUSTSTORE_PASSWORD",
                "ssl.trustStore.password",
            ),
        ],
        logins: None,
    },
    Feature {
        switch: "ZOO_TLS_QUORUM_ENABLE",
        settings: &[("sslQuorum", "true"), ("ssl.quorum.clientAuth", "need")],
        options: &[
            ("ZOO_TLS_QUORUM_CLIENT_AUTH", "ssl.quorum.clientAuth"),
            (
                "ZOO_TLS_QUORUM_KEYSTORE_FILE",
                "ssl.quorum.keyStore.location",
            ),
            ("ZOO_TLS_QUORUM_KEYSTORE_TYPE", "ssl.quorum.keyStore.type"),
            (
                "ZOO_TLS_QUORUM_KEYSTORE_PASSWORD",
                "ssl.quorum.keyStore.password",
            ),
            (
                "ZOO_TLS_QUORUM_TRUSTSTORE_FILE",
                "ssl.quorum.trustStore.location",
            ),
            (
                "ZOO_TLS_QUORUM_TRUSTSTORE_TYPE",
                "ssl.quorum.trustStore.type",
            ),
            (
                "ZOO_TLS_QUORUM_TRUSTSTORE_PASSWORD",
                "ssl.quorum.trustStore.password",
            ),
        ],
        logins: None,
    },
    // This is stricter than Bitnami's image, which protects the znodes of the first start, and
    // admits anonymous clients.
    Feature {
        switch: "ZOO_ENABLE_AUTH",
        settings: &[
            // Any suffix will do, and this one leaves `authProvider.1` to the user.
            (
                "authProvider.ZOO_ENABLE_AUTH",
                "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            ),
            ("sessionRequireClientSASLAuth", "true"),
        ],
        options: &[],
        logins: Some(Logins {
            server: JaasSection {
                name: "Server",
                user: "ZOO_SERVER_USERS",
                password: "ZOO_SERVER_PASSWORDS",
            },
            client: JaasSection {
                name: "Client",
                user: "ZOO_CLIENT_USER",
                password: "ZOO_CLIENT_PASSWORD",
            },
            is_client_optional: true,
        }),
    },
    Feature {
        switch: "ZOO_ENABLE_QUORUM_AUTH",
        settings: &[
            ("quorum.auth.enableSasl", "true"),
            ("quorum.auth.learnerRequireSasl", "true"),
            ("quorum.auth.serverRequireSasl", "true"),
        ],
        options: &[],
        logins: Some(Logins {
            server: JaasSection {
                name: "QuorumServer",
                user: "ZOO_QUORUM_SERVER_USERS",
                password: "ZOO_QUORUM_SERVER_PASSWORDS",
            },
            client: JaasSection {
                name: "QuorumLearner",
                user: "ZOO_QUORUM_LEARNER_USER",
                password: "ZOO_QUORUM_LEARNER_PASSWORD",
            },
            is_client_optional: false,
        }),
    },
];

/// Confluent's lists, and the keys that number their items.
pub(super) const NUMBERED: Pairs = &[
    ("ZOOKEEPER_SERVERS", "server"),
    ("ZOOKEEPER_GROUPS", "group"),
    ("ZOOKEEPER_WEIGHTS", "weight"),
];

pub(crate) const ID_VARIABLES: [&str; 3] = ["ZOO_MY_ID", "ZOO_SERVER_ID", "ZOOKEEPER_SERVER_ID"];
pub(super) const LOG_LEVEL_VARIABLES: [&str; 3] = [
    "ZOO_LOG_LEVEL",
    "ZOOKEEPER_LOG4J_ROOT_LOGLEVEL",
    "ZOO_LOG4J_PROP",
];
/// The remaining variables that are known, but set no key of their own.
pub(super) const OTHER_VARIABLES: [&str; 5] = [
    "KAFKA_OPTS",
    "ZOOKEEPER_SASL_ENABLED",
    "ZOO_HC_TIMEOUT",
    "ZOO_PORT",
    "ZOO_SERVERS",
];

/// An unknown variable with one of these in its name stops the start.
pub(super) const SECURITY_WORDS: [&str; 6] = ["AUTH", "SASL", "SSL", "TLS", "ACL", "PASSWORD"];

pub(super) const WHITELIST_OF_3_4: &str =
    "conf,cons,crst,dump,envi,gtmk,isro,mntr,ruok,srst,srvr,stat,stmk,wchs";
