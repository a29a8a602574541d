//! Selects one sorted page from an unsorted list of names.

/// The first names in sorted order: as many as fit into a page, and at least one.
///
/// Candidates are sorted only when they fill two pages. So a name costs a few comparisons even if
/// the names arrive in descending order, as the children of a queue do.
pub struct FirstNames<N> {
    candidates: Vec<N>,
    bytes: usize,
    /// The smallest name that is known not to fit.
    first_omitted: Option<N>,
    count_max: usize,
    /// The page's size limit, because a single name may be as long as a request.
    bytes_max: usize,
}

/// The result of [`FirstNames`].
#[derive(Debug, PartialEq, Eq)]
pub struct Page<N> {
    pub names: Vec<N>,
    pub has_more: bool,
}

impl<N: Ord + AsRef<str>> FirstNames<N> {
    pub fn new(count_max: usize, bytes_max: usize) -> Self {
        FirstNames {
            candidates: Vec::new(),
            bytes: 0,
            first_omitted: None,
            count_max,
            bytes_max,
        }
    }

    /// Offers a name as a candidate for the page.
    pub fn see(&mut self, name: N) {
        if self
            .first_omitted
            .as_ref()
            .is_some_and(|omitted| name > *omitted)
        {
            return;
        }

        self.bytes += name.as_ref().len();
        self.candidates.push(name);
        if self.exceeds_pages(2) {
            self.trim();
        }
    }

    pub fn finish(mut self) -> Page<N> {
        self.trim();
        Page {
            names: self.candidates,
            has_more: self.first_omitted.is_some(),
        }
    }

    fn exceeds_pages(&self, pages: usize) -> bool {
        let count = self.candidates.len();
        count > 1 && (count > pages * self.count_max || self.bytes > pages * self.bytes_max)
    }

    /// Sorts the candidates, and drops those that do not fit into the page.
    fn trim(&mut self) {
        // The stable sort merges the runs that are sorted already.
        self.candidates.sort();
        while self.exceeds_pages(1)
            && let Some(last) = self.candidates.pop()
        {
            self.bytes -= last.as_ref().len();
            self.first_omitted = Some(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;

    /// Distinct names in any order.
    fn names() -> impl Strategy<Value = Vec<String>> {
        btree_set("[a-c]{1,12}", 0..80)
            .prop_map(Vec::from_iter)
            .prop_shuffle()
    }

    proptest! {
        #[test]
        fn page_is_the_longest_sorted_prefix_that_fits(names in names(), count_max in 0..20usize, bytes_max in 0..100usize) {
            let mut first = FirstNames::new(count_max, bytes_max);
            names.iter().for_each(|name| first.see(name.clone()));

            let mut expected = names.clone();
            expected.sort();
            while expected.len() > 1 && (expected.len() > count_max || expected.concat().len() > bytes_max) {
                expected.pop();
            }
            let has_more = expected.len() < names.len();
            prop_assert_eq!(first.finish(), Page { names: expected, has_more });
        }
    }
}
