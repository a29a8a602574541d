//! The result of a trial, as text and as JSON.

use std::cmp::Reverse;
use std::fmt::{self, Display, Formatter};

use serde::Serialize;
use tools::common::text::{bytes, count};

use crate::findings::{Findings, Subject, Tally, Verdict};
use crate::fit::Fit;
use crate::installation::Member;

/// The text names only the busiest hosts.
const CLIENTS_MAX: usize = 5;

#[derive(Serialize)]
pub(crate) struct Report {
    pub verdict: Verdict,
    #[serde(flatten)]
    pub findings: Findings,
    /// `None` if the server would refuse the configuration, so that nothing else could be tried.
    #[serde(flatten)]
    pub facts: Option<Facts>,
}

#[derive(Serialize)]
pub(crate) struct Facts {
    pub members: Vec<Member>,
    pub last_zxid: String,
    pub fit: Fit,
    pub switch: Vec<String>,
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(facts) = &self.facts {
            facts.write(f, &self.findings)?;
        }
        write_java_faults(f, &self.findings)?;

        writeln!(f, "\nVerdict: {}", self.verdict)?;
        write_differences(f, &self.findings)?;
        for blocker in &self.findings.blockers {
            writeln!(f, "  - would fail: {blocker}")?;
        }
        for doubt in &self.findings.doubts {
            writeln!(f, "  - not checked: {doubt}")?;
        }
        for step in &self.findings.steps {
            writeln!(f, "  - {step}")?;
        }
        for (step, examples) in &self.findings.deliberate {
            writeln!(f, "  - {step}. This difference is deliberate:")?;
            examples
                .iter()
                .try_for_each(|example| writeln!(f, "      {example}"))?;
        }

        if self.verdict == Verdict::Differs {
            writeln!(
                f,
                "Known causes: `ferrokeeper help tools compare-with-zookeeper`"
            )?;
        } else if self.verdict <= Verdict::ReadyAfterSteps
            && let Some(facts) = &self.facts
        {
            writeln!(f, "To switch (`ferrokeeper help migration`):")?;
            for (number, step) in (1..).zip(&facts.switch) {
                writeln!(f, "  {number}. {step}")?;
            }
        }
        Ok(())
    }
}

impl Facts {
    fn write(&self, f: &mut Formatter<'_>, findings: &Findings) -> fmt::Result {
        for Member {
            address,
            version,
            mode,
            ..
        } in &self.members
        {
            row(f, "server", format!("{address}, {version}, {mode}"))?;
        }

        let mut clients = Vec::from_iter(&findings.clients);
        clients.sort_by_key(|(_, requests)| Reverse(**requests));
        for (host, requests) in clients.into_iter().take(CLIENTS_MAX) {
            row(
                f,
                "client",
                format!("{host}, {}", count(*requests, "request")),
            )?;
        }

        row(f, "log", format!("replayed up to zxid {}", self.last_zxid))?;
        for (subject, tally) in &findings.counts {
            write_tally(f, *subject, tally)?;
        }

        let memory = bytes(self.fit.memory_bytes);
        let disk = bytes(self.fit.disk_bytes);
        let znodes = count(self.fit.znodes, "znode");
        let Fit {
            connections,
            watches,
            ..
        } = self.fit;
        row(
            f,
            "load",
            format!("connections: {connections}, watches: at least {watches}"),
        )?;
        row(
            f,
            "fit",
            format!("{znodes}: allow {memory} of memory and {disk} of disk"),
        )
    }
}

pub(crate) fn write_differences(f: &mut Formatter<'_>, findings: &Findings) -> fmt::Result {
    for (what, number) in &findings.kinds {
        writeln!(f, "  {what}, {}:", count(*number as u64, "time"))?;
        for example in findings.differences.iter().filter(|one| one.what == *what) {
            writeln!(f, "      {}", example.location)?;
        }
    }
    Ok(())
}

pub(crate) fn write_java_faults(f: &mut Formatter<'_>, findings: &Findings) -> fmt::Result {
    if !findings.java_faults.is_empty() {
        writeln!(f, "\nZooKeeper's own faults, which end with the switch:")?;
    }
    for (fault, examples) in &findings.java_faults {
        writeln!(f, "  {fault}:")?;
        for example in examples {
            writeln!(f, "      {example}")?;
        }
    }
    Ok(())
}

pub(crate) fn write_tally(f: &mut Formatter<'_>, subject: Subject, tally: &Tally) -> fmt::Result {
    let Tally {
        equal,
        different,
        deliberate,
        java_faults,
        unchecked,
    } = tally;

    if equal + different > 0 {
        row(
            f,
            subject.name(),
            format!("{equal} equal, {different} different"),
        )?;
    }
    if *deliberate > 0 {
        row(
            f,
            subject.name(),
            format!("{deliberate} different on purpose"),
        )?;
    }
    if *java_faults > 0 {
        row(
            f,
            subject.name(),
            format!("{java_faults} different by ZooKeeper's own fault"),
        )?;
    }

    for (why, number) in unchecked {
        row(f, subject.name(), format!("{number} not compared: {why}"))?;
    }
    Ok(())
}

fn row(f: &mut Formatter<'_>, label: &str, text: impl Display) -> fmt::Result {
    writeln!(f, "{label:<13}{text}")
}
