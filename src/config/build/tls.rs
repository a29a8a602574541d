//! Client and quorum TLS settings. The two sets have the same keys under different prefixes, and share no values.
//!
//! Corresponds to the settings handling in Java's `X509Util`, `SSLContextAndOptions` and `KeyStoreFileType`.

use std::path::Path;

use super::auth::X509_CLASS;
use super::{COUNT, INT, MILLISECONDS};
use crate::diagnostics::{ConfigError, Level, Notice, Origin};
use crate::settings::{Diagnostics, Reader};
use crate::{
    CIPHER_SUITES, ClientAuth, ClientTls, QuorumTls, Secret, StoreFormat, Tls, TlsProtocols,
    TlsStore, values,
};

const DETECTION_MS: i64 = 5000;

/// The names and defaults of one set of keys.
struct Names {
    key_store: &'static str,
    trust_store: &'static str,
    client_key_store: Option<&'static str>,
    server_trust_store: Option<&'static str>,
    prefix: &'static str,
    /// The default of `clientHostnameVerification`.
    verifies_clients: bool,
    /// The default of `allowReverseDnsLookup`, as in ZooKeeper 3.9.
    reverse_lookup_by_default: bool,
    /// Whether this server also opens connections, in which case a trust store is always required.
    dials: bool,
    /// Overrides `clientAuth`.
    client_auth: Option<ClientAuth>,
}

const CLIENT: Names = Names {
    key_store: "ssl.keyStore",
    trust_store: "ssl.trustStore",
    client_key_store: Some("ssl.client.keyStore"),
    server_trust_store: Some("ssl.server.trustStore"),
    prefix: "ssl",
    verifies_clients: false,
    reverse_lookup_by_default: false,
    dials: false,
    client_auth: None,
};
const QUORUM: Names = Names {
    key_store: "ssl.quorum.keyStore",
    trust_store: "ssl.quorum.trustStore",
    client_key_store: Some("ssl.quorum.client.keyStore"),
    server_trust_store: Some("ssl.quorum.server.trustStore"),
    prefix: "ssl.quorum",
    verifies_clients: true,
    reverse_lookup_by_default: true,
    dials: true,
    client_auth: None,
};

/// `None` if no port uses TLS. `may_get_port`: a reconfiguration may add one.
pub(super) fn client(
    has_secure_port: bool,
    may_get_port: bool,
    r: &mut Reader<'_>,
) -> Option<ClientTls> {
    let unified = is_unified("client.portUnification", &CLIENT, r);
    let handshakes_max = r.int("netty.server.outstandingHandshake.limit", -1, INT, COUNT);
    let early_drop = r.boolean("netty.server.earlyDropSecureConnectionHandshakes", false);
    let reload = r.boolean("client.certReload", false);
    let user = match (has_secure_port, unified) {
        (true, _) => Some("secureClientPort"),
        (_, true) => Some("client.portUnification"),
        _ => None,
    };
    let is_spare = user.is_none() && may_get_port && r.nonempty("ssl.keyStore.location").is_some();
    let user = user.or(is_spare.then_some("ssl.keyStore.location"));
    let errors_before = r.diagnostics.errors.len();
    check_provider(user.is_some(), r);
    let mut tls = set(&CLIENT, user, reload, r);
    if is_spare {
        for error in r.diagnostics.errors.split_off(errors_before) {
            tls = None;
            let text = format!("a reconfiguration cannot open a secure port here: {error}");
            r.diagnostics.general(Level::Warn, text);
        }
    }
    Some(ClientTls {
        tls: tls?,
        is_spare,
        unified,
        handshakes_max: u32::try_from(handshakes_max).ok().filter(|max| *max > 0),
        early_drop,
    })
}

/// Without a key store, Java still starts and accepts only plaintext.
fn is_unified(key: &str, names: &Names, r: &mut Reader<'_>) -> bool {
    let is_wanted = r.boolean(key, false);
    let store = format!("{}.location", names.key_store);
    let has_store = r.settings.get(&store).is_some();
    if is_wanted
        && !has_store
        && let Some(setting) = r.setting(key)
    {
        let text = format!("{key}: only plaintext is accepted, because {store} is not set");
        let notice = Notice::at(Level::Warn, &setting.origin, text);
        r.diagnostics.notices.push(notice);
    }
    is_wanted && has_store
}

/// `None` if quorum connections are plaintext only.
pub(super) fn quorum(is_member: bool, r: &mut Reader<'_>) -> Option<QuorumTls> {
    let dials = r.boolean("sslQuorum", false);
    let unified = is_unified("portUnification", &QUORUM, r);
    let reload = r.boolean("sslQuorumReloadCertFiles", false);
    let user = match (dials, unified) {
        _ if !is_member => None,
        (true, _) => Some("sslQuorum"),
        (_, true) => Some("portUnification"),
        _ => None,
    };
    let tls = set(&QUORUM, user, reload, r);
    if let Some(setting) = r
        .setting("fips-mode")
        .filter(|setting| setting.value.eq_ignore_ascii_case("true"))
    {
        let text = "fips-mode: interpreted as in ZooKeeper; this server's cryptography is not FIPS 140 validated";
        let notice = Notice::at(Level::Info, &setting.origin, text);
        r.diagnostics.notices.push(notice);
    }
    Some(QuorumTls {
        tls: tls?,
        dials,
        unified,
    })
}

/// The AdminServer uses the quorum stores, but has its own rules. `user` is the key that enables TLS.
pub(super) fn admin(user: &str, needs_certificates: bool, r: &mut Reader<'_>) -> Option<Tls> {
    let names = Names {
        client_key_store: None,
        server_trust_store: None,
        verifies_clients: false,
        dials: false,
        client_auth: Some(if needs_certificates {
            ClientAuth::Need
        } else {
            ClientAuth::None
        }),
        ..QUORUM
    };
    let reload = r.boolean("sslQuorumReloadCertFiles", false);
    let tls = set(&names, Some(user), reload, r)?;
    Some(Tls {
        verify_server_host: false,
        verify_client_host: false,
        resumes: true,
        ..tls
    })
}

/// The settings that decide whether a certificate identifies an AdminServer user. Permissions come from ACLs, so the
/// certificate must also be trusted as a client's. Falls back to the AdminServer's trust store if no client trust store
/// is set.
pub(super) fn admin_users(admin: &Tls, r: &mut Reader<'_>) -> Option<Tls> {
    // `client` has already reported any errors in these keys.
    let mut reported = Diagnostics::default();
    let r = &mut Reader::new(r.settings, &mut reported);
    let mut stores = CLIENT
        .server_trust_store
        .into_iter()
        .chain([CLIENT.trust_store]);
    let Some(key) = stores.find(|key| r.nonempty(&format!("{key}.location")).is_some()) else {
        return Some(admin.clone());
    };
    let crl_by_default = r.boolean("com.sun.net.ssl.checkRevocation", false);
    Some(Tls {
        trust_store: Some(store(key, true, r)?),
        crl: r.boolean("ssl.crl", crl_by_default),
        reload: r.boolean("client.certReload", false),
        ..admin.clone()
    })
}

/// The Prometheus port has its own stores and fewer keys. `user` is the key that enables TLS.
pub(super) fn metrics(user: Option<&str>, r: &mut Reader<'_>) -> Option<Tls> {
    const KEYS: &str = "metricsProvider.ssl.keyStore";
    const TRUST: &str = "metricsProvider.ssl.trustStore";
    const NEED: &str = "metricsProvider.ssl.need.client.auth";
    const WANT: &str = "metricsProvider.ssl.want.client.auth";
    const ENABLED: &str = "metricsProvider.ssl.enabledProtocols";
    let is_used = user.is_some();
    let [key_store, trust_store] = [KEYS, TRUST].map(|key| store_with(key, None, is_used, r));
    let protocols = protocols(ENABLED, ENABLED, is_used, r);
    let cipher_suites = cipher_suites("metricsProvider.ssl.ciphersuites", protocols, is_used, r);
    let [needs, wants] = [NEED, WANT].map(|key| {
        let Some(setting) = r.setting(key) else {
            return true;
        };
        let is = |word| setting.value.eq_ignore_ascii_case(word);
        if is_used && !is("true") && !is("false") {
            let text = format!(
                "{key}: '{}' counts as false. Choose true or false",
                setting.value
            );
            r.diagnostics.warn(&setting.origin, text);
        }
        is("true")
    });
    let user = user?;
    let origin = &r.setting(user)?.origin;
    if r.nonempty(&format!("{KEYS}.location")).is_none() {
        let message = format!("{KEYS}.location is not set");
        r.diagnostics.error(origin, user, message);
    }
    if needs && r.nonempty(&format!("{TRUST}.location")).is_none() {
        let message = format!(
            "{TRUST}.location is not set; set it, or {NEED}=false for clients without certificates"
        );
        r.diagnostics.error(origin, user, message);
    }
    let client_auth = match (needs, wants && trust_store.is_some()) {
        (true, _) => ClientAuth::Need,
        (_, true) => ClientAuth::Want,
        _ => ClientAuth::None,
    };
    Some(Tls {
        key_store: key_store?,
        trust_store,
        client_key_store: None,
        server_trust_store: None,
        protocols,
        cipher_suites,
        client_auth,
        verify_server_host: false,
        verify_client_host: false,
        reverse_lookup: false,
        crl: false,
        detection_ms: DETECTION_MS as u32,
        resumes: true,
        reload: true,
    })
}

/// Reads one set of TLS keys, even if the set is unused. `user` is the key that requires the set.
fn set(names: &Names, user: Option<&str>, reload: bool, r: &mut Reader<'_>) -> Option<Tls> {
    let before = r.diagnostics.errors.len();
    let is_used = user.is_some();
    let key_store = store(names.key_store, is_used, r);
    let trust_store = store(names.trust_store, is_used, r);
    let [client_key_store, server_trust_store] =
        [names.client_key_store, names.server_trust_store].map(|key| store(key?, is_used, r));
    // An invalid location has already been reported, so it counts as set.
    let is_set = |store: &str| r.settings.get(&format!("{store}.location")).is_some();
    let (has_key_store, has_trust_store) = (is_set(names.key_store), is_set(names.trust_store));
    let [
        protocol,
        enabled,
        suites,
        auth,
        detection,
        server,
        client,
        lookup,
        crl,
        ocsp,
        supplier,
    ] = [
        "protocol",
        "enabledProtocols",
        "ciphersuites",
        "clientAuth",
        "handshakeDetectionTimeoutMillis",
        "hostnameVerification",
        "clientHostnameVerification",
        "allowReverseDnsLookup",
        "crl",
        "ocsp",
        "context.supplier.class",
    ]
    .map(|key| format!("{}.{key}", names.prefix));
    let protocols = protocols(&protocol, &enabled, is_used, r);
    let cipher_suites = cipher_suites(&suites, protocols, is_used, r);
    let configured = client_auth(&auth, is_used, r);
    let client_auth = names.client_auth.unwrap_or(configured);
    let mut detection_ms = r.int(&detection, DETECTION_MS, INT, MILLISECONDS);
    if detection_ms < 1
        && is_used
        && let Some(setting) = r.setting(&detection)
    {
        let text = format!("{detection}: {detection_ms} is not allowed; {DETECTION_MS} is used");
        r.diagnostics.warn(&setting.origin, text);
        detection_ms = DETECTION_MS;
    }
    let verify_server_host = r.boolean(&server, true);
    let verify_client_host = r.boolean(&client, names.verifies_clients) && verify_server_host;
    let reverse_lookup = r.boolean(&lookup, names.reverse_lookup_by_default);
    let crl_by_default = r.boolean("com.sun.net.ssl.checkRevocation", false);
    let crl = r.boolean(&crl, crl_by_default);
    if r.boolean(&ocsp, false)
        && is_used
        && let Some(setting) = r.setting(&ocsp)
    {
        if crl {
            let text = format!(
                "{ocsp} has no effect: revocation is checked against the CRL that the certificate names"
            );
            r.diagnostics.warn(&setting.origin, text);
        } else {
            let message = format!(
                "OCSP is not available in this server, and revoked certificates would be accepted; use {}.crl=true, \
                 which checks the CRLs that certificates name",
                names.prefix
            );
            r.diagnostics.error(&setting.origin, &ocsp, message);
        }
    }
    if let Some(setting) = r.setting(&supplier).filter(|_| is_used) {
        let message = "this server cannot load Java classes, and ignoring this one could change which certificates are \
                       trusted; remove the setting";
        r.diagnostics.error(&setting.origin, &supplier, message);
    }
    let user = user?;
    let origin = r.settings.get(user).map(|setting| setting.origin.clone());
    let mut missing = |message: String| match &origin {
        Some(origin) => r.diagnostics.error(origin, user, message),
        None => r.diagnostics.errors.push(ConfigError::general(message)),
    };
    if key_store.is_none() && !has_key_store {
        missing(format!(
            "Keystore is required for SSL server: {}.location is not set",
            names.key_store
        ));
    }
    let needs_trust =
        (client_auth != ClientAuth::None && server_trust_store.is_none()) || names.dials;
    if trust_store.is_none() && !has_trust_store && needs_trust {
        missing(format!(
            "{}.location is not set, so no certificate can be verified; set it{}",
            names.trust_store,
            if names.prefix == QUORUM.prefix {
                String::new()
            } else {
                format!(
                    ", or {}.clientAuth=none for clients without certificates",
                    names.prefix
                )
            }
        ));
    }
    if r.diagnostics.errors.len() > before {
        return None;
    }
    Some(Tls {
        key_store: key_store?,
        trust_store,
        client_key_store,
        server_trust_store,
        protocols,
        cipher_suites,
        client_auth,
        verify_server_host,
        verify_client_host,
        reverse_lookup,
        crl,
        detection_ms: detection_ms as u32,
        resumes: names.prefix == CLIENT.prefix,
        reload,
    })
}

fn store(key: &'static str, is_used: bool, r: &mut Reader<'_>) -> Option<TlsStore> {
    let password_path = r.nonempty(&format!("{key}.passwordPath"));
    store_with(key, password_path, is_used, r)
}

fn store_with(
    key: &'static str,
    password_path: Option<String>,
    is_used: bool,
    r: &mut Reader<'_>,
) -> Option<TlsStore> {
    let location = r
        .setting(&format!("{key}.location"))
        .filter(|setting| !setting.value.is_empty());
    let password = r.text(&format!("{key}.password")).unwrap_or_default();
    let kind = r
        .setting(&format!("{key}.type"))
        .filter(|setting| !setting.value.is_empty());
    let location = location.filter(|_| is_used)?;
    let path = Path::new(&location.value);
    let (name, origin): (&str, &Origin) = match kind {
        Some(kind) => (&kind.value, &kind.origin),
        None => {
            let extension = path.extension().and_then(|e| e.to_str());
            let name = match extension.unwrap_or_default() {
                "jks" => "JKS",
                "pem" => "PEM",
                "p12" => "PKCS12",
                "bcfks" => "BCFKS",
                _ => {
                    let message = format!(
                        "Unable to auto-detect store file type from file name: {}. It has to end in .jks, .p12 \
                         or .pem, or {key}.type has to say JKS, PKCS12 or PEM",
                        location.value
                    );
                    let key = format!("{key}.location");
                    r.diagnostics.error(&location.origin, &key, message);
                    return None;
                }
            };
            (name, &location.origin)
        }
    };
    let format = match name.to_uppercase().as_str() {
        "JKS" => StoreFormat::Jks,
        "PKCS12" => StoreFormat::Pkcs12,
        "PEM" => StoreFormat::Pem,
        other => {
            let message = match other {
                "BCFKS" => "BCFKS stores cannot be read; convert it with keytool -importkeystore \
                            -srcstoretype BCFKS -deststoretype PKCS12"
                    .to_owned(),
                _ => format!("'{name}' is not known: choose JKS, PKCS12 or PEM"),
            };
            let key = format!("{key}.type");
            r.diagnostics.error(origin, &key, message);
            return None;
        }
    };
    Some(TlsStore {
        key_path: None,
        key,
        path: path.to_owned(),
        password: Secret::new(password),
        password_path: password_path.map(Into::into),
        format,
    })
}

/// `enabledProtocols` lists the protocol versions. If that key is unset, `protocol` gives the highest version.
fn protocols(protocol: &str, enabled: &str, is_used: bool, r: &mut Reader<'_>) -> TlsProtocols {
    let mut protocols = TlsProtocols {
        v1_2: false,
        v1_3: false,
    };
    let newest = r.setting(protocol);
    let listed = r.setting(enabled).or(newest);
    let key = if r.settings.get(enabled).is_some() {
        enabled
    } else {
        protocol
    };
    let mut broken = Vec::new();
    let mut names = listed.map_or_else(Vec::new, |setting| values::list(&setting.value));
    if r.settings.get(enabled).is_none() {
        // TLSv1.3 also enables 1.2, as Java's context of that name does.
        if names.contains(&"TLSv1.3") {
            names.push("TLSv1.2");
        }
        if names.contains(&"TLS") {
            names = vec!["TLSv1.3", "TLSv1.2"];
        }
    }
    for name in &names {
        match *name {
            "TLSv1.2" => protocols.v1_2 = true,
            "TLSv1.3" => protocols.v1_3 = true,
            "TLSv1" | "TLSv1.1" | "SSLv3" | "SSLv2Hello" | "SSLv2" => broken.push(*name),
            other => {
                if let Some(setting) = listed.filter(|_| is_used) {
                    let message = format!("'{other}' is not known: choose from TLSv1.3, TLSv1.2");
                    r.diagnostics.error(&setting.origin, key, message);
                }
            }
        }
    }
    if let Some(setting) = listed.filter(|_| is_used && !broken.is_empty()) {
        let text = format!(
            "{key}: insecure and ignored: {}. Peers that support neither TLSv1.3 nor TLSv1.2 cannot connect",
            broken.join(", ")
        );
        r.diagnostics.warn(&setting.origin, text);
    }
    if !protocols.v1_2 && !protocols.v1_3 {
        protocols = TlsProtocols {
            v1_2: true,
            v1_3: true,
        };
    }
    protocols
}

fn cipher_suites(
    key: &str,
    protocols: TlsProtocols,
    is_used: bool,
    r: &mut Reader<'_>,
) -> Vec<String> {
    let Some(setting) = r.setting(key).filter(|_| is_used) else {
        return Vec::new();
    };
    let listed = values::list(&setting.value);
    let (known, unknown): (Vec<&str>, Vec<&str>) = listed
        .iter()
        .partition(|name| CIPHER_SUITES.contains(*name));
    let is_of_1_3 = |name: &&str| !name.contains("_WITH_");
    let usable = known.iter().any(|name| {
        if is_of_1_3(name) {
            protocols.v1_3
        } else {
            protocols.v1_2
        }
    });
    let all = CIPHER_SUITES.join(", ");
    if !usable {
        let text = format!(
            "{key}: none of these can be used with the enabled protocols. Peers that support none of {all} cannot \
             connect"
        );
        r.diagnostics.warn(&setting.origin, text);
        return Vec::new();
    }
    if !unknown.is_empty() {
        let text = format!(
            "{key}: not available and left out: {}. Choose from {all}",
            unknown.join(", ")
        );
        r.diagnostics.warn(&setting.origin, text);
    }
    known.into_iter().map(str::to_owned).collect()
}

fn client_auth(key: &str, is_used: bool, r: &mut Reader<'_>) -> ClientAuth {
    let Some(setting) = r.setting(key) else {
        return ClientAuth::Need;
    };
    match setting.value.to_uppercase().as_str() {
        "" | "NEED" => ClientAuth::Need,
        "WANT" => ClientAuth::Want,
        "NONE" => ClientAuth::None,
        _ => {
            if is_used {
                let message = format!(
                    "'{}' is not known: choose none, want or need",
                    setting.value
                );
                r.diagnostics.error(&setting.origin, key, message);
            }
            ClientAuth::Need
        }
    }
}

/// Checks the class that authenticates clients: only the standard one is supported.
fn check_provider(is_used: bool, r: &mut Reader<'_>) {
    let Some(setting) = r.setting("ssl.authProvider") else {
        return;
    };
    let scheme = setting.value.as_str();
    let class = r
        .family("authProvider.")
        .find(|(suffix, _)| *suffix == scheme)
        .map(|(_, provider)| provider.value.as_str());
    let is_known = match class {
        None => scheme == "x509",
        Some(class) => class == X509_CLASS,
    };
    if is_used && !is_known {
        let message = format!(
            "No auth provider configured for the SSL authentication scheme '{scheme}'. Only x509 is available"
        );
        r.diagnostics
            .error(&setting.origin, "ssl.authProvider", message);
    }
}
