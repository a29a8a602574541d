//! ClickHouse Keeper's extensions. The Java server does not have them, so a model sits in front of
//! the left server: the model translates each extended request into ordinary requests, and their
//! responses into the extended response. Stats, zxids, notifications and the tree still come from
//! that server.

mod generate;
mod reads;
mod writes;

use std::ops::RangeInclusive;
use std::time::Duration;

pub(crate) use generate::steps;

use crate::admin::Admin;
use crate::connection::{Connection, Incoming};
use crate::reply::{Cursor, header};
use crate::request::{Field, Request, framed};

const FILTERED_LIST: i32 = 500;
const CHECK_NOT_EXISTS: i32 = 501;
const CREATE_IF_NOT_EXISTS: i32 = 502;
const REMOVE_RECURSIVE: i32 = 503;
const CHECK_STAT: i32 = 504;
const TRY_REMOVE: i32 = 505;
const LIST_WITH_STATS_AND_DATA: i32 = 506;
const LIST_RECURSIVE: i32 = 507;
pub(crate) const OPS: RangeInclusive<i32> = FILTERED_LIST..=LIST_RECURSIVE;
pub(crate) const WRITES: RangeInclusive<i32> = CHECK_NOT_EXISTS..=TRY_REMOVE;

const BAD_ARGUMENTS: i32 = -8;
const NO_AUTH: i32 = -102;

const FLAGS: &str = "/keeper/feature_flags";

/// The fields of a Stat in wire order, and their sizes.
type Stat = [i64; 11];
const STAT_BYTES: [usize; 11] = [8, 8, 8, 8, 4, 4, 4, 8, 4, 4, 8];
const CZXID: usize = 0;
const MZXID: usize = 1;
const VERSION: usize = 4;
const CVERSION: usize = 5;
const OWNER: usize = 7;
const DATA_LENGTH: usize = 8;
const CHILDREN: usize = 9;
const PZXID: usize = 10;

/// A response body or an error code. Functions return `None` instead if a request or the server's
/// response cannot be decoded.
type Answer = Result<Vec<u8>, i32>;

pub(crate) struct Model<'a> {
    pub connection: &'a mut Connection,
    /// A superuser session on the same server.
    pub admin: &'a mut Admin,
    pub zxid_base: i64,
    pub patience: Duration,
    /// The zxid of the server's last response.
    pub zxid: i64,
    /// The frames for the client: notifications and responses.
    pub output: Vec<u8>,
}

impl Model<'_> {
    /// Queues the responses on the connection, as if the server had sent them.
    pub(crate) fn serve(mut self, requests: &[Request]) -> Option<()> {
        for request in requests {
            let xid = request.xid.unwrap_or(self.connection.next_xid);
            self.connection.next_xid += 1;
            let (err, body) = code_and_body(self.answer(request)?);
            let header = encoded(&[Field::Int(xid), Field::Long(self.zxid), Field::Int(err)]);
            self.output.extend(framed(&[header, body].concat()));
        }
        self.connection.put_back(self.output);
        Some(())
    }

    fn answer(&mut self, request: &Request) -> Option<Answer> {
        match (request.op, &request.fields[..]) {
            (4, _) if path_of(request) == Some(FLAGS) => self.flags(),
            (14, [Field::Multi(parts)]) => self.multi(parts).map(Ok),
            (22, [Field::Multi(parts)]) if self.connection.knows_flags => {
                self.multi_read(parts).map(Ok)
            }
            (op, _) if WRITES.contains(&op) => self.write(request),
            (FILTERED_LIST | LIST_WITH_STATS_AND_DATA, _) => self.list(request),
            (LIST_RECURSIVE, _) => self.list_recursive(request),
            _ => self.ask(request),
        }
    }

    /// Sends an ordinary request in the client's session.
    fn ask(&mut self, request: &Request) -> Option<Answer> {
        self.connection.send(&request.frame(1, self.zxid_base));
        loop {
            let Incoming::Frame(frame) = self.connection.receive(self.patience) else {
                return None;
            };
            let (h, body) = header(&frame)?;
            if h.xid != -1 {
                self.zxid = h.zxid;
                return Some((h.err == 0).then(|| body.to_vec()).ok_or(h.err));
            }
            self.output.extend(framed(&frame));
        }
    }
}

fn code_and_body(answer: Answer) -> (i32, Vec<u8>) {
    answer.map_or_else(|err| (err, Vec::new()), |body| (0, body))
}

fn encoded(fields: &[Field]) -> Vec<u8> {
    let mut out = Vec::new();
    fields.iter().for_each(|field| field.put(0, &mut out));
    out
}

/// Encodes a multi or multiRead response from the opcode, error code and body of each operation.
fn results(parts: impl IntoIterator<Item = (i32, i32, Vec<u8>)>) -> Vec<u8> {
    let header = |op, done, err| encoded(&[Field::Int(op), Field::Bool(done), Field::Int(err)]);
    let mut out = Vec::new();
    for (op, err, body) in parts {
        out.extend(header(op, false, err));
        out.extend(body);
    }
    out.extend(header(-1, true, -1));
    out
}

fn path_of(request: &Request) -> Option<&str> {
    str::from_utf8(request.path()?).ok()
}

fn read_stat(c: &mut Cursor) -> Option<Stat> {
    let mut stat = Stat::default();
    for (value, bytes) in stat.iter_mut().zip(STAT_BYTES) {
        *value = if bytes == 8 {
            c.long()?
        } else {
            c.int()?.into()
        };
    }
    Some(stat)
}

fn stat_fields(stat: Stat) -> [Field; 11] {
    std::array::from_fn(|at| match STAT_BYTES[at] {
        8 => Field::Long(stat[at]),
        _ => Field::Int(stat[at] as i32),
    })
}
