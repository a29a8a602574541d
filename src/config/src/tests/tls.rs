//! TLS settings: their values, and which are refused.

use super::*;
use crate::{ClientAuth, StoreFormat, TlsProtocols};

const STORES: &str = "ssl.keyStore.location=/s/key.jks\nssl.trustStore.location=/s/trust.p12\n";
const MEMBERS: &str = "initLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";

fn client(text: &str) -> crate::ClientTls {
    let (config, _) = read(&format!("{STORES}secureClientPort=2281\n{text}"));
    config.client_tls.expect("there is a secure port")
}

fn refused(text: &str) -> String {
    errors(&format!("{STORES}secureClientPort=2281\n{text}")).join("; ")
}

#[test]
fn client_port_0_opens_no_plaintext_port_beside_a_secure_port() {
    let text = format!("dataDir=/d\nclientPort=0\nsecureClientPort=2281\n{STORES}");
    assert_eq!(try_read(&text, "").unwrap().0.client_address, None);
}

#[test]
fn a_secure_port_has_the_defaults_of_java() {
    let all = client("ssl.keyStore.password=hush");
    let tls = &all.tls;
    assert_eq!(tls.key_store.format, StoreFormat::Jks);
    assert_eq!(tls.key_store.password.reveal(), "hush");
    let trust = tls.trust_store.as_ref().expect("it is set");
    assert_eq!(trust.format, StoreFormat::Pkcs12);
    assert_eq!(tls.client_auth, ClientAuth::Need);
    let both = TlsProtocols {
        v1_2: true,
        v1_3: true,
    };
    assert_eq!(tls.protocols, both);
    assert!(tls.cipher_suites.is_empty());
    assert!(!tls.verify_client_host && !tls.crl && !tls.reload && !all.unified);
    assert_eq!(tls.detection_timeout, millis(5000));
    assert!(!format!("{all:?}").contains("hush"), "{all:?}");
    let (config, _) = read("ssl.keyStore.location=/s/key.jks");
    assert!(config.client_tls.is_none(), "no port uses it");
}

#[test]
fn protocols_are_listed_or_follow_from_the_newest() {
    let only = |text: &str| {
        let protocols = client(text).tls.protocols;
        (protocols.v1_2, protocols.v1_3)
    };
    assert_eq!(only("ssl.enabledProtocols=TLSv1.3"), (false, true));
    assert_eq!(only("ssl.enabledProtocols=TLSv1.2,TLSv1.3"), (true, true));
    assert_eq!(only("ssl.protocol=TLSv1.3"), (true, true));
    assert_eq!(only("ssl.protocol=TLSv1.2"), (true, false));
    // Current Java clients can connect with all of these.
    assert_eq!(only("ssl.enabledProtocols=TLSv1.2,TLSv1.1"), (true, false));
    assert_eq!(only("ssl.protocol=TLSv1"), (true, true));
    let told = only_warning(&format!(
        "{STORES}secureClientPort=2281\nssl.enabledProtocols=TLSv1.2,TLSv1.1"
    ));
    assert!(
        told.contains(":6: ssl.enabledProtocols: insecure and ignored: TLSv1.1. Peers that"),
        "{told}"
    );
    let told = refused("ssl.enabledProtocols=TLSv1.2,x");
    assert!(
        told.contains("'x' is not known: choose from TLSv1.3, TLSv1.2"),
        "{told}"
    );
}

#[test]
fn unsupported_cipher_suites_are_skipped() {
    let text = "ssl.ciphersuites=TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    assert_eq!(
        client(text).tls.cipher_suites,
        ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]
    );
    let warning = only_warning(&format!("{STORES}secureClientPort=2281\n{text}"));
    assert!(
        warning
            .contains("left out: TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256. Choose from TLS_AES_256"),
        "{warning}"
    );
    for text in [
        "ssl.ciphersuites=TLS_RSA_WITH_AES_128_CBC_SHA",
        "ssl.enabledProtocols=TLSv1.3\nssl.ciphersuites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    ] {
        assert!(client(text).tls.cipher_suites.is_empty());
        let told = only_warning(&format!("{STORES}secureClientPort=2281\n{text}"));
        assert!(
            told.contains("ssl.ciphersuites: none of these can be used"),
            "{told}"
        );
    }
}

#[test]
fn unsupported_settings_are_rejected_with_advice() {
    let cases = [
        (
            "ssl.clientAuth=maybe",
            "ssl.clientAuth: 'maybe' is not known: choose none, want or need",
        ),
        (
            "ssl.ocsp=true",
            "ssl.ocsp: OCSP is not available in this server, and revoked certificates would be accepted; use \
             ssl.crl=true",
        ),
        (
            "ssl.context.supplier.class=x.Y",
            "ssl.context.supplier.class: this server cannot load Java classes",
        ),
        (
            "ssl.trustStore.type=BCFKS",
            "ssl.trustStore.type: BCFKS stores cannot be read; convert it",
        ),
        (
            "ssl.trustStore.type=x",
            "ssl.trustStore.type: 'x' is not known: choose JKS, PKCS12 or PEM",
        ),
        (
            "ssl.authProvider=other",
            "No auth provider configured for the SSL authentication scheme 'other'.",
        ),
    ];
    for (text, expected) in cases {
        let told = refused(text);
        assert!(told.contains(expected), "{text}: {told}");
    }
    let told = errors("secureClientPort=2281").join("; ");
    assert!(
        told.contains("Keystore is required for SSL server: ssl.keyStore.location"),
        "{told}"
    );
    assert!(
        told.contains("ssl.trustStore.location is not set"),
        "{told}"
    );
    let told = errors(
        "secureClientPort=2281\nssl.keyStore.location=/s/key\nssl.trustStore.location=/t.pem",
    );
    assert!(
        told.join("; ")
            .contains("Unable to auto-detect store file type from file name: /s/key"),
        "{told:?}"
    );
}

#[test]
fn unused_unsupported_settings_are_accepted() {
    // No port uses these settings.
    for text in ["ssl.ocsp=true", "ssl.context.supplier.class=x.Y"] {
        assert_eq!(warnings(&read(text)), Vec::<String>::new(), "{text}");
    }
    let told = only_warning(&format!(
        "{STORES}secureClientPort=2281\nssl.crl=true\nssl.ocsp=true"
    ));
    assert!(told.contains(":7: ssl.ocsp has no effect"), "{told}");
}

#[test]
fn the_revocation_flag_of_the_jvm_is_the_default_of_crl() {
    for (line, checks) in [("", true), ("ssl.crl=false", false)] {
        let text = format!("{STORES}secureClientPort=2281\n{line}");
        let (config, _) = read_with(&text, "-Dcom.sun.net.ssl.checkRevocation=true");
        assert_eq!(config.client_tls.unwrap().tls.crl, checks, "{line}");
    }
}

#[test]
fn clients_without_certificates_need_no_trust_store() {
    let (config, _) =
        read("secureClientPort=2281\nssl.keyStore.location=/k.pem\nssl.clientAuth=none");
    let tls = config.client_tls.expect("there is a secure port").tls;
    assert!(tls.trust_store.is_none());
}

#[test]
fn the_scheme_x509_comes_with_tls() {
    let enforced = "enforce.auth.enabled=true\nenforce.auth.schemes=x509";
    assert!(
        try_read(
            &format!("{BASE}{STORES}secureClientPort=2281\n{enforced}"),
            ""
        )
        .is_ok()
    );
    let told = errors(enforced).join("; ");
    assert!(
        told.contains("Authentication scheme x509 is not available."),
        "{told}"
    );
}

#[test]
fn quorum_tls_has_separate_settings() {
    let quorum = "ssl.quorum.keyStore.location=/q.pem\nssl.quorum.trustStore.location=/t.pem\n";
    let member = |text: &str| {
        let text = format!("{BASE}{MEMBERS}{quorum}{text}");
        let sources = Sources {
            my_id: file("myid", "1"),
            ..sources(&text)
        };
        Config::from_sources(&sources, &SystemProperties::default()).map(|(config, _)| config)
    };
    let tls = member("sslQuorum=true").expect("it is complete").quorum_tls;
    let tls = tls.expect("it is on");
    assert!(tls.dials && !tls.unified);
    let tls = tls.tls;
    assert!(tls.verify_server_host && tls.verify_client_host && tls.reverse_lookup);
    let tls = member("sslQuorum=true\nssl.quorum.hostnameVerification=false")
        .expect("it is complete")
        .quorum_tls;
    let tls = tls.expect("it is on").tls;
    assert!(!tls.verify_server_host && !tls.verify_client_host);
    let tls = member("portUnification=true")
        .expect("it is complete")
        .quorum_tls;
    assert!(tls.is_some_and(|tls| !tls.dials && tls.unified));
    // A standalone server ignores the setting.
    assert!(try_read(&format!("{BASE}sslQuorum=true"), "").is_ok());
}

#[test]
fn unified_port_without_key_store_is_plaintext_only() {
    let told = only_warning("client.portUnification=true");
    assert!(
        told.ends_with("only plaintext is accepted, because ssl.keyStore.location is not set"),
        "{told}"
    );
    let (config, _) = read("client.portUnification=true");
    assert!(config.client_tls.is_none());
}

#[test]
fn https_admin_server_without_key_store_is_disabled() {
    let told = only_warning("admin.forceHttps=true\nadmin.serverAddress=127.0.0.1");
    assert!(
        told.starts_with("the AdminServer is not started: ./zoo.cfg:3: admin.forceHttps: Keystore"),
        "{told}"
    );
    let (config, _) = read("admin.forceHttps=true");
    assert!(!config.admin.enabled);
}

#[test]
fn the_trust_store_for_servers_is_enough_for_a_secure_port() {
    let (config, _) = read(
        "secureClientPort=2281\nssl.keyStore.location=/k.pem\nssl.client.keyStore.location=/c.pem\n\
         ssl.server.trustStore.location=/s.pem",
    );
    let tls = config.client_tls.expect("there is a secure port").tls;
    let keys: Vec<_> = tls.stores().map(|store| store.key).collect();
    assert_eq!(
        keys,
        [
            "ssl.keyStore",
            "ssl.client.keyStore",
            "ssl.server.trustStore"
        ]
    );
}

/// Expands space-separated, unprefixed Prometheus settings into zoo.cfg lines.
fn prometheus(settings: &str) -> String {
    let class = "className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let lines = settings.split_whitespace().chain([class]);
    lines
        .map(|line| format!("metricsProvider.{line}\n"))
        .collect()
}

#[test]
fn metrics_have_one_port() {
    let stores = "ssl.keyStore.location=/k.pem ssl.trustStore.location=/t.jks";
    // Expected: the port, whether HTTP and HTTPS are accepted, and the number of warnings.
    for (ports, expected) in [
        ("", (7000, true, false, 0)),
        ("httpPort=1 httpsPort=-1", (1, true, false, 0)),
        ("httpsPort=7000", (7000, false, true, 0)),
        ("httpPort=-1 httpsPort=2", (2, false, true, 0)),
        ("httpPort=1 httpsPort=2", (2, false, true, 1)),
        ("httpPort=2 httpsPort=2", (2, true, true, 0)),
    ] {
        let loaded = read(&prometheus(&format!("{ports} {stores}")));
        let it = &loaded.0.metrics;
        let warned = warnings(&loaded).len();
        let found = (
            it.address.port,
            it.accepts_plaintext,
            it.tls.is_some(),
            warned,
        );
        assert_eq!(found, expected, "{ports}");
    }
    assert!(only_error(&prometheus("httpPort=-1")).contains("Either httpPort or httpsPort"));
    assert!(read("metricsProvider.httpsPort=2").0.metrics.tls.is_none());
}

#[test]
fn metrics_ask_for_a_certificate_by_default() {
    let key = "ssl.keyStore.location=/k.pem";
    let trust = "ssl.trustStore.location=/t.jks";
    let no_need = "ssl.need.client.auth=false";
    let no_wish = "ssl.want.client.auth=false";
    let text = |settings: &[&str]| prometheus(&format!("httpsPort=2 {}", settings.join(" ")));
    let asked = |settings: &[&str]| read(&text(settings)).0.metrics.tls.unwrap().client_auth;
    assert_eq!(asked(&[key, trust]), ClientAuth::Need);
    assert_eq!(asked(&[key, trust, no_wish]), ClientAuth::Need);
    assert_eq!(asked(&[key, trust, no_need]), ClientAuth::Want);
    assert_eq!(asked(&[key, trust, no_need, no_wish]), ClientAuth::None);
    assert_eq!(asked(&[key, no_need]), ClientAuth::None);
    assert!(only_error(&text(&[key])).contains("trustStore.location is not set"));
    assert!(only_error(&text(&[trust])).contains("keyStore.location is not set"));
    let slip = text(&[key, "ssl.need.client.auth=yes"]);
    assert!(only_warning(&slip).contains("counts as false"));
}

/// Server 1 of two, with these ports in the `server.1` line.
fn member(ports: &str, text: &str) -> Sources {
    let mut sources = sources(&format!(
        "dataDir=/d\ninitLimit=5\nsyncLimit=2\nserver.1=a:1:2{ports}\nserver.2=b:1:2\n{text}"
    ));
    sources.my_id = file("/d/myid", "1");
    sources
}

fn load(sources: &Sources) -> Result<Config, String> {
    let loaded = Config::from_sources(sources, &SystemProperties::default());
    loaded.map(|loaded| loaded.0).map_err(|e| e.to_string())
}

#[test]
fn secure_port_can_be_set_in_the_server_line() {
    let with = |text| load(&member(";;a:7", &format!("{STORES}{text}")));
    for text in ["", "secureClientPort=7"] {
        let config = with(text).unwrap();
        assert_eq!(config.client_address, None);
        assert_eq!(config.secure_client_address.unwrap().to_string(), "a:7");
    }
    let told = with("secureClientPort=8").unwrap_err();
    assert!(told.contains("is different from secure client address"));
    let told = load(&member(";;7", "")).unwrap_err();
    assert!(told.contains("ssl.keyStore.location is not set"));
}

#[test]
fn a_member_keeps_its_stores_ready_for_a_reconfiguration() {
    let tls = |text: &str| load(&member(";6", text)).unwrap().client_tls;
    assert!(tls(STORES).is_none());
    assert!(
        tls(&format!("{STORES}reconfigEnabled=true"))
            .unwrap()
            .is_spare
    );
    assert!(tls("ssl.keyStore.location=/k.odd\nreconfigEnabled=true").is_none());
}

#[test]
fn a_zoo_cfg_that_could_not_be_replaced_opens_no_closed_port() {
    let mut sources = member(";6", &format!("{STORES}clientPort=6\nsecureClientPort=7"));
    sources.is_dynamic_in_data_dir = true;
    sources.dynamic = file("/d/members.dynamic.5", "server.1=a:1:2;;8\nserver.2=b:1:2");
    let config = load(&sources).unwrap();
    assert_eq!(config.client_address, None);
    assert_eq!(config.secure_client_address.unwrap().port, 8);
}
