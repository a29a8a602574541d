//! The Prometheus text format, as written by the Prometheus Java client in ZooKeeper 3.9: names
//! without suffixes, the name repeated as help text, doubles in Java's format.
//!
//! Formatting only: the caller supplies the values. Corresponds to that client's `TextFormat`.

use std::fmt::Write;

use base::java_text::Double;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Summary quantiles: those of ZooKeeper 3.9, plus the one that later releases use instead.
pub(crate) const DETAILED_QUANTILES: [(&str, f64); 4] =
    [("0.5", 0.5), ("0.9", 0.9), ("0.95", 0.95), ("0.99", 0.99)];

base::named_enum! {
    pub enum Kind {
        Counter = "counter",
        Gauge = "gauge",
        Summary = "summary",
        Histogram = "histogram",
    }
}

/// Builds the text of one scrape.
#[derive(Default)]
pub struct Exposition {
    text: String,
    /// Only samples with these names are written. Empty means all.
    wanted: Vec<String>,
    /// The current family's header, held back until the first sample.
    head: String,
    has_totals: bool,
}

impl Exposition {
    /// Begins a scrape of the samples named in `wanted`, or of all samples if that is empty. With
    /// `has_totals`, each counter is also written with the suffix `_total`, as in ZooKeeper 3.10.
    pub fn new(wanted: Vec<String>, has_totals: bool) -> Exposition {
        Exposition {
            wanted,
            has_totals,
            ..Exposition::default()
        }
    }

    pub(crate) fn counter_names(&self, name: &str) -> Vec<String> {
        let mut names = vec![name.to_owned()];
        if self.has_totals && !name.ends_with("_total") {
            names.push(format!("{name}_total"));
        }
        names
    }

    /// Begins the metric family for the following samples.
    pub fn family(&mut self, name: &str, kind: Kind) {
        self.head = format!("# HELP {name} {name}\n# TYPE {name} {kind}\n");
    }

    /// Writes one sample, unless its name is not wanted. The first sample of a family is preceded
    /// by the family's header.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        let is_wanted = self.wanted.is_empty() || self.wanted.iter().any(|wanted| wanted == name);
        if !is_wanted {
            return;
        }

        self.text.push_str(&self.head);
        self.head.clear();

        self.text.push_str(name);
        if !labels.is_empty() {
            self.text.push('{');
            for (label, value) in labels {
                let value = value.replace('\\', r"\\").replace('"', r#"\""#);
                self.text += &format!("{label}=\"{}\",", value.replace('\n', r"\n"));
            }
            self.text.push('}');
        }

        let value = match value {
            f64::INFINITY => "+Inf".to_owned(),
            f64::NEG_INFINITY => "-Inf".to_owned(),
            value => Double(value).to_string(),
        };
        writeln!(self.text, " {value}").expect("a String takes everything");
    }

    /// Writes a family with one sample.
    pub fn single(&mut self, name: &str, kind: Kind, labels: &[(&str, &str)], value: f64) {
        self.family(name, kind);
        self.sample(name, labels, value);
    }

    pub fn gauge(&mut self, name: &str, value: f64) {
        self.single(name, Kind::Gauge, &[], value);
    }

    pub fn counter(&mut self, name: &str, value: u64) {
        for name in self.counter_names(name) {
            self.single(&name, Kind::Counter, &[], value as f64);
        }
    }

    pub fn text(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_matches_the_java_client() {
        let mut all = Exposition::default();
        all.counter("commit_count", 10);
        all.gauge("znode_count", 1e7);
        all.family("write_per_namespace", Kind::Summary);
        let key = ("key", "a\"b\\c\n");
        all.sample("write_per_namespace", &[key, ("quantile", "0.5")], f64::NAN);
        all.sample("write_per_namespace_count", &[key], 1.0);
        all.family("empty", Kind::Summary);
        assert_eq!(
            all.text(),
            "# HELP commit_count commit_count\n# TYPE commit_count counter\ncommit_count 10.0\n\
             # HELP znode_count znode_count\n# TYPE znode_count gauge\nznode_count 1.0E7\n\
             # HELP write_per_namespace write_per_namespace\n# TYPE write_per_namespace summary\n\
             write_per_namespace{key=\"a\\\"b\\\\c\\n\",quantile=\"0.5\",} NaN\n\
             write_per_namespace_count{key=\"a\\\"b\\\\c\\n\",} 1.0\n"
        );
    }

    #[test]
    fn only_requested_samples_are_written() {
        let mut some = Exposition::new(vec!["b_count".to_owned()], false);
        some.counter("a", 1);
        some.family("b", Kind::Summary);
        some.sample("b", &[("quantile", "0.5")], 1.0);
        some.sample("b_count", &[], 2.0);
        assert_eq!(some.text(), "# HELP b b\n# TYPE b summary\nb_count 2.0\n");
    }
}
