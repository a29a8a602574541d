//! Reserves ports for a member for as long as `dev` runs, even while the member is down.

use std::{io, iter};

use platform::sockets::PortReservation;

use crate::common::error::Result;

/// Where clients and the tools look by default.
pub(super) const DEFAULT_PORT: u16 = 2181;

/// A reserved port. The reservation keeps out another `dev`, but lets the member and the proxy
/// listen.
pub(super) struct Port(PortReservation);

impl Port {
    pub(super) fn number(&self) -> u16 {
        self.0.number
    }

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
        let reservation = PortReservation::new(wanted).map_err(port_error(wanted))?;
        Ok(Port(reservation))
    }
}

pub(super) fn port_error(port: u16) -> impl Fn(io::Error) -> String {
    move |e| match port {
        0 => format!("cannot find a free port: {e}"),
        _ => format!("cannot use port {port}: {e}. Stop what listens there, or change --port"),
    }
}
