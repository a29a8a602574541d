//! The threads that verify clients' Kerberos tokens, because the GSSAPI library reads files.
//!
//! Anybody can send tokens. Each connection has at most one token waiting, and waiting addresses
//! are served round-robin. The operators' pools are not used, so that a wave of logins does not
//! delay monitoring.

use std::net::IpAddr;
use std::sync::Arc;

use config::Config;
use connection::job;
use connection::job::Job;
use connection::sasl::{Mechanism, SaslPool, SaslWork};
use net::fair_semaphore::FairSemaphore;
use pipeline::Pipeline;
use tokio::runtime::Handle;

use crate::sasl::client_settings;

const THREADS: usize = 2;

/// Lets clients log in by SASL. The steps that block run on the blocking threads of the current
/// runtime.
pub(crate) fn serve(config: &Config, mechanism: Mechanism, pipeline: &Pipeline) {
    pipeline.serve_sasl(
        client_settings(config, mechanism),
        Box::new(Pool {
            permits: Arc::new(FairSemaphore::new(THREADS, 0)),
            runtime: Handle::current(),
        }),
    );
}

struct Pool {
    permits: Arc<FairSemaphore>,
    runtime: Handle,
}

impl SaslPool for Pool {
    fn submit(&self, remote: IpAddr, work: SaslWork) -> Job {
        let permits = self.permits.clone();

        job::abort_on_drop(&self.runtime.spawn(async move {
            // Fails only while the server stops, which closes the connection.
            let _ = permits.run(remote, work).await;
        }))
    }
}
