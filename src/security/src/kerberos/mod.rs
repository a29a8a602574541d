//! Kerberos, by MIT's GSSAPI library. The library is loaded on first use, so a process without
//! Kerberos does not need the library.
//!
//! An [`Acceptor`] verifies tickets with the keys in a keytab, and never contacts the key
//! distribution center (KDC). An [`Initiator`] gets tickets from the KDC. Both acquire their
//! credentials anew for each exchange, so a changed keytab or ticket cache takes effect at once,
//! and no thread has to renew tickets.
//!
//! **Every call may block** on files, DNS or the KDC, and must stay off the I/O threads.
//! Corresponds to the JDK's `Krb5LoginModule` and to ZooKeeper's `Login` and `KerberosName`.

mod ffi;
pub mod local_name;
pub mod principal;

use std::ffi::{CStr, CString, NulError};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use base::locks::Mutex;
pub(crate) use ffi::Context;
use ffi::{CONFIG_VARIABLE, Credentials, Name, Profile, Usage};
use platform::files::MemoryFile;
use principal::Principal;

use crate::IoError;

/// Why a Kerberos operation failed. Contains no key material.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The library cannot be loaded, or lacks a function. Has the dynamic loader's message.
    #[error(
        "Kerberos needs MIT's GSSAPI library, version 1.18 or later: install the package libgssapi-krb5-2 (Debian, \
         Ubuntu), krb5-libs (Red Hat, Fedora) or krb5 (Homebrew): {0}"
    )]
    NoLibrary(String),
    /// A call into the library has failed. `why` is the library's message.
    #[error("cannot {action}: {why}")]
    Failed { action: Action, why: String },
    #[error("cannot create the replay cache: {0}")]
    NoReplayCache(IoError),
    /// A name or a path contains a NUL byte, and so cannot become a C string.
    #[error("cannot pass a name to the GSSAPI library: {0}")]
    NulInName(NulError),
    /// A ticket is valid, but [`Principal::parse`] rejects the client's name, or the name is not
    /// UTF-8.
    #[error("{0:?} is not a supported principal name")]
    UnsupportedName(String),
    #[error("java.security.krb5.conf: {0}")]
    Config(ConfigError),
}

/// Why the library would not use the configured `krb5.conf`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{} cannot be read: {why}", path.display())]
    Unreadable { path: PathBuf, why: IoError },
    /// The environment does not name this file: see [`select_config`].
    #[error("cannot be applied; set {CONFIG_VARIABLE}={} instead", path.display())]
    NotSelected { path: PathBuf },
}

/// What a failed call into the library was meant to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    ReadConfig,
    ParsePrincipal,
    UseKeytab,
    LogIn,
    GetServiceTicket,
    AcceptTicket,
    ReadClientName,
    AuthenticateServer,
    SignMessage,
    VerifyMessage,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Action::ReadConfig => "read krb5.conf",
            Action::ParsePrincipal => "parse the principal",
            Action::UseKeytab => "use the keytab",
            Action::LogIn => "log in to Kerberos",
            Action::GetServiceTicket => "get a service ticket",
            Action::AcceptTicket => "accept the ticket",
            Action::ReadClientName => "read the client's name",
            Action::AuthenticateServer => "authenticate the server",
            Action::SignMessage => "sign a message",
            Action::VerifyMessage => "verify a message",
        })
    }
}

/// Makes the library read `path` in place of `/etc/krb5.conf`. That changes the environment, so the
/// first call must precede the second thread of the process. Later calls repeat the checks. Does
/// not load the library.
pub fn select_config(path: &Path) -> Result<(), Error> {
    ffi::set_config_variable(path);
    check_selected(path)
}

/// Fails unless the library would read `path`. Changes nothing, and does not load the library.
pub fn check_selected(path: &Path) -> Result<(), Error> {
    // The library would silently skip a file that cannot be read.
    if let Err(e) = std::fs::read(path) {
        return Err(Error::Config(ConfigError::Unreadable {
            path: path.to_owned(),
            why: e.into(),
        }));
    }
    if std::env::var_os(CONFIG_VARIABLE).is_some_and(|current| current == path) {
        return Ok(());
    }

    Err(Error::Config(ConfigError::NotSelected {
        path: path.to_owned(),
    }))
}

/// The `default_realm` of `krb5.conf`.
pub fn default_realm() -> Result<Option<String>, Error> {
    Ok(Profile::read()?.default_realm())
}

/// Verifies the tickets for a service.
#[derive(Debug)]
pub struct Acceptor {
    keytab: CString,
    principal: String,
    /// Where the library records the tokens that were accepted, to reject a replay. A file in
    /// memory, if the system has such files. The library's default is in `/var/tmp`, which a
    /// container may lack or mount read-only.
    replay_cache: Option<MemoryFile>,
}

impl Acceptor {
    /// Creates an acceptor for the service `principal`. Fails unless the keytab has a key of
    /// `principal`.
    pub fn new(keytab: &Path, principal: &str) -> Result<Acceptor, Error> {
        let replay_cache = MemoryFile::create(c"kerberos-replay-cache")
            .map_err(|e| Error::NoReplayCache(e.into()))?;
        let acceptor = Acceptor {
            keytab: file_name(keytab)?,
            principal: principal.to_owned(),
            replay_cache,
        };

        acceptor.credentials()?;
        Ok(acceptor)
    }

    /// Verifies an initiator's first token. Returns the established context, the initiator's name,
    /// and the token for mutual authentication, which is empty unless the initiator asked for one.
    pub(crate) fn accept(&self, token: &[u8]) -> Result<(Context, Principal, Vec<u8>), Error> {
        let (context, name, reply) = Context::accept(self.credentials()?, token)?;
        let client = match String::from_utf8(name) {
            Ok(name) => Principal::parse(&name, None).map_err(|_| name),
            Err(e) => Err(String::from_utf8_lossy(e.as_bytes()).into_owned()),
        };
        Ok((context, client.map_err(Error::UnsupportedName)?, reply))
    }

    /// Acquires the service's credentials from the keytab.
    fn credentials(&self) -> Result<Credentials, Error> {
        let name = Name::new(&self.principal)?;
        let replay_cache = self.replay_cache.as_ref();
        let replay_cache = replay_cache.map(|file| c_string(format!("file2:{}", file.path())));
        let replay_cache = replay_cache.transpose()?;

        let mut store = vec![(c"keytab", &*self.keytab)];
        store.extend(replay_cache.as_deref().map(|name| (c"rcache", name)));
        Credentials::acquire(Usage::Accept, Some(&name), &store)
    }
}

/// Where an [`Initiator`] gets its ticket-granting ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A keytab with the key of `principal`. The initiator logs in whenever an exchange finds no
    /// valid ticket in memory.
    Keytab { path: PathBuf, principal: String },
    /// A cache that `kinit` fills. Without a path, the user's default cache. With a principal, the
    /// cache must be that principal's.
    TicketCache {
        path: Option<PathBuf>,
        principal: Option<String>,
    },
}

/// Gets tickets for services.
#[derive(Debug)]
pub struct Initiator {
    source: Source,
}

impl Initiator {
    /// Creates an initiator. Fails if a keytab has no key of the principal. Does not contact the
    /// KDC, so that a server starts while the KDC is down.
    pub fn new(source: Source) -> Result<Initiator, Error> {
        // Reports a missing library or a malformed `krb5.conf` now, not at the first exchange.
        Profile::read()?;
        if let Source::Keytab { path, principal } = &source {
            Acceptor::new(path, principal)?;
        }
        Ok(Initiator { source })
    }

    /// Gets a ticket for the principal `service/host`, and begins an exchange with that ticket.
    /// Returns a context that awaits the acceptor's reply, and the first token.
    pub(crate) fn initiate(&self, service: &str, host: &str) -> Result<(Context, Vec<u8>), Error> {
        // The library would canonicalize a host-based name by reverse DNS, which the JDK does not.
        // An empty realm stands for the initiator's realm.
        let host = host.to_ascii_lowercase();
        let profile = Profile::read()?;
        let realm = profile.realm_of(&c_string(host.as_str())?);
        let realm = realm.or_else(|| profile.default_realm());
        let target = format!("{service}/{host}@{}", realm.unwrap_or_default());

        let initiate = |own: Option<&str>, store: &[(&CStr, &CStr)]| {
            let own = own.map(Name::new).transpose()?;
            let credentials = Credentials::acquire(Usage::Initiate, own.as_ref(), store)?;
            Context::initiate(credentials, Name::new(&target)?)
        };

        match &self.source {
            Source::Keytab { path, principal } => {
                /// Serialises logins. A login empties the ticket cache, so concurrent logins could
                /// remove each other's tickets.
                static LOGIN: Mutex<()> = Mutex::new(());
                let cache = memory_cache(principal, service, &host)?;
                let with_keytab = |keytab: &CStr| {
                    let store = [(c"client_keytab", keytab), (c"ccache", &*cache)];
                    initiate(Some(principal), &store)
                };

                // With the real keytab, the library would wait for the KDC after half of a ticket's
                // lifetime.
                let from_cache = || with_keytab(c"MEMORY:empty");
                from_cache().or_else(|_| {
                    let _login = LOGIN.lock();
                    from_cache().or_else(|_| {
                        profile.destroy_cache(&cache);
                        with_keytab(&file_name(path)?)
                    })
                })
            }
            Source::TicketCache { path, principal } => match path {
                Some(path) => initiate(principal.as_deref(), &[(c"ccache", &file_name(path)?)]),
                None => initiate(principal.as_deref(), &[]),
            },
        }
    }

    /// Makes the next exchange with `service/host` get a new ticket, because the service may have a
    /// new key. Leaves a user's ticket cache alone.
    pub fn discard_ticket(&self, service: &str, host: &str) -> Result<(), Error> {
        if let Source::Keytab { principal, .. } = &self.source {
            Profile::read()?.destroy_cache(&memory_cache(principal, service, host)?);
        }
        Ok(())
    }
}

/// The name of the in-memory ticket cache for one target. Each target has its own cache, so that a
/// login or a rejection leaves the tickets for other targets alone.
fn memory_cache(principal: &str, service: &str, host: &str) -> Result<CString, Error> {
    let host = host.to_ascii_lowercase();
    c_string(format!("MEMORY:{principal} {service}/{host}"))
}

/// The library's name for a keytab or a ticket cache. Without the prefix, a colon in the path would
/// end a type.
fn file_name(path: &Path) -> Result<CString, Error> {
    c_string([b"FILE:", path.as_os_str().as_bytes()].concat())
}

fn c_string(text: impl Into<Vec<u8>>) -> Result<CString, Error> {
    CString::new(text).map_err(Error::NulInName)
}
