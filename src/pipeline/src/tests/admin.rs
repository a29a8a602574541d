//! Administrative requests, which another thread completes.

use connection::job::Job;
use proto::additions::admin::{AdminCommand, AdminError};

use super::*;
use crate::handlers::{AdminRequest, Administration};

/// Records the bodies. Each job is another reference to the list.
struct Recorder(Arc<Mutex<Vec<Vec<u8>>>>);

impl Administration for Recorder {
    fn submit(&self, request: AdminRequest) -> Job {
        self.0.lock().push(request.body);
        Box::new(self.0.clone())
    }
}

fn administered() -> (Rig, Arc<Mutex<Vec<Vec<u8>>>>) {
    let rig = Rig::new();
    let bodies = Arc::default();
    let recorder = Recorder(Arc::clone(&bodies));
    rig.pipeline.serve_admin(Box::new(recorder));
    (rig, bodies)
}

fn admin(xid: i32, body: &[u8]) -> Vec<u8> {
    let op = OpCode::ADMIN;
    framed(|out| {
        put(out, &RequestHeader { xid, op });
        put(out, &AdminCommand::QUERY);
        out.extend_from_slice(body);
    })
}

#[test]
fn request_runs_alone_and_in_order() {
    let (rig, bodies) = administered();
    let peer = rig.connected();
    let other = rig.connected();
    let consumed = |input: &[u8]| rig.pipeline.receive_unpaced(&peer.client, input).consumed;
    let command = admin(2, b"body");
    let write = create(3, "/b", 0);
    rig.send(&peer, &create(1, "/a", 0));
    assert_eq!(consumed(&command), 0);
    rig.disk();
    assert_eq!(consumed(&[&command[..], &write].concat()), command.len());
    assert_eq!(*bodies.lock(), [b"body"]);
    assert_eq!(consumed(&write), 0);
    assert!(peer.client.is_kept_waiting());
    assert_eq!(rig.answers(&peer), [(1, OK)]);

    rig.send(&other, &create(1, "/c", 0));
    rig.disk();
    assert_eq!(rig.answers(&other), [(1, OK)]);

    let denied = Err(AdminError::Code(ErrorCode::NO_AUTH));
    rig.pipeline.complete_admin(&peer.client, &denied);
    rig.send(&peer, &write);
    rig.disk();
    assert_eq!(rig.answers(&peer), [(2, ErrorCode::NO_AUTH.0), (3, OK)]);
}

#[test]
fn closed_connection_drops_its_job() {
    let (rig, bodies) = administered();
    let peer = rig.connected();
    let references = Arc::strong_count(&bodies);
    rig.send(&peer, &admin(1, b""));
    assert_eq!(Arc::strong_count(&bodies), references + 1);
    rig.pipeline.disconnect(&peer.client);
    assert_eq!(Arc::strong_count(&bodies), references);
    rig.pipeline.complete_admin(&peer.client, &Ok(Vec::new()));
    assert_eq!(rig.answers(&peer), []);
}

#[test]
fn malformed_and_large_requests_are_not_submitted() {
    let (rig, bodies) = administered();
    let peer = rig.connected();
    rig.send(&peer, &bare(1, OpCode::ADMIN));
    rig.send(&peer, &admin(2, &[0; 11_000]));
    let malformed = ErrorCode::MARSHALLING_ERROR;
    let large = ErrorCode::BAD_ARGUMENTS;
    assert_eq!(rig.answers(&peer), [(1, malformed.0), (2, large.0)]);
    assert!(bodies.lock().is_empty());
}

#[test]
fn rejected_slow_write_is_recorded_with_its_operation() {
    let rig = Rig::new();
    let peer = rig.connected();
    // With the default threshold of zero, every request is slow.
    rig.pipeline.context().reload(&Default::default());
    rig.send(&peer, &delete(1, "/absent"));
    rig.disk();
    assert_eq!(rig.answers(&peer), [(1, NO_NODE)]);
    let recorded = rig.pipeline.context().slow_log.requests();
    let mut without_path = recorded.iter().filter(|request| request.path.is_none());
    assert!(
        without_path.any(|request| request.operation == "DELETE"),
        "{recorded:?}"
    );
}
