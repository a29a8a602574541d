//! Client authentication schemes, and which of them are enforced.
//!
//! Corresponds to Java's `ProviderRegistry` and `AuthenticationHelper`.

use crate::settings::Reader;
use crate::{Auth, EnforceAuth, Secret, values};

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

/// `has_tls`: clients may connect over TLS, which enables the x509 scheme.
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
            r.diagnostics.warn(&setting.origin, text);
        }
    }
    if has_tls {
        provider_classes.push(X509_CLASS.to_owned());
    }
    let digest_algorithm = r
        .nonempty("DigestAuthenticationProvider.digestAlg")
        .unwrap_or_else(|| "SHA1".to_owned());
    if !DIGESTS
        .iter()
        .flat_map(|known| [known.to_string(), known.replace("SHA-", "SHA")])
        .any(|known| known.eq_ignore_ascii_case(&digest_algorithm))
        && let Some(setting) = r.setting("DigestAuthenticationProvider.digestAlg")
    {
        let message = format!(
            "'{digest_algorithm}' is not a known digest. Known ones: {}",
            DIGESTS.join(", ")
        );
        r.diagnostics.error(
            &setting.origin,
            "DigestAuthenticationProvider.digestAlg",
            message,
        );
    }
    let mut sasl_super_users: Vec<String> = r.nonempty("superUser").into_iter().collect();
    sasl_super_users.extend(
        r.family("superUser.")
            .map(|(_, setting)| setting.value.clone()),
    );
    Auth {
        digest_enabled: r.boolean("DigestAuthenticationProvider.enabled", true),
        digest_algorithm,
        super_digest: r
            .nonempty("DigestAuthenticationProvider.superDigest")
            .map(Secret::new),
        provider_classes,
        ensemble_names: r.nonempty("ensembleAuthName"),
        let_any_sasl_user_do: r.nonempty("letAnySaslUserDoX"),
        x509_super_user: r.nonempty("X509AuthenticationProvider.superUser"),
        sasl_super_users,
        allow_sasl_failed_clients: r.boolean("allowSaslFailedClients", false),
    }
}

pub(super) fn enforce_auth(has_tls: bool, r: &mut Reader<'_>) -> EnforceAuth {
    // Shorthand for enforcing only the sasl scheme.
    if r.boolean("sessionRequireClientSASLAuth", false) {
        let schemes = vec!["sasl".to_owned()];
        check_schemes("sessionRequireClientSASLAuth", &schemes, has_tls, r);
        return EnforceAuth {
            enabled: true,
            schemes,
        };
    }
    let enabled = r.boolean("enforce.auth.enabled", false);
    let listed = r
        .text("enforce.auth.schemes")
        .unwrap_or_default()
        .to_lowercase();
    let schemes: Vec<String> = values::list(&listed)
        .into_iter()
        .map(str::to_owned)
        .collect();
    if enabled && schemes.is_empty() {
        let message = "zookeeper.enforce.auth.enabled is true zookeeper.enforce.auth.schemes must be  configured.";
        if let Some(setting) = r.setting("enforce.auth.enabled") {
            r.diagnostics
                .error(&setting.origin, "enforce.auth.enabled", message);
        }
    }
    if enabled {
        check_schemes("enforce.auth.schemes", &schemes, has_tls, r);
    }
    EnforceAuth { enabled, schemes }
}

/// Reports an error for each enforced scheme that has no provider, since no client could authenticate with it.
fn check_schemes(key: &str, schemes: &[String], has_tls: bool, r: &mut Reader<'_>) {
    let digest_enabled = r.boolean("DigestAuthenticationProvider.enabled", true);
    let is_registered = |wanted: &str, r: &mut Reader<'_>| {
        r.family("authProvider.").any(|(_, provider)| {
            let class = provider.value.strip_prefix(PACKAGE).unwrap_or_default();
            class.eq_ignore_ascii_case(&format!("{wanted}AuthenticationProvider"))
        })
    };
    for scheme in schemes {
        let is_available = match scheme.as_str() {
            "ip" => true,
            "x509" => has_tls || is_registered(scheme, r),
            "digest" => digest_enabled || is_registered(scheme, r),
            "sasl" | "ensemble" => is_registered(scheme, r),
            _ => false,
        };
        if !is_available && let Some(setting) = r.setting(key) {
            let message = format!("Authentication scheme {scheme} is not available.");
            r.diagnostics.error(&setting.origin, key, message);
        }
    }
}
