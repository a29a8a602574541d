//! A blocking client for setup and teardown: creates the znodes that a workload needs and removes
//! them afterwards. Must be fast enough for millions of znodes.

use std::io::BufReader;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::conn::read_frame;
use crate::engine::Limits;
use crate::server::{Server, Stream};
use crate::wire::{self, body, err, op};

/// Number of requests pipelined before their replies are read. Requests and replies both fit into
/// the socket buffers.
const IN_FLIGHT_MAX: usize = 64;
const DELETES_PER_MULTI: usize = 100;

pub(crate) struct Client {
    stream: BufReader<Stream>,
    xid: i32,
}

impl Client {
    /// Opens a session at the first of the servers.
    pub(crate) fn open(servers: &[Server], timeout: Duration) -> Result<Client> {
        let server = servers.first().context("no server is named")?;
        let mut stream = server.connect(timeout)?;
        server.establish(&mut stream)?;
        Ok(Client {
            stream: BufReader::with_capacity(1 << 18, stream),
            xid: 0,
        })
    }

    /// Pipelines one request per item, and passes each reply's error code and body to the callback.
    fn each<T>(
        &mut self,
        items: &[T],
        mut encode: impl FnMut(&mut Vec<u8>, i32, &T),
        mut answer: impl FnMut(&T, i32, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut out = Vec::new();
        for batch in items.chunks(IN_FLIGHT_MAX) {
            let first = self.xid + 1;
            for item in batch {
                self.xid += 1;
                encode(&mut out, self.xid, item);
            }
            self.stream.get_mut().send(&out)?;
            out.clear();

            for (item, xid) in batch.iter().zip(first..) {
                let frame =
                    read_frame(&mut self.stream).context("no reply while preparing or cleaning")?;
                let reply = wire::reply(&frame)?;
                ensure!(reply.xid == xid, "reply {} where {xid} was due", reply.xid);
                answer(item, reply.err, reply.body)?;
            }
        }
        Ok(())
    }

    /// Deletes a subtree. The root need not exist.
    pub(crate) fn purge(&mut self, root: &str) -> Result<()> {
        let mut found = Vec::new();
        let mut level = vec![root.to_string()];
        while !level.is_empty() {
            let mut below = Vec::new();
            self.each(
                &level,
                |out, xid, path| wire::read(out, xid, op::GET_CHILDREN, path, false),
                |path, code, reply| {
                    match code {
                        0 => below.extend(
                            wire::strings(reply)?
                                .iter()
                                .map(|name| format!("{path}/{name}")),
                        ),
                        err::NO_NODE => return Ok(()),
                        _ => bail!("cannot list {path}: error {code}"),
                    }
                    Ok(())
                },
            )?;
            found.append(&mut level);
            level = below;
        }

        found.reverse();
        let batches: Vec<&[String]> = found.chunks(DELETES_PER_MULTI).collect();
        let mut failed = Vec::new();
        self.each(
            &batches,
            |out, xid, paths| {
                wire::multi(out, xid, |o| {
                    for path in *paths {
                        wire::multi_part(o, op::DELETE);
                        body::delete(o, path);
                    }
                })
            },
            |paths, code, reply| {
                if wire::multi_error(code, reply)? != 0 {
                    failed.extend_from_slice(paths);
                }
                Ok(())
            },
        )?;

        self.each(
            &failed,
            |out, xid, path| wire::delete(out, xid, path),
            |path, code, _| match code {
                0 | err::NO_NODE => Ok(()),
                _ => bail!("cannot delete {path}: error {code}"),
            },
        )
    }

    pub(crate) fn close(mut self) -> Result<()> {
        let mut bye = Vec::new();
        wire::close(&mut bye);
        self.stream.get_mut().send(&bye)?;
        read_frame(&mut self.stream).context("no answer to the close of a session")?;
        Ok(())
    }
}

/// Creates those nodes that do not exist yet, in a session of its own.
pub(crate) fn create_all(limits: &Limits, paths: &[String], data: &[u8]) -> Result<()> {
    let mut client = Client::open(&limits.servers, limits.session_timeout)?;
    client.each(
        paths,
        |out, xid, path| wire::create(out, xid, path, data, 0),
        |path, code, _| match code {
            0 | err::NODE_EXISTS => Ok(()),
            _ => bail!("cannot create {path}: error {code}"),
        },
    )?;
    client.close()
}
