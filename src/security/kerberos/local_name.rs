//! Maps a principal to the id used in ACLs: applies the `security.auth_to_local` rules, and strips the host and realm
//! if so configured.
//!
//! ```text
//! DEFAULT                                     alice@R, alice/host@R -> alice, where R is the default realm
//! RULE:[2:$1;$2](.*;admin)s/;admin/-root/g    alice/admin@R -> alice;admin -> alice-root
//! ```
//!
//! The first matching rule wins. Corresponds to Java's `KerberosName` and the part of `SaslServerCallbackHandler` that
//! builds the id. Patterns use the `regex-lite` crate; Java regex features that the crate lacks are rejected.

use nom::branch::alt;
use nom::bytes::complete::{is_not, tag, take_while};
use nom::character::complete::{char, digit1, multispace0};
use nom::combinator::{all_consuming, map, map_res, opt, recognize, value};
use nom::multi::many0;
use nom::sequence::{delimited, preceded, terminated};
use nom::{IResult, Parser};
use regex_lite::Regex;

use super::principal::Principal;

/// The configuration for mapping principals to ids.
#[derive(Clone, Debug)]
pub struct LocalNames {
    rules: Vec<Rule>,
    default_realm: String,
    keeps_host: bool,
    keeps_realm: bool,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Pattern(Box<Pattern>),
}

#[derive(Clone, Debug)]
struct Pattern {
    components: usize,
    format: Vec<Piece>,
    /// Must match the whole formatted name.
    fits: Option<Regex>,
    substitution: Option<Substitution>,
}

#[derive(Clone, Debug)]
struct Substitution {
    from: Regex,
    to: Vec<Piece>,
    everywhere: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// In a format, a name component (0 is the realm). In a replacement, a capture group (0 is the whole match).
    Number(usize),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("Invalid rule: {0:?}; rules are DEFAULT and RULE:[n:format](pattern)s/from/to/g")]
    Syntax(String),
    #[error("${number} in {text:?}: out of range, the maximum is ${most}")]
    Number {
        number: usize,
        most: usize,
        text: String,
    },
    #[error("a $ in {0:?} is not followed by a number")]
    NoNumber(String),
    #[error("invalid pattern {pattern:?}: {why}")]
    Pattern { pattern: String, why: String },
}

/// A client asked to act as another principal, which is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{client} may not act as {asserted:?}")]
pub struct ImpersonationError {
    pub client: String,
    pub asserted: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalName {
    pub id: String,
    /// False if no rule matched, in which case the id is the full principal name.
    pub rule_matched: bool,
}

impl LocalNames {
    pub fn new(
        rules: &str,
        default_realm: &str,
        removes_host: bool,
        removes_realm: bool,
    ) -> Result<LocalNames, RuleError> {
        Ok(LocalNames {
            rules: parse(rules)?,
            default_realm: default_realm.to_owned(),
            keeps_host: !removes_host,
            keeps_realm: !removes_realm,
        })
    }

    /// Returns the client's id. `asserted` is the requested authorization id, which must be the client's own name. If
    /// no rule matches, the id is the full principal name.
    pub fn of(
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
        let Some(mut id) = self.short_name(client) else {
            return Ok(LocalName {
                id: whole,
                rule_matched: false,
            });
        };
        if let Some(host) = client.instance().filter(|_| self.keeps_host) {
            id = format!("{id}/{host}");
        }
        if self.keeps_realm {
            id = format!("{id}@{}", client.realm());
        }
        Ok(LocalName {
            id,
            rule_matched: true,
        })
    }

    /// Also returns `None` if the first matching rule yields a name with a host or realm; later rules are not tried.
    fn short_name(&self, client: &Principal) -> Option<String> {
        let made = self
            .rules
            .iter()
            .find_map(|rule| self.apply(rule, client))?;
        (!made.contains(['/', '@'])).then_some(made)
    }

    fn apply(&self, rule: &Rule, client: &Principal) -> Option<String> {
        let pattern = match rule {
            Rule::Default => {
                return (client.realm() == self.default_realm).then(|| client.primary().to_owned());
            }
            Rule::Pattern(pattern) => pattern,
        };
        if client.components().len() != pattern.components {
            return None;
        }
        let component = |number: usize| match number {
            0 => Some(client.realm()),
            number => client.components().get(number - 1).map(String::as_str),
        };
        let base = filled(&pattern.format, component);
        if pattern
            .fits
            .as_ref()
            .is_some_and(|fits| !fits.is_match(&base))
        {
            return None;
        }
        Some(match &pattern.substitution {
            Some(substitution) => substitution.apply(&base),
            None => base,
        })
    }
}

impl Substitution {
    fn apply(&self, base: &str) -> String {
        let most = if self.everywhere { usize::MAX } else { 1 };
        let (mut out, mut done) = (String::new(), 0);
        for groups in self.from.captures_iter(base).take(most) {
            // Group 0 is the whole match, so it always exists.
            let Some(whole) = groups.get(0) else { break };
            out += &base[done..whole.start()];
            out += &filled(&self.to, |number| {
                groups.get(number).map(|group| group.as_str())
            });
            done = whole.end();
        }
        out + &base[done..]
    }
}

fn filled<'a>(pieces: &[Piece], value_of: impl Fn(usize) -> Option<&'a str>) -> String {
    let piece = |piece: &Piece| match piece {
        Piece::Text(text) => text.clone(),
        Piece::Number(number) => value_of(*number).unwrap_or_default().to_owned(),
    };
    pieces.iter().map(piece).collect()
}

/// A parsed rule whose patterns are not compiled yet.
enum RawRule<'a> {
    Default,
    Pattern {
        components: usize,
        format: &'a str,
        fits: Option<&'a str>,
        substitution: Option<(&'a str, &'a str, bool)>,
    },
}

fn parse(text: &str) -> Result<Vec<Rule>, RuleError> {
    let rules = terminated(many0(preceded(multispace0, rule)), multispace0);
    let (_, written) = all_consuming(rules)
        .parse(text)
        .map_err(|error| match error {
            nom::Err::Error(e) | nom::Err::Failure(e) => RuleError::Syntax(e.input.to_owned()),
            nom::Err::Incomplete(_) => unreachable!("complete parsers never return Incomplete"),
        })?;
    written.into_iter().map(compiled).collect()
}

fn rule(text: &str) -> IResult<&str, RawRule<'_>> {
    let until = |end: char| take_while(move |c| c != end);
    let components = map_res(digit1, str::parse);
    let head = delimited(
        tag("RULE:["),
        (components, char(':'), until(']')),
        char(']'),
    );
    let fits = opt(delimited(char('('), until(')'), char(')')));
    let substitution = (
        preceded(tag("s/"), until('/')),
        preceded(char('/'), until('/')),
        preceded(char('/'), map(opt(char('g')), |found| found.is_some())),
    );
    alt((
        value((), tag("DEFAULT")).map(|()| RawRule::Default),
        (head, fits, opt(substitution)).map(|((components, _, format), fits, substitution)| {
            RawRule::Pattern {
                components,
                format,
                fits,
                substitution,
            }
        }),
    ))
    .parse(text)
}

fn compiled(rule: RawRule<'_>) -> Result<Rule, RuleError> {
    let RawRule::Pattern {
        components,
        format,
        fits,
        substitution,
    } = rule
    else {
        return Ok(Rule::Default);
    };
    let regex = |pattern: &str, whole: String| {
        Regex::new(&whole).map_err(|e| RuleError::Pattern {
            pattern: pattern.to_owned(),
            why: e.to_string(),
        })
    };
    let substitution = substitution.map(|(from, to, everywhere)| {
        let from = regex(from, from.to_owned())?;
        let to = replacement(to, from.captures_len() - 1)?;
        Ok(Substitution {
            from,
            to,
            everywhere,
        })
    });
    Ok(Rule::Pattern(Box::new(Pattern {
        components,
        format: template(format, components)?,
        fits: fits
            .map(|fits| regex(fits, format!("^(?:{fits})$")))
            .transpose()?,
        substitution: substitution.transpose()?,
    })))
}

/// `$n` is a component. All digits after the `$` belong to the number.
fn template(text: &str, most: usize) -> Result<Vec<Piece>, RuleError> {
    let number = preceded(char('$'), map_res(digit1, str::parse::<usize>));
    let plain = map(is_not("$"), |text: &str| Piece::Text(text.to_owned()));
    let (rest, pieces) = pieces(alt((plain, map(number, Piece::Number))), text);
    if !rest.is_empty() {
        return Err(RuleError::NoNumber(text.to_owned()));
    }
    in_range(pieces, most, text)
}

/// Follows Java's `Matcher.appendReplacement`: `\` escapes the next character, and `$n` consumes further digits only
/// while they form a valid group number.
fn replacement(text: &str, groups: usize) -> Result<Vec<Piece>, RuleError> {
    let plain = map(recognize(is_not("$\\")), |text: &str| {
        Piece::Text(text.to_owned())
    });
    let escaped = preceded(char('\\'), nom::character::complete::anychar);
    let escaped = map(escaped, |c| Piece::Text(c.to_string()));
    let group = move |text| group(text, groups);
    let (rest, pieces) = pieces(alt((plain, escaped, group)), text);
    if !rest.is_empty() {
        return Err(RuleError::NoNumber(text.to_owned()));
    }
    in_range(pieces, groups, text)
}

fn group(text: &str, groups: usize) -> IResult<&str, Piece> {
    let (after, digits) = preceded(char('$'), digit1).parse(text)?;
    let (mut number, mut taken) = (0, 0);
    for digit in digits.bytes().map(|digit| usize::from(digit - b'0')) {
        let longer = number * 10 + digit;
        if taken > 0 && longer > groups {
            break;
        }
        (number, taken) = (longer, taken + 1);
    }
    let remaining = digits.len() - taken + after.len();
    Ok((&text[text.len() - remaining..], Piece::Number(number)))
}

fn pieces<'a>(
    one: impl Parser<&'a str, Output = Piece, Error = nom::error::Error<&'a str>>,
    text: &'a str,
) -> (&'a str, Vec<Piece>) {
    many0(one).parse(text).unwrap_or((text, Vec::new()))
}

fn in_range(pieces: Vec<Piece>, most: usize, text: &str) -> Result<Vec<Piece>, RuleError> {
    let beyond = pieces.iter().find_map(|piece| match piece {
        Piece::Number(number) if *number > most => Some(*number),
        _ => None,
    });
    match beyond {
        Some(number) => Err(RuleError::Number {
            number,
            most,
            text: text.to_owned(),
        }),
        None => Ok(pieces),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn names(rules: &str, removes_host: bool, removes_realm: bool) -> LocalNames {
        LocalNames::new(rules, "R", removes_host, removes_realm).unwrap()
    }

    fn id(names: &LocalNames, client: &str) -> String {
        let client = Principal::parse(client, None).unwrap();
        names.of(&client, None).unwrap().id
    }

    #[test]
    fn host_and_realm_are_stripped_as_configured() {
        let all = ["alice@R", "alice/host@R", "alice@S", "alice/host@S"];
        let made = |removes_host, removes_realm| {
            let names = names("DEFAULT", removes_host, removes_realm);
            all.map(|client| id(&names, client))
        };
        // No rule matches clients of the other realm, so their id is always the full name.
        assert_eq!(
            made(false, false),
            ["alice@R", "alice/host@R", "alice@S", "alice/host@S"]
        );
        assert_eq!(
            made(true, false),
            ["alice@R", "alice@R", "alice@S", "alice/host@S"]
        );
        assert_eq!(
            made(false, true),
            ["alice", "alice/host", "alice@S", "alice/host@S"]
        );
        assert_eq!(
            made(true, true),
            ["alice", "alice", "alice@S", "alice/host@S"]
        );
    }

    #[test]
    fn rules() {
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
            // The first rule's result contains a realm, so the id is the full name and later rules are not tried.
            ("RULE:[1:$1@$0] RULE:[1:later]", "alice@S", "alice@S"),
            ("", "alice@R", "alice@R"),
        ] {
            assert_eq!(
                id(&names(rules, true, true), client),
                expected,
                "{rules} of {client}"
            );
        }
    }

    #[test]
    fn impersonation_is_rejected() {
        let names = names("DEFAULT", false, false);
        let of = |client: &str, asserted: &str| {
            let client = Principal::parse(client, None).unwrap();
            names.of(&client, Some(asserted))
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
            let error = LocalNames::new(rules, "R", false, false)
                .unwrap_err()
                .to_string();
            assert!(error.starts_with(expected), "{rules}: {error}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_parsed_or_refused(text in "(DEFAULT|RULE:|\\[|[12]|:|\\$|\\]|\\(|\\)|s/|/|g|a| |\\\\){0,20}") {
            if let Ok(names) = LocalNames::new(&text, "R", false, false) {
                id(&names, "alice/a@S");
            }
        }
    }
}
