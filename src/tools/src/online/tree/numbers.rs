//! Reads sequence numbers from stats and from names.

pub(super) use proto::additions::raise::{Number, counter};

const DIGITS: usize = 10;
/// How far a child's number may be above the dumped counter. A server may create children after a
/// dump has read the parent's stat.
const CREATED_MEANWHILE_MAX: i64 = 10_000;
/// The highest number of ten digits with a leading zero. Without the parent's stat, a leading zero
/// tells a sequence number from a timestamp.
const WITH_LEADING_ZERO_MAX: i64 = 999_999_999;

/// The number at the end of a child's name, if the parent's counter can have produced that number.
pub(super) fn in_name(name: &str, dumped_counter: Option<i64>) -> Option<i64> {
    let digits = name.get(name.len().checked_sub(DIGITS)?..)?;
    let number = digits.parse().ok()?;
    let max = dumped_counter.map_or(WITH_LEADING_ZERO_MAX, |next| next + CREATED_MEANWHILE_MAX);
    (number <= max && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_of_the_counter_count() {
        assert_eq!(in_name("n0000000007", Some(8)), Some(7));
        assert_eq!(in_name("n0000000007", None), Some(7));
        assert_eq!(
            in_name("n1795235426", Some(1_795_235_427)),
            Some(1_795_235_426)
        );
        assert_eq!(in_name("at-1795235426", None), None);
        assert_eq!(in_name("phone-0795235426", Some(8)), None);
        assert_eq!(in_name("n-000000007", Some(8)), None);
    }

    #[test]
    fn counter_outlasts_the_overflow_of_the_cversion() {
        assert_eq!(counter(7, 3), 5);
        assert_eq!(counter(-3, 1), i64::from(i32::MAX));
    }
}
