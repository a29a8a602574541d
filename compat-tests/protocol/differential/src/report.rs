//! Prints the result of each case in the format of Rust's test runner, which the pytest harness
//! parses.

use anyhow::{Result, ensure};

#[derive(Default)]
pub(crate) struct Report {
    /// The name and the details of each failed case.
    failures: Vec<(String, String)>,
}

impl Report {
    /// A case passes if `failure` is `None`.
    pub(crate) fn record(&mut self, name: &str, failure: Option<String>) {
        let result = if failure.is_some() { "FAILED" } else { "ok" };
        println!("test {name} ... {result}");
        self.failures
            .extend(failure.map(|details| (name.to_owned(), details)));
    }

    /// Prints the details of the failures, and fails if there are any.
    pub(crate) fn finish(self) -> Result<()> {
        for (name, details) in &self.failures {
            println!("\n---- {name} stdout ----\n{details}");
        }
        if !self.failures.is_empty() {
            println!("failures:");
        }
        for (name, _) in &self.failures {
            println!("    {name}");
        }
        ensure!(self.failures.is_empty(), "some cases failed");
        Ok(())
    }
}
