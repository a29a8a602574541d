//! Bounds the memory for list responses, whose size depends on what clients do. Anyone can request them on many
//! connections and read them slowly. So lists are built one at a time, and only a few large ones may be unsent.

use std::net::IpAddr;

use bytes::Bytes;
use net::fair_semaphore::{FairSemaphore, Permit};
use tokio::sync::Mutex;

/// Requests whose list is being built or queued. The same number of addresses get one spare permit each.
const ASKED_MAX: usize = 8;
/// Large lists that are built but not yet sent. Small lists are not counted.
const UNSENT_MAX: usize = 1;
/// This many addresses get one spare permit each.
const SPARE_UNSENT_MAX: usize = 2;
const LONG_BYTES_MIN: usize = 1 << 20;

pub(super) struct Lists {
    asked: FairSemaphore,
    turn: Mutex<()>,
    unsent: FairSemaphore,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refused {
    #[error("too many lists are asked for at the same time, ask again later")]
    Busy,
    #[error("too many long lists are being sent, ask again later")]
    TooManyUnsent,
    #[error("the list could not be made")]
    Failed,
}

impl Default for Lists {
    fn default() -> Lists {
        Lists {
            asked: FairSemaphore::new(ASKED_MAX, ASKED_MAX),
            turn: Mutex::default(),
            unsent: FairSemaphore::new(UNSENT_MAX, SPARE_UNSENT_MAX),
        }
    }
}

/// Holds a permit until the list is sent or the connection closes.
struct Long {
    text: String,
    _place: Permit,
}

impl AsRef<[u8]> for Long {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl Lists {
    /// `list` may block.
    pub async fn make(
        &self,
        asker: IpAddr,
        list: impl FnOnce() -> String + Send + 'static,
    ) -> Result<Bytes, Refused> {
        let _asked = self.asked.take(asker).ok_or(Refused::Busy)?;
        let _turn = self.turn.lock().await;
        let made = tokio::task::spawn_blocking(list).await;
        let text = made.map_err(|_| Refused::Failed)?;
        if text.len() < LONG_BYTES_MIN {
            return Ok(text.into());
        }
        let _place = self.unsent.take(asker).ok_or(Refused::TooManyUnsent)?;
        Ok(Bytes::from_owner(Long { text, _place }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    async fn of_length(lists: &Lists, bytes: usize) -> Result<Bytes, Refused> {
        lists
            .make([10, 0, 0, 1].into(), move || "x".repeat(bytes))
            .await
    }

    #[tokio::test]
    async fn unsent_large_lists_are_limited() {
        let lists = Lists::default();
        let mut unsent = Vec::new();
        for _ in 0..=UNSENT_MAX {
            unsent.push(of_length(&lists, LONG_BYTES_MIN).await);
        }
        assert_eq!(
            of_length(&lists, LONG_BYTES_MIN).await,
            Err(Refused::TooManyUnsent)
        );
        assert!(of_length(&lists, LONG_BYTES_MIN - 1).await.is_ok());
        assert!(
            lists
                .make(OTHER, || "x".repeat(LONG_BYTES_MIN))
                .await
                .is_ok()
        );
        unsent.pop();
        assert!(of_length(&lists, LONG_BYTES_MIN).await.is_ok());
    }

    #[tokio::test]
    async fn lists_are_built_one_at_a_time_with_a_bounded_queue() {
        let lists = Lists::default();
        let turn = lists.turn.lock().await;
        let mut waiting = Vec::new();
        for _ in 0..=ASKED_MAX {
            let mut one = Box::pin(of_length(&lists, 1));
            let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
            assert!(one.as_mut().poll(&mut cx).is_pending());
            waiting.push(one);
        }
        assert_eq!(of_length(&lists, 1).await, Err(Refused::Busy));
        let mut other = Box::pin(lists.make(OTHER, String::new));
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(other.as_mut().poll(&mut cx).is_pending());
        drop(turn);
        for one in waiting {
            assert!(one.await.is_ok());
        }
        assert!(other.await.is_ok());
    }
}
