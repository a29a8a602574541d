//! Simulated sockets. Each TCP socket of a world is a Unix socket with a name private to this
//! process. The kernel delivers their bytes immediately and uses no timers, so they behave the same
//! in every run. A connection between two servers is split in two, and the world relays the bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{c_int, c_void};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4};
use std::os::fd::AsRawFd;

use base::hooks::scaled;
use libc::{sockaddr, sockaddr_in, socklen_t};
use parking_lot::Mutex;
use socket2::{Domain, SockAddr, Socket, Type};

use super::threads::{self, Owner};
use super::{Inode, fail, inode_of};
use crate::workload::{MS, Time};

/// The retry interval and the timeout of a side workload's blocking socket calls.
const BLOCKING_RETRY_INTERVAL: Time = 5 * MS;
const BLOCKING_TIMEOUT: Time = 10_000 * MS;

struct Network {
    /// The server that each socket belongs to.
    owners: BTreeMap<Inode, usize>,
    blocked: BTreeSet<(usize, usize)>,
    opened: Vec<Opened>,
}

/// A new connection between two servers, and the world's socket towards each of them.
pub(crate) struct Opened {
    pub servers: [usize; 2],
    pub port: u16,
    pub streams: [Stream; 2],
}

static NETWORK: Mutex<Network> = Mutex::new(Network {
    owners: BTreeMap::new(),
    blocked: BTreeSet::new(),
    opened: Vec::new(),
});

pub(crate) fn address(server: usize, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(127, 0, 1, server as u8 + 1), port)
}

fn server_at(address: SocketAddrV4) -> usize {
    usize::from(address.ip().octets()[3]) - 1
}

/// How many bytes a socket buffers before the sender has to wait.
pub(crate) fn buffer_bytes() -> usize {
    scaled(1 << 20).min(100 << 10)
}

/// Servers cannot connect if one of the directions (from, to) between them is blocked.
pub(crate) fn set_blocked(blocked: BTreeSet<(usize, usize)>) {
    NETWORK.lock().blocked = blocked;
}

pub(crate) fn take_opened() -> Vec<Opened> {
    std::mem::take(&mut NETWORK.lock().opened)
}

/// Closes the sockets of a dead process. The descriptor numbers stay allocated, because the
/// process's memory still refers to them.
pub(crate) fn close_all(server: usize) -> io::Result<()> {
    let mut network = NETWORK.lock();
    let owned = network.owners.extract_if(.., |_, owner| *owner == server);
    let owned: BTreeMap<Inode, usize> = owned.collect();
    if owned.is_empty() {
        return Ok(());
    }

    let nothing = File::open("/dev/null")?;
    for entry in fs::read_dir("/proc/self/fd")? {
        if let Ok(fd) = entry?.file_name().to_string_lossy().parse()
            && inode_of(fd).is_some_and(|inode| owned.contains_key(&inode))
        {
            // SAFETY: the threads that used the descriptor never run again.
            unsafe { libc::dup2(nothing.as_raw_fd(), fd) };
        }
    }
    Ok(())
}

/// A socket owned by the world. Never blocks, and a read makes no system call unless data has
/// arrived.
pub(crate) struct Stream(Socket);

impl Stream {
    pub(crate) fn connect(to: SocketAddrV4) -> io::Result<Stream> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
        socket.connect(&name(to))?;
        Ok(Stream::new(socket))
    }

    fn new(socket: Socket) -> Stream {
        limit_buffer(socket.as_raw_fd());
        threads::watch(socket.as_raw_fd());
        Stream(socket)
    }

    /// Appends the available data, up to about `bytes_max`. Returns false at the end of the
    /// connection.
    pub(crate) fn read(&self, into: &mut Vec<u8>, bytes_max: usize) -> bool {
        let fd = self.0.as_raw_fd();
        while into.len() < bytes_max && threads::is_readable(fd) {
            let mut piece = [0; 4096];
            match (&self.0).read(&mut piece) {
                Ok(n @ 1..) => into.extend_from_slice(&piece[..n]),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => threads::drained(fd),
                _ => return false,
            }
        }
        true
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        (&self.0).write(bytes)
    }

    /// Shuts down the write side, so that the peer reads EOF.
    pub(crate) fn end(&self) {
        let _ = self.0.shutdown(Shutdown::Write);
    }
}

replace! {
    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        match domain {
            libc::AF_INET => adopt(real::socket(libc::AF_UNIX, kind | libc::SOCK_NONBLOCK, 0)),
            _ => real::socket(domain, kind, protocol),
        }
    }

    fn bind(fd: c_int, at: *const sockaddr, length: socklen_t) -> c_int {
        match read_address(at).map(name) {
            Some(name) => real::bind(fd, name.as_ptr().cast(), name.len()),
            None => real::bind(fd, at, length),
        }
    }

    fn connect(fd: c_int, to: *const sockaddr, length: socklen_t) -> c_int {
        match (read_address(to), threads::server()) {
            (None, _) => real::connect(fd, to, length),
            (Some(to), None) => real::connect(fd, name(to).as_ptr().cast(), name(to).len()),
            (Some(to), Some(from)) => connect_servers(fd, from, to).map_or_else(|_| fail(libc::ECONNREFUSED), |()| 0),
        }
    }

    fn accept4(fd: c_int, from: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int {
        write_address(from, length);
        adopt(real::accept4(fd, std::ptr::null_mut(), std::ptr::null_mut(), flags))
    }

    // The portable side of `platform` calls this one.
    fn accept(fd: c_int, from: *mut sockaddr, length: *mut socklen_t) -> c_int {
        write_address(from, length);
        adopt(real::accept(fd, std::ptr::null_mut(), std::ptr::null_mut()))
    }

    fn getsockname(_fd: c_int, at: *mut sockaddr, length: *mut socklen_t) -> c_int {
        write_address(at, length);
        0
    }

    fn getpeername(_fd: c_int, at: *mut sockaddr, length: *mut socklen_t) -> c_int {
        write_address(at, length);
        0
    }

    fn setsockopt(_fd: c_int, _level: c_int, _name: c_int, _value: *const c_void, _length: socklen_t) -> c_int {
        0
    }

    fn recv(fd: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize {
        emulate_blocking(|| real::recv(fd, buffer, length, flags | libc::MSG_DONTWAIT))
    }

    fn send(fd: c_int, buffer: *const c_void, length: usize, flags: c_int) -> isize {
        emulate_blocking(|| real::send(fd, buffer, length, flags | libc::MSG_DONTWAIT))
    }
}

fn name(address: SocketAddrV4) -> SockAddr {
    let name = format!("\0ferrokeeper-sim-{:010}-{address}", std::process::id());
    SockAddr::unix(name).expect("the name is short")
}

/// Registers a new socket of the calling thread. A negative `fd` is passed through.
fn adopt(fd: c_int) -> c_int {
    if fd >= 0 {
        limit_buffer(fd);
        if let Some((server, inode)) = threads::server().zip(inode_of(fd)) {
            NETWORK.lock().owners.insert(inode, server);
        }
    }
    fd
}

fn limit_buffer(fd: c_int) {
    let bytes = buffer_bytes() as c_int;
    let value = (&raw const bytes).cast();
    let length = size_of::<c_int>() as socklen_t;
    // SAFETY: the pointer and the length describe `bytes`.
    unsafe { real::setsockopt(fd, libc::SOL_SOCKET, libc::SO_SNDBUF, value, length) };
}

fn connect_servers(fd: c_int, from: usize, address: SocketAddrV4) -> io::Result<()> {
    let to = server_at(address);
    let is_blocked = |way| NETWORK.lock().blocked.contains(&way);
    if is_blocked((from, to)) || is_blocked((to, from)) {
        return Err(io::ErrorKind::HostUnreachable.into());
    }

    let far = Stream::connect(address)?;
    let (own, near) = Socket::pair(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    // SAFETY: the caller owns `fd`, and gets a connected socket under the same number.
    adopt(unsafe { libc::dup2(own.as_raw_fd(), fd) });

    NETWORK.lock().opened.push(Opened {
        servers: [from, to],
        port: address.port(),
        streams: [Stream::new(near), far],
    });
    Ok(())
}

fn emulate_blocking(mut call: impl FnMut() -> isize) -> isize {
    let until = threads::now() + BLOCKING_TIMEOUT;
    loop {
        let result = call();
        let blocks = result < 0 && io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock;
        let retries =
            blocks && threads::owner() == Some(Owner::SideWorkload) && threads::now() < until;
        if !retries {
            return result;
        }
        threads::sleep(BLOCKING_RETRY_INTERVAL);
    }
}

/// # Safety
/// The pointer must point to a socket address.
unsafe fn read_address(address: *const sockaddr) -> Option<SocketAddrV4> {
    // SAFETY: every address begins with its family, and an `AF_INET` address is a `sockaddr_in`.
    let address = unsafe {
        if c_int::from((*address).sa_family) != libc::AF_INET {
            return None;
        }
        address.cast::<sockaddr_in>().read_unaligned()
    };
    let ip = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
    Some(SocketAddrV4::new(ip, u16::from_be(address.sin_port)))
}

/// Every socket reports the same address.
///
/// # Safety
/// The pointers must be valid for writing an IP address and its length.
unsafe fn write_address(to: *mut sockaddr, length: *mut socklen_t) {
    let address = SockAddr::from(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1));
    // SAFETY: see above.
    unsafe {
        to.cast::<sockaddr_in>()
            .copy_from(address.as_ptr().cast(), 1);
        length.write(address.len());
    }
}
