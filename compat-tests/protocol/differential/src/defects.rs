//! Requests that would stop or mislead a Java server, and so are not compared. The server must
//! respond as the list of deliberate differences says, and must keep serving.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::admin::{Admin, open_acl};
use crate::profile::Profile;
use crate::report::Report;
use crate::request::{Field, Request};
use crate::servers::Server;

struct Case {
    name: &'static str,
    /// Requests and the error codes that they must get.
    requests: Vec<(Request, i32)>,
}

pub(crate) fn run(
    launcher: &Path,
    directory: &Path,
    kind: &str,
    report: &mut Report,
) -> Result<()> {
    let profile = Profile::named("quota").context("the configuration that enforces quotas")?;
    let mut server = Server::start(kind, launcher, directory.join("defects"), &profile)?;
    for case in cases() {
        let failure = play(&mut server, &case).err().map(|e| format!("{e:#}"));
        let failed = failure.is_some();
        report.record(case.name, failure);
        if failed {
            server.restart()?;
        }
    }
    Ok(())
}

fn play(server: &mut Server, case: &Case) -> Result<()> {
    let mut admin = Admin::open(server.address())?;
    for (request, expected) in &case.requests {
        let answer = admin.call(std::slice::from_ref(request))?[0].0.err;
        ensure!(
            answer == *expected,
            "{request:?}: {answer} instead of {expected}"
        );
        if answer == -6 {
            // An unknown operation ends the connection.
            admin = Admin::open(server.address())?;
        }
    }
    let mut another = Admin::open(server.address()).context("no new session afterwards")?;
    let probe = another.call(&[create("/probe", b""), delete("/probe")])?;
    ensure!(
        probe.iter().all(|(h, _)| h.err == 0),
        "the server no longer writes"
    );
    another.wipe()?;
    server.check()
}

fn create(path: &str, data: &[u8]) -> Request {
    Request::new(
        1,
        vec![
            Field::str(path),
            Field::Buf(data.to_vec()),
            open_acl(31),
            Field::Int(0),
        ],
    )
}

fn delete(path: &str) -> Request {
    Request::new(2, vec![Field::str(path), Field::Int(-1)])
}

fn negative_ttl(flags: i32) -> Request {
    let mut request = create("/ttl", b"");
    request.op = 21;
    request.fields[3] = Field::Int(flags);
    request.fields.push(Field::Long(-5));
    request
}

fn cases() -> Vec<Case> {
    vec![
        Case {
            name: "negative-ttl",
            requests: (0..=4).map(|flags| (negative_ttl(flags), -8)).collect(),
        },
        Case {
            name: "createSession from a client",
            requests: vec![(Request::new(-10, vec![Field::Int(1000)]), -6)],
        },
    ]
}
