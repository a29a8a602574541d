//! The password of a session: 16 bytes that every member computes from the session's id, so that
//! none is stored.
//!
//! ZooKeeper's password is a checksum that anybody can compute. With a secret key, which Java does
//! not know, the password is the first half of the HMAC-SHA256 of the id.

use std::fmt;

use base::ids::SessionId;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

const PASSWORD_BYTES: usize = 16;
const JAVA_SEED: i64 = 0xB341_5C00;

/// The keys of one server. They differ while the ensemble changes from one key to another.
#[derive(Debug, Default)]
pub struct SessionKeys {
    pub issue: SessionKey,
    /// Accepted besides `issue`.
    pub accept: SessionKey,
}

impl SessionKeys {
    /// The password for a connect response. A client that resumes its session adopts this password
    /// too.
    pub fn password(&self, id: SessionId) -> [u8; PASSWORD_BYTES] {
        self.issue.password(id)
    }

    pub fn accepts(&self, id: SessionId, given: &[u8]) -> bool {
        id != SessionId::NONE && (self.issue.accepts(id, given) || self.accept.accepts(id, given))
    }
}

/// What passwords are computed with.
#[derive(Default)]
pub enum SessionKey {
    #[default]
    ZooKeeper,
    Secret(Box<Hmac<Sha256>>),
}

impl SessionKey {
    pub fn secret(key: &[u8; 32]) -> SessionKey {
        let mac = Hmac::new_from_slice(key).expect("HMAC takes a key of any length");
        SessionKey::Secret(Box::new(mac))
    }

    /// Identifies a secret key in public: the start of the password for an id that no session has.
    /// That reveals less than anybody learns by opening a session.
    pub fn fingerprint(&self) -> Option<u32> {
        let [a, b, c, d, ..] = self.password(SessionId::NONE);
        matches!(self, SessionKey::Secret(_)).then_some(u32::from_be_bytes([a, b, c, d]))
    }

    fn password(&self, id: SessionId) -> [u8; PASSWORD_BYTES] {
        match self {
            SessionKey::ZooKeeper => zookeeper_password(id),
            SessionKey::Secret(key) => {
                let tag = mac(key, id).finalize().into_bytes();
                *tag.first_chunk().expect("SHA-256 has 32 bytes")
            }
        }
    }

    fn accepts(&self, id: SessionId, given: &[u8]) -> bool {
        match self {
            SessionKey::ZooKeeper => given == zookeeper_password(id),
            // The comparison takes constant time. It would accept a prefix of any length.
            SessionKey::Secret(key) => {
                given.len() == PASSWORD_BYTES && mac(key, id).verify_truncated_left(given).is_ok()
            }
        }
    }
}

impl fmt::Debug for SessionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SessionKey")
            .field(&self.fingerprint())
            .finish()
    }
}

fn mac(key: &Hmac<Sha256>, id: SessionId) -> Hmac<Sha256> {
    key.clone().chain_update(id.0.to_be_bytes())
}

/// Computed like `java.util.Random` seeded from the id, because clients may hold passwords issued
/// by Java servers.
pub fn zookeeper_password(id: SessionId) -> [u8; PASSWORD_BYTES] {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;

    let mut state = ((id.0 ^ JAVA_SEED) as u64 ^ MULTIPLIER) & MASK;
    let mut bytes = [0; 16];
    for word in bytes.as_chunks_mut::<4>().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(0xB) & MASK;
        *word = ((state >> 16) as u32).to_le_bytes();
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_of_the_java_server() {
        for (id, hex) in [
            (0x0100_0000_0000_0000u64, "f22acd4a97e69d6d20a49bb638eadb38"),
            (0x7200_0000_0000_0001, "054cc74a37327db215e702e20c73f005"),
            (0x0100_01a2_b3c4_d500, "7cab402ba6584d536b21bbb0da2ae164"),
            (0xffff_ffff_ffff_ffff, "20f62cb5648dc2d771471c8a2486a9ee"),
        ] {
            let got: String = zookeeper_password(SessionId(id as i64))
                .iter()
                .map(|b| format!("{b:02x}"))
                .collect();
            assert_eq!(got, hex);
        }
    }

    #[test]
    fn only_the_whole_password_of_a_session_is_accepted() {
        let id = SessionId(5);
        let secret = SessionKeys {
            issue: SessionKey::secret(&[1; 32]),
            accept: SessionKey::secret(&[2; 32]),
        };
        assert!(!secret.accepts(id, &zookeeper_password(id)));
        for keys in [SessionKeys::default(), secret] {
            assert!(!keys.accepts(SessionId::NONE, &keys.password(SessionId::NONE)));
            for password in [keys.password(id), keys.accept.password(id)] {
                assert!(keys.accepts(id, &password));
                assert!(!keys.accepts(SessionId(6), &password));
                for at in 0..PASSWORD_BYTES {
                    let mut changed = password;
                    changed[at] ^= 1;
                    assert!(!keys.accepts(id, &changed));
                    assert!(!keys.accepts(id, &password[..at]));
                }
            }
        }
    }
}
