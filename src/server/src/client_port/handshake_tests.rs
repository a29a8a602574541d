//! TLS handshakes of clients and of members do not run on an I/O thread.

#![allow(clippy::unwrap_used)]

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, ThreadId};

use base::locks::Mutex;
use net::peer_stream::PeerStream;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig};
use security::tls::ServerConfigs;

use super::socket::Socket;

/// Records the threads on which a signing key is requested.
#[derive(Debug, Default)]
struct NoKeys(Mutex<Vec<ThreadId>>);

impl ResolvesServerCert for NoKeys {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.lock().push(thread::current().id());
        None
    }
}

/// Returns a socket with a ClientHello ready to read, and the remote end.
fn greeted() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let name = "localhost".try_into().unwrap();
    let mut client = ClientConnection::new(config.into(), name).unwrap();
    client.write_tls(&mut other).unwrap();
    let (own, _) = listener.accept().unwrap();
    own.set_nonblocking(true).unwrap();
    (own, other)
}

#[tokio::test]
async fn handshakes_run_off_the_io_thread() {
    let keys = Arc::<NoKeys>::default();
    let configs = ServerConfigs::build(rustls::DEFAULT_VERSIONS, |_| {
        Ok(
            ServerConfig::builder_with_provider(default_provider().into())
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(keys.clone()),
        )
    });
    let configs = Arc::new(configs.unwrap());

    let (own, _other) = greeted();
    let socket = Socket::new(own.into()).unwrap();
    assert!(socket.secure(configs.clone()).await.is_err());
    let (own, _other) = greeted();
    let tcp = tokio::net::TcpStream::from_std(own).unwrap();
    assert!(PeerStream::accept(tcp, configs).await.is_err());

    let threads = keys.0.lock().clone();
    assert_eq!(threads.len(), 2);
    assert!(!threads.contains(&thread::current().id()));
}
