//! Clocks and random bytes. All clocks follow the scheduler's time. Each server's wall clock can be
//! skewed.

use std::ffi::{c_int, c_uint, c_void};
use std::sync::atomic::{AtomicI64, Ordering};

use libc::{clockid_t, timespec};

use super::{SERVERS_MAX, threads};
use crate::workload::{MS, Time};

const SECOND: Time = 1000 * MS;
/// The wall-clock time (in 2020) and the machines' uptime at the start of the world.
const BEGAN_S: i64 = 1_600_000_000;
const UP_S: i64 = 60;

static SKEW_S: [AtomicI64; SERVERS_MAX] = [const { AtomicI64::new(0) }; SERVERS_MAX];

pub(crate) fn set_skew(server: usize, seconds: i64) {
    SKEW_S[server].store(seconds, Ordering::Relaxed);
}

/// The calling thread's value of `clock` at the start of the world.
fn offset(clock: clockid_t) -> Time {
    let skew_s = |server: usize| SKEW_S[server].load(Ordering::Relaxed);
    let seconds = match clock {
        libc::CLOCK_REALTIME => BEGAN_S + threads::server().map_or(0, skew_s),
        _ => UP_S,
    };
    seconds as Time * SECOND
}

pub(super) fn micros(time: &timespec) -> Time {
    let seconds = (time.tv_sec as Time).saturating_mul(SECOND);
    seconds.saturating_add((time.tv_nsec as Time).div_ceil(1000))
}

/// The world's time at which this clock shows `at`.
pub(super) fn deadline(clock: clockid_t, at: &timespec) -> Time {
    micros(at).saturating_sub(offset(clock))
}

/// Seconds and microseconds.
fn read(clock: clockid_t) -> (i64, i64) {
    let now = offset(clock) + threads::now();
    ((now / SECOND) as i64, (now % SECOND) as i64)
}

replace! {
    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let (tv_sec, micros) = read(clock);
        time.write(timespec { tv_sec, tv_nsec: micros * 1000 });
        0
    }

    fn gettimeofday(time: *mut libc::timeval, _zone: *mut c_void) -> c_int {
        let (tv_sec, tv_usec) = read(libc::CLOCK_REALTIME);
        time.write(libc::timeval { tv_sec, tv_usec });
        0
    }

    fn getrandom(buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
        for at in 0..length {
            buffer.cast::<u8>().add(at).write(threads::with_rng(|rng| rng.next_u64()) as u8);
        }
        length as isize
    }
}
