//! Redacts passwords from the configuration, for the commands that display it. Java's AdminServer
//! shows the passwords to anybody.

use crate::keys::{self, Reload};
use crate::properties;
use crate::settings::{Setting, Settings};

const HIDDEN: &str = "<hidden>";

/// The file's text with the values of secret keys redacted.
///
/// A key may be escaped or span several lines. If parsing the redacted text still finds a secret,
/// or a stray line, only the parsed entries are shown.
pub(super) fn text(text: &str) -> String {
    let shown = line_by_line(text);
    let entries = |text: &str| properties::parse(text.as_bytes()).unwrap_or_default();
    let has_secret =
        |entry: &properties::PropertyEntry| is_secret(&entry.key) && !entry.value.is_empty();
    let is_hidden = |entry: &properties::PropertyEntry| !has_secret(entry) || entry.value == HIDDEN;
    let is_setting = |entry: &properties::PropertyEntry| !is_stray(&entry.key, &entry.value);
    if entries(&shown)
        .iter()
        .all(|entry| is_hidden(entry) && is_setting(entry))
    {
        return shown;
    }

    properties::write(
        entries(text)
            .iter()
            .filter(|entry| is_setting(entry))
            .map(|entry| {
                if has_secret(entry) {
                    (&*entry.key, HIDDEN)
                } else {
                    (&*entry.key, &*entry.value)
                }
            }),
    )
}

/// Redacts the values of secret keys line by line. Preserves comments and layout. Handles
/// multi-line values.
fn line_by_line(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut hides = false;
    for line in text.split_inclusive('\n') {
        let content = line.trim_end_matches(['\r', '\n']);
        let continues = properties::continued(content).is_some();
        if hides {
            hides = continues;
            continue;
        }

        // Redact commented-out secrets too, because they may be in use elsewhere.
        let key = content.trim_start_matches([' ', '\t', '\u{c}', '#', '!']);
        let key_end = key
            .find(['=', ':', ' ', '\t', '\u{c}'])
            .unwrap_or(key.len());
        let (key, value) = key.split_at(key_end);

        // Ignore backslashes in a key, so that they cannot defeat redaction.
        if is_secret(&key.replace('\\', "")) && !value.is_empty() {
            let before = &content[..content.len() - key.len() - value.len()];
            out.push_str(&format!("{before}{key}={HIDDEN}\n"));
            hides = continues;
        } else {
            out.push_str(line);
        }
    }
    out
}

/// Whether a key's value must never be printed. The name decides, so that unknown and misspelled
/// keys are covered too.
pub(super) fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    !key.ends_with("passwordpath")
        && ["password", "secret", "superdigest"]
            .iter()
            .any(|word| key.contains(word))
}

/// Whether an entry is a lone word that resembles no key, such as a password or a session key on a
/// line of its own. The padding of Base64 reads as a separator and a value.
pub(super) fn is_stray(key: &str, value: &str) -> bool {
    matches!(value, "" | "=") && keys::find(key).is_none() && keys::nearest(key).is_none()
}

/// Whether a key's value is a secret, or names a user.
pub(super) fn is_private(key: &str) -> bool {
    is_secret(key) || key.contains("superUser")
}

pub(super) fn file_settings(settings: &Settings) -> String {
    let in_files = settings
        .iter()
        .filter(|(_, one)| one.origin.line().is_some());
    let entries = in_files.map(|(name, one)| (name, one.value.as_str()));
    text(&properties::write(entries))
}

pub(super) fn reloadable(settings: &Settings) -> Vec<(&str, &str)> {
    let reloadable = settings
        .iter()
        .filter(|(_, one)| one.key.reload != Reload::Never);
    let shown = reloadable.map(|(name, Setting { key, value, .. })| {
        (
            key.name,
            if is_private(name) {
                HIDDEN
            } else {
                value.as_str()
            },
        )
    });
    shown.collect()
}

/// The settings that would be system properties in Java, by name.
pub(super) fn properties(settings: &Settings) -> Vec<(String, String)> {
    let shown = settings
        .iter()
        .filter_map(|(name, Setting { key, value, .. })| {
            let value = if is_secret(name) { HIDDEN } else { value };
            Some((key.property_name(name)?, value.to_owned()))
        });
    let mut shown: Vec<_> = shown.collect();
    shown.sort();
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_or_split_keys_are_redacted() {
        for file in [
            "dataDir=/d\rssl.keyStore.password=hush\r",
            "dataDir=/d\nssl.keyStore.p\\u0061ssword=hush\n",
            "dataDir=/d\nssl.keyStore.pass\\\n  word=hush\n",
        ] {
            let expected = "dataDir=/d\nssl.keyStore.password=<hidden>\n";
            assert_eq!(text(file), expected, "{file:?}");
        }
    }

    #[test]
    fn passwords_are_redacted() {
        let shown = text(
            "dataDir=/d\n# ssl.keyStore.password=old\nssl.keyStore.password=a\\\n  b\nssl.quorum.trustStore.password : c\r\n\
             ssl.keyStore.passwordPath=/p\nDigestAuthenticationProvider.superDigest=super:x=\nmy.secret.thing=d\ntickTime=1",
        );
        assert_eq!(
            shown,
            "dataDir=/d\n# ssl.keyStore.password=<hidden>\nssl.keyStore.password=<hidden>\n\
             ssl.quorum.trustStore.password=<hidden>\nssl.keyStore.passwordPath=/p\n\
             DigestAuthenticationProvider.superDigest=<hidden>\nmy.secret.thing=<hidden>\ntickTime=1"
        );
    }
}
