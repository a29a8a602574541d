//! Tests of whole configurations: from text to `Config`, findings and errors.
#![allow(clippy::unwrap_used)]

mod cluster;
mod contract;
mod messages;
mod ranges;
mod reference;
mod refusals;
mod reload;
mod restart;
mod sasl;
mod sources;
mod tls;
mod values;

use std::collections::BTreeMap;

use base::time::millis;

use super::*;
use crate::keys::Verdict;
use crate::settings::{Reader, Settings};

const BASE: &str = "dataDir=/d\nclientPort=2181\n";

fn sources(text: &str) -> Sources {
    let zoo_cfg = SourceFile {
        name: "./zoo.cfg".to_owned(),
        bytes: text.as_bytes().to_vec(),
    };
    Sources {
        overruled: None,
        zoo_cfg,
        dynamic: None,
        is_dynamic_in_data_dir: false,
        earlier: Vec::new(),
        next: None,
        own: None,
        my_id: None,
    }
}

fn file(name: &str, text: &str) -> Option<SourceFile> {
    Some(SourceFile {
        name: name.to_owned(),
        bytes: text.as_bytes().to_vec(),
    })
}

fn try_read(text: &str, flags: &str) -> Result<Loaded, Invalid> {
    Config::from_sources(
        &sources(text),
        &SystemProperties::new(|_| flags.to_owned(), []),
    )
}

/// Reads `BASE` and then `text`, which begins on line 3.
fn read(text: &str) -> Loaded {
    read_with(text, "")
}

fn read_with(text: &str, flags: &str) -> Loaded {
    try_read(&format!("{BASE}{text}"), flags).unwrap_or_else(|invalid| panic!("{text}: {invalid}"))
}

fn errors(text: &str) -> Vec<String> {
    let invalid = try_read(&format!("{BASE}{text}"), "").expect_err(text);
    invalid.errors.iter().map(ConfigError::to_string).collect()
}

fn warnings(loaded: &Loaded) -> Vec<String> {
    let warnings = loaded
        .1
        .iter()
        .filter(|finding| finding.impact.is_warning());
    warnings
        .map(Finding::to_string)
        .filter(|text| !text.contains("running in standalone mode"))
        .collect()
}

/// Asserts that there is exactly one warning, and returns it.
fn only_warning(text: &str) -> String {
    let mut all = warnings(&read(text));
    assert_eq!(all.len(), 1, "{text}: {all:?}");
    all.remove(0)
}

fn only_error(text: &str) -> String {
    let mut all = errors(text);
    assert_eq!(all.len(), 1, "{text}: {all:?}");
    all.remove(0)
}

/// The keys that `build` reads, with their defaults.
fn keys_read() -> BTreeMap<String, Option<String>> {
    let settings = Settings::default();
    let mut diagnostics = Default::default();
    let mut reader = Reader::new(&settings, &mut diagnostics);
    build::read(Default::default(), &mut reader);
    reader.asked
}

#[test]
fn every_honoured_key_is_read() {
    let asked = keys_read();
    let unread: Vec<&str> = keys::all()
        .filter(|key| key.verdict == Verdict::Honour)
        .map(|key| key.name)
        .filter(|name| !asked.contains_key(*name))
        .collect();
    assert_eq!(unread, Vec::<&str>::new());
}

#[test]
fn every_key_without_effect_warns_and_names_itself_and_its_line() {
    for key in keys::all().filter(|key| matches!(key.verdict, Verdict::NoEffect(_))) {
        let name = key.name.replace('*', "x");
        let warning = only_warning(&format!("{name}=1"));
        assert!(
            warning.starts_with(&format!(
                "./zoo.cfg:3: {name} has no effect in this server: "
            )),
            "{warning}"
        );
    }
}

#[test]
fn every_silent_key_is_silent() {
    for key in keys::all().filter(|key| key.verdict == Verdict::Silent) {
        let name = key.name.replace('*', "x");
        assert_eq!(
            warnings(&read(&format!("{name}=1"))),
            Vec::<String>::new(),
            "{name}"
        );
    }
}

#[test]
fn keys_of_unsupported_features_warn_or_fail() {
    let absent = keys::all().filter(|key| matches!(key.verdict, Verdict::OnlyChecked(_)));
    for key in absent {
        // A disabled feature gives no warning, so enable it.
        let switch = match key.verdict {
            Verdict::OnlyChecked(keys::THROTTLE_SHUTDOWN) => "request_throttle_max_requests=5",
            _ => "",
        };
        let name = key.name.replace('*', "x");
        let value = match key.verdict {
            Verdict::OnlyChecked(keys::THROTTLE_SHUTDOWN) => "5",
            _ => "true",
        };
        let text = match name.as_str() {
            // These keys reject the value, and have their own tests.
            "secureClientPortAddress" | "audit.impl.class" => continue,
            _ if switch.starts_with(&name) => switch.to_owned(),
            _ => format!("{switch}\n{name}={value}"),
        };
        let begin = format!(": {name}: ");
        let listed = format!("{name} (./zoo.cfg:");
        let alone = format!(": {name} has no effect: ");
        let is_told = match try_read(&format!("{BASE}{text}"), "") {
            Ok(loaded) => warnings(&loaded)
                .iter()
                .any(|line| line.contains(&listed) || line.contains(&alone)),
            Err(invalid) => invalid
                .errors
                .iter()
                .any(|e| e.to_string().contains(&begin)),
        };
        assert!(is_told, "{name}");
    }
}

proptest::proptest! {
    #[test]
    fn no_file_panics(
        lines in proptest::collection::vec((0..keys::all().count(), ".{0,12}"), 0..12),
        rest in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..60),
    ) {
        let mut bytes = Vec::new();
        for (key, value) in lines {
            bytes.extend(keys::all().nth(key).unwrap().name.replace('*', "1").bytes());
            bytes.push(b'=');
            bytes.extend(value.bytes());
            bytes.push(b'\n');
        }
        bytes.extend(rest);
        let mut sources = sources("");
        sources.zoo_cfg.bytes = bytes;
        let _ = Config::from_sources(&sources, &SystemProperties::default());
    }

    #[test]
    fn no_number_panics(number: i64, key in 0..keys::all().count()) {
        let text = format!("{BASE}{}={number}", keys::all().nth(key).unwrap().name.replace('*', "1"));
        let _ = try_read(&text, "");
    }
}
