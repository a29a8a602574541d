//! Verifies certificate chains and CRLs with AWS-LC's `X509_verify_cert`. All calls into AWS-LC's C
//! API are here.
//!
//! AWS-LC is stricter than Java about trust anchors, and more lenient about key sizes. Both follow
//! Java here. Key usage is left to the caller, because Java checks it in the leaf only, and accepts
//! anyExtendedKeyUsage.

#![expect(unsafe_code, reason = "the bindings to a C library")]

use std::ffi::{CStr, c_int, c_long, c_ulong};
use std::fmt;
use std::ptr::{self, NonNull};
use std::sync::Arc;

use aws_lc_sys as sys;
use rustls::{CertificateError, OtherError};

/// The smallest accepted key size, as in the JDK's default `jdk.certpath.disabledAlgorithms`.
/// AWS-LC itself refuses MD5 and small curves.
const RSA_AND_DSA_BITS_MIN: c_int = 1024;

/// A parsed certificate.
#[derive(Clone, Debug)]
pub(crate) struct X509 {
    raw: Arc<Owned<sys::X509>>,
    der: Arc<[u8]>,
}

/// A parsed CRL. Takes about ten times the memory of its encoding.
#[derive(Debug)]
pub(crate) struct Crl {
    raw: Owned<sys::X509_CRL>,
    /// When the CRL was issued, in Unix seconds.
    pub this_update: i64,
    /// When the next CRL is due, in Unix seconds.
    pub next_update: i64,
}

/// Why a certificate chain fails verification, or why a CRL does not apply to the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    #[error("no trusted CA has issued the certificate")]
    UnknownIssuer,
    #[error("the certificate has expired")]
    Expired,
    #[error("the certificate is not valid yet")]
    NotValidYet,
    #[error("the certificate is revoked")]
    Revoked,
    #[error("the certificate is malformed")]
    Malformed,
    #[error("a key in the chain is too short")]
    WeakKey,
    #[error("the common name violates a name constraint")]
    CommonNameNotPermitted,
    #[error("not a complete CRL of the certificate's issuer")]
    CrlNotApplicable,
    #[error("out of memory")]
    OutOfMemory,
    /// One of AWS-LC's remaining `X509_V_ERR_*` codes, with AWS-LC's message for that code.
    #[error("{message}")]
    Library { code: c_int, message: &'static str },
}

impl X509 {
    /// Parses a certificate. Also returns `None` if an extension is invalid, because such a
    /// certificate cannot be part of a chain.
    pub(crate) fn parse(der: &[u8]) -> Option<X509> {
        X509::new(decode(der, sys::d2i_X509, sys::X509_free)?, der)
    }

    /// Parses a peer's own certificate. AWS-LC takes a certificate with its CA's name for
    /// self-signed, and looks for no issuer. So the parsed subject gets another attribute. The
    /// signature is still verified over the original bytes.
    pub(crate) fn parse_leaf(der: &[u8]) -> Option<X509> {
        let raw = decode(der, sys::d2i_X509, sys::X509_free)?;
        // SAFETY: the certificate is alive, owns both names, and is not shared yet. A length of -1
        // means a C string.
        unsafe {
            let subject = sys::X509_get_subject_name(raw.get());
            if sys::X509_NAME_cmp(subject, sys::X509_get_issuer_name(raw.get())) == 0 {
                let kind = sys::V_ASN1_UTF8STRING;
                let text = c"leaf".as_ptr().cast();
                sys::X509_NAME_add_entry_by_NID(subject, sys::NID_title, kind, text, -1, -1, 0);
            }
        }

        X509::new(raw, der)
    }

    fn new(raw: Owned<sys::X509>, der: &[u8]) -> Option<X509> {
        // SAFETY: the certificate is alive.
        let flags = unsafe {
            let flags = sys::X509_get_extension_flags(raw.get());
            sys::ERR_clear_error();
            flags
        };

        (flags & sys::EXFLAG_INVALID as u32 == 0).then(|| X509 {
            raw: Arc::new(raw),
            der: der.into(),
        })
    }

    pub(crate) fn der(&self) -> &[u8] {
        &self.der
    }

    /// Whether the certificate may issue others: its extensions say so, or it is self-signed and of
    /// version 1.
    pub(crate) fn is_ca(&self) -> bool {
        // SAFETY: the certificate is alive.
        unsafe { sys::X509_check_ca(self.raw.get()) == 1 }
    }

    pub(crate) fn is_version_1(&self) -> bool {
        // SAFETY: the certificate is alive.
        unsafe { sys::X509_get_version(self.raw.get()) == 0 }
    }

    /// Whether this certificate's issuer is the subject of `issuer`. Compares only the names,
    /// ignoring case and string types.
    pub(crate) fn names_as_issuer(&self, issuer: &X509) -> bool {
        // SAFETY: both certificates are alive, and own their names.
        unsafe {
            let subject = sys::X509_get_subject_name(issuer.raw.get());
            sys::X509_NAME_cmp(sys::X509_get_issuer_name(self.raw.get()), subject) == 0
        }
    }

    /// Whether the public key cannot be read, or is an RSA or DSA key that is too short.
    fn has_weak_key(&self) -> bool {
        // SAFETY: the certificate is alive and owns the key, which is used only if it is not null.
        unsafe {
            let key = sys::X509_get0_pubkey(self.raw.get());
            if key.is_null() {
                return true;
            }

            let is_rsa_or_dsa = matches!(
                sys::EVP_PKEY_id(key),
                sys::EVP_PKEY_RSA | sys::EVP_PKEY_RSA_PSS | sys::EVP_PKEY_DSA
            );
            is_rsa_or_dsa && sys::EVP_PKEY_bits(key) < RSA_AND_DSA_BITS_MIN
        }
    }
}

impl Crl {
    /// Parses a CRL. Also returns `None` if the CRL has no nextUpdate, which Java requires.
    pub(crate) fn parse(der: &[u8]) -> Option<Crl> {
        let raw = decode(der, sys::d2i_X509_CRL, sys::X509_CRL_free)?;

        let mut this_update = 0;
        let mut next_update = 0;
        // SAFETY: the CRL is alive and owns both times. Only nextUpdate is optional.
        let has_dates = unsafe {
            let next = sys::X509_CRL_get0_nextUpdate(raw.get());
            let this = sys::X509_CRL_get0_lastUpdate(raw.get());
            !next.is_null()
                && sys::ASN1_TIME_to_posix(next, &raw mut next_update) == 1
                && sys::ASN1_TIME_to_posix(this, &raw mut this_update) == 1
        };

        has_dates.then_some(Crl {
            raw,
            this_update,
            next_update,
        })
    }

    /// Whether this CRL was issued before another from the same issuer. Within one second, the CRL
    /// numbers decide.
    pub(crate) fn is_before(&self, other: &Crl) -> bool {
        if self.this_update != other.this_update {
            return self.this_update < other.this_update;
        }

        match (self.number(), other.number()) {
            // SAFETY: both numbers are alive.
            (Some(own), Some(other)) => unsafe {
                sys::ASN1_INTEGER_cmp(own.get(), other.get()) < 0
            },
            (_, other) => other.is_some(),
        }
    }

    fn number(&self) -> Option<Owned<sys::ASN1_INTEGER>> {
        let crl = self.raw.get();
        let none = ptr::null_mut();
        // SAFETY: the CRL is alive. For this extension the result is null or a new ASN1_INTEGER.
        unsafe {
            let number = sys::X509_CRL_get_ext_d2i(crl, sys::NID_crl_number, none, none);
            Owned::new(number.cast(), sys::ASN1_INTEGER_free)
        }
    }
}

/// Builds and verifies the chain from `leaf` to `anchor`, and returns it with both. `others` may be
/// in any order.
pub(crate) fn verify(
    leaf: &X509,
    others: &[X509],
    anchor: &X509,
    now: i64,
) -> Result<Vec<X509>, VerifyError> {
    let chain = verify_cert(leaf, others, anchor, Check::Chain { now })?;
    if chain.iter().any(X509::has_weak_key) {
        return Err(VerifyError::WeakKey);
    }
    Ok(chain)
}

/// Whether `crl` revokes the first certificate of `chain`, which is the result of [`verify`] or a
/// tail of it. Fails if the CRL has the wrong issuer, signature or scope. Ignores the CRL's dates.
pub(crate) fn is_revoked(chain: &[X509], crl: &Crl) -> Result<bool, VerifyError> {
    let [leaf, others @ .., anchor] = chain else {
        return Err(VerifyError::UnknownIssuer);
    };
    match verify_cert(leaf, others, anchor, Check::Revocation(crl)) {
        Ok(_) => Ok(false),
        Err(VerifyError::Revoked) => Ok(true),
        Err(other) => Err(other),
    }
}

/// What a call of `X509_verify_cert` checks.
#[derive(Clone, Copy)]
enum Check<'a> {
    Chain { now: i64 },
    Revocation(&'a Crl),
}

/// Calls `X509_verify_cert` with `anchor` as the only trusted certificate, and returns the chain
/// from `leaf` to `anchor`.
fn verify_cert(
    leaf: &X509,
    others: &[X509],
    anchor: &X509,
    check: Check<'_>,
) -> Result<Vec<X509>, VerifyError> {
    let untrusted = stack(others.iter().map(|other| &*other.raw))?;
    let trusted = stack([&*anchor.raw])?;
    let crls = stack(match check {
        Check::Chain { .. } => None,
        Check::Revocation(crl) => Some(&crl.raw),
    })?;

    // SAFETY: the context borrows the store, the stacks and their elements. It is declared last, so
    // it is freed first. The anyPolicy object is static, so freeing it with the parameters does
    // nothing. The chain belongs to the context.
    unsafe {
        let store = Owned::new(sys::X509_STORE_new(), sys::X509_STORE_free)
            .ok_or(VerifyError::OutOfMemory)?;
        let owner = Owned::new(sys::X509_STORE_CTX_new(), sys::X509_STORE_CTX_free);
        let context = owner.as_ref().ok_or(VerifyError::OutOfMemory)?.get();
        if sys::X509_STORE_CTX_init(context, store.get(), leaf.raw.get(), untrusted.get().cast())
            != 1
        {
            return Err(VerifyError::OutOfMemory);
        }
        sys::X509_STORE_CTX_set0_trusted_stack(context, trusted.get().cast());

        let flags = match check {
            Check::Chain { now } => {
                let parameters = sys::X509_STORE_CTX_get0_param(context);
                let any_policy = sys::OBJ_nid2obj(sys::NID_any_policy);
                if sys::X509_VERIFY_PARAM_add0_policy(parameters, any_policy) != 1 {
                    return Err(VerifyError::OutOfMemory);
                }
                sys::X509_STORE_CTX_set_time_posix(context, 0, now);
                sys::X509_STORE_CTX_set_verify_cb(context, Some(on_chain_error));
                sys::X509_V_FLAG_POLICY_CHECK
            }
            Check::Revocation(_) => {
                sys::X509_STORE_CTX_set0_crls(context, crls.get().cast());
                sys::X509_STORE_CTX_set_verify_cb(context, Some(on_revocation_error));
                sys::X509_V_FLAG_CRL_CHECK | sys::X509_V_FLAG_NO_CHECK_TIME
            }
        };

        // An intermediate CA can be the anchor too, whatever the peer sends above it.
        let flags = flags | sys::X509_V_FLAG_PARTIAL_CHAIN | sys::X509_V_FLAG_TRUSTED_FIRST;
        sys::X509_STORE_CTX_set_flags(context, flags as c_ulong);

        let is_valid = sys::X509_verify_cert(context) == 1;
        sys::ERR_clear_error();
        if !is_valid {
            return Err(VerifyError::from_code(sys::X509_STORE_CTX_get_error(
                context,
            )));
        }

        let chain = sys::X509_STORE_CTX_get0_chain(context).cast();
        let links = (0..sys::OPENSSL_sk_num(chain)).map(|depth| {
            let raw = sys::OPENSSL_sk_value(chain, depth).cast();
            let mut known = others.iter().chain([leaf, anchor]);
            known.find(|one| one.raw.get() == raw).cloned()
        });
        links
            .collect::<Option<_>>()
            .ok_or(VerifyError::UnknownIssuer)
    }
}

/// Overrides the errors that Java does not look for in a trust anchor.
unsafe extern "C" fn on_chain_error(ok: c_int, context: *mut sys::X509_STORE_CTX) -> c_int {
    // SAFETY: AWS-LC passes the context of the running verification.
    let (code, links_to_anchor) = unsafe { current_error(context) };
    let is_ignored_in_anchor = matches!(
        code,
        sys::X509_V_ERR_CERT_HAS_EXPIRED
            | sys::X509_V_ERR_CERT_NOT_YET_VALID
            | sys::X509_V_ERR_PATH_LENGTH_EXCEEDED
            | sys::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION
    );
    c_int::from(ok == 1 || (links_to_anchor == 0 && is_ignored_in_anchor))
}

/// Overrides the errors that do not matter when a CRL is checked against a verified chain.
unsafe extern "C" fn on_revocation_error(ok: c_int, context: *mut sys::X509_STORE_CTX) -> c_int {
    // SAFETY: AWS-LC passes the context of the running verification.
    match unsafe { current_error(context) } {
        // In Java a trust anchor may sign CRLs whatever its key usage.
        (sys::X509_V_ERR_KEYUSAGE_NO_CRL_SIGN, 1) => 1,
        // The whole chain has met its name constraints. In a tail of it, a CA would be held to the
        // rules for a leaf.
        (
            sys::X509_V_ERR_PERMITTED_VIOLATION
            | sys::X509_V_ERR_EXCLUDED_VIOLATION
            | sys::X509_V_ERR_UNSUPPORTED_NAME_SYNTAX,
            _,
        ) => 1,
        // SAFETY: as above.
        _ => unsafe { on_chain_error(ok, context) },
    }
}

/// The error code, and how far below the top of the chain the error is. The caller passes a running
/// verification.
unsafe fn current_error(context: *mut sys::X509_STORE_CTX) -> (c_int, c_int) {
    // SAFETY: a running verification has a chain.
    unsafe {
        let length = sys::OPENSSL_sk_num(sys::X509_STORE_CTX_get0_chain(context).cast()) as c_int;
        let depth = sys::X509_STORE_CTX_get_error_depth(context);
        (sys::X509_STORE_CTX_get_error(context), length - 1 - depth)
    }
}

impl VerifyError {
    fn from_code(code: c_int) -> VerifyError {
        match code {
            // A wrong signature usually comes from another CA with the same name.
            sys::X509_V_ERR_CERT_SIGNATURE_FAILURE
            | sys::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
            | sys::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN
            | sys::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT
            | sys::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY => VerifyError::UnknownIssuer,
            sys::X509_V_ERR_CERT_HAS_EXPIRED => VerifyError::Expired,
            sys::X509_V_ERR_CERT_NOT_YET_VALID => VerifyError::NotValidYet,
            sys::X509_V_ERR_CERT_REVOKED => VerifyError::Revoked,
            sys::X509_V_ERR_UNABLE_TO_GET_CRL => VerifyError::CrlNotApplicable,
            _ => {
                // SAFETY: the result is a static string for every code.
                let text =
                    unsafe { CStr::from_ptr(sys::X509_verify_cert_error_string(code.into())) };
                let message = text.to_str().unwrap_or_default();
                VerifyError::Library { code, message }
            }
        }
    }
}

/// Converts the error for rustls. The variant decides which alert the peer gets.
impl From<VerifyError> for CertificateError {
    fn from(error: VerifyError) -> CertificateError {
        match error {
            VerifyError::UnknownIssuer => CertificateError::UnknownIssuer,
            VerifyError::Expired => CertificateError::Expired,
            VerifyError::NotValidYet => CertificateError::NotValidYet,
            VerifyError::Revoked => CertificateError::Revoked,
            _ => CertificateError::Other(OtherError(Arc::new(DebugAsMessage(error)))),
        }
    }
}

/// Shows an error's message in the `Debug` form, as in `Other("invalid CA certificate")`. rustls
/// prints a `CertificateError::Other` with `Debug`, so the log would otherwise show a variant's
/// name in place of the message.
#[derive(thiserror::Error)]
#[error("{0}")]
struct DebugAsMessage(VerifyError);

impl fmt::Debug for DebugAsMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Other").field(&self.0.to_string()).finish()
    }
}

/// An AWS-LC object, and the function that frees it.
#[derive(Debug)]
struct Owned<T>(NonNull<T>, Free<T>);

type Free<T> = unsafe extern "C" fn(*mut T);
type Decode<T> = unsafe extern "C" fn(*mut *mut T, *mut *const u8, c_long) -> *mut T;

// SAFETY: certificates and CRLs are not changed after parsing, except for caches that AWS-LC fills
// under a lock. Their reference counts are atomic.
unsafe impl Send for Owned<sys::X509> {}
// SAFETY: as above.
unsafe impl Sync for Owned<sys::X509> {}
// SAFETY: as above.
unsafe impl Send for Owned<sys::X509_CRL> {}
// SAFETY: as above.
unsafe impl Sync for Owned<sys::X509_CRL> {}

impl<T> Owned<T> {
    /// Takes ownership of `raw`. The caller passes null, or an object that it owns and that `free`
    /// frees.
    unsafe fn new(raw: *mut T, free: Free<T>) -> Option<Owned<T>> {
        NonNull::new(raw).map(|raw| Owned(raw, free))
    }

    fn get(&self) -> *mut T {
        self.0.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: this is the only owner.
        unsafe { (self.1)(self.get()) }
    }
}

/// Parses all of `der` with a `d2i` function.
fn decode<T>(der: &[u8], d2i: Decode<T>, free: Free<T>) -> Option<Owned<T>> {
    let mut next = der.as_ptr();
    let length = c_long::try_from(der.len()).ok()?;
    // SAFETY: `d2i` reads at most `length` bytes, and returns null or a new object that does not
    // point into them.
    let parsed = unsafe {
        let parsed = Owned::new(d2i(ptr::null_mut(), &raw mut next, length), free);
        sys::ERR_clear_error();
        parsed
    };

    parsed.filter(|_| next == der.as_ptr_range().end)
}

/// A stack that borrows its elements.
fn stack<'a, T: 'a>(
    elements: impl IntoIterator<Item = &'a Owned<T>>,
) -> Result<Owned<sys::OPENSSL_STACK>, VerifyError> {
    // SAFETY: the stack is new, and `OPENSSL_sk_free` leaves the elements alone.
    let stack = unsafe { Owned::new(sys::OPENSSL_sk_new_null(), sys::OPENSSL_sk_free) };
    let stack = stack.ok_or(VerifyError::OutOfMemory)?;

    for element in elements {
        // SAFETY: the stack is alive, and only stores the pointer.
        if unsafe { sys::OPENSSL_sk_push(stack.get(), element.get().cast()) } == 0 {
            return Err(VerifyError::OutOfMemory);
        }
    }
    Ok(stack)
}
