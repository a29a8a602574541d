//! Reserves ports for a member for as long as `dev` runs, even while the member is down.

use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::{io, iter};

use tokio::net::TcpSocket;

use crate::common::error::Result;

/// Where clients and the tools look by default.
pub(super) const DEFAULT_PORT: u16 = 2181;

pub(super) struct Port {
    pub number: u16,
    /// Keeps the kernel from assigning the port. The socket does not listen, so `SO_REUSEADDR`
    /// still lets the member and the proxy listen there.
    _socket: TcpSocket,
    /// Keeps out another `dev`, which `SO_REUSEADDR` would let in too. An abstract name has the
    /// scope of a port.
    _claim: UnixDatagram,
}

impl Port {
    pub(super) fn free() -> Result<Port> {
        Port::reserve(0)
    }

    /// The client ports, as `--port` describes them.
    pub(super) fn for_clients(first: Option<u16>, count: usize) -> Result<Vec<Port>> {
        let free = iter::repeat_with(Port::free);
        match first {
            Some(0) => free.take(count).collect(),
            Some(first) => (first..).map(Port::reserve).take(count).collect(),
            None => {
                let usual = (DEFAULT_PORT..).map(Port::reserve);
                let usual = usual.take_while(Result::is_ok);
                usual.chain(free).take(count).collect()
            }
        }
    }

    fn reserve(wanted: u16) -> Result<Port> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        let address = (Ipv4Addr::UNSPECIFIED, wanted).into();
        socket.bind(address).map_err(port_error(wanted))?;

        let number = socket.local_addr()?.port();
        let name = SocketAddr::from_abstract_name(format!("ferrokeeper-dev-{number}"))?;
        Ok(Port {
            number,
            _socket: socket,
            _claim: UnixDatagram::bind_addr(&name).map_err(port_error(number))?,
        })
    }
}

pub(super) fn port_error(port: u16) -> impl Fn(io::Error) -> String {
    move |e| format!("cannot use port {port}: {e}. Stop what listens there, or change --port")
}
