//! Scenarios whose recorded output is both a test and an example of the protocol.
//!
//! Each test runs a [`Cluster`] in steps, and compares what happens with a page in the crate's
//! directory `transcripts`. `UPDATE_EXPECT=1 cargo test -p zab transcripts` rewrites the pages.
//! Each test also asserts its outcome, so that a rewrite cannot accept a lost write.

mod accidents;
mod ordinary;
mod recorder;

pub(super) use recorder::Recorder;
use recorder::{Topic, describe_servers};

use super::cluster::Cluster;
use super::*;

const PAGE_WIDTH: usize = 120;

/// A cluster, and the page that describes what has happened in the cluster.
struct Transcript {
    cluster: Cluster,
    page: String,
}

impl Transcript {
    /// Begins a page with what is at stake, and with the state of the servers.
    fn new(title: &str, introduction: &str, mut cluster: Cluster) -> Transcript {
        cluster.recorder = Some(Recorder::new(&cluster));
        let page = format!(
            "# {title}\n\n{}\nA test records this page. [How to read a transcript](../PROTOCOL.md#transcripts).\n\n{}",
            wrap(introduction),
            describe_servers(&mut cluster)
        );
        Transcript { cluster, page }
    }

    /// Adds a paragraph, and the events of these topics that `action` causes.
    fn step(&mut self, paragraph: &str, topics: &[Topic], action: impl FnOnce(&mut Cluster)) {
        let began = self.cluster.now;
        self.recorder().begin_step(topics);
        action(&mut self.cluster);
        self.cluster.run();

        let lines = self.recorder().end_step(began);
        self.page += &format!("\n{}\n```text\n{lines}```\n", wrap(paragraph));
    }

    fn recorder(&mut self) -> &mut Recorder {
        self.cluster.recorder.as_mut().unwrap()
    }

    /// Ends the page with the state of the servers, and compares the page with the recorded one.
    fn compare_with(mut self, file: &str) {
        let servers = describe_servers(&mut self.cluster);
        let page = format!("{}\nAt the end:\n\n{servers}", self.page);
        let path = format!("{}/transcripts/{file}", env!("CARGO_MANIFEST_DIR"));
        expect_test::expect_file![path].assert_eq(&page);
    }
}

fn wrap(paragraph: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in paragraph.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < PAGE_WIDTH => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n") + "\n"
}

/// Voters that have never run. They use no early commits.
fn stopped(voters: i64) -> Cluster {
    let mut cluster = Cluster::new(&members(voters, 0));
    cluster.early_commits = false;
    cluster
}

/// Voters that serve, and have committed transaction 1.1. The highest id leads.
fn serving(voters: i64) -> Cluster {
    let mut cluster = stopped(voters);
    cluster.start_all();
    cluster.until_served_by(&Vec::from_iter(1..=voters));
    cluster.commit(1);
    cluster
}
