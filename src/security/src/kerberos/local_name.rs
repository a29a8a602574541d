//! Maps a principal to the id used in ACLs: applies the `security.auth_to_local` rules, and strips
//! the host and realm if so configured.
//!
//! ```text
//! DEFAULT                                     alice@R, alice/host@R -> alice, where R is the default realm
//! RULE:[2:$1;$2](.*;admin)s/;admin/-root/g    alice/admin@R -> alice;admin -> alice-root
//! ```
//!
//! The first matching rule wins. Corresponds to Java's `KerberosName` and the part of
//! `SaslServerCallbackHandler` that builds the id. Patterns use the `regex-lite` crate; Java regex
//! features that the crate lacks are rejected.

use regex_lite::{Captures, Regex};

use super::principal::Principal;

/// The syntax of one rule, as in Java.
const RULE: &str = r"(?x)^(?:DEFAULT|RULE:
    \[(?<components>\d+):(?<format>[^\]]*)\]
    (?:\((?<filter>[^)]*)\))?
    (?:s/(?<from>[^/]*)/(?<to>[^/]*)/(?<everywhere>g)?)?
)";

/// The configuration for mapping principals to ids.
#[derive(Clone, Debug)]
pub struct LocalNames {
    rules: Vec<Rule>,
    default_realm: String,
    removed: RemovedParts,
}

/// Which parts of a principal are left out of the id. With both, `alice/host@R` becomes `alice`.
#[derive(Clone, Copy, Debug, Default)]
pub struct RemovedParts {
    /// The setting `kerberos.removeHostFromPrincipal`.
    pub host: bool,
    /// The setting `kerberos.removeRealmFromPrincipal`.
    pub realm: bool,
}

/// One rule of `security.auth_to_local`.
#[derive(Clone, Debug)]
enum Rule {
    Default,
    Pattern(Box<Pattern>),
}

/// A rule of the form `RULE:[components:format](filter)s/from/to/g`, which applies only to
/// principals with that number of components.
#[derive(Clone, Debug)]
struct Pattern {
    components: usize,
    format: Vec<Piece>,
    /// A pattern that the whole formatted name must match for the rule to apply.
    filter: Option<Regex>,
    substitution: Option<Substitution>,
}

/// The `s/from/to/g` of a rule.
#[derive(Clone, Debug)]
struct Substitution {
    from: Regex,
    to: Vec<Piece>,
    /// How many matches are replaced; 0: all.
    limit: usize,
}

/// A character or a `$n` in a [`Template`].
#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Literal(char),
    /// In a format, a name component (0 is the realm). In a replacement, a capture group (0 is the
    /// whole match).
    Number(usize),
}

/// The two parts of a rule that may contain `$n`. Their syntax differs: see [`parse_template`].
#[derive(Clone, Copy)]
enum Template {
    /// The `format` of `RULE:[n:format]`.
    Format,
    /// The `to` of `s/from/to/`.
    Replacement,
}

/// An error in `security.auth_to_local`.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// A rule cannot be parsed. Has the text from that rule onwards.
    #[error("Invalid rule: {0:?}; rules are DEFAULT and RULE:[n:format](pattern)s/from/to/g")]
    Syntax(String),
    #[error("invalid pattern {0:?}: {1}")]
    Pattern(String, regex_lite::Error),
    #[error("a $ in {0:?} is not followed by a number")]
    NoNumber(String),
    #[error("${number} in {text:?}: out of range, the maximum is ${max}")]
    OutOfRange {
        number: usize,
        text: String,
        max: usize,
    },
}

/// A client asked to act as another principal, which is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{client} may not act as {asserted:?}")]
pub struct ImpersonationError {
    pub client: String,
    pub asserted: String,
}

/// The id that a principal has in ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalName {
    pub id: String,
    /// False if no rule matched, in which case the id is the full principal name.
    pub rule_matched: bool,
}

impl LocalNames {
    /// Parses the `rules` of `security.auth_to_local`. The rule `DEFAULT` matches the principals of
    /// `default_realm`.
    pub fn new(
        rules: &str,
        default_realm: &str,
        removed: RemovedParts,
    ) -> Result<LocalNames, RuleError> {
        Ok(LocalNames {
            rules: parse(rules)?,
            default_realm: default_realm.to_owned(),
            removed,
        })
    }

    /// Returns the client's id. `asserted` is the requested authorization id, which must be the
    /// client's own name. If no rule matches, the id is the full principal name.
    pub fn id_of(
        &self,
        client: &Principal,
        asserted: Option<&str>,
    ) -> Result<LocalName, ImpersonationError> {
        let whole = client.to_string();
        if let Some(other) = asserted.filter(|other| *other != whole) {
            return Err(ImpersonationError {
                client: whole,
                asserted: other.to_owned(),
            });
        }

        let mapped = self.map(client);
        Ok(LocalName {
            rule_matched: mapped.is_some(),
            id: mapped.unwrap_or(whole),
        })
    }

    /// Maps a principal to an id by the first matching rule. `None` if no rule matches, or if that
    /// rule yields a name with a host or realm; later rules are not tried.
    fn map(&self, client: &Principal) -> Option<String> {
        let is_local = client.realm() == self.default_realm;
        let short_name = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => is_local.then(|| client.primary().to_owned()),
            Rule::Pattern(pattern) => pattern.apply(client),
        });
        let mut id = short_name.filter(|name| !name.contains(['/', '@']))?;

        if let Some(host) = client.instance().filter(|_| !self.removed.host) {
            id = format!("{id}/{host}");
        }
        if !self.removed.realm {
            id = format!("{id}@{}", client.realm());
        }
        Some(id)
    }
}

impl Pattern {
    fn new(components: usize, rule: &Captures<'_>) -> Result<Pattern, RuleError> {
        let part = |name| rule.name(name).map(|found| found.as_str());
        let regex = |pattern: &str, whole: &str| {
            Regex::new(whole).map_err(|why| RuleError::Pattern(pattern.to_owned(), why))
        };

        let substitution = part("from").map(|from| {
            let from = regex(from, from)?;
            let to = parse_template(&rule["to"], from.captures_len() - 1, Template::Replacement);
            let limit = if part("everywhere").is_some() { 0 } else { 1 };
            to.map(|to| Substitution { from, to, limit })
        });
        let filter = part("filter").map(|filter| regex(filter, &format!("^(?:{filter})$")));

        Ok(Pattern {
            components,
            format: parse_template(&rule["format"], components, Template::Format)?,
            filter: filter.transpose()?,
            substitution: substitution.transpose()?,
        })
    }

    /// Returns the name that this rule gives to the client, or `None` if the rule does not match.
    fn apply(&self, client: &Principal) -> Option<String> {
        let base = fill_template(&self.format, |number| match number {
            0 => Some(client.realm()),
            number => client.components().get(number - 1).map(String::as_str),
        });
        let fits = self
            .filter
            .as_ref()
            .is_none_or(|filter| filter.is_match(&base));
        if client.components().len() != self.components || !fits {
            return None;
        }

        let Some(Substitution { from, to, limit }) = &self.substitution else {
            return Some(base);
        };
        let to =
            |groups: &Captures<'_>| fill_template(to, |number| Some(groups.get(number)?.as_str()));
        Some(from.replacen(&base, *limit, to).into_owned())
    }
}

/// Builds the text of a template, with `value_of(n)` in place of each `$n`.
fn fill_template<'a>(pieces: &[Piece], value_of: impl Fn(usize) -> Option<&'a str>) -> String {
    let piece = |piece: &Piece| match piece {
        Piece::Literal(c) => c.to_string(),
        Piece::Number(number) => value_of(*number).unwrap_or_default().to_owned(),
    };
    pieces.iter().map(piece).collect()
}

fn parse(text: &str) -> Result<Vec<Rule>, RuleError> {
    let syntax = Regex::new(RULE).expect("the pattern is valid");

    let mut rules = Vec::new();
    let mut rest = text.trim_ascii_start();
    while !rest.is_empty() {
        let invalid = || RuleError::Syntax(rest.to_owned());
        let rule = syntax.captures(rest).ok_or_else(invalid)?;
        rules.push(match rule.name("components").map(|n| n.as_str().parse()) {
            None => Rule::Default,
            Some(Ok(components)) => Rule::Pattern(Box::new(Pattern::new(components, &rule)?)),
            Some(Err(_)) => return Err(invalid()),
        });
        rest = rest[rule[0].len()..].trim_ascii_start();
    }

    Ok(rules)
}

/// Parses a rule's format or replacement into literals and `$n` references. In a format, all digits
/// after a `$` belong to the number. A replacement follows Java's `Matcher.appendReplacement`: `\`
/// escapes the next character, and `$n` consumes further digits only while they form a valid group
/// number.
fn parse_template(text: &str, max: usize, kind: Template) -> Result<Vec<Piece>, RuleError> {
    let is_replacement = matches!(kind, Template::Replacement);
    let no_number = || RuleError::NoNumber(text.to_owned());
    let digit = |c: char| Some(c.to_digit(10)? as usize);

    let mut pieces = Vec::new();
    let mut rest = text.chars().peekable();
    while let Some(next) = rest.next() {
        pieces.push(match next {
            '\\' if is_replacement => Piece::Literal(rest.next().ok_or_else(no_number)?),
            '$' => {
                let mut number = rest.next().and_then(digit).ok_or_else(no_number)?;
                while let Some(digit) = rest.peek().copied().and_then(digit)
                    && (!is_replacement || number * 10 + digit <= max)
                {
                    number = number.saturating_mul(10).saturating_add(digit);
                    rest.next();
                }

                if number > max {
                    let text = text.to_owned();
                    return Err(RuleError::OutOfRange { number, text, max });
                }
                Piece::Number(number)
            }
            other => Piece::Literal(other),
        });
    }

    Ok(pieces)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn names(rules: &str, removed: RemovedParts) -> LocalNames {
        LocalNames::new(rules, "R", removed).unwrap()
    }

    fn id(names: &LocalNames, client: &str) -> String {
        let client = Principal::parse(client, None).unwrap();
        names.id_of(&client, None).unwrap().id
    }

    #[test]
    fn host_and_realm_are_stripped_as_configured() {
        let all = ["alice@R", "alice/host@R", "alice@S", "alice/host@S"];
        // No rule matches clients of the other realm, so their id is always the full name.
        for (host, realm, expected) in [
            (
                false,
                false,
                ["alice@R", "alice/host@R", "alice@S", "alice/host@S"],
            ),
            (
                true,
                false,
                ["alice@R", "alice@R", "alice@S", "alice/host@S"],
            ),
            (
                false,
                true,
                ["alice", "alice/host", "alice@S", "alice/host@S"],
            ),
            (true, true, ["alice", "alice", "alice@S", "alice/host@S"]),
        ] {
            let names = names("DEFAULT", RemovedParts { host, realm });
            assert_eq!(all.map(|client| id(&names, client)), expected);
        }
    }

    #[test]
    fn rules() {
        let both = RemovedParts {
            host: true,
            realm: true,
        };
        for (rules, client, expected) in [
            ("RULE:[1:$1@$0](.*@S)s/@.*//", "alice@S", "alice"),
            ("RULE:[1:$1@$0](.*@S)s/@.*//", "alice@T", "alice@T"),
            (
                "RULE:[2:$1;$2](.*;admin)s/;admin/-root/\nDEFAULT",
                "alice/admin@S",
                "alice-root",
            ),
            (
                "RULE:[2:$1;$2](.*;admin)s/;admin/-root/\nDEFAULT",
                "alice/x@R",
                "alice",
            ),
            ("RULE:[1:$1]s/a/b/RULE:[2:$1]", "aha@S", "bha"),
            ("RULE:[1:$1]s/a/b/g", "aha@S", "bhb"),
            ("RULE:[1:$1](al)DEFAULT", "alice@R", "alice"),
            ("RULE:[1:$1]s/(a)(l)/$2$1$10\\$/", "alice@S", "laa0$ice"),
            ("RULE:[1:$1]s/i|x*$//g", "alixx@S", "al"),
            ("  DEFAULT  RULE:[2:of-$0]  ", "a/b@S", "of-S"),
            // The first rule's result contains a realm, so the id is the full name and later rules
            // are not tried.
            ("RULE:[1:$1@$0] RULE:[1:later]", "alice@S", "alice@S"),
            ("", "alice@R", "alice@R"),
        ] {
            assert_eq!(
                id(&names(rules, both), client),
                expected,
                "{rules} of {client}"
            );
        }
    }

    #[test]
    fn impersonation_is_rejected() {
        let names = names("DEFAULT", RemovedParts::default());
        let of = |client: &str, asserted: &str| {
            let client = Principal::parse(client, None).unwrap();
            names.id_of(&client, Some(asserted))
        };
        for client in ["alice@R", "alice@S"] {
            assert_eq!(of(client, client).unwrap().id, client);
            let error = of(client, "super").unwrap_err().to_string();
            assert_eq!(error, format!("{client} may not act as \"super\""));
        }
        assert!(of("alice@R", "alice").is_err());
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for (rules, expected) in [
            ("NONE", "Invalid rule: \"NONE\""),
            ("DEFAULT RULE:[1:$1", "Invalid rule: \"RULE:[1:$1\""),
            ("RULE:[:$1]", "Invalid rule"),
            ("RULE:[1:$1](a", "Invalid rule: \"(a\""),
            (
                "RULE:[1:$2]",
                "$2 in \"$2\": out of range, the maximum is $1",
            ),
            ("RULE:[1:$x]", "a $ in \"$x\" is not followed by a number"),
            (
                "RULE:[1:$1]s/a/$1/",
                "$1 in \"$1\": out of range, the maximum is $0",
            ),
            (
                "RULE:[1:$1]s/a/${b}/",
                "a $ in \"${b}\" is not followed by a number",
            ),
            ("RULE:[1:$1](a(?=b)", "invalid pattern \"a(?=b\""),
        ] {
            let error = LocalNames::new(rules, "R", RemovedParts::default())
                .unwrap_err()
                .to_string();
            assert!(error.starts_with(expected), "{rules}: {error}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_parsed_or_refused(text in "(DEFAULT|RULE:|\\[|[12]|:|\\$|\\]|\\(|\\)|s/|/|g|a| |\\\\){0,20}") {
            if let Ok(names) = LocalNames::new(&text, "R", RemovedParts::default()) {
                id(&names, "alice/a@S");
            }
        }
    }
}
