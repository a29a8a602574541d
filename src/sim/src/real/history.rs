//! The committed history, as applied by the servers. All servers must apply the same transactions,
//! skip none, and reach the same tree.

use base::ids::{SessionId, Zxid};
use bytes::Bytes;
use proto::txn::TxnHeader;

use super::kind::Kind;
use super::{MS, Phase, Time, World};
use crate::checkers::{Verdict, ephemerals, violated};
use crate::image;

const NAME: &str = "history";
/// How long a session touch may take to reach the leader.
const EXPIRY_SLACK_MS: u64 = 1500;
const COMPARES_EVERY: Time = 100 * MS;

impl World {
    /// Checks a transaction that a server applies. The first server to apply a transaction extends
    /// the history.
    pub(super) fn applies(&mut self, at: usize, after: Zxid, txn: &Bytes) -> Verdict {
        if self.nodes[at].data.is_foreign() {
            return Ok(());
        }

        let header: TxnHeader = jute::from_slice(txn).expect("a server applies transactions");
        let zxid = header.zxid;
        let wrong = |why: String| {
            let what = format!("server {} applies {zxid} after {after}: {why}", at + 1);
            violated(NAME, what)
        };

        match self.truth.committed.get(self.truth.position(after)) {
            Some(known) if known.bytes == txn => return Ok(()),
            Some(_) if self.scenario.kind == Kind::Restore && zxid.epoch() > after.epoch() => {
                self.truth.roll_back(after, zxid);
            }
            Some(known) => return wrong(format!("others applied {} there", known.zxid)),
            None if !zxid.follows(after) => return wrong("there is a gap".to_owned()),
            None => {}
        }

        self.truth.commit(zxid, txn).or_else(wrong)?;
        ephemerals::committed(&self.truth)?;
        self.history.effects.committed(&self.truth)?;
        match self.truth.expired() {
            Some(session) if self.scenario.kind != Kind::Restore => self.expired(session),
            _ => Ok(()),
        }
    }

    /// Records each server's progress. Periodically compares the trees of up-to-date servers with
    /// the committed tree.
    pub(super) fn compare_trees(&mut self) -> Verdict {
        let is_large = self.scenario.kind == Kind::SmallDisk && self.phase == Phase::Faults;
        let compares = self.now.is_multiple_of(COMPARES_EVERY) && !is_large;
        let mut committed = None;

        for (at, node) in self.nodes.iter_mut().enumerate() {
            let Some(tree) = node
                .pipeline
                .and_then(|pipeline| pipeline.context().tree.try_read())
            else {
                continue;
            };
            if tree.is_placeholder() || node.data.is_foreign() {
                continue;
            }

            node.applied = tree.applied_zxid();
            node.epoch = tree.last_zxid().epoch();
            self.newest = self.newest.max(node.epoch);

            let is_due =
                compares && node.applied >= self.truth.last() && node.compared != node.applied;
            if is_due {
                node.compared = node.applied;
                let truth = &self.truth.tree;
                if image::digest(&tree) != *committed.get_or_insert_with(|| image::digest(truth)) {
                    let zxid = node.applied;
                    let how = image::difference(&tree, truth);
                    return violated(NAME, format!("at {zxid} server {} has {how}", at + 1));
                }
            }
        }
        Ok(())
    }

    /// Checks an expired session. The client must have been silent for long enough, unless faults
    /// kept its touches from the leader.
    fn expired(&self, session: SessionId) -> Verdict {
        if !self.must_serve {
            return Ok(());
        }
        let mut clients = self.drivers.iter().map(|driver| &driver.client);
        let client = clients.find(|client| client.session == session && client.is_connected());
        let Some(client) = client else {
            return Ok(());
        };

        let now_ms = self.now / MS;
        let heard_ms = client.heard_at / MS;
        let timeout_ms = client.timeout_ms as u64;
        ephemerals::expires(session, now_ms, heard_ms, timeout_ms, EXPIRY_SLACK_MS)
    }
}
