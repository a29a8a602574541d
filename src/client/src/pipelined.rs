//! Calls that return before their response arrives, for tools that touch many znodes. The caller
//! bounds the number of outstanding requests, and has validated the paths.

use base::time::AsMillis;
use proto::additions::raise::{Number, RaiseRequest, Versions};
use proto::additions::reads::SHOW_KIND;
use proto::client::*;
use proto::{Acl, ErrorCode, OpCode, Stat};
use serde::Serialize;

use crate::calls::{acl_and_stat, data_and_stat, names, record};
use crate::{Client, CreateKind, Decode, Encoded, Response, Watch};

pub const ANY_VERSION: i32 = -1;

/// An operation that can be sent alone or, unless it says otherwise, in a multi.
pub struct Write {
    op: OpCode,
    body: Encoded,
}

impl Write {
    pub fn create(
        client: &Client,
        path: &str,
        data: Option<&[u8]>,
        acl: &[Acl<'_>],
        kind: CreateKind,
    ) -> Write {
        let request = |flags| CreateRequest {
            path: client.prepend_chroot(path).into(),
            data: data.into(),
            acl: Some(acl.to_vec()),
            flags,
        };
        let ephemeral = i32::from(kind.ephemeral);
        let sequential = i32::from(kind.sequential);

        match kind.ttl {
            Some(ttl) => Write::new(
                OpCode::CREATE_TTL,
                CreateTtlRequest {
                    path: client.prepend_chroot(path).into(),
                    data: data.into(),
                    acl: Some(acl.to_vec()),
                    flags: 5 + sequential,
                    ttl: ttl.millis_i64(),
                },
            ),
            None if kind.container => Write::new(OpCode::CREATE_CONTAINER, request(4)),
            None => Write::new(OpCode::CREATE, request(ephemeral + 2 * sequential)),
        }
    }

    pub fn delete(client: &Client, path: &str, version: i32) -> Write {
        let path = client.prepend_chroot(path).into();
        Write::new(OpCode::DELETE, DeleteRequest { path, version })
    }

    pub fn set_data(client: &Client, path: &str, data: Option<&[u8]>, version: i32) -> Write {
        let request = SetDataRequest {
            path: client.prepend_chroot(path).into(),
            data: data.into(),
            version,
        };
        Write::new(OpCode::SET_DATA, request)
    }

    /// Cannot be part of a multi.
    pub fn set_acl(client: &Client, path: &str, acl: &[Acl<'_>], version: i32) -> Write {
        let path = client.prepend_chroot(path).into();
        let acl = Some(acl.to_vec());
        Write::new(OpCode::SET_ACL, SetAclRequest { path, acl, version })
    }

    /// Cannot be part of a multi.
    pub fn raise(
        client: &Client,
        path: &str,
        expected: Versions,
        number: Number,
        target: i64,
    ) -> Write {
        let request = RaiseRequest {
            path: client.prepend_chroot(path).into(),
            expected,
            number,
            target,
        };
        Write::new(OpCode::RAISE, request)
    }

    fn new(op: OpCode, request: impl Serialize) -> Write {
        let body = jute::to_vec(&request);
        Write { op, body }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteError {
    pub code: ErrorCode,
    /// The operation that failed. `None` if the request as a whole failed.
    pub index: Option<usize>,
}

impl Client {
    /// Sends a getACL. The stat may have a mark instead of an owner: see [`SHOW_KIND`].
    pub fn begin_get_acl(&self, path: &str) -> Response<(Vec<Acl<'static>>, Stat)> {
        let path = self.prepend_chroot(path).into();
        let request = (GetAclRequest { path }, SHOW_KIND);
        self.call(OpCode::GET_ACL, request, acl_and_stat)
    }

    pub fn begin_get_data(&self, path: &str) -> Response<(Option<Vec<u8>>, Stat)> {
        let path = self.prepend_chroot(path).into();
        self.read(OpCode::GET_DATA, path, Watch::None, data_and_stat)
    }

    pub fn begin_get_children(&self, path: &str) -> Response<Vec<String>> {
        let path = self.prepend_chroot(path).into();
        self.read(OpCode::GET_CHILDREN, path, Watch::None, names)
    }

    pub fn begin_set_acl(&self, path: &str, acl: &[Acl<'_>], version: i32) -> Response<Stat> {
        self.write(Write::set_acl(self, path, acl, version), record)
    }

    pub(super) fn write<T>(&self, write: Write, decode: Decode<T>) -> Response<T> {
        self.send(write.op, write.body, None, decode)
    }

    /// Sends the writes as one multi. The response is the operation that failed, if any.
    pub(super) fn begin_multi(&self, writes: Vec<Write>) -> Response<Option<WriteError>> {
        self.send(OpCode::MULTI, encode_multi(writes), None, first_error)
    }

    /// Sends writes that take effect atomically. A single write is not wrapped in a multi, whose
    /// headers could take a large znode over `jute.maxbuffer`.
    pub fn begin_write_all(&self, mut writes: Vec<Write>) -> PendingWrites {
        let is_single = writes.len() == 1;
        let response = if is_single {
            self.write(writes.remove(0), |_| Ok(None))
        } else {
            self.begin_multi(writes)
        };
        PendingWrites {
            response,
            is_single,
        }
    }

    /// As [`Client::begin_write_all`], and waits for the response.
    pub fn write_all(&self, writes: Vec<Write>) -> Result<(), WriteError> {
        self.begin_write_all(writes).wait()
    }
}

/// The outstanding response to [`Client::begin_write_all`].
pub struct PendingWrites {
    response: Response<Option<WriteError>>,
    is_single: bool,
}

impl PendingWrites {
    pub fn wait(self) -> Result<(), WriteError> {
        let index = self.is_single.then_some(0);
        let error = self
            .response
            .wait()
            .map_err(|code| WriteError { code, index })?;
        error.map_or(Ok(()), Err)
    }
}

fn encode_multi(writes: Vec<Write>) -> Encoded {
    let mut body = Vec::new();
    for write in writes {
        jute::write(&mut body, &MultiHeader::request(write.op))?;
        body.extend(write.body?);
    }
    jute::write(&mut body, &MultiHeader::END)?;
    Ok(body)
}

/// Finds the operation that made a multi fail, if any. The response to a failed multi has only
/// error entries, and those before the failed operation have the code OK.
fn first_error(mut response: &[u8]) -> Result<Option<WriteError>, jute::Error> {
    let mut index = 0;
    loop {
        let header: MultiHeader = jute::read(&mut response)?;
        if header.done || header.op != OpCode::ERROR {
            return Ok(None);
        }

        let ErrorResponse { err: code } = jute::read(&mut response)?;
        if !code.is_ok() {
            let index = Some(index);
            return Ok(Some(WriteError { code, index }));
        }
        index += 1;
    }
}
