//! Parses a command's options like zkCli.sh: options may appear anywhere, short options may be
//! combined, and a word that begins with a hyphen is an option unless the preceding option needs a
//! value. Corresponds to commons-cli's `DefaultParser`.

/// The names of a command's options, separated by spaces. As for `getopt`, a colon marks an option
/// that takes a value.
pub(crate) type Specs = &'static str;

/// Each option's name, and whether a value follows the option.
pub(crate) fn each(specs: Specs) -> impl Iterator<Item = (&'static str, bool)> {
    let specs = specs.split_whitespace();
    specs.map(|spec| (spec.trim_end_matches(':'), spec.ends_with(':')))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Parsed {
    /// In the order of the command line.
    pub options: Vec<(&'static str, Option<String>)>,
    /// All words that are neither options nor their values.
    pub arguments: Vec<String>,
}

impl Parsed {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.options.iter().any(|(given, _)| *given == name)
    }

    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        let mut values = self.options.iter().filter(|(given, _)| *given == name);
        values.next()?.1.as_deref()
    }

    pub(crate) fn argument(&self, at: usize) -> Option<&str> {
        self.arguments.get(at).map(String::as_str)
    }
}

/// Splits a command's words into options and arguments. `tokens` are the words after the command's
/// name.
pub(crate) fn parse(specs: Specs, tokens: &[String]) -> Result<Parsed, String> {
    let mut parsed = Parsed::default();
    let mut tokens = tokens.iter();
    while let Some(token) = tokens.next() {
        if token == "--" {
            parsed.arguments.extend(tokens.by_ref().cloned());
        } else if !token.starts_with('-') || token == "-" {
            parsed.arguments.push(token.clone());
        } else if let Some(name) = option(specs, token, &mut parsed)? {
            let value = tokens.next().filter(|next| !is_option(specs, next));
            let value = value.ok_or_else(|| format!("Missing argument for option: {name}"))?;
            parsed.options.push((name, Some(unquoted(value))));
        }
    }
    Ok(parsed)
}

/// Parses an option token. Returns the option's name if its value must come from the next token.
fn option(specs: Specs, token: &str, parsed: &mut Parsed) -> Result<Option<&'static str>, String> {
    let unknown = || format!("Unrecognized option: {token}");
    let long = token.strip_prefix("--").filter(|name| name.len() > 1);
    let text = long.unwrap_or(token.trim_prefix('-'));

    if let Some((name, given)) = text.split_once('=')
        && let Some((name, true)) = find(specs, name)
    {
        parsed.options.push((name, Some(given.to_owned())));
        return Ok(None);
    }

    if let Some((name, has_value)) = find(specs, text) {
        if has_value {
            return Ok(Some(name));
        }
        parsed.options.push((name, None));
        return Ok(None);
    }
    if long.is_some() {
        return Err(unknown());
    }

    // Combined one-letter options. After one that takes a value, the rest of the token is the
    // value.
    for (at, letter) in text.char_indices() {
        let (name, has_value) = find(specs, letter.encode_utf8(&mut [0; 4])).ok_or_else(unknown)?;
        let rest = &text[at + letter.len_utf8()..];
        match (has_value, rest.is_empty()) {
            (false, _) => parsed.options.push((name, None)),
            (true, true) => return Ok(Some(name)),
            (true, false) => {
                parsed.options.push((name, Some(rest.to_owned())));
                return Ok(None);
            }
        }
    }
    Ok(None)
}

/// Whether the token is an option. Negative numbers are not, nor are tokens whose name and first
/// letter are both unknown.
fn is_option(specs: Specs, token: &str) -> bool {
    let text = token.trim_start_matches('-');
    let name = text.split('=').next().unwrap_or(text);
    let first = name.chars().next().map_or_default(String::from);
    let is_known = find(specs, name).or(find(specs, &first)).is_some();
    is_known && token.starts_with('-') && token.parse::<f64>().is_err()
}

fn find(specs: Specs, name: &str) -> Option<(&'static str, bool)> {
    each(specs).find(|(known, _)| *known == name)
}

fn unquoted(text: &str) -> String {
    match Vec::from_iter(text.split('"'))[..] {
        ["", inside, ""] => inside.to_owned(),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const SPECS: Specs = "s w v: add:";

    fn parsed(line: &str) -> Result<Parsed, String> {
        let tokens: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(SPECS, &tokens)
    }

    #[test]
    fn options_may_appear_anywhere_and_be_combined() {
        for line in ["-s -v 3 /a b", "/a -sv3 b", "/a b -v 3 -s", "-v=3 /a -s b"] {
            let parsed = parsed(line).unwrap();
            assert!(parsed.has("s") && !parsed.has("w"), "{line}");
            assert_eq!(parsed.value("v"), Some("3"), "{line}");
            assert_eq!(parsed.arguments, ["/a", "b"], "{line}");
        }
        assert_eq!(parsed("-v -1 /a").unwrap().value("v"), Some("-1"));
        assert_eq!(parsed("-v -foo /a").unwrap().value("v"), Some("-foo"));
        assert_eq!(parsed("/a -").unwrap().arguments, ["/a", "-"]);
        assert_eq!(parsed("-- -s").unwrap().arguments, ["-s"]);
        assert_eq!(parsed("--add x").unwrap().value("add"), Some("x"));
        assert_eq!(parsed("--add=x").unwrap().value("add"), Some("x"));
        assert!(parsed("--sw").is_err());
        assert_eq!(
            parsed("-add server.1=x").unwrap().value("add"),
            Some("server.1=x")
        );
    }

    #[test]
    fn unknown_options_and_missing_values_are_errors() {
        assert_eq!(parsed("-q"), Err("Unrecognized option: -q".to_owned()));
        assert_eq!(parsed("/a -1"), Err("Unrecognized option: -1".to_owned()));
        assert_eq!(parsed("-sq"), Err("Unrecognized option: -sq".to_owned()));
        assert_eq!(
            parsed("/a -v"),
            Err("Missing argument for option: v".to_owned())
        );
        assert_eq!(
            parsed("-v -s"),
            Err("Missing argument for option: v".to_owned())
        );
    }
}
