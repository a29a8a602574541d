//! Client and quorum TLS settings. The two sets have the same keys under different prefixes, and
//! share no values.
//!
//! Corresponds to the settings handling in Java's `X509Util`, `SSLContextAndOptions` and
//! `KeyStoreFileType`.

use std::path::Path;

use base::time::millis;

use super::auth::X509_CLASS;
use crate::diagnostics::Diagnostics;
use crate::settings::{INT, MILLISECONDS, Reader};
use crate::{
    CIPHER_SUITES, ClientAuth, ClientTls, Impact, QuorumTls, Secret, StoreFormat, Tls,
    TlsProtocols, TlsStore, values,
};

const DETECTION_MS: i64 = 5000;

/// The names and defaults of one set of keys.
struct Names {
    key_store: &'static str,
    trust_store: &'static str,
    client_key_store: Option<&'static str>,
    server_trust_store: Option<&'static str>,
    prefix: &'static str,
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
    dials: false,
    client_auth: None,
};
const QUORUM: Names = Names {
    key_store: "ssl.quorum.keyStore",
    trust_store: "ssl.quorum.trustStore",
    client_key_store: Some("ssl.quorum.client.keyStore"),
    server_trust_store: Some("ssl.quorum.server.trustStore"),
    prefix: "ssl.quorum",
    dials: true,
    client_auth: None,
};

/// Reads the TLS settings for clients. `None` if no port uses TLS. With `may_get_port`, a
/// reconfiguration may add one.
pub(super) fn client(
    has_secure_port: bool,
    may_get_port: bool,
    r: &mut Reader<'_>,
) -> Option<ClientTls> {
    let unified = is_unified("client.portUnification", &CLIENT, r);
    let handshakes_max = r.limit("netty.server.outstandingHandshake.limit");
    let early_drop = r.boolean("netty.server.earlyDropSecureConnectionHandshakes", false);
    let reload = r.boolean("client.certReload", false);

    let required_by = match (has_secure_port, unified) {
        (true, _) => Some("secureClientPort"),
        (_, true) => Some("client.portUnification"),
        _ => None,
    };
    let is_spare =
        required_by.is_none() && may_get_port && r.nonempty("ssl.keyStore.location").is_some();
    let required_by = required_by.or(is_spare.then_some("ssl.keyStore.location"));

    let errors_before = r.diagnostics.errors.len();
    check_provider(required_by.is_some(), r);
    let tls = read_key_set(&CLIENT, required_by, reload, r);
    let consequence = "a reconfiguration cannot open a secure port here";
    if is_spare && r.diagnostics.tolerate(errors_before, consequence) {
        return None;
    }

    Some(ClientTls {
        tls: tls?,
        is_spare,
        unified,
        handshakes_max,
        early_drop,
    })
}

/// Whether the port unification that `key` asks for takes effect, which needs a key store. Without
/// a key store, Java still starts and accepts only plaintext.
fn is_unified(key: &str, names: &Names, r: &mut Reader<'_>) -> bool {
    let is_wanted = r.boolean(key, false);
    let store = format!("{}.location", names.key_store);
    let has_store = r.settings.get(&store).is_some();
    if is_wanted && !has_store {
        let text = format!("{key}: only plaintext is accepted, because {store} is not set");
        r.warn(key, text);
    }
    is_wanted && has_store
}

/// Reads the TLS settings for connections between members. `None` if quorum connections are
/// plaintext only.
pub(super) fn quorum(is_member: bool, r: &mut Reader<'_>) -> Option<QuorumTls> {
    let dials = r.boolean("sslQuorum", false);
    let unified = is_unified("portUnification", &QUORUM, r);
    let reload = r.boolean("sslQuorumReloadCertFiles", false);

    let required_by = match (dials, unified) {
        _ if !is_member => None,
        (true, _) => Some("sslQuorum"),
        (_, true) => Some("portUnification"),
        _ => None,
    };
    let tls = read_key_set(&QUORUM, required_by, reload, r);

    if let Some(setting) = r
        .setting("fips-mode")
        .filter(|setting| setting.value.eq_ignore_ascii_case("true"))
    {
        let text = "fips-mode: interpreted as in ZooKeeper; this server's cryptography is not FIPS 140 validated";
        r.diagnostics.add(Impact::Hint, &setting.origin, text);
    }

    Some(QuorumTls {
        tls: tls?,
        dials,
        unified,
    })
}

/// Reads the AdminServer's TLS settings. The AdminServer uses the quorum stores, but has its own
/// rules. `required_by` is the key that enables TLS.
pub(super) fn admin(
    required_by: &str,
    needs_certificates: bool,
    r: &mut Reader<'_>,
) -> Option<Tls> {
    let names = Names {
        client_key_store: None,
        server_trust_store: None,
        dials: false,
        client_auth: Some(if needs_certificates {
            ClientAuth::Need
        } else {
            ClientAuth::None
        }),
        ..QUORUM
    };

    let reload = r.boolean("sslQuorumReloadCertFiles", false);
    let tls = read_key_set(&names, Some(required_by), reload, r)?;
    Some(Tls {
        verify_server_host: false,
        verify_client_host: false,
        resumes: true,
        ..tls
    })
}

/// The settings that decide whether a certificate identifies an AdminServer user. Permissions come
/// from ACLs, so the certificate must also be trusted as a client's. Falls back to the
/// AdminServer's trust store if no client trust store is set.
pub(super) fn admin_users(admin: &Tls, r: &mut Reader<'_>) -> Option<Tls> {
    // `client` has already reported any errors in these keys.
    let mut reported = Diagnostics::default();
    let r = &mut Reader::new(r.settings, &mut reported);

    let mut stores = [CLIENT.server_trust_store?, CLIENT.trust_store].into_iter();
    let Some(key) = stores.find(|key| r.nonempty(&format!("{key}.location")).is_some()) else {
        return Some(admin.clone());
    };

    let crl_by_default = r.boolean("com.sun.net.ssl.checkRevocation", false);
    let is_used = true;
    Some(Tls {
        trust_store: Some(store(key, is_used, r)?),
        crl: r.boolean("ssl.crl", crl_by_default),
        reload: r.boolean("client.certReload", false),
        ..admin.clone()
    })
}

/// Reads the TLS settings of the Prometheus port. The Prometheus port has its own stores and fewer
/// keys. `required_by` is the key that enables TLS.
pub(super) fn metrics(required_by: Option<&str>, r: &mut Reader<'_>) -> Option<Tls> {
    const KEYS: &str = "metricsProvider.ssl.keyStore";
    const TRUST: &str = "metricsProvider.ssl.trustStore";
    const NEED: &str = "metricsProvider.ssl.need.client.auth";
    const WANT: &str = "metricsProvider.ssl.want.client.auth";
    const ENABLED: &str = "metricsProvider.ssl.enabledProtocols";

    let is_used = required_by.is_some();
    let [key_store, trust_store] = [KEYS, TRUST].map(|key| store_with(key, None, is_used, r));
    let protocols = protocols(ENABLED, ENABLED, is_used, r);
    let cipher_suites = cipher_suites("metricsProvider.ssl.ciphersuites", protocols, is_used, r);

    let [needs, wants] = [NEED, WANT].map(|key| {
        let value = r.text(key).unwrap_or("true");
        let is = |word| value.eq_ignore_ascii_case(word);
        let is_boolean = is("true") || is("false");
        if is_used && !is_boolean {
            let text = format!("{key}: '{value}' counts as false. Choose true or false");
            r.warn(key, text);
        }
        is("true")
    });

    let required_by = required_by?;
    if r.nonempty(&format!("{KEYS}.location")).is_none() {
        r.error(required_by, format!("{KEYS}.location is not set"));
    }
    if needs && r.nonempty(&format!("{TRUST}.location")).is_none() {
        let message = format!(
            "{TRUST}.location is not set; set it, or {NEED}=false for clients without certificates"
        );
        r.error(required_by, message);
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
        detection_timeout: millis(DETECTION_MS),
        resumes: true,
        reload: true,
    })
}

/// Reads one set of TLS keys, even if the set is unused. `required_by` is the key that requires the
/// set.
fn read_key_set(
    names: &Names,
    required_by: Option<&str>,
    reload: bool,
    r: &mut Reader<'_>,
) -> Option<Tls> {
    let before = r.diagnostics.errors.len();
    let is_used = required_by.is_some();
    let key_store = store(names.key_store, is_used, r);
    let trust_store = store(names.trust_store, is_used, r);
    let [client_key_store, server_trust_store] =
        [names.client_key_store, names.server_trust_store].map(|key| store(key?, is_used, r));

    let key = |suffix: &str| format!("{}.{suffix}", names.prefix);
    let is_quorum = names.prefix == QUORUM.prefix;
    let protocols = protocols(&key("protocol"), &key("enabledProtocols"), is_used, r);
    let cipher_suites = cipher_suites(&key("ciphersuites"), protocols, is_used, r);
    let configured = client_auth(&key("clientAuth"), is_used, r);
    let client_auth = names.client_auth.unwrap_or(configured);

    let detection = key("handshakeDetectionTimeoutMillis");
    let mut detection_timeout = r.int(&detection, DETECTION_MS, INT, MILLISECONDS);
    let verify_server_host = r.boolean(&key("hostnameVerification"), true);
    let verifies_clients = r.boolean(&key("clientHostnameVerification"), is_quorum);
    // The default is that of ZooKeeper 3.9.
    let reverse_lookup = r.boolean(&key("allowReverseDnsLookup"), is_quorum);
    let crl_by_default = r.boolean("com.sun.net.ssl.checkRevocation", false);
    let crl = r.boolean(&key("crl"), crl_by_default);

    let ocsp = key("ocsp");
    let supplier = key("context.supplier.class");
    let wants_ocsp = r.boolean(&ocsp, false);
    let has_supplier = r.text(&supplier).is_some();

    let required_by = required_by?;
    if detection_timeout < 1 {
        let text =
            format!("{detection}: {detection_timeout} is not allowed; {DETECTION_MS} is used");
        r.warn(&detection, text);
        detection_timeout = DETECTION_MS;
    }

    if wants_ocsp && crl {
        let why = "revocation is checked against the CRL that the certificate names";
        r.warn(&ocsp, format!("{ocsp} has no effect: {why}"));
    } else if wants_ocsp {
        let message = format!(
            "OCSP is not available in this server, and revoked certificates would be accepted; use {}=true, which \
             checks the CRLs that certificates name",
            key("crl")
        );
        r.error(&ocsp, message);
    }
    if has_supplier {
        let message = "this server cannot load Java classes, and ignoring this one could change which certificates are \
                       trusted; remove the setting";
        r.error(&supplier, message);
    }

    // An invalid location has already been reported, so it counts as set.
    let keys = key("keyStore.location");
    let trust = key("trustStore.location");
    if r.text(&keys).is_none() {
        let message = format!("Keystore is required for SSL server: {keys} is not set");
        r.error(required_by, message);
    }
    let needs_trust =
        (client_auth != ClientAuth::None && server_trust_store.is_none()) || names.dials;
    if needs_trust && r.text(&trust).is_none() {
        let mut message = format!("{trust} is not set, so no certificate can be verified; set it");
        if !is_quorum {
            message += ", or ssl.clientAuth=none for clients without certificates";
        }
        r.error(required_by, message);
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
        verify_client_host: verifies_clients && verify_server_host,
        reverse_lookup,
        crl,
        detection_timeout: millis(detection_timeout),
        resumes: !is_quorum,
        reload,
    })
}

fn store(key: &'static str, is_used: bool, r: &mut Reader<'_>) -> Option<TlsStore> {
    let password_path = r.nonempty(&format!("{key}.passwordPath"));
    store_with(key, password_path, is_used, r)
}

/// Reads the settings of the store with the prefix `key`. Returns `None` if the store is unused or
/// has no location, and after reporting an unknown format.
fn store_with(
    key: &'static str,
    password_path: Option<String>,
    is_used: bool,
    r: &mut Reader<'_>,
) -> Option<TlsStore> {
    let location_key = format!("{key}.location");
    let type_key = format!("{key}.type");
    let password = r.nonempty_or(&format!("{key}.password"), "");
    let kind = r.nonempty(&type_key);
    let location = r.nonempty(&location_key).filter(|_| is_used)?;

    let path = Path::new(&location);
    let (name, named_by) = match (kind.as_deref(), path.extension().and_then(|e| e.to_str())) {
        (Some(kind), _) => (kind, &type_key),
        (None, Some("p12")) => ("PKCS12", &location_key),
        (None, Some(extension @ ("jks" | "pem" | "bcfks"))) => (extension, &location_key),
        (None, _) => {
            let message = format!(
                "Unable to auto-detect store file type from file name: {location}. It has to end in .jks, .p12 or \
                 .pem, or {type_key} has to say JKS, PKCS12 or PEM"
            );
            r.error(&location_key, message);
            return None;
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
            let origin = &r.setting(named_by)?.origin;
            r.diagnostics.error(origin, &type_key, message);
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

/// Reads which TLS versions are enabled. `enabledProtocols` lists the protocol versions. If that
/// key is unset, `protocol` gives the highest version.
fn protocols(protocol: &str, enabled: &str, is_used: bool, r: &mut Reader<'_>) -> TlsProtocols {
    let listed = r.text(enabled);
    let key = if listed.is_some() { enabled } else { protocol };
    let mut names = values::list(listed.or(r.text(protocol)).unwrap_or_default());
    if listed.is_none() && names.contains(&"TLS") {
        names.clear();
    }

    let mut broken = Vec::new();
    if is_used {
        for name in &names {
            match *name {
                "TLSv1.2" | "TLSv1.3" => {}
                "TLSv1" | "TLSv1.1" | "SSLv3" | "SSLv2Hello" | "SSLv2" => broken.push(*name),
                _ => r.error(
                    key,
                    format!("'{name}' is not known: choose from TLSv1.3, TLSv1.2"),
                ),
            }
        }
    }

    if !broken.is_empty() {
        let text = format!(
            "{key}: insecure and ignored: {}. Peers that support neither TLSv1.3 nor TLSv1.2 cannot connect",
            broken.join(", ")
        );
        r.warn(key, text);
    }

    let v1_3 = names.contains(&"TLSv1.3");
    // As the highest version, TLSv1.3 also enables 1.2, as Java's context of that name does.
    let v1_2 = names.contains(&"TLSv1.2") || (v1_3 && listed.is_none());
    let names_neither = !v1_2 && !v1_3;
    TlsProtocols {
        v1_2: v1_2 || names_neither,
        v1_3: v1_3 || names_neither,
    }
}

/// Reads the cipher suites, and warns of unsupported ones. An empty result means all suites, which
/// is also the fallback if no listed suite fits the enabled protocols.
fn cipher_suites(
    key: &str,
    protocols: TlsProtocols,
    is_used: bool,
    r: &mut Reader<'_>,
) -> Vec<String> {
    let Some(given) = r.text(key).filter(|_| is_used) else {
        return Vec::new();
    };

    let listed = values::list(given);
    let (known, unknown): (Vec<&str>, Vec<&str>) = listed
        .iter()
        .partition(|name| CIPHER_SUITES.contains(*name));
    let is_of_1_2 = |name: &&str| name.contains("_WITH_");
    let usable = (protocols.v1_2 && known.iter().any(is_of_1_2))
        || (protocols.v1_3 && !known.iter().all(is_of_1_2));

    let all = CIPHER_SUITES.join(", ");
    if !usable {
        let text = format!(
            "{key}: none of these can be used with the enabled protocols. Peers that support none of {all} cannot \
             connect"
        );
        let impact = if key.starts_with(QUORUM.prefix) {
            Impact::CannotJoin
        } else {
            Impact::Warning
        };
        r.report(impact, key, text);
        return Vec::new();
    }

    if !unknown.is_empty() {
        let text = format!(
            "{key}: not available and left out: {}. Choose from {all}",
            unknown.join(", ")
        );
        r.warn(key, text);
    }

    known.into_iter().map(str::to_owned).collect()
}

fn client_auth(key: &str, is_used: bool, r: &mut Reader<'_>) -> ClientAuth {
    let value = r.text(key).filter(|_| is_used).unwrap_or_default();
    match value.to_uppercase().as_str() {
        "" | "NEED" => ClientAuth::Need,
        "WANT" => ClientAuth::Want,
        "NONE" => ClientAuth::None,
        _ => {
            let message = format!("'{value}' is not known: choose none, want or need");
            r.error(key, message);
            ClientAuth::Need
        }
    }
}

/// Checks the class that authenticates clients: only the standard one is supported.
fn check_provider(is_used: bool, r: &mut Reader<'_>) {
    let Some(scheme) = r.text("ssl.authProvider") else {
        return;
    };

    let class = r.settings.get(&format!("authProvider.{scheme}"));
    let is_known = class.map_or(scheme == "x509", |class| class.value == X509_CLASS);
    if is_used && !is_known {
        let message = format!(
            "No auth provider configured for the SSL authentication scheme '{scheme}'. Only x509 is available"
        );
        r.error("ssl.authProvider", message);
    }
}
