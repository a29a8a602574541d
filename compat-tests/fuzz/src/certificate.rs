//! The names in a peer's certificate.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use security::tls::names::{check_host, subject_of};

const PEM: [&str; 2] = [
    include_str!("../../../src/security/testdata/names.pem"),
    include_str!("../../../src/security/testdata/server.pem"),
];

pub(crate) fn run(input: &[u8]) {
    let _ = subject_of(input);
    for host in ["a.example.com", "127.0.0.1", "[::1]"] {
        let _ = check_host(input, host);
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let blocks = PEM
        .iter()
        .flat_map(|file| file.split("-----BEGIN CERTIFICATE-----").skip(1));
    let der = |block: &str| {
        let text: String = block
            .lines()
            .take_while(|line| !line.starts_with('-'))
            .collect();
        STANDARD.decode(text).expect("PEM")
    };
    blocks.map(der).collect()
}
