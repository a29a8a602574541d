//! Formats a [`WallTime`] for logs and for display, and parses the times in certificates.

use std::fmt;
use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;

use crate::time::WallTime;

/// Java's `Date.toString`: `Sat Nov 21 04:30:26 UTC 2026`.
pub const JAVA_DATE: &str = "%a %b %d %T %Z %Y";

/// `2026-11-21T10:00:00.123+0100`
impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.local("%FT%T%.3f%z"))
    }
}

impl WallTime {
    /// Formats the local time, with the directives of `strftime`.
    pub fn local(self, format: &str) -> String {
        self.in_zone(local_zone(), format)
    }

    /// As [`Self::local`], in UTC.
    pub fn utc(self, format: &str) -> String {
        self.in_zone(TimeZone::UTC, format)
    }

    /// Formats the time in `zone`. A time beyond the year 9999 is shown as a number.
    fn in_zone(self, zone: TimeZone, format: &str) -> String {
        match Timestamp::from_millisecond(self.as_millis()) {
            Ok(time) => time.to_zoned_datetime(zone).strftime(format).to_string(),
            Err(_) => self.as_millis().to_string(),
        }
    }
}

/// The machine's time zone, or UTC in an image without zone files. Read once, so that no later log
/// line waits for a disk.
pub fn local_zone() -> TimeZone {
    static ZONE: LazyLock<TimeZone> =
        LazyLock::new(|| TimeZone::try_system().unwrap_or(TimeZone::UTC));
    ZONE.clone()
}

/// Parses `YYYYMMDDHHMMSSZ`, the format of certificates, into Unix seconds.
pub fn utc_seconds(text: &[u8]) -> Option<i64> {
    let digits = text.strip_suffix(b"Z")?;
    let is_complete = digits.len() == 14 && digits.iter().all(u8::is_ascii_digit);
    if !is_complete {
        return None;
    }

    // A certificate that never expires names the last second of 9999, which is too late for a
    // `Timestamp`.
    let time = DateTime::strptime("%Y%m%d%H%M%S", digits).ok()?;
    Some(time.duration_since(date(1970, 1, 1).into()).as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_dates() {
        for (unix_ms, text) in [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (1_795_235_426_000, "Sat Nov 21 04:30:26 UTC 2026"),
            (951_782_400_999, "Tue Feb 29 00:00:00 UTC 2000"),
            (4_107_542_399_000, "Sun Feb 28 23:59:59 UTC 2100"),
            (4_107_542_400_000, "Mon Mar 01 00:00:00 UTC 2100"),
            (-1, "Wed Dec 31 23:59:59 UTC 1969"),
            // A broken clock must not cause a panic.
            (i64::MAX, "9223372036854775807"),
            (i64::MIN, "-9223372036854775808"),
        ] {
            assert_eq!(WallTime::from_millis(unix_ms).utc(JAVA_DATE), text);
        }
    }

    #[test]
    fn whole_seconds_keep_their_fraction() {
        let time = WallTime::from_millis(1_795_235_426_000);
        assert_eq!(&time.to_string()[16..23], ":26.000");
    }

    #[test]
    fn times_of_certificates() {
        assert_eq!(utc_seconds(b"20261121043026Z"), Some(1_795_235_426));
        assert_eq!(utc_seconds(b"99991231235959Z"), Some(253_402_300_799));
        for text in ["20261121043026", "2026112104302Z", "20261321043026Z"] {
            assert_eq!(utc_seconds(text.as_bytes()), None, "{text}");
        }
    }
}
