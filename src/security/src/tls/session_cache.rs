//! Cache of the TLS sessions that clients can resume without resending their certificate.

use std::sync::Arc;

use base::locks::RwLock;
use rustls::server::{ServerSessionMemoryCache, StoresServerSessions};

/// How many sessions are cached. At the limit, the oldest session is evicted.
const SESSIONS_MAX: usize = 256;

/// A wrapper around rustls's session cache that can also be cleared.
#[derive(Debug)]
pub(super) struct SessionCache(RwLock<Arc<ServerSessionMemoryCache>>);

impl Default for SessionCache {
    fn default() -> SessionCache {
        SessionCache(RwLock::new(ServerSessionMemoryCache::new(SESSIONS_MAX)))
    }
}

impl SessionCache {
    /// Removes all sessions, so that every client's next handshake is a full one.
    pub(crate) fn clear(&self) {
        *self.0.write() = ServerSessionMemoryCache::new(SESSIONS_MAX);
    }
}

impl StoresServerSessions for SessionCache {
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
