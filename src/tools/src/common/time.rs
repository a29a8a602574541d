//! Parses absolute and relative times from the command line.

use std::time::Duration;

use admin::diagnoses::query::Period;
use base::time::WallTime;
use base::timestamp;
use clap::Args;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;

const FORMS: &str = "write 2026-11-21T15:04:05 (with Z or +01:00 if not in local time), 15:04, 15m, 2h or 3d \
                     ago, or milliseconds since 1970";

#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct PeriodArgs {
    /// Only since this time: 2026-11-21T15:04:05, 15:04, or 15m, 2h, 3d ago
    #[arg(long, value_name = "TIME", value_parser = parse)]
    since: Option<WallTime>,
    /// Only until this time
    #[arg(long, value_name = "TIME", value_parser = parse)]
    until: Option<WallTime>,
}

impl PeriodArgs {
    pub(crate) fn period(&self) -> Period {
        Period {
            since: self.since.unwrap_or(WallTime::MIN),
            until: self.until.unwrap_or(WallTime::MAX),
        }
    }
}

pub(crate) fn parse(text: &str) -> Result<WallTime, String> {
    parse_at(text, WallTime::now()).ok_or_else(|| FORMS.to_owned())
}

fn parse_at(text: &str, now: WallTime) -> Option<WallTime> {
    let text = text.trim().trim_end_matches(" ago");
    if let Ok(ms) = text.parse::<i64>() {
        return (ms > 9999).then_some(WallTime::from_millis(ms));
    }

    match duration(text) {
        Ok(ago) => Some(now - ago),
        Err(_) => date(text).or_else(|| time_of_day(text, now)),
    }
}

/// Parses `500ms`, `90s`, `5m`, `2h`, `7d`, `2w` or `0`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (count, unit) = text.split_at(digits);
    let unit_ms = match unit {
        "" if count == "0" => Some(0),
        "ms" => Some(1),
        "s" => Some(1000),
        "m" => Some(60_000),
        "h" => Some(3_600_000),
        "d" => Some(86_400_000),
        "w" => Some(7 * 86_400_000),
        _ => None,
    };

    // The range of the count keeps the sum with any time from overflowing.
    let ms = count.parse::<u32>().ok().zip(unit_ms);
    ms.map(|(count, unit_ms)| Duration::from_millis(u64::from(count) * unit_ms))
        .ok_or_else(|| "write a number and a unit, as in 90s, 5m, 2h or 7d".to_owned())
}

/// The last time that the local clock showed `text`: today or yesterday.
fn time_of_day(text: &str, now: WallTime) -> Option<WallTime> {
    if !text.contains(':') {
        return None;
    }

    let on_day_of = |day: WallTime| date(&format!("{}T{text}", day.local("%F")));
    let days = [now, now - Duration::from_hours(24)];
    let mut candidates = days.into_iter().filter_map(on_day_of);
    candidates.find(|time| *time <= now)
}

fn date(text: &str) -> Option<WallTime> {
    let text = with_leading_zeros(text);
    let pieces = Pieces::parse(&text).ok()?;
    let zone = match pieces.to_numeric_offset() {
        Some(offset) => TimeZone::fixed(offset),
        None => pieces
            .to_time_zone()
            .ok()?
            .unwrap_or_else(timestamp::local_zone),
    };

    let time = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let unix_ms = zone.to_timestamp(time).ok()?.as_millisecond();
    (time.year() >= 1970).then_some(WallTime::from_millis(unix_ms))
}

/// Pads each one-digit field of a date or time with a zero. People write `9:30` and `2026-1-5`,
/// where ISO 8601 has two digits.
fn with_leading_zeros(text: &str) -> String {
    let mut padded = String::new();
    for field in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        let is_fraction = padded.ends_with(['.', ',']);
        if !is_fraction && field.bytes().filter(u8::is_ascii_digit).count() == 1 {
            padded.push('0');
        }
        padded.push_str(field);
    }
    padded
}

#[cfg(test)]
mod tests {
    use base::time::millis;

    use super::*;

    #[test]
    fn durations_need_a_unit() {
        let seconds = |text| duration(text).ok().map(|duration| duration.as_secs());
        assert_eq!(
            ["0", "90s", "5m", "7d"].map(seconds),
            [0, 90, 300, 604_800].map(Some)
        );
        assert_eq!(["", "5", "m", "-1s", "1.5h", "5ä"].map(seconds), [None; 6]);
    }

    #[test]
    fn time_of_day_is_the_last_one_that_has_passed() {
        let now = date("2026-11-21T15:00").expect("a date");
        assert_eq!(parse_at("14:19", now), date("2026-11-21T14:19"));
        assert_eq!(parse_at("23:50:10", now), date("2026-11-20T23:50:10"));
        assert_eq!(parse_at("9:30", now), Some(now - millis(330 * 60_000)));
        assert_eq!(parse_at("24:00", now), None);
    }

    #[test]
    fn times() {
        for (text, ms) in [
            ("1970-01-02T00:00:00Z", Some(86_400_000)),
            ("2026-11-21 04:30:26.5Z", Some(1_795_235_426_500)),
            ("2026-11-21T05:30:26+01:00", Some(1_795_235_426_000)),
            ("2026-11-21T05:30:26+0100", Some(1_795_235_426_000)),
            ("2026-11-21T04:30Z", Some(1_795_235_400_000)),
            ("1795235426000", Some(1_795_235_426_000)),
            ("90s", Some(10_000)),
            ("1m ago", Some(40_000)),
            ("-1h", None),
            ("yesterday", None),
            ("2026-13-01", None),
            ("2026-02-31", None),
            ("2026-11-21-05", None),
            ("2026-11-21T04:30:26:05Z", None),
            ("2026-11-21T04:30:26.123xZ", None),
            ("2026-11-21T05:30:26+0160", None),
            ("2026-02-29T00:00:00Z", None),
            ("2100-02-29T00:00:00Z", None),
            ("2028-02-29T00:00:00Z", Some(1_835_395_200_000)),
            ("2026-11-31T00:00:00Z", None),
            ("2026-11-21T25:00:00Z", None),
            ("2026", None),
            ("", None),
        ] {
            let parsed = parse_at(text, WallTime::from_millis(100_000));
            assert_eq!(parsed.map(WallTime::as_millis), ms, "{text}");
        }
    }
}
