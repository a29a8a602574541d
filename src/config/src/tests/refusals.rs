//! Settings that are refused because ignoring them would be unsafe, and settings that only give a
//! warning.

use super::*;

#[test]
fn enforcing_an_unavailable_scheme_is_rejected() {
    let cases = [
        (
            "enforce.auth.enabled=true\nenforce.auth.schemes=sasl",
            "./zoo.cfg:4: enforce.auth.schemes: Authentication scheme sasl is not available.",
        ),
        (
            "authProvider.1=com.example.SASLAuthenticationProvider\nsessionRequireClientSASLAuth=true",
            "./zoo.cfg:4: sessionRequireClientSASLAuth: Authentication scheme sasl is not available.",
        ),
    ];
    for (text, expected) in cases {
        let all = errors(text);
        assert!(
            all.iter().any(|error| error.starts_with(expected)),
            "{text}: {all:?}"
        );
    }
    for text in [
        "sslQuorum=false",
        "audit.enable=true",
        "quorum.auth.enableSasl=false",
        "secureClientPort=0",
    ] {
        assert!(try_read(&format!("{BASE}{text}"), "").is_ok(), "{text}");
    }
}

/// The file may come from a Java server that has these classes, so this server must still start.
#[test]
fn custom_java_classes_only_cause_a_warning() {
    for key in [
        "authProvider.1",
        "serverCnxnFactory",
        "watchManagerName",
        "audit.impl.class",
        "metricsProvider.className",
    ] {
        let told = only_warning(&format!("{key}=com.example.Mine"));
        let expected = format!("./zoo.cfg:3: {key} has no effect: the class ");
        assert!(told.starts_with(&expected), "{told}");
        assert!(told.contains("com.example.Mine"), "{told}");
    }
    let (config, _) = read("authProvider.1=com.example.Mine");
    assert!(config.auth.provider_classes.is_empty());
}

#[test]
fn invalid_unused_values_do_not_prevent_startup() {
    for text in [
        "initLimit=-1\nsyncLimit=-1",
        "metricsProvider.httpPort=\nmetricsProvider.httpsPort=none",
    ] {
        assert!(try_read(&format!("{BASE}{text}"), "").is_ok(), "{text}");
    }
}

#[test]
fn a_server_without_a_port_for_clients_starts() {
    let loaded = try_read("dataDir=/d", "").unwrap();
    assert!(loaded.0.client_listeners().is_empty());
    let told = warnings(&loaded);
    assert!(told[0].contains("no client can connect"), "{told:?}");
}

#[test]
fn port_0_means_any_free_port() {
    let (config, _) =
        try_read("dataDir=/d\nclientPort=0\nclientPortAddress=127.0.0.1", "").unwrap();
    assert_eq!(
        config.client_address,
        Some(ListenAddress::new(Some("127.0.0.1"), 0))
    );
}

#[test]
fn one_warning_per_unsupported_feature() {
    let loaded = read("preAllocSize=5\nsnapshot.compression.method=gz");
    let all = warnings(&loaded);
    assert_eq!(all.len(), 1, "{all:?}");
    assert!(
        all[0].starts_with(
            "./zoo.cfg:3: preAllocSize, snapshot.compression.method (./zoo.cfg:4) have no effect: "
        ),
        "{all:?}"
    );
    assert!(only_warning("preAllocSize=1000").contains(": preAllocSize has no effect"));
}

#[test]
fn default_admin_address_causes_a_notice() {
    let told = |text: &str| {
        let findings = read(text).1.into_iter();
        findings.filter(|n| n.text.contains("AdminServer")).count()
    };
    assert_eq!(told(""), 1);
    assert_eq!(told("admin.enableServer=true"), 1);
    assert_eq!(told("admin.serverAddress=0.0.0.0"), 0);
    assert_eq!(told("admin.enableServer=false"), 0);
}

#[test]
fn a_digest_may_be_named_without_its_hyphen() {
    let (config, _) = read("DigestAuthenticationProvider.digestAlg=SHA256");
    assert_eq!(config.auth.digest_algorithm, "SHA256");
}
