//! An in-process client. A write over HTTP takes the same path as any other client's, in a session that lasts for one
//! call. The code that validates, logs, replicates and audits requests therefore knows nothing about HTTP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base::ids::{SessionId, Zxid};
use base::locks::Mutex;
use base::time::AsMillis;
use datatree::auth::Id;
use datatree::ops::put;
use pipeline::Pipeline;
use pipeline::connection::client::{Client, Next, Sink};
use pipeline::connection::outbox::Outbox;
use pipeline::flow::Blocked;
use pipeline::flow::pacer::Pacer;
use proto::client::{ConnectRequest, ConnectResponse, ReplyHeader, RequestHeader};
use proto::{Buffer, ErrorCode, OpCode, Trailing};
use serde::Serialize;

/// Expires the session of a call that is stuck.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const XID: i32 = 1;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("this server is not serving requests")]
    NotServing,
    #[error("the connection closed before the response: the outcome is unknown")]
    Lost,
    #[error("the request timed out: the outcome is unknown")]
    Late,
    #[error("refused: {0}")]
    Refused(ErrorCode),
}

/// The pipeline's response bytes, and the waker of the task that waits for them.
#[derive(Clone, Default)]
struct ResponseBuffer(Arc<Mutex<(Vec<u8>, Option<Waker>)>>);

impl Sink for ResponseBuffer {
    fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
        self.0.lock().0.extend_from_slice(bytes);
        self.wake();
        Ok(bytes.len())
    }

    fn end(&self) {
        self.wake();
    }
}

impl ResponseBuffer {
    fn wake(&self) {
        let waker = self.0.lock().1.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the next complete frame. If there is none, `waker` is woken when more bytes arrive.
    fn take(&self, waker: &Waker) -> Option<Vec<u8>> {
        let mut inner = self.0.lock();
        inner.1 = Some(waker.clone());
        let (bytes, _) = &mut *inner;
        let length = u32::from_be_bytes(*bytes.first_chunk::<4>()?) as usize;
        let frame = bytes.get(4..4 + length)?.to_vec();
        bytes.drain(..4 + length);
        Some(frame)
    }
}

/// A connection to the pipeline. Disconnects on drop.
struct LocalConnection {
    pipeline: Arc<Pipeline>,
    client: Arc<Client>,
    answers: ResponseBuffer,
    outbox: Arc<Outbox>,
}

impl Drop for LocalConnection {
    fn drop(&mut self) {
        self.pipeline.disconnect(&self.client);
    }
}

/// Executes one request with these identities.
pub(super) async fn call(
    pipeline: &Arc<Pipeline>,
    remote: SocketAddr,
    ids: Vec<Id>,
    op: OpCode,
    record: &impl Serialize,
) -> Result<(), Failure> {
    let answers = ResponseBuffer::default();
    let outbox = Arc::<Outbox>::default();
    let client = pipeline.connections.add_as(
        remote,
        ids.into(),
        Box::new(answers.clone()),
        outbox.clone(),
    );
    let line = LocalConnection {
        pipeline: pipeline.clone(),
        client,
        answers,
        outbox,
    };
    let request = framed(&(RequestHeader { xid: XID, op }, record));
    let exchange = async {
        line.begin().await?;
        let answer = line.ask(request).await;
        let op = OpCode::CLOSE_SESSION;
        let end = framed(&RequestHeader { xid: XID + 1, op });
        // If this fails, the session expires.
        line.ask(end).await.ok();
        answer
    };
    let answered = tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await;
    answered.unwrap_or(Err(Failure::Late))
}

impl LocalConnection {
    async fn begin(&self) -> Result<(), Failure> {
        let greeting = framed(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            time_out: SESSION_TIMEOUT.millis_i32(),
            session_id: SessionId::NONE,
            passwd: Buffer::from(proto::additions::drain::TOOL_PASSWORD),
            read_only: Trailing(Some(false)),
        });
        self.say(greeting).await;
        let Ok(frame) = self.answer().await else {
            return Err(Failure::NotServing);
        };
        match jute::from_slice::<ConnectResponse<'_>>(&frame) {
            Ok(response) if response.time_out > 0 => Ok(()),
            _ => Err(Failure::NotServing),
        }
    }

    async fn ask(&self, request: Vec<u8>) -> Result<(), Failure> {
        self.say(request).await;
        let frame = self.answer().await?;
        let header: ReplyHeader = jute::read(&mut &frame[..]).map_err(|_| Failure::Lost)?;
        match header.err {
            ErrorCode::OK => Ok(()),
            error => Err(Failure::Refused(error)),
        }
    }

    /// Passes a frame to the pipeline, waiting in the same queues as any other client.
    async fn say(&self, frame: Vec<u8>) {
        let mut rest = frame;
        let mut pacer = Pacer::new(self.outbox.scheduler.clone());
        loop {
            let pipeline = self.pipeline.clone();
            let client = self.client.clone();
            // Takes locks and may write the log, so it runs on a blocking thread.
            let receive = move || {
                let received = pipeline.receive(&client, &rest, Some(pacer.begin_batch()));
                rest.drain(..received.consumed);
                pacer.end_batch(received.took, received.consumed);
                pacer.wait_for(received.blocked, &pipeline.context.limits, rest.len());
                let must_retry = pacer.is_waiting() || received.blocked == Some(Blocked::Quorum);
                must_retry.then_some((rest, pacer))
            };
            let Ok(Some(left)) = tokio::task::spawn_blocking(receive).await else {
                return;
            };
            (rest, pacer) = left;
            std::future::poll_fn(|cx| match self.client.next(cx.waker(), true) {
                Next::Hold => Poll::Pending,
                _ => pacer.poll_wait(cx, |_| false),
            })
            .await;
        }
    }

    async fn answer(&self) -> Result<Vec<u8>, Failure> {
        std::future::poll_fn(|cx| self.poll_response(cx)).await
    }

    fn poll_response(&self, cx: &mut Context<'_>) -> Poll<Result<Vec<u8>, Failure>> {
        let mut ignored = Vec::new();
        while self.outbox.poll_take(cx, &mut ignored).is_ready() {
            ignored.clear();
        }
        // Register the wakers before checking, so that no wakeup is lost.
        let next = self.client.next(cx.waker(), false);
        let before = self.answers.take(cx.waker());
        if let Some(frame) = before {
            return Poll::Ready(Ok(frame));
        }
        self.client.flush();
        match (self.answers.take(cx.waker()), next) {
            (Some(frame), _) => Poll::Ready(Ok(frame)),
            (None, Next::Close | Next::AwaitEnd | Next::Handshake) => {
                Poll::Ready(Err(Failure::Lost))
            }
            (None, _) => Poll::Pending,
        }
    }
}

fn framed(record: &impl Serialize) -> Vec<u8> {
    let mut out = vec![0; 4];
    put(&mut out, record);
    let length = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&length.to_be_bytes());
    out
}

#[cfg(test)]
mod tests {
    use pipeline::testing::{Rig, request};
    use proto::Text;
    use proto::client::SetDataRequest;

    use super::*;

    #[tokio::test]
    async fn large_write_waits_for_admission() {
        let rig = Rig::new();
        let line = LocalConnection {
            pipeline: rig.pipeline.clone(),
            client: rig.connected().client,
            answers: ResponseBuffer::default(),
            outbox: Arc::default(),
        };
        let record = SetDataRequest {
            path: Text::from("/"),
            data: Buffer::from(vec![7; 17_000]),
            version: -1,
        };
        let first = rig.pipeline.context.limits.admission.join(0);
        let client = line.client.clone();
        let write = request(XID, OpCode::SET_DATA, &record);
        let saying = tokio::spawn(async move { line.say(write).await });
        while !client.is_kept_waiting() && !saying.is_finished() {
            tokio::task::yield_now().await;
        }
        assert_eq!(rig.pipeline.outstanding(), 0);
        drop(first);
        assert!(saying.await.is_ok());
        assert_eq!(rig.disk(), 1);
    }
}
