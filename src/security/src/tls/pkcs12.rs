//! Reads PKCS12 stores (RFC 7292), in the current and legacy formats of keytool and openssl.
//! Corresponds to the JDK's `PKCS12KeyStore`.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512, Sha512_224, Sha512_256};

use self::Pkcs12Error::{Damaged, Unsupported};
use super::aws_lc::X509;
use super::contents::{Contents, KeyEntry};
use super::der::{
    Element, OBJECT_IDENTIFIER, OCTET_STRING, Reader, SEQUENCE, SET, field, only, plain_field,
};
use super::pbe::{self, DecryptError, Pkcs12Kdf, strip_pkcs_prefix};

/// Why a PKCS12 store cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Pkcs12Error {
    #[error("not a PKCS12 store, or the file is damaged")]
    Damaged,
    #[error("the password is wrong, or the file was damaged")]
    WrongPassword,
    #[error(
        "the store uses an unsupported protection algorithm; convert it with keytool -importkeystore"
    )]
    Unsupported,
    #[error("the store is too expensive to decrypt; convert it with keytool -importkeystore")]
    TooMuchWork,
}

impl From<DecryptError> for Pkcs12Error {
    fn from(error: DecryptError) -> Pkcs12Error {
        match error {
            DecryptError::Malformed => Damaged,
            DecryptError::UnknownCipher => Unsupported,
            DecryptError::TooMuchWork => Pkcs12Error::TooMuchWork,
            DecryptError::WrongPassword => Pkcs12Error::WrongPassword,
        }
    }
}

const DATA: [u8; 2] = [7, 1];
const ENCRYPTED_DATA: [u8; 2] = [7, 6];
/// The attribute by which Java marks a trusted certificate: 2.16.840.1.113894.746875.1.1.
const TRUSTED: [u8; 12] = [
    0x60, 0x86, 0x48, 0x01, 0x86, 0xf9, 0x66, 0xad, 0xca, 0x7b, 0x01, 0x01,
];

/// Reads the keys and certificates of a store.
///
/// A store is a list of safes, each of which may be encrypted. A safe is a list of bags, and a bag
/// holds one item, such as a key or a certificate. The store may end with a MAC over all safes.
pub(crate) fn read(file: &[u8], password: &str) -> Result<Contents, Pkcs12Error> {
    let mut found = BagContents::default();
    let mut store = sequence(file).ok_or(Damaged)?;
    let version = store.number();
    let (kind, mut content) = store.any().and_then(content).ok_or(Damaged)?;
    if version != Some(3) || kind != DATA {
        return Err(Unsupported);
    }

    let safes = content.take(OCTET_STRING).ok_or(Damaged)?.contents;
    if !store.is_empty() {
        check_mac(store.enter(SEQUENCE).ok_or(Damaged)?, password, safes)?;
    }

    for safe in sequence(safes).and_then(Reader::all).ok_or(Damaged)? {
        let (kind, mut content) = self::content(safe).ok_or(Damaged)?;
        let decrypted;
        let bags = if kind == DATA {
            content.take(OCTET_STRING).ok_or(Damaged)?.contents
        } else if kind == ENCRYPTED_DATA {
            let (algorithm, ciphertext) = encrypted(content).ok_or(Damaged)?;
            decrypted = pbe::decrypt(algorithm, ciphertext, password)?;
            &decrypted
        } else {
            return Err(Unsupported);
        };

        for bag in sequence(bags).and_then(Reader::all).ok_or(Damaged)? {
            found.add(bag, password)?;
        }
    }

    Ok(found.contents())
}

/// Reads the elements of `bytes`, which must be exactly one SEQUENCE.
fn sequence(bytes: &[u8]) -> Option<Reader<'_>> {
    only(bytes, SEQUENCE).map(|sequence| Reader::new(sequence.contents))
}

/// Returns the type and the value of SEQUENCE { type, `[0]` value }
fn content(info: Element<'_>) -> Option<(&[u8], Reader<'_>)> {
    let mut info = sequence(info.whole)?;
    let kind = strip_pkcs_prefix(info.take(OBJECT_IDENTIFIER)?.contents);
    Some((kind, info.enter(field(0))?))
}

/// Returns the algorithm and the ciphertext of SEQUENCE { version, SEQUENCE { type, algorithm,
/// `[0]` bytes } }
fn encrypted(mut content: Reader<'_>) -> Option<(Element<'_>, &[u8])> {
    let mut data = content.enter(SEQUENCE)?;
    data.number()?;
    let mut info = data.enter(SEQUENCE)?;
    info.take(OBJECT_IDENTIFIER)?;
    Some((info.take(SEQUENCE)?, info.take(plain_field(0))?.contents))
}

/// Verifies the password and the file's integrity. `mac` is: SEQUENCE { algorithm, expected },
/// salt, rounds
fn check_mac(mut mac: Reader<'_>, password: &str, content: &[u8]) -> Result<(), Pkcs12Error> {
    let mut info = mac.enter(SEQUENCE).ok_or(Damaged)?;
    let mut algorithm = info.enter(SEQUENCE).ok_or(Damaged)?;
    let expected = info.take(OCTET_STRING).ok_or(Damaged)?.contents;
    let salt = mac.take(OCTET_STRING).ok_or(Damaged)?.contents;
    let rounds = if mac.is_empty() {
        1
    } else {
        mac.number().ok_or(Damaged)?
    };
    let kdf = Pkcs12Kdf::new(password, salt, rounds)?;

    let is_right = match algorithm.take(OBJECT_IDENTIFIER).ok_or(Damaged)?.contents {
        [0x2b, 0x0e, 0x03, 0x02, 0x1a] => kdf.is_valid_mac::<Sha1>(content, expected),
        [0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02, sha2] => match sha2 {
            1 => kdf.is_valid_mac::<Sha256>(content, expected),
            2 => kdf.is_valid_mac::<Sha384>(content, expected),
            3 => kdf.is_valid_mac::<Sha512>(content, expected),
            4 => kdf.is_valid_mac::<Sha224>(content, expected),
            5 => kdf.is_valid_mac::<Sha512_224>(content, expected),
            6 => kdf.is_valid_mac::<Sha512_256>(content, expected),
            _ => return Err(Unsupported),
        },
        _ => return Err(Unsupported),
    };

    if !is_right {
        return Err(Pkcs12Error::WrongPassword);
    }
    Ok(())
}

/// The contents of a store's bags, each with its attributes.
#[derive(Default)]
struct BagContents {
    keys: Vec<(BagAttributes, Vec<u8>)>,
    certificates: Vec<(BagAttributes, Vec<u8>)>,
}

#[derive(Default)]
struct BagAttributes {
    name: String,
    /// The localKeyId, which pairs a key with its certificate.
    pair: Option<Vec<u8>>,
    is_trusted: bool,
}

impl BagAttributes {
    /// Reads a bag's attributes. A bag may end with a SET, which has a SEQUENCE { type, SET of
    /// values } for each attribute.
    fn parse(bag: Element<'_>) -> Option<BagAttributes> {
        let mut attrs = BagAttributes::default();
        let mut bag = sequence(bag.whole)?;
        let _kind = bag.any()?;
        let _value = bag.any()?;
        if bag.is_empty() {
            return Some(attrs);
        }

        for attribute in bag.enter(SET)?.all()? {
            let mut attribute = sequence(attribute.whole)?;
            let kind = attribute.take(OBJECT_IDENTIFIER)?.contents;
            let value = attribute.enter(SET)?.any();
            match (strip_pkcs_prefix(kind), value) {
                ([9, 20], Some(name)) => {
                    let units = name.contents.as_chunks::<2>().0.iter();
                    let units = units.map(|pair| u16::from_be_bytes([pair[0], pair[1]]));
                    attrs.name = String::from_utf16_lossy(&Vec::from_iter(units));
                }
                ([9, 21], Some(pair)) => attrs.pair = Some(pair.contents.to_vec()),
                _ => attrs.is_trusted |= kind == TRUSTED,
            }
        }
        Some(attrs)
    }
}

impl BagContents {
    /// Adds the key or the certificate in a bag: SEQUENCE { type, `[0]` value, SET of attributes }
    fn add(&mut self, bag: Element<'_>, password: &str) -> Result<(), Pkcs12Error> {
        let (kind, mut value) = content(bag).ok_or(Damaged)?;
        let attrs = BagAttributes::parse(bag).ok_or(Damaged)?;
        match kind {
            [12, 10, 1, 1] => {
                let key = value.take(SEQUENCE).ok_or(Damaged)?;
                self.keys.push((attrs, key.whole.to_vec()));
            }
            [12, 10, 1, 2] => {
                let ciphertext = value.take(SEQUENCE).ok_or(Damaged)?;
                let key = pbe::decrypt_key(ciphertext.whole, password)?;
                self.keys.push((attrs, key));
            }
            [12, 10, 1, 3] => {
                let (kind, mut value) = value.any().and_then(content).ok_or(Damaged)?;
                if kind == [9, 22, 1] {
                    let certificate = value.take(OCTET_STRING).ok_or(Damaged)?;
                    self.certificates
                        .push((attrs, certificate.contents.to_vec()));
                }
            }
            // Secret keys and CRLs are ignored.
            _ => {}
        }
        Ok(())
    }

    /// Pairs each key with a certificate chain, and selects the trusted certificates.
    fn contents(self) -> Contents {
        let BagContents { keys, certificates } = self;
        let own = |attrs: &BagAttributes| {
            let is_pair = |other: &BagAttributes| other.pair.is_some() && other.pair == attrs.pair;
            let pair = certificates.iter().find(|(other, _)| is_pair(other));
            // A key without a matching certificate uses the only certificate of the file, if there
            // is just one.
            pair.or(certificates.first().filter(|_| certificates.len() == 1))
        };
        let entry = |(attrs, key): (BagAttributes, Vec<u8>)| KeyEntry {
            chain: own(&attrs).map_or_else(Vec::new, |(_, own)| chain(own, &certificates)),
            name: attrs.name,
            key: PrivateKeyDer::Pkcs8(key.into()),
        };
        let keys: Vec<KeyEntry> = keys.into_iter().map(entry).collect();

        // OpenSSL does not mark trusted certificates. In a file that only has certificates, all of
        // them are trusted.
        let are_marked = !keys.is_empty() || certificates.iter().any(|(attrs, _)| attrs.is_trusted);
        let trusted = certificates.into_iter();
        let trusted = trusted.filter(|(attrs, _)| attrs.is_trusted || !are_marked);
        Contents {
            keys,
            trusted: trusted.map(|(_, der)| der.into()).collect(),
        }
    }
}

/// Builds the chain upwards from a certificate, by issuer name.
fn chain(own: &[u8], all: &[(BagAttributes, Vec<u8>)]) -> Vec<CertificateDer<'static>> {
    let all: Vec<X509> = all.iter().filter_map(|(_, der)| X509::parse(der)).collect();
    let mut chain = vec![CertificateDer::from(own.to_vec())];
    let mut last = X509::parse(own);

    while let Some(certificate) = last.filter(|last| !last.names_as_issuer(last)) {
        let Some(next) = all.iter().find(|other| certificate.names_as_issuer(other)) else {
            break;
        };
        // Certificates that name each other as issuers would make the chain endless.
        if chain.len() > all.len() {
            break;
        }

        chain.push(CertificateDer::from(next.der().to_vec()));
        last = Some(next.clone());
    }
    chain
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;
    use crate::tls::der::INTEGER;
    use crate::tls::tests::{certificates, written};

    const PKCS: [u8; 7] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01];

    fn identifier(end: &[u8]) -> Vec<u8> {
        written(OBJECT_IDENTIFIER, &[&PKCS, end])
    }

    /// SEQUENCE { type, `[0]` value, more }
    fn of_kind(kind: &[u8], value: &[u8], more: &[u8]) -> Vec<u8> {
        let value = written(field(0), &[value]);
        written(SEQUENCE, &[&identifier(kind), &value, more])
    }

    fn data(contents: &[u8]) -> Vec<u8> {
        of_kind(&DATA, &written(OCTET_STRING, &[contents]), &[])
    }

    /// A store with an unencrypted key and its certificate, so that every byte reaches the parser.
    fn open_store(mac: &[u8]) -> Vec<u8> {
        let attrs = |kind: &[u8], tag, value: &[u8]| {
            let value = written(SET, &[&written(tag, &[value])]);
            written(SEQUENCE, &[&identifier(kind), &value])
        };
        let pair = attrs(&[9, 21], OCTET_STRING, b"1");
        let about = written(SET, &[&attrs(&[9, 20], 0x1e, b"\0k\0e\0y"), &pair]);
        let der = certificates("names.pem").remove(0);
        let certificate = of_kind(&[9, 22, 1], &written(OCTET_STRING, &[&der]), &[]);
        let bags = [
            of_kind(&[12, 10, 1, 1], &written(SEQUENCE, &[b"key"]), &about),
            of_kind(&[12, 10, 1, 3], &certificate, &about),
        ];
        let safes = written(SEQUENCE, &[&data(&written(SEQUENCE, &[&bags.concat()]))]);
        written(SEQUENCE, &[&written(INTEGER, &[&[3]]), &data(&safes), mac])
    }

    #[test]
    fn a_store_may_be_without_protection() {
        let contents = read(&open_store(&[]), "").unwrap();
        assert_eq!(contents.keys.len(), 1);
        assert_eq!(contents.keys[0].name, "key");
        assert_eq!(contents.keys[0].chain.len(), 1);
    }

    #[test]
    fn excessive_iteration_count_is_rejected() {
        let sha1 = written(OBJECT_IDENTIFIER, &[&[0x2b, 0x0e, 0x03, 0x02, 0x1a]]);
        let salt = written(OCTET_STRING, &[b"salt"]);
        let rounds = written(INTEGER, &[&[0x7f, 0xff, 0xff, 0xff]]);
        let hash = written(OCTET_STRING, &[&[0; 20]]);
        let expected = written(SEQUENCE, &[&written(SEQUENCE, &[&sha1]), &hash]);
        let mac = written(SEQUENCE, &[&expected, &salt, &rounds]);
        let refused = read(&open_store(&mac), "").err();
        assert_eq!(refused, Some(Pkcs12Error::TooMuchWork));

        let work = written(SEQUENCE, &[&salt, &rounds]);
        let algorithm = written(SEQUENCE, &[&identifier(&[12, 1, 3]), &work]);
        let algorithm = only(&algorithm, SEQUENCE).unwrap();
        assert_eq!(
            pbe::decrypt(algorithm, &[0; 8], ""),
            Err(DecryptError::TooMuchWork)
        );
    }

    proptest! {
        #[test]
        fn corrupt_store_does_not_panic(
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
            cut: prop::sample::Index,
            bytes in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let mut store = open_store(&[]);
            for (at, byte) in changes {
                let at = at.index(store.len());
                store[at] = byte;
            }
            let _ = read(&store, "");
            prop_assert!(read(&store[..cut.index(store.len())], "").is_err());
            let _ = read(&bytes, "");
            // The same bytes inside a valid envelope.
            let within = written(SEQUENCE, &[&written(INTEGER, &[&[3]]), &data(&written(SEQUENCE, &[&bytes]))]);
            let _ = read(&within, "");
            if let Some(algorithm) = Reader::new(&written(SEQUENCE, &[&bytes])).any() {
                let _ = pbe::decrypt(algorithm, &bytes, "");
            }
        }
    }
}
