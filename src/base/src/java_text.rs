//! Numbers and addresses in Java's format, which monitoring tools expect.

use std::fmt;
use std::net::SocketAddr;

/// Formats a double like `Double.toString`: `0.0`, `0.4545`, `1.0E7`, `NaN`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Double(pub f64);

impl fmt::Display for Double {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.0;
        if value.is_nan() {
            return f.write_str("NaN");
        }
        if value.is_infinite() {
            return f.write_str(if value > 0.0 { "Infinity" } else { "-Infinity" });
        }

        // Rust's debug format keeps one digit after the point. Outside this range Java uses an
        // exponent.
        if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
            return write!(f, "{value:?}");
        }

        let scientific = format!("{value:e}");
        let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
        let fraction = if digits.contains('.') { "" } else { ".0" };
        write!(f, "{digits}{fraction}E{exponent}")
    }
}

/// `sum / count` with at most four decimals, halves rounded away from zero; 0 if `count` is 0.
pub fn average(sum: i64, count: u64) -> f64 {
    if count == 0 {
        return 0.0;
    }

    let average = sum as f64 / count as f64;
    // A double is an exact tie between two four-decimal numbers only if it is a multiple of 1/32.
    // Rust would round such ties to even.
    let thirty_seconds = average * 32.0;
    if thirty_seconds.fract() == 0.0 && thirty_seconds.abs() < 1e15 {
        let hundred_thousandths = thirty_seconds.abs() as i128 * 3125;
        let rounded = (hundred_thousandths + 5) / 10;
        return (rounded as f64 / 1e4).copysign(average);
    }

    format!("{average:.4}").parse().unwrap_or(average)
}

/// A socket's address as Java prints one without a host name: `/10.0.0.7:51234`, IPv6 without `::`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address(pub SocketAddr);

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Java 14 and later put IPv6 addresses in brackets, but monitoring tools expect the form
        // without.
        write!(f, "/{}:{}", ip(self.0.ip()), self.0.port())
    }
}

/// Formats an address like Java: IPv6 without `::`, mapped IPv4 as IPv4.
pub fn ip(address: std::net::IpAddr) -> String {
    match address.to_canonical() {
        std::net::IpAddr::V4(v4) => v4.to_string(),
        std::net::IpAddr::V6(v6) => v6.segments().map(|group| format!("{group:x}")).join(":"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn doubles() {
        for (value, text) in [
            (0.0, "0.0"),
            (-0.0, "-0.0"),
            (1.0, "1.0"),
            (0.4545, "0.4545"),
            (3.25, "3.25"),
            (0.001, "0.001"),
            (0.00099, "9.9E-4"),
            (9_999_999.0, "9999999.0"),
            (1e7, "1.0E7"),
            (12_345_678.5, "1.23456785E7"),
            (-2e10, "-2.0E10"),
            (f64::NAN, "NaN"),
            (f64::INFINITY, "Infinity"),
            (f64::NEG_INFINITY, "-Infinity"),
        ] {
            assert_eq!(Double(value).to_string(), text);
        }
    }

    #[test]
    fn averages() {
        for (sum, count, expected) in [
            (0, 0, 0.0),
            (5, 11, 0.4545),
            (33, 8, 4.125),
            (1, 32, 0.0313),
            (3, 32, 0.0938),
            (-1, 32, -0.0313),
            (2, 3, 0.6667),
            (i64::MAX, 1, i64::MAX as f64),
        ] {
            assert_eq!(average(sum, count), expected, "{sum}/{count}");
        }
    }

    #[test]
    fn addresses() {
        for (address, text) in [
            ("10.0.0.7:51234", "/10.0.0.7:51234"),
            ("[::1]:2181", "/0:0:0:0:0:0:0:1:2181"),
            ("[::ffff:10.0.0.7]:1", "/10.0.0.7:1"),
        ] {
            assert_eq!(Address(address.parse().unwrap()).to_string(), text);
        }
    }
}
