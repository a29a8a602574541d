//! The calls that spawn, block and wake threads. Rust's locks and channels use futexes, RocksDB
//! uses pthreads, and tokio waits in epoll. All of these calls go to the scheduler.

use std::cell::Cell;
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::sync::atomic::{AtomicU32, Ordering};

use base::injected_bug::{self, InjectedBug};
use libc::{clockid_t, pthread_cond_t, pthread_mutex_t, pthread_t, timespec};

use super::threads::{self, Baton, Key, NEVER, Owner};
use super::{clocks, fail};
use crate::workload::{MS, Time};

/// The simulated duration of one iteration of a busy loop, which would otherwise stop the clock.
const SPIN: Time = 20;

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

replace! {
    fn pthread_create(
        handle: *mut pthread_t,
        attributes: *const libc::pthread_attr_t,
        routine: Routine,
        argument: *mut c_void,
    ) -> c_int {
        // Rust always passes attributes, and C++ never does.
        let owner = threads::owner().filter(|_| !attributes.is_null()).unwrap_or(Owner::RocksDb);
        let baton = Baton::new();
        let bug = injected_bug::injected();
        let start = Box::into_raw(Box::new(Start { owner, baton, bug, routine, argument }));

        let error = real::pthread_create(handle, attributes, run_thread, start.cast());
        assert_eq!(error, 0, "the machine has no thread left");
        threads::add(*handle, owner, baton);
        0
    }

    fn pthread_join(handle: pthread_t, _result: *mut *mut c_void) -> c_int {
        while threads::is_alive(handle) {
            threads::wait(Some(Key::End(handle)), NEVER);
        }
        0
    }

    /// The original is variadic. On x86-64 and aarch64, Linux passes variadic arguments like fixed
    /// ones.
    fn syscall(number: c_long, a: c_long, b: c_long, c: c_long, d: c_long, e: c_long, f: c_long) -> c_long {
        match number {
            libc::SYS_futex => futex(a as *mut u32, b as c_int, c as u32, d as *const timespec).into(),
            _ => real::syscall(number, a, b, c, d, e, f),
        }
    }

    fn pthread_mutex_lock(mutex: *mut pthread_mutex_t) -> c_int {
        while libc::pthread_mutex_trylock(mutex) != 0 {
            threads::wait(Some(Key::Address(mutex.addr())), NEVER);
        }
        0
    }

    fn pthread_mutex_unlock(mutex: *mut pthread_mutex_t) -> c_int {
        threads::wake(Key::Address(mutex.addr()), usize::MAX);
        real::pthread_mutex_unlock(mutex)
    }

    fn pthread_cond_wait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t) -> c_int {
        await_condition(condition, mutex, NEVER)
    }

    fn pthread_cond_timedwait(condition: *mut pthread_cond_t, mutex: *mut pthread_mutex_t, until: *const timespec) -> c_int {
        await_condition(condition, mutex, clocks::deadline(libc::CLOCK_REALTIME, &*until))
    }

    fn pthread_cond_signal(condition: *mut pthread_cond_t) -> c_int {
        threads::wake(Key::Address(condition.addr()), 1);
        0
    }

    fn pthread_cond_broadcast(condition: *mut pthread_cond_t) -> c_int {
        threads::wake(Key::Address(condition.addr()), usize::MAX);
        0
    }

    fn epoll_wait(epoll: c_int, events: *mut libc::epoll_event, count_max: c_int, timeout_ms: c_int) -> c_int {
        thread_local! {
            static WATCHED: Cell<c_int> = const { Cell::new(-1) };
        }
        if WATCHED.replace(epoll) != epoll {
            threads::watch(epoll);
        }

        let until = Time::try_from(timeout_ms).map_or(NEVER, |ms| threads::now() + SPIN.max(ms * MS));
        loop {
            let count = real::epoll_wait(epoll, events, count_max, 0);
            if count != 0 || !threads::wait(Some(Key::Readable(epoll)), until) {
                return count;
            }
        }
    }

    fn sched_yield() -> c_int {
        threads::sleep(SPIN);
        0
    }

    fn usleep(micros: c_uint) -> c_int {
        threads::sleep(micros.into());
        0
    }

    fn nanosleep(time: *const timespec, _left: *mut timespec) -> c_int {
        threads::sleep(clocks::micros(&*time));
        0
    }

    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, _left: *mut timespec) -> c_int {
        threads::sleep(match flags {
            libc::TIMER_ABSTIME => clocks::deadline(clock, &*time).saturating_sub(threads::now()),
            _ => clocks::micros(&*time),
        });
        0
    }
}

#[derive(Clone, Copy)]
struct Start {
    owner: Owner,
    baton: &'static Baton,
    bug: Option<InjectedBug>,
    routine: Routine,
    argument: *mut c_void,
}

extern "C" fn run_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` allocated the `Start`, which is never freed.
    let start = unsafe { *start.cast::<Start>() };
    threads::enter(start.owner, start.baton);
    injected_bug::inject(start.bug);
    let result = (start.routine)(start.argument);
    threads::leave();
    result
}

/// # Safety
/// Same as the system call.
unsafe fn futex(word: *mut u32, op: c_int, value: u32, timeout: *const timespec) -> c_int {
    let key = Key::Address(word.addr());
    let op = op & !libc::FUTEX_PRIVATE_FLAG;
    if op == libc::FUTEX_WAKE {
        return threads::wake(key, value as usize) as c_int;
    }

    // SAFETY: the waiting thread keeps the futex word and the timeout alive.
    let (word, timeout) = unsafe { (AtomicU32::from_ptr(word), timeout.as_ref()) };
    let until = match op {
        libc::FUTEX_WAIT => timeout.map(|time| threads::now().saturating_add(clocks::micros(time))),
        libc::FUTEX_WAIT_BITSET => timeout.map(|at| clocks::deadline(libc::CLOCK_MONOTONIC, at)),
        _ => panic!("the futex operation {op} is not simulated"),
    };

    if word.load(Ordering::Relaxed) != value {
        return fail(libc::EAGAIN);
    }
    if wait_until(key, until.unwrap_or(NEVER)) {
        0
    } else {
        fail(libc::ETIMEDOUT)
    }
}

/// # Safety
/// Same as `pthread_cond_wait`.
unsafe fn await_condition(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    until: Time,
) -> c_int {
    // SAFETY: the caller holds the mutex.
    unsafe {
        pthread_mutex_unlock(mutex);
        let is_woken = wait_until(Key::Address(condition.addr()), until);
        pthread_mutex_lock(mutex);
        if is_woken { 0 } else { libc::ETIMEDOUT }
    }
}

/// Waits for at least `SPIN`, because a wait with an expired deadline may be part of a busy loop.
fn wait_until(key: Key, until: Time) -> bool {
    threads::wait(Some(key), until.max(threads::now() + SPIN))
}
