//! Lets a second process with a member's `myid` report itself.
//!
//! With `quorumListenOnAllIPs`, a copy of a member starts on any machine. The other members dial
//! the configured address, so they may never hear from the copy. The copy finds out by asking who
//! responds at that address. Other cases are detected by `quorum::election::duplicates`.

use std::sync::Arc;
use std::time::Duration;

use telemetry::alarms::{Alarm, AlarmKind};

use crate::report::Report;
use crate::status::Status;

const INTERVAL: Duration = Duration::from_secs(10);

/// Queries this member's own election address periodically, and raises an alarm while another
/// process responds there with the same id. Ends once this process itself responds, or once this
/// member serves and no duplicate responds.
pub(crate) async fn watch(status: Arc<Status>) {
    let Some(member) = &status.member else {
        return;
    };
    let id = status.server_id();

    loop {
        let response = tokio::time::timeout(INTERVAL, member.election_net().ask(id)).await;
        let response = response.ok().and_then(Result::ok).unwrap_or_default();
        let namesake = Report::from_json(&response).filter(|report| report.member.id == Some(id));
        let instance = namesake.and_then(|report| report.process.instance);
        let is_self = instance == Some(status.instance);

        let alarms = &status.context.alarms;
        let text = format!(
            "two processes have the myid {id}: another process responds at the election address of server {id}. Stop \
             this process, or correct its myid"
        );
        let is_duplicate = !is_self && instance.is_some();
        if is_duplicate {
            alarms.raise(Alarm::new(AlarmKind::DuplicateId, text).about(id));
        } else {
            alarms.clear_about(AlarmKind::DuplicateId, id);
        }

        // Some networks never connect a server to its own address. Serving, the server is evidently
        // no copy.
        let is_original = is_self || !is_duplicate && member.outage().is_none();
        if is_original {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
