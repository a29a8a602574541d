//! Reads the two `krb5.conf` settings that a service needs: the default realm and the allowed clock skew. Included
//! files are not read.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Krb5Conf {
    pub default_realm: Option<String>,
    /// `None` if unset, or not a number of seconds within the limit.
    pub clock_skew_seconds: Option<i64>,
}

/// Maximum accepted clock skew setting. Clocks that differ by more need fixing.
const CLOCK_SKEW_SECONDS_MAX: i64 = 900;

impl Krb5Conf {
    pub fn parse(text: &str) -> Krb5Conf {
        let mut found = Krb5Conf::default();
        let mut section = "";
        for line in text.lines().map(str::trim) {
            if line.starts_with(['#', ';']) {
                continue;
            }
            if let Some(name) = line.strip_prefix('[') {
                section = name.split(']').next().unwrap_or_default().trim();
                continue;
            }
            let Some((key, value)) = line.split_once('=') else {
                continue;
            };
            let value = value.trim().trim_matches('"');
            match (section, key.trim()) {
                // The first value wins, as in MIT Kerberos.
                ("libdefaults", "default_realm") if !value.is_empty() => {
                    found.default_realm.get_or_insert_with(|| value.to_owned());
                }
                ("libdefaults", "clockskew") => {
                    let seconds = value
                        .parse()
                        .ok()
                        .filter(|s| (0..=CLOCK_SKEW_SECONDS_MAX).contains(s));
                    found.clock_skew_seconds = found.clock_skew_seconds.or(seconds);
                }
                _ => {}
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_valid_libdefaults_value_wins() {
        let text = "# default_realm = NO\n[realms]\n  A = {\n    default_realm = NO\n  }\n[libdefaults]\n\
                    \tdefault_realm = EXAMPLE.ORG\n; clockskew = 1\n clockskew=120\n default_realm = LATER\n[x]\nclockskew=9";
        let expected = Krb5Conf {
            default_realm: Some("EXAMPLE.ORG".to_owned()),
            clock_skew_seconds: Some(120),
        };
        assert_eq!(Krb5Conf::parse(text), expected);
        for text in [
            "",
            "[libdefaults",
            "[libdefaults]\nclockskew = 1d\ndefault_realm =",
            "\u{0}=\n[]=",
        ] {
            assert_eq!(Krb5Conf::parse(text), Krb5Conf::default(), "{text:?}");
        }
        let huge = Krb5Conf::parse("[libdefaults]\nclockskew = 999999999");
        assert_eq!(huge.clock_skew_seconds, None);
    }
}
