//! Parses absolute and relative times from the command line.

use std::time::Duration;

use base::timestamp::{iso_date, wall_ms};

const FORMS: &str = "write 2026-11-21T15:04:05 (with Z or +01:00 if not in local time), 15:04, 15m, 2h or 3d \
                     ago, or milliseconds since 1970";

/// Returns milliseconds since the Unix epoch.
pub fn parse(text: &str) -> Result<i64, String> {
    parse_at(text, wall_ms()).ok_or_else(|| FORMS.to_owned())
}

fn parse_at(text: &str, now_ms: i64) -> Option<i64> {
    let text = text.trim().trim_end_matches(" ago");
    if let Ok(ms) = text.parse::<i64>() {
        return (ms > 9999).then_some(ms);
    }
    match duration(text) {
        Ok(ago) => now_ms.checked_sub(ago.as_millis().try_into().ok()?),
        Err(_) => date(text).or_else(|| time_of_day(text, now_ms)),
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
fn time_of_day(text: &str, now_ms: i64) -> Option<i64> {
    let on_day_of = |ms| date(&format!("{}T{text}", iso_date(ms).get(..10)?));
    let candidates = [now_ms, now_ms - 86_400_000]
        .into_iter()
        .filter_map(on_day_of);
    candidates
        .filter(|_| text.contains(':'))
        .find(|ms| *ms <= now_ms)
}

fn date(text: &str) -> Option<i64> {
    let (day, rest) = text.split_once(['T', ' ']).unwrap_or((text, "00:00:00"));
    let (clock, offset) = match rest.strip_suffix('Z') {
        Some(clock) => (clock, Some(0)),
        None => match rest.rfind(['+', '-']) {
            Some(at) => (&rest[..at], Some(offset_minutes(&rest[at..])?)),
            None => (rest, None),
        },
    };
    let mut day = day.split('-');
    let mut next = |range: std::ops::RangeInclusive<i32>| {
        let number: i32 = day.next()?.parse().ok()?;
        range.contains(&number).then_some(number)
    };
    let (year, month) = (next(1970..=9999)?, next(1..=12)?);
    let mday = next(1..=days_of(year, month))?;
    if day.next().is_some() {
        return None;
    }
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, ""));
    let mut clock = clock.split(':');
    let mut next = |max: i32| {
        let number: i32 = clock.next().unwrap_or("0").parse().ok()?;
        (0..=max).contains(&number).then_some(number)
    };
    let (hour, minute, second) = (next(23)?, next(59)?, next(60)?);
    if clock.next().is_some() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let ms: i64 = match fraction.get(..fraction.len().min(3)).unwrap_or("") {
        "" => 0,
        digits => format!("{digits:0<3}").parse().ok()?,
    };
    // SAFETY: all zeros is a valid `tm`.
    let mut tm: libc::tm = unsafe { std::mem::zeroed() };
    (tm.tm_year, tm.tm_mon, tm.tm_mday) = (year - 1900, month - 1, mday);
    (tm.tm_hour, tm.tm_min, tm.tm_sec) = (hour, minute, second);
    tm.tm_isdst = -1;
    // SAFETY: the structure is valid and owned here.
    let seconds = unsafe {
        match offset {
            Some(_) => libc::timegm(&mut tm),
            None => libc::mktime(&mut tm),
        }
    };
    Some((seconds - offset.unwrap_or(0) * 60) * 1000 + ms)
}

/// The number of days in a month. Validated here, because libc would normalise 31 February to a day in March.
fn days_of(year: i32, month: i32) -> i32 {
    match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Parses `+01:00`, `+0100` or `+01`.
fn offset_minutes(text: &str) -> Option<i64> {
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let digits: String = text[1..].chars().filter(|c| *c != ':').collect();
    let number: i64 = digits.parse().ok()?;
    let (hours, minutes) = match digits.len() {
        2 => (number, 0),
        4 => (number / 100, number % 100),
        _ => return None,
    };
    let is_offset = (0..24).contains(&hours) && (0..60).contains(&minutes);
    is_offset.then_some(sign * (hours * 60 + minutes))
}

#[cfg(test)]
mod tests {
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
        let now_ms = date("2026-11-21T15:00").expect("a date");
        assert_eq!(parse_at("14:19", now_ms), date("2026-11-21T14:19"));
        assert_eq!(parse_at("23:50:10", now_ms), date("2026-11-20T23:50:10"));
        assert_eq!(parse_at("24:00", now_ms), None);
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
            assert_eq!(parse_at(text, 100_000), ms, "{text}");
        }
    }
}
