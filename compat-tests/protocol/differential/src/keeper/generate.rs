//! Generates scripts that mix extended and ordinary requests. All requests are well-formed and hit
//! a few znodes.

use super::*;
use crate::generate::{DIGEST_IDS, create, entry};
use crate::rng::Rng;
use crate::script::{Action, Hello, Step};

const STEPS: usize = 30;
const CLIENTS: usize = 3;
/// Parents come first. "/a-" sorts between "/a" and the children of "/a".
const PATHS: &[&str] = &[
    "/a", "/b", "/a/a", "/a/b", "/a/a/a", "/a-", "/a/a/b", "/a/c", "/b/a",
];

pub(crate) fn steps(seed: u64) -> Vec<Step> {
    let mut g = Generator(Rng::new(seed));
    let send = |client, requests| Step {
        client,
        action: Action::Send(requests),
    };
    let mut steps = Vec::new();
    for client in 0..CLIENTS {
        let action = Action::Connect(Hello::USUAL);
        let flags = Request::new(4, vec![Field::str(FLAGS), Field::Bool(false)]);
        steps.extend([Step { client, action }, send(client, vec![flags])]);
    }
    // The first client logs in, and the second one watches everything.
    let login = vec![Field::Int(0), Field::str("digest"), Field::str("alice:a")];
    steps.push(send(0, vec![Request::new(100, login)]));
    steps.push(send(
        1,
        vec![Request::new(106, vec![Field::str("/"), Field::Int(1)])],
    ));
    steps.push(send(
        0,
        PATHS[..6].iter().map(|path| create(1, path, 0)).collect(),
    ));
    for _ in 0..STEPS {
        let burst = g.several(10, Generator::request);
        steps.push(send(g.0.below(CLIENTS), burst));
    }
    steps
}

struct Generator(Rng);

impl Generator {
    fn several(&mut self, most: usize, one: fn(&mut Self) -> Request) -> Vec<Request> {
        (0..=self.0.below(most)).map(|_| one(self)).collect()
    }

    fn request(&mut self) -> Request {
        match self.0.weighted(&[30, 25, 25, 10, 6, 4]) {
            0 => self.write(),
            1 => Request::new(14, vec![Field::Multi(self.several(4, Self::part))]),
            2 => self.read(),
            3 => Request::new(22, vec![Field::Multi(self.several(5, Self::read))]),
            4 => Request::new(7, vec![self.path(), self.acl(), Field::Int(-1)]),
            _ if self.0.chance(50) => self.create(19, &[4]),
            _ => {
                let mut with_ttl = self.create(21, &[5]);
                with_ttl.fields.push(Field::Long(3_600_000));
                with_ttl
            }
        }
    }

    fn part(&mut self) -> Request {
        if self.0.chance(5) {
            Request::new(13, vec![self.path(), self.version()])
        } else {
            self.write()
        }
    }

    fn write(&mut self) -> Request {
        match self.0.weighted(&[6, 3, 10, 36, 10, 10, 8, 17]) {
            0 => self.create(1, &[0, 0, 1]),
            1 => Request::new(2, vec![self.path(), self.version()]),
            2 => Request::new(5, vec![self.path(), self.data(), Field::Int(-1)]),
            3 if self.0.chance(4) => self.create(CREATE_IF_NOT_EXISTS, &[2, 3]),
            3 => self.create(CREATE_IF_NOT_EXISTS, &[0, 0, 0, 1]),
            4 => Request::new(CHECK_NOT_EXISTS, vec![self.path(), self.version()]),
            5 => Request::new(TRY_REMOVE, vec![self.top(), self.version()]),
            6 => Request::new(REMOVE_RECURSIVE, vec![self.top(), self.limit()]),
            _ => self.check_stat(),
        }
    }

    fn create(&mut self, op: i32, flags: &[i32]) -> Request {
        let flags = Field::Int(self.0.one_of(flags));
        Request::new(op, vec![self.path(), self.data(), self.acl(), flags])
    }

    /// Checks one stat field, against a value that znodes often have.
    fn check_stat(&mut self) -> Request {
        let node = self.0.below(PATHS.len());
        let mut stat = stat_fields([-1; 11]);
        let at = self.0.below(stat.len());
        stat[at] = match (at, &stat[at]) {
            // The zxid that created the znode at the start of the script.
            (CZXID | MZXID | PZXID, _) => Field::Zxid((CLIENTS + node + 1) as i64),
            (_, Field::Long(_)) => Field::Long(0),
            _ => Field::Int(self.0.one_of(&[0, 0, 1, 1, 2])),
        };
        let mut fields = vec![Field::str(PATHS[node]), self.version()];
        fields.extend(stat);
        Request::new(CHECK_STAT, fields)
    }

    fn read(&mut self) -> Request {
        let filter = Field::Raw(vec![self.0.weighted(&[20, 10, 10, 1]) as u8]);
        let [watch, stats, data] = [(); 3].map(|()| Field::Bool(self.0.chance(50)));
        match self.0.below(4) {
            0 => Request::new(self.0.one_of(&[3, 4, 8, 12]), vec![self.path(), watch]),
            1 => Request::new(FILTERED_LIST, vec![self.top(), watch, filter]),
            2 => Request::new(
                LIST_WITH_STATS_AND_DATA,
                vec![self.top(), watch, filter, stats, data],
            ),
            _ => Request::new(LIST_RECURSIVE, vec![self.top(), self.limit()]),
        }
    }

    fn path(&mut self) -> Field {
        Field::str(self.0.pick(PATHS))
    }

    /// Picks a path, preferring znodes with children.
    fn top(&mut self) -> Field {
        if self.0.chance(40) {
            Field::str(self.0.pick(&["/", "/a", "/a/a"]))
        } else {
            self.path()
        }
    }

    fn version(&mut self) -> Field {
        Field::Int(self.0.one_of(&[-1, -1, -1, 0, 0, 1]))
    }

    fn limit(&mut self) -> Field {
        Field::Int(self.0.one_of(&[-1, -1, -1, 0, 1, 2, 3, 5]))
    }

    fn data(&mut self) -> Field {
        match self.0.below(4) {
            3 => Field::Null,
            length => Field::Buf(vec![b'a' + self.0.below(26) as u8; length]),
        }
    }

    /// The logged-in user has all permissions. Other clients may lack READ, CREATE or DELETE.
    fn acl(&mut self) -> Field {
        let perms = self.0.one_of(&[31, 31, 31, 30, 27, 23]);
        Field::List(vec![
            entry(perms, "world", "anyone"),
            entry(31, "digest", DIGEST_IDS[0]),
        ])
    }
}
