//! Cache of the TLS sessions that clients can resume without resending their certificate.

use std::sync::Arc;

use base::locks::RwLock;
use rustls::server::{ServerSessionMemoryCache, StoresServerSessions};

/// At the limit, the oldest session is evicted.
const SESSIONS_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Resumable(RwLock<Arc<ServerSessionMemoryCache>>);

impl Default for Resumable {
    fn default() -> Resumable {
        Resumable(RwLock::new(ServerSessionMemoryCache::new(SESSIONS_MAX)))
    }
}

impl Resumable {
    pub(crate) fn forget_all(&self) {
        *self.0.write() = ServerSessionMemoryCache::new(SESSIONS_MAX);
    }
}

impl StoresServerSessions for Resumable {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.0.read().put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.read().get(key)
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.read().take(key)
    }

    fn can_cache(&self) -> bool {
        true
    }
}
