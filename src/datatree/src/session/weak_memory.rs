//! Tests the memory orderings of a session's touch under `loom`.

use base::weak_memory::{Weakened, assert_needs, spawn};

use super::*;

fn at(ms: i64) -> SessionTime {
    SessionTime::from_millis(ms)
}

fn tracked(timeout_ms: i32) -> Arc<(Sessions, Arc<Session>)> {
    let sessions = Sessions::new(millis(1000), 1, WallTime::ZERO);
    let session = sessions.track(SessionId(7), millis(timeout_ms), at(0));
    Arc::new((sessions, session))
}

#[test]
fn touch_during_a_report_is_in_that_report_or_the_next() {
    assert_needs(&[Weakened::SeqCst], || {
        let (_, session) = &*tracked(3000);
        session.mark_touched(at(1));
        let report = spawn(session, |session| {
            session.clear_touched();
            session.touched_at()
        });
        let is_queued_again = session.mark_touched(at(2));
        report.join() == at(2) || is_queued_again
    });
}

/// Whether a timeout of 3 s, which a resumption sets beside a later touch, counts from that touch.
fn counts_from_the_later(timeout_ms: i32, touch: fn(&Sessions, &Session, SessionTime)) -> bool {
    let shared = tracked(timeout_ms);
    let touching = spawn(&shared, move |(sessions, session)| {
        touch(sessions, session, at(2000));
    });
    let (sessions, session) = &*shared;
    sessions.touch_with(session, millis(3000), at(1000));
    touching.join();
    session.expires_at() > at(5000)
}

#[test]
fn shorter_timeout_counts_from_a_concurrent_touch() {
    let controls = &[Weakened::Release, Weakened::Acquire];
    assert_needs(controls, || counts_from_the_later(60_000, Sessions::touch));
}

#[test]
fn longer_timeout_counts_from_a_concurrent_report() {
    let controls = &[Weakened::Release, Weakened::Acquire];
    assert_needs(controls, || {
        counts_from_the_later(1000, Sessions::touch_late)
    });
}
