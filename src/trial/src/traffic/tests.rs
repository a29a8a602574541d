//! Compares the recordings in `testdata`, each with a Java server's files and a capture, and checks
//! the transcripts.
//!
//! `UPDATE_GOLDEN=1 compat-tests/run operations/trial/test_java_faults.py` records them again, with
//! Java and tcpdump. `UPDATE_GOLDEN=1 cargo test -p trial` rewrites the transcripts.

#![allow(clippy::unwrap_used)]

use std::fmt::{self, Display, Formatter};
use std::fs;
use std::path::Path;

use config::SystemProperties;

use super::*;
use crate::report::{write_differences, write_java_faults, write_tally};

/// The part of a report that comes from the comparison.
struct Transcript(Findings);

impl Display for Transcript {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (subject, tally) in &self.0.counts {
            write_tally(f, *subject, tally)?;
        }
        write_differences(f, &self.0)?;
        write_java_faults(f, &self.0)
    }
}

fn transcript(recording: &Path, version: &str) -> Transcript {
    let port = fs::read_to_string(recording.join("port")).unwrap();
    let zoo_cfg = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &zoo_cfg,
        format!("dataDir={}\nclientPort={port}", recording.display()),
    )
    .unwrap();
    let (config, _) = Config::load(zoo_cfg.path(), &SystemProperties::default()).unwrap();
    let mut history = History::open(server::storage_config(&config)).unwrap();
    let mut findings = Findings::default();
    let files = [recording.join("capture.pcap")];
    compare(
        &files,
        &config,
        &Releases::of([version]),
        &mut history,
        &mut findings,
    )
    .unwrap();
    Transcript(findings)
}

fn check(version: &str) {
    let recording = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("testdata")
        .join(version);
    let actual = format!(
        "# As recorded\n{}\n# If the server had been 3.10.0\n{}",
        transcript(&recording, version),
        transcript(&recording, "3.10.0"),
    );
    let file = recording.join("transcript.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&file, &actual).unwrap();
    }
    let expected = fs::read_to_string(&file).unwrap();
    assert!(
        actual == expected,
        "{} differs from:\n{actual}",
        file.display()
    );
}

#[test]
fn recording_of_3_4_gives_its_transcript() {
    check("3.4.14");
}

#[test]
fn recording_of_3_8_gives_its_transcript() {
    check("3.8.6");
}
