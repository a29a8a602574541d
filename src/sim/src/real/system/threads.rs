//! The scheduler. A world's threads are real threads, but only one runs at a time. When that thread
//! blocks, the seed chooses the next one. When all threads are blocked, the clock jumps to the
//! earliest deadline. So waiting takes no real time, and computation takes only the simulated time
//! that the server charges (`base::hooks::charge`).

use std::cell::Cell;
use std::ffi::{c_int, c_long};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard};

use base::hooks::PreemptionPoint;
use base::rng::Rng;

use super::SERVERS_MAX;
use super::waits::real;
use crate::workload::{MS, Time};

/// The component that a thread belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    World,
    SideWorkload,
    Server(usize),
    /// RocksDB's background threads are shared by all servers.
    RocksDb,
}

/// What a thread waits for, besides its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// A futex, mutex or condition variable.
    Address(usize),
    Readable(c_int),
    /// The exit of another thread.
    End(libc::pthread_t),
}

pub(crate) const NEVER: Time = Time::MAX;
/// The longest time for which a thread is preempted.
const PREEMPTED_MAX: Time = 8 * MS;
/// How many times less likely a preemption is at any other point than before a lock. A server
/// passes so many of those points that it would otherwise be preempted most of the time.
const RARER_THAN_AT_LOCKS: u64 = 8;
const DESCRIPTORS_MAX: usize = 8192;

struct Thread {
    handle: libc::pthread_t,
    owner: Owner,
    baton: &'static Baton,
    key: Option<Key>,
    /// The thread is runnable from this time on.
    until: Time,
}

struct Scheduler {
    threads: Vec<Thread>,
    frozen_until: [Time; SERVERS_MAX],
    rng: Rng,
    /// The probability, per mille, that a thread is preempted before a lock.
    preemptions: u64,
    /// Watches the descriptors that threads wait for.
    epoll: c_int,
    /// Indexed by descriptor: whether data has arrived since [`drained`].
    readable: Vec<bool>,
}

static NOW: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static ME: Cell<Option<(Owner, &'static Baton)>> = const { Cell::new(None) };
}

/// Only the running thread takes this lock, so the lock is never contended.
fn scheduler() -> MutexGuard<'static, Scheduler> {
    static SCHEDULER: LazyLock<Mutex<Scheduler>> = LazyLock::new(|| {
        Mutex::new(Scheduler {
            threads: Vec::new(),
            frozen_until: [0; SERVERS_MAX],
            rng: Rng::new(0),
            preemptions: 0,
            // SAFETY: the call takes no pointer.
            epoll: unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) },
            readable: vec![false; DESCRIPTORS_MAX],
        })
    });
    SCHEDULER.try_lock().expect("one thread runs at a time")
}

/// Makes the calling thread the first thread of a world. All threads that it spawns belong to the
/// world too.
pub(crate) fn begin(rng: Rng, preemptions: u64) {
    prepare_process();
    let baton = Baton::new();
    // SAFETY: the call has no precondition.
    add(unsafe { libc::pthread_self() }, Owner::World, baton);
    let mut scheduler = scheduler();
    scheduler.rng = rng;
    scheduler.preemptions = preemptions;
    ME.set(Some((Owner::World, baton)));
}

/// Handing over between threads is fastest on a single CPU, and if the woken thread does not
/// preempt the thread that is about to block.
fn prepare_process() {
    // SAFETY: all zeros is a valid value of each struct, and the calls only use the structs passed
    // to them.
    unsafe {
        let mut one: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(libc::sched_getcpu().max(0) as usize, &mut one);
        libc::sched_setaffinity(0, size_of_val(&one), &one);
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &std::mem::zeroed());

        // The number of malloc arenas would otherwise depend on the machine.
        libc::mallopt(libc::M_ARENA_MAX, 2);

        let mut limit: libc::rlimit = std::mem::zeroed();
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit);
        limit.rlim_max = limit.rlim_max.min(DESCRIPTORS_MAX as u64);
        limit.rlim_cur = limit.rlim_max;
        libc::setrlimit(libc::RLIMIT_NOFILE, &limit);

        // The kernel pauses each time the descriptor table grows, so grow the table once up front.
        libc::close(libc::fcntl(1, libc::F_DUPFD, limit.rlim_max / 3));
    }
}

/// `None` outside of a world.
pub(crate) fn owner() -> Option<Owner> {
    ME.get().map(|(owner, _)| owner)
}

pub(crate) fn server() -> Option<usize> {
    match owner()? {
        Owner::Server(server) => Some(server),
        _ => None,
    }
}

pub(crate) fn now() -> Time {
    NOW.load(Ordering::Relaxed)
}

pub(super) fn with_rng<T>(draw: impl FnOnce(&mut Rng) -> T) -> T {
    draw(&mut scheduler().rng)
}

/// Starts the first thread of another owner.
pub(crate) fn spawn<T: Send + 'static>(
    owner: Owner,
    run: impl FnOnce() -> T + Send + 'static,
) -> std::thread::JoinHandle<T> {
    let me = ME.replace(ME.get().map(|(_, baton)| (owner, baton)));
    let thread = std::thread::spawn(run);
    ME.set(me);
    thread
}

pub(super) fn add(handle: libc::pthread_t, owner: Owner, baton: &'static Baton) {
    scheduler().threads.push(Thread {
        handle,
        owner,
        baton,
        key: None,
        until: 0,
    });
}

/// The first call of a new thread.
pub(super) fn enter(owner: Owner, baton: &'static Baton) {
    baton.wait();
    ME.set(Some((owner, baton)));
}

/// The last call of a thread. Never returns, because the thread's destructors would run
/// concurrently with the next thread.
pub(super) fn leave() {
    let handle = scheduler().me().handle;
    wake(Key::End(handle), usize::MAX);
    remove(|thread| thread.handle == handle);
}

pub(super) fn is_alive(handle: libc::pthread_t) -> bool {
    scheduler().threads.iter().any(|t| t.handle == handle)
}

/// Stops the server's threads permanently, wherever they are. Does not return if the caller is one
/// of those threads.
pub(crate) fn kill(server: usize) {
    freeze(server, 0);
    remove(|thread| thread.owner == Owner::Server(server));
}

fn remove(goes: impl Fn(&Thread) -> bool) {
    let mut scheduler = scheduler();
    let is_me = goes(scheduler.me());
    scheduler.threads.retain(|thread| !goes(thread));
    if is_me {
        hand_over(scheduler);
    }
}

/// Suspends the server's threads until this time.
pub(crate) fn freeze(server: usize, until: Time) {
    scheduler().frozen_until[server] = until;
}

/// Lets other threads run until one wakes this key, or until the deadline. Returns whether the
/// caller was woken.
pub(super) fn wait(key: Option<Key>, until: Time) -> bool {
    let mut before = scheduler();
    let me = before.me();
    me.key = key;
    me.until = until;
    hand_over(before);
    scheduler().me().key.take() != key
}

pub(crate) fn sleep(time: Time) {
    wait(None, now().saturating_add(time));
}

/// Returns how many threads were woken.
pub(super) fn wake(key: Key, count_max: usize) -> usize {
    scheduler().wake(key, count_max)
}

/// Sometimes preempts a server's thread here, for anything from a moment to a few milliseconds.
pub(crate) fn allow_preemption(point: PreemptionPoint) {
    if server().is_none() {
        return;
    }

    let mut scheduler = scheduler();
    let share = scheduler.preemptions;
    let is_preempted = scheduler.rng.chance(share)
        && (point == PreemptionPoint::BeforeLock || scheduler.rng.below(RARER_THAN_AT_LOCKS) == 0);
    if is_preempted {
        let time = scheduler.rng.below(PREEMPTED_MAX) >> scheduler.rng.below(12);
        drop(scheduler);
        sleep(time);
    }
}

/// Registers a descriptor, so that input wakes [`Key::Readable`] and shows in [`is_readable`].
pub(super) fn watch(fd: c_int) {
    let mut event = libc::epoll_event {
        events: (libc::EPOLLIN | libc::EPOLLET) as u32,
        u64: fd as u64,
    };
    // SAFETY: the call only reads the struct. Adding a descriptor that is already watched is
    // harmless.
    unsafe { libc::epoll_ctl(scheduler().epoll, libc::EPOLL_CTL_ADD, fd, &mut event) };
}

pub(super) fn is_readable(fd: c_int) -> bool {
    scheduler().readable[fd as usize]
}

/// Records that a read of this descriptor found no data.
pub(super) fn drained(fd: c_int) {
    scheduler().readable[fd as usize] = false;
}

fn own_baton() -> &'static Baton {
    ME.get().expect("the thread belongs to a world").1
}

fn hand_over(mut scheduler: MutexGuard<'_, Scheduler>) {
    let own = own_baton();
    let next = scheduler.next();
    drop(scheduler);
    if !std::ptr::eq(own, next) {
        next.give();
        own.wait();
    }
}

impl Scheduler {
    fn me(&mut self) -> &mut Thread {
        let baton = own_baton();
        let mut threads = self.threads.iter_mut();
        let me = threads.find(|thread| std::ptr::eq(thread.baton, baton));
        me.expect("a thread that runs is alive")
    }

    fn wake(&mut self, key: Key, count_max: usize) -> usize {
        let waiting = self.threads.iter_mut().filter(|t| t.key == Some(key));
        let mut count = 0;
        for thread in waiting.take(count_max) {
            thread.key = None;
            thread.until = 0;
            count += 1;
        }
        count
    }

    /// Chooses the next thread, and advances the clock if none is runnable now.
    fn next(&mut self) -> &'static Baton {
        let (mut at, mut baton) = self.first();
        if at > now() && self.poll() {
            (at, baton) = self.first();
        }
        assert!(at < NEVER, "all threads wait for ever");
        NOW.store(at, Ordering::Relaxed);
        baton
    }

    /// The earliest time at which any thread is runnable, and a random thread that is runnable
    /// then.
    fn first(&mut self) -> (Time, &'static Baton) {
        let now = now();
        let mut first = NEVER;
        let mut baton = self.threads[0].baton;
        let mut candidates = 0;

        for thread in self.threads.iter().filter(|thread| thread.until < NEVER) {
            let frozen_until = match thread.owner {
                Owner::Server(server) => self.frozen_until[server],
                _ => 0,
            };
            let at = thread.until.max(frozen_until).max(now);
            if at < first {
                first = at;
                baton = thread.baton;
                candidates = 1;
            } else if at == first {
                // Reservoir sampling gives each of the earliest threads the same chance.
                candidates += 1;
                if self.rng.below(candidates) == 0 {
                    baton = thread.baton;
                }
            }
        }

        (first, baton)
    }

    /// Returns whether input woke a thread.
    fn poll(&mut self) -> bool {
        const EVENTS_MAX: usize = 128;
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX];
        // SAFETY: the pointer and the length are those of the array.
        let count =
            unsafe { real::epoll_wait(self.epoll, events.as_mut_ptr(), EVENTS_MAX as c_int, 0) };

        let mut woken = 0;
        for event in &events[..count.max(0) as usize] {
            self.readable[event.u64 as usize] = true;
            woken += self.wake(Key::Readable(event.u64 as c_int), usize::MAX);
        }
        woken > 0
    }
}

/// A thread's permission to run, backed by a real futex.
pub(super) struct Baton(AtomicU32);

impl Baton {
    pub(super) fn new() -> &'static Baton {
        Box::leak(Box::new(Baton(AtomicU32::new(0))))
    }

    fn give(&self) {
        self.0.store(1, Ordering::Release);
        self.futex(libc::FUTEX_WAKE, 1);
    }

    fn wait(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            self.futex(libc::FUTEX_WAIT, 0);
        }
    }

    fn futex(&self, op: c_int, value: c_long) {
        let word = self.0.as_ptr() as c_long;
        let op = op | libc::FUTEX_PRIVATE_FLAG;
        // SAFETY: the futex word is never freed, and there is no timeout.
        unsafe { real::syscall(libc::SYS_futex, word, op.into(), value, 0, 0, 0) };
    }
}
