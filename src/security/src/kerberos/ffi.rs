//! Safe wrappers for the functions of MIT's library that we call (RFC 2744, `gssapi_ext.h`,
//! `krb5.h`).
//!
//! Each handle has one owner, which releases the handle when dropped. The library lets a handle
//! move between threads, but not be used by two at once, so the owners are `Send` and not `Sync`.
//! The library never writes to its inputs, although the C declarations lack `const`.
//!
//! The crate `libgssapi` is not used, because it links MIT's library, and the binary must start
//! without that library.

#![expect(unsafe_code, reason = "the bindings to a C library")]

use std::error::Error as _;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::path::Path;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

use super::{Action, Error};

/// The environment variable that selects `krb5.conf`. GSSAPI has no parameter for that.
pub(super) const CONFIG_VARIABLE: &str = "KRB5_CONFIG";

const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
const INDEFINITE: u32 = u32::MAX;
const MUTUAL_FLAG: u32 = 2;
const SEQUENCE_FLAG: u32 = 8;
const INTEGRITY_FLAG: u32 = 32;
const MAJOR_CODE: c_int = 1;
const MINOR_CODE: c_int = 2;
/// 1.2.840.113554.1.2.2
const KERBEROS_MECHANISM: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// 1.2.840.113554.1.2.2.1
const PRINCIPAL_NAME_TYPE: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// Length limit for the library's error messages, which quote names from a stranger's token.
const MESSAGE_CHARS_MAX: usize = 500;

type Handle = *mut c_void;

/// Declares `Api`, with a field for each function.
macro_rules! api {
    ($(fn $name:ident($($parameter:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        struct Api {
            $($name: unsafe extern "C" fn($($parameter: $type),*) $(-> $result)?,)*
            _library: libloading::Library,
        }

        impl Api {
            fn load() -> Result<Api, libloading::Error> {
                // SAFETY: the library's initializers have no preconditions. The signatures are
                // those of its headers, and the pointers stay valid because `Api` owns the library.
                unsafe {
                    let library = libloading::Library::new(platform::GSSAPI_LIBRARY)?;
                    Ok(Api {
                        $($name: *library.get(stringify!($name).as_bytes())?,)*
                        _library: library,
                    })
                }
            }
        }
    };
}

api! {
    fn gss_import_name(minor: *mut u32, text: *const Input<'_>, kind: *const Oid, name: *mut Handle) -> u32;
    fn gss_display_name(minor: *mut u32, name: Handle, text: *mut Output, kind: *mut *const Oid) -> u32;
    fn gss_acquire_cred_from(
        minor: *mut u32, name: Handle, seconds: u32, mechanisms: *const OidSet, usage: c_int, store: *const Store,
        credentials: *mut Handle, actual_mechanisms: *mut *const OidSet, actual_seconds: *mut u32
    ) -> u32;
    fn gss_init_sec_context(
        minor: *mut u32, credentials: Handle, context: *mut Handle, target: Handle, mechanism: *const Oid, flags: u32,
        seconds: u32, bindings: Handle, input: *const Input<'_>, actual_mechanism: *mut *const Oid,
        output: *mut Output, actual_flags: *mut u32, actual_seconds: *mut u32
    ) -> u32;
    fn gss_accept_sec_context(
        minor: *mut u32, context: *mut Handle, credentials: Handle, input: *const Input<'_>, bindings: Handle,
        initiator: *mut Handle, mechanism: *mut *const Oid, output: *mut Output, flags: *mut u32, seconds: *mut u32,
        delegated: *mut Handle
    ) -> u32;
    fn gss_wrap(
        minor: *mut u32, context: Handle, encrypt: c_int, qop: u32, input: *const Input<'_>, encrypted: *mut c_int,
        output: *mut Output
    ) -> u32;
    fn gss_unwrap(
        minor: *mut u32, context: Handle, input: *const Input<'_>, output: *mut Output, encrypted: *mut c_int,
        qop: *mut u32
    ) -> u32;
    fn gss_display_status(
        minor: *mut u32, status: u32, kind: c_int, mechanism: *const Oid, position: *mut u32, text: *mut Output
    ) -> u32;
    fn gss_release_buffer(minor: *mut u32, buffer: *mut Output) -> u32;
    fn gss_release_name(minor: *mut u32, name: *mut Handle) -> u32;
    fn gss_release_cred(minor: *mut u32, credentials: *mut Handle) -> u32;
    fn gss_delete_sec_context(minor: *mut u32, context: *mut Handle, output: *mut Output) -> u32;

    // These are in libraries that the GSSAPI library links.
    fn krb5_init_context(context: *mut Handle) -> i32;
    fn krb5_free_context(context: Handle);
    fn krb5_get_default_realm(context: Handle, realm: *mut *mut c_char) -> i32;
    fn krb5_free_default_realm(context: Handle, realm: *mut c_char);
    fn krb5_get_host_realm(context: Handle, host: *const c_char, realms: *mut *mut *mut c_char) -> i32;
    fn krb5_free_host_realm(context: Handle, realms: *const *mut c_char) -> i32;
    fn krb5_cc_resolve(context: Handle, name: *const c_char, cache: *mut Handle) -> i32;
    fn krb5_cc_destroy(context: Handle, cache: Handle) -> i32;
    fn error_message(code: std::ffi::c_long) -> *const c_char;
}

/// Returns the library's functions. The first call loads the library, and a failure is final.
fn api() -> Result<&'static Api, Error> {
    static API: LazyLock<Result<Api, Error>> = LazyLock::new(|| {
        // Only the source names the file or the symbol.
        Api::load().map_err(|e| Error::NoLibrary(e.source().unwrap_or(&e).to_string()))
    });
    API.as_ref().map_err(Error::clone)
}

/// Sets `KRB5_CONFIG` to `path`, unless the process has several threads.
pub(super) fn set_config_variable(path: &Path) {
    if platform::threads::is_only_thread() && !path.as_os_str().as_encoded_bytes().contains(&0) {
        // SAFETY: no other thread exists that could read the environment.
        unsafe { std::env::set_var(CONFIG_VARIABLE, path) };
    }
}

/// A security context: one side's state of an exchange.
pub(crate) struct Context {
    handle: Handle,
    credentials: Credentials,
    /// The service to which an initiator authenticates. Null in an acceptor's context.
    target: Name,
}

// SAFETY: see the module's documentation. No other owner refers to the three handles.
unsafe impl Send for Context {}

impl Context {
    /// Verifies an initiator's first token. Returns the established context, the initiator's name
    /// and the reply.
    pub(super) fn accept(
        credentials: Credentials,
        token: &[u8],
    ) -> Result<(Context, Vec<u8>, Vec<u8>), Error> {
        let api = credentials.api;
        let mut context = Context::new(credentials, Name::null(api));
        let mut initiator = Name::null(api);

        // Kerberos needs one token. Only DCE's variant, which SASL does not use, continues.
        let reply = api.call(Action::AcceptTicket, COMPLETE, |minor, output| {
            // SAFETY: the credentials and the input are live, and the null pointers are for
            // optional parameters.
            unsafe {
                (api.gss_accept_sec_context)(
                    minor,
                    &mut context.handle,
                    context.credentials.handle,
                    &Input::new(token),
                    null_mut(),
                    &mut initiator.handle,
                    null_mut(),
                    output,
                    null_mut(),
                    null_mut(),
                    null_mut(),
                )
            }
        })?;

        let name = api.call(Action::ReadClientName, COMPLETE, |minor, output| {
            // SAFETY: the successful call above has set the name. The name's type is optional.
            unsafe { (api.gss_display_name)(minor, initiator.handle, output, null_mut()) }
        })?;
        Ok((context, name, reply))
    }

    /// Begins an exchange with the service `target`. Returns the context and the first token, which
    /// asks for mutual authentication.
    pub(super) fn initiate(
        credentials: Credentials,
        target: Name,
    ) -> Result<(Context, Vec<u8>), Error> {
        let mut context = Context::new(credentials, target);
        let token = context.initiator_step(Action::GetServiceTicket, CONTINUE_NEEDED, &[])?;
        Ok((context, token))
    }

    /// Establishes an initiator's context, if the acceptor's reply proves that the acceptor has the
    /// service's key.
    pub(crate) fn verify_reply(&mut self, reply: &[u8]) -> Result<(), Error> {
        self.initiator_step(Action::AuthenticateServer, COMPLETE, reply)?;
        Ok(())
    }

    /// Protects the integrity of a message, without encryption.
    pub(crate) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let api = self.credentials.api;
        let input = Input::new(message);
        api.call(Action::SignMessage, COMPLETE, |minor, output| {
            // SAFETY: the context and the input are live, and the null pointer is for an optional
            // result.
            unsafe { (api.gss_wrap)(minor, self.handle, 0, 0, &input, null_mut(), output) }
        })
    }

    /// Verifies a wrapped token, and returns its message. Also rejects a token that is repeated or
    /// out of sequence.
    pub(crate) fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        let api = self.credentials.api;
        let input = Input::new(token);
        api.call(Action::VerifyMessage, COMPLETE, |minor, output| {
            // SAFETY: the context and the input are live, and the null pointers are for optional
            // results.
            unsafe { (api.gss_unwrap)(minor, self.handle, &input, output, null_mut(), null_mut()) }
        })
    }

    fn new(credentials: Credentials, target: Name) -> Context {
        Context {
            handle: null_mut(),
            credentials,
            target,
        }
    }

    /// Takes one step of an initiator's exchange, with the acceptor's `token`, which is empty in
    /// the first step. Fails unless the library returns the status `expected`.
    fn initiator_step(
        &mut self,
        action: Action,
        expected: u32,
        token: &[u8],
    ) -> Result<Vec<u8>, Error> {
        let api = self.credentials.api;
        api.call(action, expected, |minor, output| {
            // SAFETY: the context is null or live, the other handles and the input are live, and
            // the null pointers are for optional parameters.
            unsafe {
                (api.gss_init_sec_context)(
                    minor,
                    self.credentials.handle,
                    &mut self.handle,
                    self.target.handle,
                    &Oid::new(KERBEROS_MECHANISM),
                    MUTUAL_FLAG | SEQUENCE_FLAG | INTEGRITY_FLAG,
                    0,
                    null_mut(),
                    &Input::new(token),
                    null_mut(),
                    output,
                    null_mut(),
                    null_mut(),
                )
            }
        })
    }
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Context(..)")
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        let api = self.credentials.api;
        // SAFETY: the handle is ours, or null, which the function ignores.
        unsafe { (api.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
    }
}

/// Which side of an exchange credentials are for. The values are those of `gss_cred_usage_t`.
#[derive(Clone, Copy)]
pub(super) enum Usage {
    Initiate = 1,
    Accept = 2,
}

/// The library's handle for a principal's keys or tickets.
pub(super) struct Credentials {
    api: &'static Api,
    handle: Handle,
}

impl Credentials {
    /// Acquires credentials. They are for Kerberos alone, so an acceptor rejects the tokens of
    /// SPNEGO and other mechanisms. `store` names the keytab and the caches.
    pub(crate) fn acquire(
        usage: Usage,
        name: Option<&Name>,
        store: &[(&CStr, &CStr)],
    ) -> Result<Credentials, Error> {
        let api = api()?;
        let pointers = |(key, value): &(&CStr, &CStr)| [key.as_ptr(), value.as_ptr()];
        let entries: Vec<_> = store.iter().map(pointers).collect();
        let store = Store {
            count: entries.len() as u32,
            entries: entries.as_ptr(),
        };

        let mechanism = Oid::new(KERBEROS_MECHANISM);
        let mechanisms = OidSet {
            count: 1,
            oids: &mechanism,
        };

        let action = match usage {
            Usage::Initiate => Action::LogIn,
            Usage::Accept => Action::UseKeytab,
        };
        let handle = null_mut();
        let mut credentials = Credentials { api, handle };
        api.call(action, COMPLETE, |minor, _| {
            // SAFETY: the name, the set and the store with its strings outlive the call, which
            // copies what it keeps. The null pointers are for optional parameters.
            unsafe {
                (api.gss_acquire_cred_from)(
                    minor,
                    name.map_or(null_mut(), |name| name.handle),
                    INDEFINITE,
                    &mechanisms,
                    usage as c_int,
                    if entries.is_empty() { null() } else { &store },
                    &mut credentials.handle,
                    null_mut(),
                    null_mut(),
                )
            }
        })?;
        Ok(credentials)
    }
}

impl Drop for Credentials {
    fn drop(&mut self) {
        // SAFETY: the handle is ours, or null, which the function ignores.
        unsafe { (self.api.gss_release_cred)(&mut 0, &mut self.handle) };
    }
}

/// The library's handle for a principal name.
pub(super) struct Name {
    api: &'static Api,
    handle: Handle,
}

impl Name {
    pub(crate) fn new(principal: &str) -> Result<Name, Error> {
        let api = api()?;
        let mut name = Name::null(api);
        let text = Input::new(principal.as_bytes());
        let kind = Oid::new(PRINCIPAL_NAME_TYPE);
        api.call(Action::ParsePrincipal, COMPLETE, |minor, _| {
            // SAFETY: the text and the OID outlive the call, which copies both.
            unsafe { (api.gss_import_name)(minor, &text, &kind, &mut name.handle) }
        })?;
        Ok(name)
    }

    fn null(api: &'static Api) -> Name {
        let handle = null_mut();
        Name { api, handle }
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the handle is ours, or null, which the function ignores.
        unsafe { (self.api.gss_release_name)(&mut 0, &mut self.handle) };
    }
}

/// The settings of `krb5.conf` and the files that it includes.
pub(super) struct Profile {
    api: &'static Api,
    handle: Handle,
}

impl Profile {
    pub(crate) fn read() -> Result<Profile, Error> {
        let api = api()?;
        let mut handle = null_mut();
        // SAFETY: the pointer is valid for the result.
        let code = unsafe { (api.krb5_init_context)(&mut handle) };
        if code == 0 {
            return Ok(Profile { api, handle });
        }

        // SAFETY: the result is a C string that is static, or valid until this thread's next call.
        let why = unsafe { text((api.error_message)(code.into())) };
        Err(Error::Failed {
            action: Action::ReadConfig,
            why: why.unwrap_or_default(),
        })
    }

    pub(crate) fn default_realm(&self) -> Option<String> {
        let mut realm = null_mut();
        // SAFETY: the context is live. On success `realm` is a C string, which is copied before it
        // is freed.
        unsafe {
            if (self.api.krb5_get_default_realm)(self.handle, &mut realm) != 0 {
                return None;
            }
            let copy = text(realm);
            (self.api.krb5_free_default_realm)(self.handle, realm);
            copy
        }
    }

    /// The host's realm according to `[domain_realm]`.
    pub(crate) fn realm_of(&self, host: &CStr) -> Option<String> {
        let mut realms = null_mut();
        // SAFETY: the context is live. On success `realms` is a null-terminated list of C strings.
        // The first entry is copied before the list is freed.
        unsafe {
            if (self.api.krb5_get_host_realm)(self.handle, host.as_ptr(), &mut realms) != 0 {
                return None;
            }
            let copy = text(*realms);
            (self.api.krb5_free_host_realm)(self.handle, realms);
            copy
        }
    }

    /// Empties a ticket cache. Credentials that refer to the cache stay safe to use.
    pub(crate) fn destroy_cache(&self, name: &CStr) {
        let mut cache = null_mut();
        // SAFETY: the context is live. On success `cache` is a handle of ours, which the second
        // call releases.
        unsafe {
            if (self.api.krb5_cc_resolve)(self.handle, name.as_ptr(), &mut cache) == 0 {
                (self.api.krb5_cc_destroy)(self.handle, cache);
            }
        }
    }
}

impl Drop for Profile {
    fn drop(&mut self) {
        // SAFETY: the context is live, and ours.
        unsafe { (self.api.krb5_free_context)(self.handle) };
    }
}

/// Copies a C string. Returns `None` for a null pointer or an empty string.
///
/// # Safety
///
/// `string` must be null or a C string.
unsafe fn text(string: *const c_char) -> Option<String> {
    if string.is_null() {
        return None;
    }

    // SAFETY: the caller's promise.
    let string = unsafe { CStr::from_ptr(string) };
    (!string.is_empty()).then(|| string.to_string_lossy().into_owned())
}

impl Api {
    /// Runs a function that must return the status `expected`, and returns what the function put in
    /// the output buffer.
    fn call(
        &self,
        action: Action,
        expected: u32,
        function: impl FnOnce(&mut u32, &mut Output) -> u32,
    ) -> Result<Vec<u8>, Error> {
        let mut minor = 0;
        let (major, bytes) = self.with_output(|output| function(&mut minor, output));
        if major == expected {
            return Ok(bytes);
        }

        // The minor status is more specific, but may stand for "no error".
        let detail = Some(self.describe(minor, MINOR_CODE))
            .filter(|text| minor != 0 && !["", "Success", "Unknown code 0"].contains(&&**text));
        let why = detail.unwrap_or_else(|| self.describe(major, MAJOR_CODE));
        Err(Error::Failed { action, why })
    }

    /// The library's message for a status code. Must run on the thread of the failed call, where
    /// the library keeps the details.
    fn describe(&self, status: u32, kind: c_int) -> String {
        let (_, bytes) = self.with_output(|output| {
            // SAFETY: the pointers are valid for the results, and null selects the default
            // mechanism.
            unsafe { (self.gss_display_status)(&mut 0, status, kind, null(), &mut 0, output) }
        });
        let text = String::from_utf8_lossy(&bytes);
        let printable = text.chars().filter(|c| !c.is_control());
        printable.take(MESSAGE_CHARS_MAX).collect()
    }

    /// Runs a function with an output buffer. Returns the function's major status and a copy of the
    /// output, and releases the buffer.
    fn with_output(&self, function: impl FnOnce(&mut Output) -> u32) -> (u32, Vec<u8>) {
        let mut output = Output {
            length: 0,
            bytes: null_mut(),
        };
        let major = function(&mut output);
        if output.bytes.is_null() {
            return (major, Vec::new());
        }

        // SAFETY: the library has allocated `length` bytes, which are copied before they are
        // released.
        unsafe {
            let bytes = std::slice::from_raw_parts(output.bytes, output.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut output);
            (major, bytes)
        }
    }
}

/// A `gss_buffer_desc` that borrows our bytes.
#[repr(C)]
struct Input<'a> {
    length: usize,
    bytes: *const u8,
    borrowed: PhantomData<&'a [u8]>,
}

impl Input<'_> {
    fn new(bytes: &[u8]) -> Input<'_> {
        Input {
            length: bytes.len(),
            bytes: bytes.as_ptr(),
            borrowed: PhantomData,
        }
    }
}

/// A `gss_buffer_desc` that the library fills.
#[repr(C)]
struct Output {
    length: usize,
    bytes: *mut u8,
}

/// `gss_OID_desc`
#[repr(C)]
struct Oid {
    length: u32,
    bytes: *const u8,
}

impl Oid {
    fn new(bytes: &'static [u8]) -> Oid {
        Oid {
            length: bytes.len() as u32,
            bytes: bytes.as_ptr(),
        }
    }
}

/// `gss_OID_set_desc`
#[repr(C)]
struct OidSet {
    count: usize,
    oids: *const Oid,
}

/// `gss_key_value_set_desc`
#[repr(C)]
struct Store {
    count: u32,
    entries: *const [*const c_char; 2],
}
