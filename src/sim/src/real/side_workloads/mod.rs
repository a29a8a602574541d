//! Side workloads: short scripts that each run against one server, on their own thread and with
//! blocking sockets. In a calm scenario every script must succeed. When faults are injected, the
//! scripts only add stress.

pub(crate) mod administrator;
pub(crate) mod hostile_clients;

use std::error::Error;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::thread::JoinHandle;

use base::ids::{SessionId, Zxid};
use base::rng::Rng;
use proto::client::{ConnectResponse, ReplyHeader};
use proto::{ErrorCode, OpCode};

use super::clients::{Passwords, encode};
use super::kind::Kind;
use super::system::sockets::{self, Stream};
use super::system::threads::{self, Owner};
use super::{CLIENT_PORT, ELECTION_PORT, MS, World};
use crate::checkers::{Verdict, violated};
use crate::workload::Request;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;
type Script = fn(ScriptContext) -> Outcome;
pub(crate) type SideWorkload = JoinHandle<Outcome>;

pub(crate) struct ScriptContext {
    server: usize,
    /// The server's directory.
    dir: PathBuf,
    rng: Rng,
}

impl ScriptContext {
    fn connect(&self) -> std::io::Result<TcpStream> {
        TcpStream::connect(sockets::address(self.server, CLIENT_PORT))
    }
}

impl World {
    pub(super) fn spawn_side_workload(&mut self, server: usize, script: Script) {
        let workload = self.spawn_script(server, script);
        self.side_workloads.push(workload);
    }

    pub(super) fn spawn_script(&mut self, server: usize, script: Script) -> SideWorkload {
        let dir = self.nodes[server].dir.clone();
        let rng = self.rng.fork();
        let context = ScriptContext { server, dir, rng };
        threads::spawn(Owner::SideWorkload, move || script(context))
    }

    pub(super) fn reap_side_workloads(&mut self) -> Verdict {
        for workload in self
            .side_workloads
            .extract_if(.., |workload| workload.is_finished())
        {
            if let Ok(Err(why)) = workload.join()
                && self.scenario.kind != Kind::Faults
            {
                return violated("side workload", why.to_string());
            }
        }
        Ok(())
    }
}

/// Keeps more silent connections open to the server's election port than the port has connection
/// slots.
pub(crate) fn flood_election_port(server: usize) {
    const CONNECTIONS: usize = 130;
    let address = sockets::address(server, ELECTION_PORT);
    threads::spawn(Owner::SideWorkload, move || {
        let mut silent: Vec<Stream> = Vec::new();
        loop {
            silent.retain(|stream| stream.read(&mut Vec::new(), 1));
            let missing = silent.len()..CONNECTIONS;
            silent.extend(missing.map_while(|_| Stream::connect(address).ok()));
            threads::sleep(50 * MS);
        }
    });
}

fn ensure(holds: bool, otherwise: &str) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

struct Session {
    /// The prefix of error messages.
    name: &'static str,
    stream: TcpStream,
    xid: i32,
    id: SessionId,
    passwords: Passwords,
    /// The body of the last response.
    body: Vec<u8>,
}

impl Session {
    const TIMEOUT_MS: i32 = 2400;

    fn open(context: &ScriptContext, name: &'static str) -> Outcome<Session> {
        Session::over(context.connect()?, name)
    }

    fn over(stream: TcpStream, name: &'static str) -> Outcome<Session> {
        let mut session = Session {
            name,
            stream,
            xid: 0,
            id: SessionId::NONE,
            passwords: Passwords::new(),
            body: Vec::new(),
        };

        session.send(&[session.greeting()])?;
        let frame = session.frame()?;
        let welcome: ConnectResponse<'_> = jute::from_slice(&frame)?;
        session.id = welcome.session_id;
        session
            .passwords
            .insert(session.id, welcome.passwd.or_empty().to_vec());
        Ok(session)
    }

    fn greeting(&self) -> Request {
        Request::Connect {
            session: self.id,
            timeout_ms: Session::TIMEOUT_MS,
            last_zxid: Zxid::ZERO,
            read_only: false,
        }
    }

    fn request(&mut self, op: OpCode, body: Vec<u8>) -> Request {
        self.xid += 1;
        let xid = self.xid;
        Request::Do { xid, op, body }
    }

    /// Sends all requests in one write.
    fn send(&mut self, requests: &[Request]) -> Outcome {
        let frames = requests.iter().map(|r| encode(r, &self.passwords));
        let sent = self.stream.write_all(&frames.collect::<Vec<_>>().concat());
        Ok(sent.map_err(|e| format!("{} cannot send: {e}", self.name))?)
    }

    fn frame(&mut self) -> Outcome<Vec<u8>> {
        let lost = |e| format!("{} gets no response: {e}", self.name);
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).map_err(lost)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).map_err(lost)?;
        Ok(frame)
    }

    /// The next response, skipping ping and auth responses.
    fn response(&mut self) -> Outcome<ReplyHeader> {
        loop {
            let mut frame = &self.frame()?[..];
            let header: ReplyHeader = jute::read(&mut frame)?;
            if header.xid >= 0 {
                self.body = frame.to_vec();
                return Ok(header);
            }
        }
    }

    fn try_ask(&mut self, op: OpCode, body: Vec<u8>) -> Outcome<ReplyHeader> {
        let request = self.request(op, body);
        self.send(&[request])?;
        self.response()
    }

    fn ask(&mut self, op: OpCode, body: Vec<u8>) -> Outcome<Zxid> {
        let response = self.try_ask(op, body)?;
        match response.err {
            ErrorCode::OK => Ok(response.zxid),
            error => Err(format!("{} gets {error} for {op}", self.name).into()),
        }
    }
}
