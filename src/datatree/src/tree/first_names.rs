//! Selects one sorted page from an unsorted list of names.

use std::collections::BTreeSet;

/// The first names in sorted order: as many as fit into a page, and at least one.
pub struct FirstNames {
    pub names: BTreeSet<String>,
    pub has_more: bool,
    bytes: usize,
    count_max: usize,
    /// The page's size limit, because a single name may be as long as a request.
    bytes_max: usize,
}

impl FirstNames {
    pub fn new(count_max: usize, bytes_max: usize) -> FirstNames {
        FirstNames {
            names: BTreeSet::new(),
            has_more: false,
            bytes: 0,
            count_max,
            bytes_max,
        }
    }

    pub fn see(&mut self, name: &str) {
        if self.has_more && self.names.last().is_some_and(|last| name > last.as_str()) {
            return;
        }
        self.bytes += name.len();
        self.names.insert(name.to_owned());
        while self.names.len() > self.count_max.max(1)
            || self.bytes > self.bytes_max && self.names.len() > 1
        {
            self.has_more = true;
            self.bytes -= self.names.pop_last().map_or(0, |last| last.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT_MAX: usize = 200;
    const BYTES_MAX: usize = 10_000;

    fn first(names: impl Iterator<Item = String>) -> FirstNames {
        let mut first = FirstNames::new(COUNT_MAX, BYTES_MAX);
        names.for_each(|name| first.see(&name));
        first
    }

    #[test]
    fn smallest_names_are_kept_regardless_of_input_order() {
        let all = || (0..1000).map(|n| format!("{:03}", n * 7 % 1000));
        let found = first(all());
        let expected: Vec<String> = (0..COUNT_MAX).map(|n| format!("{n:03}")).collect();
        assert!(found.names.iter().eq(&expected) && found.has_more);
        assert!(!first(all().take(COUNT_MAX)).has_more);
    }

    #[test]
    fn page_is_limited_by_bytes() {
        let names =
            |len: usize| first((0..150).map(move |n| format!("{:03}{}", n, "x".repeat(len))));
        let some = names(BYTES_MAX / 10);
        assert_eq!((some.names.len(), some.has_more), (9, true));
        assert!(some.bytes <= BYTES_MAX);
        let one = names(BYTES_MAX);
        assert!(
            one.names.len() == 1 && one.has_more,
            "the next page goes on behind it"
        );
        assert!(
            one.names
                .first()
                .is_some_and(|name| name.starts_with("000"))
        );
    }
}
