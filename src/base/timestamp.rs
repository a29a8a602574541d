//! Reads the wall clock, and formats timestamps for logs and for display.

use std::time::{SystemTime, UNIX_EPOCH};

/// Milliseconds since the Unix epoch.
pub fn wall_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as i64)
}

/// `2026-11-21T10:00:00.123+0100`
pub fn iso_date(unix_ms: i64) -> String {
    let Some(tm) = local(unix_ms) else {
        return unix_ms.to_string();
    };
    let (clock, ms) = (clock(&tm, 'T'), unix_ms.rem_euclid(1000));
    let offset = tm.tm_gmtoff / 60;
    let sign = if offset < 0 { '-' } else { '+' };
    let (hours, minutes) = (offset.abs() / 60, offset.abs() % 60);
    format!("{clock}.{ms:03}{sign}{hours:02}{minutes:02}")
}

/// The local date and time; `None` if the year is out of range.
pub fn local(unix_ms: i64) -> Option<libc::tm> {
    let seconds: libc::time_t = unix_ms.div_euclid(1000);
    // SAFETY: all zeros is a valid `tm`, and libc either fills the struct or returns an error.
    unsafe {
        let mut tm: libc::tm = std::mem::zeroed();
        (!libc::localtime_r(&seconds, &mut tm).is_null()).then_some(tm)
    }
}

/// As [`local`], in UTC.
pub fn utc(unix_ms: i64) -> Option<libc::tm> {
    let seconds: libc::time_t = unix_ms.div_euclid(1000);
    // SAFETY: as in `local`.
    unsafe {
        let mut tm: libc::tm = std::mem::zeroed();
        (!libc::gmtime_r(&seconds, &mut tm).is_null()).then_some(tm)
    }
}

/// Parses `YYYYMMDDHHMMSSZ`, the format of certificates, into Unix seconds.
pub fn utc_seconds(text: &[u8]) -> Option<i64> {
    let text: &[u8; 15] = text.try_into().ok()?;
    let number = |from: usize, to: usize| {
        text[from..to].iter().try_fold(0_i64, |all, digit| {
            digit
                .is_ascii_digit()
                .then(|| all * 10 + i64::from(digit - b'0'))
        })
    };
    let (year, month, day) = (number(0, 4)?, number(4, 6)?, number(6, 8)?);
    let (hour, minute, second) = (number(8, 10)?, number(10, 12)?, number(12, 14)?);
    let is_time = (1..=12).contains(&month)
        && (1..=31).contains(&day)
        && hour < 24
        && minute < 60
        && second <= 60
        && text[14] == b'Z';
    let seconds = (days(year, month, day) * 24 + hour) * 3600 + minute * 60 + second;
    is_time.then_some(seconds)
}

/// Days since 1970 in the Gregorian calendar. Years begin in March here, so that the leap day comes last.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let month_from_march = (month + 9) % 12;
    let day_of_year = (153 * month_from_march + 2) / 5 + day - 1;
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    year * 365 + leap_days + day_of_year - 719_468
}

/// Date and time, to the second.
pub fn clock(tm: &libc::tm, between: char) -> String {
    format!(
        "{:04}-{:02}-{:02}{between}{:02}:{:02}:{:02}",
        i64::from(tm.tm_year) + 1900,
        tm.tm_mon + 1,
        tm.tm_mday,
        tm.tm_hour,
        tm.tm_min,
        tm.tm_sec,
    )
}
