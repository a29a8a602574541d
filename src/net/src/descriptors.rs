//! Reserves some file descriptors for everything but clients. If connections could use up all
//! descriptors, the log could not open a new file and the server would stop.
//!
//! The kernel allocates the lowest free number. So the reserve is the highest numbers, and a client
//! that gets one of those is rejected. The reserve has room for the files, for all silent
//! connections that the other ports accept, and for the members. With a low limit those connections
//! could exhaust the reserve, so they get only a share.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::fcntl::{FcntlArg, fcntl};
use platform::descriptors::{is_socket, limit};
use socket2::Socket;
use tokio::net::{TcpListener, TcpStream};

use crate::{election, http, quorum};

/// The reserve that suffices for everything but clients.
const RESERVE: u64 = FILES_MAX + UNKNOWN_PEERS_MAX + MEMBERS;
/// With a low limit, the reserve is a quarter of the limit.
const LOW_LIMIT_PART: u64 = 4;
/// With a high limit, the reserve is this part of the limit, up to [`RESERVE_MAX`]: room for
/// hundreds of observers.
const HIGH_LIMIT_PART: u64 = 24;
const RESERVE_MAX: u64 = 4096;
/// The connection slots of the election port, the quorum port, the AdminServer and the metrics
/// port.
const UNKNOWN_PEERS_MAX: u64 = (election::HANDSHAKES_MAX
    + election::UNLISTED_MAX
    + quorum::SILENT_MAX
    + 2 * http::CONNECTIONS_MAX) as u64;
/// An election connection and a link for each of 32 members.
const MEMBERS: u64 = 64;
/// Descriptors withheld from all inbound connections. The log and the state each keep up to 64
/// files open.
const FILES_MAX: u64 = 256;
/// With a small reserve, the other ports still get a quarter of the reserve.
const PORTS_PART: u64 = 4;
/// The kernel's descriptor table is grown to this size at startup.
const TABLE_MIN: u64 = 8192;

/// Grows the descriptor table up front. Each doubling of the table stalls a thread in the kernel
/// for milliseconds, and clients should not see that latency.
pub fn grow_table(limit: u64) {
    let last = limit.min(TABLE_MIN).saturating_sub(1) as libc::c_int;
    let _ = fcntl(io::stderr(), FcntlArg::F_DUPFD_CLOEXEC(last)).and_then(nix::unistd::close);
}

/// Fails if the descriptor of this socket belongs to the reserve.
pub fn check_for_client(socket: &Socket) -> io::Result<()> {
    if is_reserved(socket.as_raw_fd() as u64, limit()?) {
        Err(io::Error::from_raw_os_error(libc::EMFILE))
    } else {
        Ok(())
    }
}

/// Duplicates a client socket's descriptor. Fails if only the reserve is left.
pub fn dup_for_client(socket: &Socket) -> io::Result<Socket> {
    let another = socket.try_clone()?;
    check_for_client(&another).map(|()| another)
}

/// Checks that a task may open `count` more files. Fails unless that leaves the share of the log
/// and the state, and half of the rest of the reserve.
pub fn check_for_files(count: usize) -> io::Result<()> {
    let limit = limit()?;
    let open = telemetry::process::open_file_descriptors().max(0) as u64;
    let spare = limit.saturating_sub(open + (reserve(limit) + for_files(limit)) / 2);
    if count as u64 > spare {
        return Err(io::Error::other(format!(
            "{count} file descriptors are needed, and {spare} of {limit} are available: raise the server's limit"
        )));
    }
    Ok(())
}

/// Accepts a connection on a non-client port. Closes the connection and fails if too few
/// descriptors would be left for files.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, remote) = listener.accept().await?;
    if leaves_too_few_for_files(stream.as_raw_fd() as u64, limit()?) {
        Err(io::Error::from_raw_os_error(libc::EMFILE))
    } else {
        Ok((stream, remote))
    }
}

/// Whether the socket with this descriptor leaves too few descriptors for files. The descriptor
/// number alone is not enough: files also get the lowest free numbers, so they may occupy the start
/// of the reserve. Counting sockets takes a system call per descriptor, and is done only near the
/// limit.
fn leaves_too_few_for_files(number: u64, limit: u64) -> bool {
    let reserve = reserve(limit);
    let sockets = (limit - reserve..limit).filter(|number| is_socket(*number));
    number >= limit - reserve.min(2 * FILES_MAX)
        && sockets.count() as u64 > reserve - for_files(limit)
}

fn is_reserved(number: u64, limit: u64) -> bool {
    number >= limit - reserve(limit)
}

/// How many of the highest descriptor numbers are withheld from clients.
fn reserve(limit: u64) -> u64 {
    let enough = (limit / HIGH_LIMIT_PART).clamp(RESERVE, RESERVE_MAX);
    enough.min(limit / LOW_LIMIT_PART)
}

/// The part of the reserve that is also withheld from the other ports, and left to files.
fn for_files(limit: u64) -> u64 {
    let reserve = reserve(limit);
    (reserve - reserve / PORTS_PART).min(FILES_MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use base::child_process::{use_up_to, with_low_limit};

    use super::*;

    #[test]
    fn reserve_grows_with_the_limit() {
        for (limit, reserve) in [(400, 100), (4096, 832), (65536, 2730), (1 << 20, 4096)] {
            assert!(!is_reserved(limit - reserve - 1, limit), "{limit}");
            assert!(is_reserved(limit - reserve, limit), "{limit}");
        }
    }

    #[test]
    fn a_limit_of_20000_has_room_for_19000_clients_beside_open_tables() {
        let tables = 2 * 64;
        let others = 32;
        assert!(!is_reserved(19_000 + tables + others, 20_000));
    }

    #[test]
    fn a_limit_of_1024_has_room_for_the_tables_of_log_and_state() {
        assert_eq!(for_files(1024), 3 * 64);
        assert_eq!(for_files(1 << 20), FILES_MAX);
    }

    #[test]
    fn other_ports_get_the_reserve_but_leave_some_of_it_to_files() {
        with_low_limit(accept_within_the_reserve);
    }

    #[tokio::main(flavor = "current_thread")]
    async fn accept_within_the_reserve() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = || std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        // Files also get the lowest free numbers, so they may occupy the start of the reserve.
        for files in [0, 30] {
            let _others: Vec<_> = (0..17).map(|_| connect()).collect();
            let _files = use_up_to(192 + files);
            let mut accepted = Vec::new();
            while let Ok(connection) = accept(&listener).await {
                accepted.push(connection);
                assert!(accepted.len() <= 16, "{files}");
            }
            assert_eq!(accepted.len(), 16, "{files}");
        }
    }

    #[test]
    fn a_task_with_many_files_leaves_most_of_the_reserve() {
        with_low_limit(|| {
            let _clients = use_up_to(192);
            assert!(check_for_files(4).is_ok());
            assert!(check_for_files(9).is_err());
        });
    }
}
