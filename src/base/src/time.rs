//! Points in time, with one type for each clock, so that mixing clocks does not compile. A length
//! of time is a [`Duration`].
//!
//! | Type | Clock | Used for |
//! |---|---|---|
//! | [`WallTime`] | the machine's date, which can jump | transactions, TTLs, logs and reports |
//! | [`SessionTime`] | monotonic, since the pipeline started | the expiry of sessions, and leases |
//! | [`PeerTime`] | monotonic, with the same zero | the timers of ZAB |
//!
//! Unlike an [`Instant`] or the types of `jiff`, which formats the dates, these are plain numbers
//! of milliseconds: a state machine takes them as arguments, a model constructs them, and an atomic
//! stores them. All arithmetic saturates, because a time may come from a peer or a file.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::atomics::{AtomicI64, Ordering};

pub type WallTime = Time<WallClock>;
pub type SessionTime = Time<SessionClock>;
pub type PeerTime = Time<PeerClock>;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallClock;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionClock;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerClock;

/// A reading of the clock `C`. Serialised as milliseconds since the clock's zero.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Time<C>(i64, PhantomData<C>);

impl<C> Time<C> {
    pub const MIN: Self = Self::from_millis(i64::MIN);
    pub const ZERO: Self = Self::from_millis(0);
    pub const MAX: Self = Self::from_millis(i64::MAX);

    pub const fn from_millis(millis: i64) -> Self {
        Time(millis, PhantomData)
    }

    pub const fn as_millis(self) -> i64 {
        self.0
    }

    pub fn abs_diff(self, other: Self) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }
}

impl WallTime {
    pub fn now() -> WallTime {
        SystemTime::now().into()
    }

    pub fn as_secs(self) -> i64 {
        self.0 / 1000
    }

    /// The milliseconds since `earlier`. Negative if `earlier` is later: the clock was set back, or
    /// is another machine's.
    #[inline]
    pub fn millis_since(self, earlier: WallTime) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl From<SystemTime> for WallTime {
    fn from(time: SystemTime) -> WallTime {
        WallTime::ZERO + time.duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

impl<C> Add<Duration> for Time<C> {
    type Output = Self;

    #[inline]
    fn add(self, length: Duration) -> Self {
        Self::from_millis(self.0.saturating_add(length.millis_i64()))
    }
}

impl<C: Copy> AddAssign<Duration> for Time<C> {
    fn add_assign(&mut self, length: Duration) {
        *self = *self + length;
    }
}

impl<C> Sub<Duration> for Time<C> {
    type Output = Self;

    #[inline]
    fn sub(self, length: Duration) -> Self {
        Self::from_millis(self.0.saturating_sub(length.millis_i64()))
    }
}

impl<C> Sub for Time<C> {
    type Output = Duration;

    /// The time since `earlier`. Zero if `earlier` is later, as for an [`Instant`].
    #[inline]
    fn sub(self, earlier: Self) -> Duration {
        millis(self.0.saturating_sub(earlier.0))
    }
}

impl<C> fmt::Debug for Time<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// A [`Time`] that threads share.
#[derive(Default)]
pub struct AtomicTime<C>(AtomicI64, PhantomData<C>);

impl<C> AtomicTime<C> {
    pub fn new(time: Time<C>) -> Self {
        AtomicTime(AtomicI64::new(time.0), PhantomData)
    }

    #[inline]
    pub fn load(&self, order: Ordering) -> Time<C> {
        Time::from_millis(self.0.load(order))
    }

    #[inline]
    pub fn store(&self, time: Time<C>, order: Ordering) {
        self.0.store(time.0, order);
    }

    #[inline]
    pub fn swap(&self, time: Time<C>, order: Ordering) -> Time<C> {
        Time::from_millis(self.0.swap(time.0, order))
    }

    #[inline]
    pub fn fetch_max(&self, time: Time<C>, order: Ordering) -> Time<C> {
        Time::from_millis(self.0.fetch_max(time.0, order))
    }

    pub fn fetch_min(&self, time: Time<C>, order: Ordering) -> Time<C> {
        Time::from_millis(self.0.fetch_min(time.0, order))
    }

    /// Stores `new` if the time is still `current`. Returns whether it was.
    pub fn compare_and_set(&self, current: Time<C>, new: Time<C>, order: Ordering) -> bool {
        let exchanged = self
            .0
            .compare_exchange(current.0, new.0, order, Ordering::Relaxed);
        exchanged.is_ok()
    }

    /// Atomically replaces the time with the result of `change`. Calls `change` again if another
    /// thread has stored a time meanwhile.
    pub fn update(&self, order: Ordering, change: impl Fn(Time<C>) -> Time<C>) {
        let change = |count| Some(change(Time::from_millis(count)).0);
        let _ = self.0.try_update(order, Ordering::Relaxed, change);
    }
}

/// A [`Duration`] that threads share, in whole milliseconds.
#[derive(Default)]
pub struct AtomicDuration(AtomicI64);

impl AtomicDuration {
    #[inline]
    pub fn load(&self, order: Ordering) -> Duration {
        millis(self.0.load(order))
    }

    #[inline]
    pub fn store(&self, length: Duration, order: Ordering) {
        self.0.store(length.millis_i64(), order);
    }

    pub fn add(&self, length: Duration, order: Ordering) {
        self.0.fetch_add(length.millis_i64(), order);
    }
}

/// The monotonic clock `C`, which reads zero at its start.
#[derive(Clone, Copy)]
pub struct Clock<C>(Instant, PhantomData<C>);

impl<C> Clock<C> {
    pub fn start() -> Self {
        Self::since(Instant::now())
    }

    pub fn since(start: Instant) -> Self {
        Clock(start, PhantomData)
    }

    #[inline]
    pub fn now(self) -> Time<C> {
        self.at(Instant::now())
    }

    #[inline]
    pub fn at(self, instant: Instant) -> Time<C> {
        Time::ZERO + (instant - self.0)
    }

    /// The instant at which the clock reads `time`. A time before zero gives the clock's start.
    pub fn instant(self, time: Time<C>) -> Instant {
        self.0 + (time - Time::ZERO)
    }
}

/// A length of time from the wire, a file or a setting. Zero if the number is negative.
#[inline]
pub fn millis(count: impl Into<i64>) -> Duration {
    Duration::from_millis(count.into().max(0).unsigned_abs())
}

/// Whole milliseconds, for the wire, files and metrics. Saturates.
pub trait AsMillis: Sized {
    fn millis_i64(self) -> i64;

    #[inline]
    fn millis_i32(self) -> i32 {
        self.millis_i64().try_into().unwrap_or(i32::MAX)
    }

    #[inline]
    fn millis_u64(self) -> u64 {
        self.millis_i64().unsigned_abs()
    }
}

impl AsMillis for Duration {
    #[inline]
    fn millis_i64(self) -> i64 {
        self.as_millis().try_into().unwrap_or(i64::MAX)
    }
}

/// A [`Duration`] in a record. Serialised as whole milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "i64", into = "i64")]
pub struct Millis(pub Duration);

impl From<i64> for Millis {
    fn from(count: i64) -> Millis {
        Millis(millis(count))
    }
}

/// Truncates, so that a record equals its copy from a file.
impl From<Duration> for Millis {
    fn from(length: Duration) -> Millis {
        length.millis_i64().into()
    }
}

impl From<Millis> for i64 {
    fn from(length: Millis) -> i64 {
        length.0.millis_i64()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        let second = Duration::from_secs(1);
        let time = SessionTime::from_millis(1500);
        assert_eq!(time - (time - second), second);
        assert_eq!(time - (time + second), Duration::ZERO);
        assert_eq!(time + Duration::MAX, SessionTime::MAX);
        assert_eq!(SessionTime::MIN - second, SessionTime::MIN);
        assert_eq!(SessionTime::MAX - SessionTime::MIN, millis(i64::MAX));
        assert_eq!(time.abs_diff(time + second), second);
        assert_eq!(WallTime::ZERO.millis_since(WallTime::ZERO + second), -1000);
        assert_eq!(Millis::from(Duration::from_micros(1999)), Millis(millis(1)));
        assert_eq!(millis(-1), Duration::ZERO);
        assert_eq!(Duration::MAX.millis_i32(), i32::MAX);
    }

    #[test]
    fn records_hold_milliseconds() {
        let record = (WallTime::from_millis(-7), Millis(Duration::from_secs(2)));
        let json = serde_json::to_string(&record).unwrap();
        assert_eq!(json, "[-7,2000]");
        assert_eq!(record, serde_json::from_str(&json).unwrap());
    }
}
