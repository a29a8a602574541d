//! Asserts the order of the zxids that cross from the state machine to the log and the tree.
//!
//! The state machine validates every packet, so only a bug can violate this order. The driver
//! checks it independently, because a wrong append or delivery would corrupt the data without any
//! other symptom.

use base::ids::Zxid;
use zab::{Output, Write};

/// Positions in the log. `appended` is the highest.
#[derive(Debug)]
pub(super) struct ZxidOrder {
    delivered: Zxid,
    durable: Zxid,
    appended: Zxid,
}

impl ZxidOrder {
    pub(super) fn new(delivered: Zxid, logged: Zxid) -> ZxidOrder {
        assert!(delivered <= logged, "the tree is ahead of the log");
        ZxidOrder {
            delivered,
            durable: logged,
            appended: logged,
        }
    }

    /// Asserts that the output keeps the order, and advances the positions. Call before the output
    /// is executed.
    pub(super) fn check(&mut self, output: &Output) {
        match output {
            Output::Persist(Write::Append(txns)) => {
                for txn in txns {
                    let zxid = txn.zxid;
                    assert!(zxid > self.appended, "append of {zxid} at {self:?}");
                    self.appended = zxid;
                }
            }
            Output::Persist(Write::Truncate(zxid)) => {
                let is_valid = (self.delivered..=self.appended).contains(zxid);
                assert!(is_valid, "truncation to {zxid} at {self:?}");
                self.durable = self.durable.min(*zxid);
                self.appended = *zxid;
            }
            Output::Persist(Write::Snapshot { zxid, .. }) => *self = ZxidOrder::new(*zxid, *zxid),
            Output::Deliver(zxid) => {
                let is_valid = self.delivered < *zxid && *zxid <= self.appended;
                assert!(is_valid, "delivery of {zxid} at {self:?}");
                self.delivered = *zxid;
            }
            _ => {}
        }
    }

    /// Asserts and records that the log is durable up to `zxid`. Call before the state machine
    /// learns that.
    pub(super) fn on_durable(&mut self, zxid: Zxid) {
        let is_valid = self.durable < zxid && zxid <= self.appended;
        assert!(is_valid, "log durable up to {zxid} at {self:?}");
        self.durable = zxid;
    }
}

#[cfg(test)]
mod tests {
    use base::ids::LinkId;
    use zab::Txn;

    use super::*;

    fn append(zxid: i64) -> Output {
        let zxid = Zxid(zxid);
        let bytes = bytes::Bytes::new();
        Output::Persist(Write::Append(vec![Txn { zxid, bytes }]))
    }

    #[test]
    fn truncation_and_snapshot_may_reuse_zxids() {
        let mut order = ZxidOrder::new(Zxid(3), Zxid(5));
        let link = LinkId(1);
        let zxid = Zxid(1);
        for reset in [Write::Truncate(Zxid(3)), Write::Snapshot { link, zxid }] {
            order.check(&Output::Persist(reset));
            order.check(&append(4));
            order.on_durable(Zxid(4));
            order.check(&Output::Deliver(Zxid(4)));
        }
    }

    #[test]
    #[should_panic(expected = "delivery of")]
    fn delivery_beyond_the_log_is_a_bug() {
        let mut order = ZxidOrder::new(Zxid(3), Zxid(3));
        order.check(&append(4));
        order.check(&Output::Deliver(Zxid(5)));
    }

    #[test]
    #[should_panic(expected = "append of")]
    fn repeated_append_is_a_bug() {
        ZxidOrder::new(Zxid(3), Zxid(5)).check(&append(5));
    }
}
