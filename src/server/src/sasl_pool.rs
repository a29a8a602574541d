//! The threads that verify clients' Kerberos tokens, because the GSSAPI library reads files.
//!
//! Anybody can send tokens. Each connection has at most one token waiting, and waiting addresses are served
//! round-robin. The operators' pools are not used, so that a wave of logins does not delay monitoring.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use net::fair_semaphore::FairSemaphore;
use pipeline::Pipeline;
use pipeline::job::{self, Job};
use pipeline::sasl::{SaslPool, SaslWork};
use tokio::runtime::Handle;

const THREADS: usize = 2;

/// Runs the pipeline's SASL steps on the blocking threads of the current runtime.
pub(crate) fn serve(pipeline: &Arc<Pipeline>) {
    pipeline.serve_sasl(Box::new(Pool {
        pipeline: Arc::downgrade(pipeline),
        permits: Arc::new(FairSemaphore::new(THREADS, 0)),
        runtime: Handle::current(),
    }));
}

struct Pool {
    /// Weak, because the pipeline owns the pool.
    pipeline: Weak<Pipeline>,
    permits: Arc<FairSemaphore>,
    runtime: Handle,
}

impl SaslPool for Pool {
    fn submit(&self, remote: IpAddr, work: SaslWork) -> Job {
        let pipeline = self.pipeline.clone();
        let permits = self.permits.clone();
        let run = move || {
            if let Some(pipeline) = pipeline.upgrade() {
                work(&pipeline);
            }
        };
        job::abort_on_drop(&self.runtime.spawn(async move {
            // Fails only while the server stops, which closes the connection.
            let _ = permits.run(remote, run).await;
        }))
    }
}
