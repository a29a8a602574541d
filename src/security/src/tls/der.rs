//! The subset of DER (X.690) that keys, certificates and stores need. Parsing is zero-copy, and
//! every length is checked against the input.

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

/// The tag of the field `[number]` if that field contains other elements: context-specific and
/// constructed.
pub(crate) const fn field(number: u8) -> u8 {
    0xa0 | number
}

/// The tag of the field `[number]` if that field contains plain bytes: context-specific and
/// primitive.
pub(crate) const fn plain_field(number: u8) -> u8 {
    0x80 | number
}

/// One encoded value: a tag, a length and the contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Element<'a> {
    pub tag: u8,
    pub contents: &'a [u8],
    /// The element with its tag and length.
    pub whole: &'a [u8],
}

/// Reads consecutive elements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn next_is(&self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// The next element. `None` if there is none, or if it is malformed.
    pub(crate) fn any(&mut self) -> Option<Element<'a>> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                let length = digits.iter().fold(0, |sum, d| sum << 8 | usize::from(*d));
                // Only the shortest encoding of a length is valid, so that signed data is
                // unambiguous.
                let is_shortest = digits[0] != 0 && length > 0x7f;
                if !is_shortest {
                    return None;
                }
                (length, rest)
            }
            _ => return None,
        };

        let (contents, rest) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element {
            tag,
            contents,
            whole,
        })
    }

    /// The next element, which must have this tag.
    pub(crate) fn take(&mut self, tag: u8) -> Option<Element<'a>> {
        self.any().filter(|element| element.tag == tag)
    }

    /// The content of the next element, which must have this tag.
    pub(crate) fn enter(&mut self, tag: u8) -> Option<Reader<'a>> {
        Some(Reader(self.take(tag)?.contents))
    }

    /// Like [`Reader::enter`], for an optional element. Returns `Some(None)` if the element is
    /// absent, and `None` if the element is malformed.
    pub(crate) fn enter_if(&mut self, tag: u8) -> Option<Option<Reader<'a>>> {
        if self.next_is(tag) {
            self.enter(tag).map(Some)
        } else {
            Some(None)
        }
    }

    /// All remaining elements. `None` if one of them is malformed.
    pub(crate) fn all(mut self) -> Option<Vec<Element<'a>>> {
        let mut all = Vec::new();
        while !self.is_empty() {
            all.push(self.any()?);
        }
        Some(all)
    }

    /// Reads an INTEGER that is not negative and has up to 31 bits.
    pub(crate) fn number(&mut self) -> Option<u32> {
        let digits = self.take(INTEGER)?.contents;
        let is_known = (1..=4).contains(&digits.len()) && digits[0] & 0x80 == 0;
        is_known.then(|| digits.iter().fold(0, |sum, d| sum << 8 | u32::from(*d)))
    }
}

/// Parses `bytes` as exactly one element with this tag.
pub(crate) fn only(bytes: &[u8], tag: u8) -> Option<Element<'_>> {
    let mut reader = Reader(bytes);
    reader.take(tag).filter(|_| reader.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::tls::tests::written;

    #[test]
    fn truncated_elements_and_non_minimal_lengths_are_rejected() {
        let long = [&[OCTET_STRING, 0x81, 0x80][..], &[7; 128]].concat();
        for (bytes, contents) in [
            (&[4, 0][..], &[][..]),
            (&[4, 2, 1, 2, 9], &[1, 2]),
            (&long, &[7; 128]),
        ] {
            let element = Reader::new(bytes).take(OCTET_STRING).expect("it is whole");
            assert_eq!(element.contents, contents);
            assert!(bytes.starts_with(element.whole));
        }
        for bytes in [
            &[][..],
            &[4],
            &[4, 1],
            &[4, 0x80, 0, 0],
            &[4, 0x81, 1, 1],
            &[4, 0x82, 0, 0x80],
            &[4, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[4, 0x85, 1, 0, 0, 0, 0],
            &[2, 1, 1],
        ] {
            assert_eq!(Reader::new(bytes).take(OCTET_STRING), None, "{bytes:?}");
        }
        assert_eq!(only(&[4, 0, 4, 0], OCTET_STRING), None);
    }

    #[test]
    fn numbers_have_no_sign() {
        let number = |bytes: &[u8]| Reader::new(bytes).number();
        assert_eq!(number(&[2, 1, 0]), Some(0));
        assert_eq!(number(&[2, 4, 0x7f, 0xff, 0xff, 0xff]), Some(0x7fff_ffff));
        assert_eq!(number(&[2, 1, 0x80]), None);
        assert_eq!(number(&[2, 5, 0, 0x80, 0, 0, 0]), None);
        assert_eq!(number(&[2, 0]), None);
    }

    proptest! {
        #[test]
        fn arbitrary_input_is_parsed_within_bounds(bytes in prop::collection::vec(any::<u8>(), 0..300), tag: u8) {
            let mut reader = Reader::new(&bytes);
            let mut taken = 0;
            while let Some(element) = reader.any() {
                prop_assert!(element.whole.ends_with(element.contents));
                prop_assert_eq!(element.whole, &bytes[taken..taken + element.whole.len()]);
                taken += element.whole.len();
            }
            let _ = Reader::new(&bytes).number();
            let all = Reader::new(&bytes).all();
            prop_assert_eq!(all.is_some(), taken == bytes.len());
            let element = written(tag, &[&bytes]);
            prop_assert_eq!(only(&element, tag).map(|e| e.contents), Some(&bytes[..]));
            prop_assert!(only(&element[..element.len() - 1], tag).is_none());
        }
    }
}
