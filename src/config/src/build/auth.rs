//! Client authentication schemes, and which of them are enforced.
//!
//! Corresponds to Java's `ProviderRegistry` and `AuthenticationHelper`.

use crate::settings::Reader;
use crate::{Auth, Impact, SessionKeyFiles, values};

/// Java's names of the hashes that this server supports. `SHA-256` may also be written `SHA256`.
const DIGESTS: &[&str] = &[
    "MD5",
    "SHA",
    "SHA1",
    "SHA-1",
    "SHA-224",
    "SHA-256",
    "SHA-384",
    "SHA-512",
    "SHA-512/224",
    "SHA-512/256",
    "SHA3-224",
    "SHA3-256",
    "SHA3-384",
    "SHA3-512",
];

pub(super) const X509_CLASS: &str = "org.apache.zookeeper.server.auth.X509AuthenticationProvider";
const PACKAGE: &str = "org.apache.zookeeper.server.auth.";
const PROVIDERS: &[&str] = &[
    "SASLAuthenticationProvider",
    "X509AuthenticationProvider",
    "IPAuthenticationProvider",
    "DigestAuthenticationProvider",
    "EnsembleAuthenticationProvider",
];

/// Reads the authentication settings. With `has_tls`, clients may connect over TLS, which enables
/// the x509 scheme.
pub(super) fn auth(has_tls: bool, r: &mut Reader<'_>) -> Auth {
    let mut provider_classes = Vec::new();
    for (suffix, setting) in r.family("authProvider.") {
        let class = setting.value.strip_prefix(PACKAGE).unwrap_or_default();
        if PROVIDERS.contains(&class) {
            provider_classes.push(setting.value.clone());
        } else {
            let text = format!(
                "authProvider.{suffix} has no effect: the class '{}' cannot be loaded, so no client can authenticate \
                 with its scheme. Known ones: {} in {}",
                setting.value,
                PROVIDERS.join(", "),
                PACKAGE.trim_end_matches('.')
            );
            r.diagnostics
                .add(Impact::RefusesLogins, &setting.origin, text);
        }
    }

    if has_tls {
        provider_classes.push(X509_CLASS.to_owned());
    }

    Auth {
        digest_enabled: r.boolean("DigestAuthenticationProvider.enabled", true),
        digest_algorithm: digest_algorithm(r),
        provider_classes,
        ensemble_names: r.nonempty("ensembleAuthName"),
        let_any_sasl_user_do: r.nonempty("letAnySaslUserDoX"),
        allow_sasl_failed_clients: r.boolean("allowSaslFailedClients", false),
        session_keys: session_keys(r),
    }
}

fn session_keys(r: &mut Reader<'_>) -> SessionKeyFiles {
    const NO_SECRET: &str = "zookeeper";
    let issue = r.nonempty_or("sessionKey.issue", NO_SECRET);
    let accept = r.nonempty_or("sessionKey.accept", &issue);
    let file = |value: String| (value != NO_SECRET).then(|| value.into());
    SessionKeyFiles {
        issue: file(issue),
        accept: file(accept),
    }
}

pub(super) fn sasl_super_users(r: &mut Reader<'_>) -> Vec<String> {
    let more = r.family("superUser.").into_iter();
    let mut users = Vec::from_iter(r.nonempty("superUser"));
    users.extend(more.map(|(_, setting)| setting.value.clone()));
    users
}

fn digest_algorithm(r: &mut Reader<'_>) -> String {
    const KEY: &str = "DigestAuthenticationProvider.digestAlg";
    let name = r.nonempty_or(KEY, "SHA1");

    let upper = name.to_ascii_uppercase();
    let is_named = |known: &&str| *known == upper || known.replace("SHA-", "SHA") == upper;
    if !DIGESTS.iter().any(is_named) {
        let known = DIGESTS.join(", ");
        let message = format!("'{name}' is not a known digest. Known ones: {known}");
        r.error(KEY, message);
    }
    name
}

pub(super) fn enforced_schemes(auth: &Auth, r: &mut Reader<'_>) -> Vec<String> {
    // Shorthand for enforcing only the sasl scheme.
    if r.boolean("sessionRequireClientSASLAuth", false) {
        let schemes = vec!["sasl".to_owned()];
        check_schemes("sessionRequireClientSASLAuth", &schemes, auth, r);
        return schemes;
    }

    let enabled = r.boolean("enforce.auth.enabled", false);
    let listed = values::list(r.text("enforce.auth.schemes").unwrap_or_default());
    let schemes: Vec<String> = listed.into_iter().map(str::to_lowercase).collect();
    if !enabled {
        return Vec::new();
    }

    if schemes.is_empty() {
        let message = "zookeeper.enforce.auth.enabled is true zookeeper.enforce.auth.schemes must be  configured.";
        r.error("enforce.auth.enabled", message);
    }
    check_schemes("enforce.auth.schemes", &schemes, auth, r);
    schemes
}

/// Reports an error for each enforced scheme that has no provider, since no client could
/// authenticate with it.
fn check_schemes(key: &str, schemes: &[String], auth: &Auth, r: &mut Reader<'_>) {
    for scheme in schemes {
        let wanted = format!("{PACKAGE}{scheme}AuthenticationProvider");
        let mut classes = auth.provider_classes.iter();
        let is_available = scheme == "ip"
            || (scheme == "digest" && auth.digest_enabled)
            || classes.any(|class| class.eq_ignore_ascii_case(&wanted));

        if !is_available {
            let advice = match scheme.as_str() {
                "sasl" => {
                    format!(" Add the line authProvider.sasl={PACKAGE}SASLAuthenticationProvider")
                }
                "x509" => " It needs TLS for clients: set secureClientPort".to_owned(),
                _ => String::new(),
            };
            let message = format!("Authentication scheme {scheme} is not available.{advice}");
            r.error(key, message);
        }
    }
}
