//! Lists of `name=value`, the format of challenges and responses (RFC 2831, 7.1).

use nom::branch::alt;
use nom::bytes::complete::{take_while, take_while1};
use nom::character::complete::{anychar, char, multispace0 as blank, none_of};
use nom::combinator::map;
use nom::multi::{many0, separated_list1};
use nom::sequence::{delimited, preceded, separated_pair};
use nom::{IResult, Parser};

use super::Refusal;

/// Names and values in the order of the text, names in lower case.
pub(super) struct Directives(Vec<(String, String)>);

impl Directives {
    pub(super) fn parse(text: &str) -> Result<Directives, Refusal> {
        match list(text) {
            Ok(("", found)) => Ok(Directives(found)),
            _ => Err(Refusal::Malformed),
        }
    }

    /// The first value of a name that may occur several times.
    pub(super) fn first(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// The value of an optional directive. Fails if the directive is repeated.
    pub(super) fn at_most_one(&self, name: &'static str) -> Result<Option<&str>, Refusal> {
        let mut all = self.all(name);
        let first = all.next();
        match all.next() {
            Some(_) => Err(Refusal::Repeated(name)),
            None => Ok(first),
        }
    }

    /// The value of a required directive. Fails if the directive is missing or repeated.
    pub(super) fn one(&self, name: &'static str) -> Result<&str, Refusal> {
        self.at_most_one(name)?.ok_or(Refusal::Missing(name))
    }

    fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(move |(found, _)| found == name);
        named.map(|(_, value)| value.as_str())
    }
}

/// Quotes and escapes the text.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Parses comma-separated directives. Several commas may follow one another, because a list may
/// have empty elements.
fn list(text: &str) -> IResult<&str, Vec<(String, String)>> {
    let gap = || take_while(|c| ", \t\r\n".contains(c));
    let directives = separated_list1((blank, char(','), gap()), directive);
    delimited(gap(), directives, gap()).parse(text)
}

fn directive(text: &str) -> IResult<&str, (String, String)> {
    let name = map(token, str::to_ascii_lowercase);
    let value = alt((string, map(token, str::to_owned)));
    separated_pair(name, (blank, char('='), blank), value).parse(text)
}

fn token(text: &str) -> IResult<&str, &str> {
    take_while1(|c: char| !c.is_control() && !" ,=\"".contains(c)).parse(text)
}

fn string(text: &str) -> IResult<&str, String> {
    let inside = many0(alt((none_of("\"\\"), preceded(char('\\'), anychar))));
    delimited(char('"'), inside.map(String::from_iter), char('"')).parse(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn forms_of_a_directive() {
        let text = " , Realm = \"a \\\"b\\\\\" ,, qop=auth,\r\n\tnonce=\"\"  ,stale=x-y,";
        let found = Directives::parse(text).unwrap();
        assert_eq!(found.one("realm"), Ok("a \"b\\"));
        assert_eq!(found.one("qop"), Ok("auth"));
        assert_eq!(found.one("nonce"), Ok(""));
        assert_eq!(found.one("stale"), Ok("x-y"));
        assert_eq!(found.one("cnonce"), Err(Refusal::Missing("cnonce")));
        assert_eq!(found.at_most_one("cnonce"), Ok(None));
    }

    #[test]
    fn duplicate_single_valued_directive_is_rejected() {
        let found = Directives::parse("realm=a,realm=b").unwrap();
        assert_eq!(found.first("realm"), Some("a"));
        assert_eq!(found.one("realm"), Err(Refusal::Repeated("realm")));
    }

    #[test]
    fn malformed_lists_are_rejected() {
        for text in [
            "", ",", "a", "a=", "=b", "a=\"b", "a=b c=d", "a=\"b\"c", "a=b\0",
        ] {
            assert!(Directives::parse(text).is_err(), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn quoted_values_survive(value in "\\PC*") {
            let text = format!("a={},b=c", quoted(&value));
            let found = Directives::parse(&text).unwrap();
            prop_assert_eq!(found.one("a"), Ok(value.as_str()));
            prop_assert_eq!(found.one("b"), Ok("c"));
        }

        #[test]
        fn any_text_is_parsed_or_refused(text in ".*") {
            let _ = Directives::parse(&text);
        }
    }
}
