//! Calls that return before their response arrives, for tools that touch many znodes. The caller bounds the number of
//! outstanding requests, and has validated the paths.

use jute::Buffer;
use proto::additions::reads::SHOW_KIND;
use proto::client::*;
use proto::{Acl, ErrorCode, OpCode, Stat};
use serde::Serialize;

use crate::calls::texts;
use crate::{Client, CreateKind, Pending};

type Decode<T> = fn(&[u8]) -> Result<T, jute::Error>;

/// The response to an outstanding request.
pub struct Response<T> {
    /// `None` if the request could not be encoded.
    pending: Option<Pending>,
    decode: Decode<T>,
}

impl<T> Response<T> {
    pub fn wait(self) -> Result<T, ErrorCode> {
        let body = self.pending.ok_or(ErrorCode::MARSHALLING_ERROR)?.wait()?;
        (self.decode)(&body).map_err(|_| ErrorCode::MARSHALLING_ERROR)
    }
}

/// One operation of [`Client::write_all`].
pub enum Write<'a> {
    Create {
        path: &'a str,
        data: Option<&'a [u8]>,
        acl: Vec<Acl<'a>>,
        kind: CreateKind,
    },
    Delete {
        path: &'a str,
    },
    SetData {
        path: &'a str,
        data: Option<&'a [u8]>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteError {
    pub code: ErrorCode,
    /// The operation that failed. `None` if the request as a whole failed.
    pub index: Option<usize>,
}

impl Client {
    /// The stat may have a mark instead of an owner: see [`SHOW_KIND`].
    pub fn begin_get_acl(&self, path: &str) -> Response<(Vec<Acl<'static>>, Stat)> {
        let path = self.prepend_chroot(path).into();
        let request = (GetAclRequest { path }, SHOW_KIND);
        self.begin_call(OpCode::GET_ACL, &request, |body| {
            let response: GetAclResponse<'_> = jute::from_slice(body)?;
            let acl = response.acl.into_iter().map(Acl::into_owned).collect();
            Ok((acl, response.stat))
        })
    }

    pub fn begin_get_data(&self, path: &str) -> Response<(Option<Vec<u8>>, Stat)> {
        let path = self.prepend_chroot(path).into();
        let request = GetDataRequest { path, watch: false };
        self.begin_call(OpCode::GET_DATA, &request, |body| {
            let response: GetDataResponse<'_> = jute::from_slice(body)?;
            Ok((response.data.as_bytes().map(<[u8]>::to_vec), response.stat))
        })
    }

    pub fn begin_get_children(&self, path: &str) -> Response<Vec<String>> {
        let path = self.prepend_chroot(path).into();
        let request = GetChildrenRequest { path, watch: false };
        self.begin_call(OpCode::GET_CHILDREN, &request, |body| {
            let response: GetChildrenResponse<'_> = jute::from_slice(body)?;
            Ok(texts(response.children))
        })
    }

    pub fn begin_set_acl(&self, path: &str, acl: &[Acl<'_>]) -> Response<()> {
        let request = SetAclRequest {
            path: self.prepend_chroot(path).into(),
            acl: Some(acl.to_vec()),
            version: -1,
        };
        self.begin_call(OpCode::SET_ACL, &request, |_| Ok(()))
    }

    fn begin_call<T>(
        &self,
        op: OpCode,
        request: &impl Serialize,
        decode: Decode<T>,
    ) -> Response<T> {
        let pending = jute::to_vec(request).map(|body| self.send(op, body, None));
        Response {
            pending: pending.ok(),
            decode,
        }
    }

    /// Executes the writes atomically, and waits for the response. A single write is not wrapped in a multi, whose
    /// headers could take a large znode over `jute.maxbuffer`.
    pub fn write_all(&self, writes: &[Write<'_>]) -> Result<(), WriteError> {
        let failed = |index| move |code| WriteError { code, index };
        let marshalling = |_| failed(None)(ErrorCode::MARSHALLING_ERROR);
        let mut body = Vec::new();
        if let [write] = writes {
            self.encode(write, &mut body).map_err(marshalling)?;
            let response = self.send(write.op(), body, None).wait();
            return response.map(drop).map_err(failed(Some(0)));
        }
        for write in writes {
            jute::write(&mut body, &MultiHeader::request(write.op())).map_err(marshalling)?;
            self.encode(write, &mut body).map_err(marshalling)?;
        }
        jute::write(&mut body, &MultiHeader::END).map_err(marshalling)?;
        let response = self.send(OpCode::MULTI, body, None).wait();
        let error = first_error(&response.map_err(failed(None))?);
        error.map_err(marshalling)?.map_or(Ok(()), Err)
    }

    fn encode(&self, write: &Write<'_>, body: &mut Vec<u8>) -> Result<(), jute::Error> {
        const ANY_VERSION: i32 = -1;
        let (Write::Create { path, .. } | Write::Delete { path } | Write::SetData { path, .. }) =
            write;
        let path = self.prepend_chroot(path).into();
        match *write {
            Write::Create {
                data,
                ref acl,
                kind,
                ..
            } => {
                let request = CreateRequest {
                    path,
                    data: data.map_or(Buffer::NULL, Buffer::from),
                    acl: Some(acl.clone()),
                    flags: kind.flags(),
                };
                jute::write(body, &request)?;
                // A `CreateTtlRequest` has one more field.
                kind.ttl_ms.map_or(Ok(()), |ttl| jute::write(body, &ttl))
            }
            Write::Delete { .. } => {
                let version = ANY_VERSION;
                jute::write(body, &DeleteRequest { path, version })
            }
            Write::SetData { data, .. } => {
                let request = SetDataRequest {
                    path,
                    data: data.map_or(Buffer::NULL, Buffer::from),
                    version: ANY_VERSION,
                };
                jute::write(body, &request)
            }
        }
    }
}

impl Write<'_> {
    fn op(&self) -> OpCode {
        match self {
            Write::Create { kind, .. } if kind.ttl_ms.is_some() => OpCode::CREATE_TTL,
            Write::Create { kind, .. } if kind.container => OpCode::CREATE_CONTAINER,
            Write::Create { .. } => OpCode::CREATE,
            Write::Delete { .. } => OpCode::DELETE,
            Write::SetData { .. } => OpCode::SET_DATA,
        }
    }
}

/// The response to a failed multi has only error entries, and those before the failed operation have the code OK.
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
