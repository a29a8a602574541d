//! Checks certificates for revocation. Fetches and caches the certificate revocation lists (CRLs)
//! from the distribution points, which are URLs in the certificates.
//!
//! Only certificates that chain to the trust store are checked: others could name any host. Blocks,
//! so callers need a dedicated thread. Corresponds to the revocation checker that Java's `X509Util`
//! configures, without OCSP.
//!
//! A fetch does not use `ureq` or `reqwest`: it is one blocking GET, with one deadline that
//! includes DNS.

use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Digest, SHA256, digest};
use base::locks::{Mutex, Rank};
use base::time::WallTime;
use hashbrown::HashMap;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::aws_lc::{self, Crl, X509};
use super::trust::Trust;
use super::x509::Certificate;
use super::{CrlError, CrlFailure, PeerError};

/// A cached CRL is refetched after this time, to pick up changes.
const REFETCH_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for fetching one CRL, including all addresses and redirects. Two of these fit into the
/// handshake timeout.
const FETCH_TIMEOUT: Duration = Duration::from_secs(4);
/// Time limit for checking a whole chain. After this time the chain is rejected, and no more CRLs
/// are fetched. The handshake has timed out by then.
const CHAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit for a CRL. A larger CRL counts as unavailable. This is about 100,000 entries, which
/// take about 40 MiB once parsed.
pub(super) const LIST_BYTES_MAX: u64 = 4 << 20;
/// A CRL is valid this long before thisUpdate and after nextUpdate, as in the JDK, because clocks
/// differ.
const GRACE_SECONDS: i64 = 15 * 60;
/// Limit on the headers of an HTTP response.
const HEADERS_MAX: usize = 100;
/// How many distribution points are tried for one certificate. The rest are ignored.
const DISTRIBUTION_POINTS_MAX: usize = 4;
/// Limit on HTTP redirects for one CRL.
const REDIRECTS_MAX: usize = 8;
/// How many distribution points are cached. At the limit, the least recently used is evicted.
const LISTS_MAX: usize = 32;
/// How old a file must be before the timestamps are sure to show the next change. The coarsest file
/// systems have steps of 2 s.
const TIMESTAMP_STEP: Duration = Duration::from_secs(3);

/// A CRL, or the reason why there is none.
type Loaded = Result<Arc<Crl>, CrlError>;

/// Checks chains for revocation, and caches the CRL of each distribution point by URL.
#[derive(Default)]
pub(crate) struct CrlCache {
    cached: Mutex<HashMap<String, DistributionPoint>>,
    downloads: Downloads,
}

/// Fetches CRLs, and remembers what each distribution point has last sent. A parsed CRL takes ten
/// times the memory of the file, so an unchanged CRL is shared and not parsed again.
#[derive(Default)]
struct Downloads {
    last: Arc<Mutex<HashMap<String, Download>>>,
    /// Whether a CRL counts as unchanged, without being read, if the host responds with 304 or the
    /// file's metadata is the same. Set only for self-checks, because either could hide a
    /// revocation.
    is_conditional: bool,
}

/// The last CRL that a distribution point has sent.
#[derive(Clone)]
struct Download {
    hash: Digest,
    list: Arc<Crl>,
    /// The header line that asks for the CRL only after a change, or the [`file_tag`].
    condition: Option<String>,
}

/// The result of reading a URL. `Unchanged` occurs only if the request had a condition.
enum Response {
    Unchanged,
    Body {
        bytes: Vec<u8>,
        condition: Option<String>,
    },
}

impl Downloads {
    /// Fetches and parses the CRL at `url`. Returns the previous CRL if the contents are the same.
    fn fetch(&self, url: &str, deadline: Instant) -> Loaded {
        let last = self.last.lock().get(url).cloned();
        let reusable = last.as_ref().filter(|_| self.is_conditional);
        let condition = reusable.and_then(|last| last.condition.as_deref());
        let Response::Body { bytes, condition } = request(url, condition, deadline)? else {
            return Ok(last.ok_or(CrlError::Malformed)?.list);
        };

        let hash = digest(&SHA256, &bytes);
        let list = match last {
            Some(last) if last.hash.as_ref() == hash.as_ref() => last.list,
            _ => parse(bytes)?,
        };

        let mut all = self.last.lock();
        if all.len() >= LISTS_MAX && !all.contains_key(url) {
            all.clear();
        }
        let download = Download {
            hash,
            list: list.clone(),
            condition,
        };
        all.insert(url.to_owned(), download);
        Ok(list)
    }
}

/// The cache's entry for one URL.
#[derive(Clone)]
struct DistributionPoint {
    last_used: Instant,
    /// The result of the fetches. Locked during a fetch, so that other checks that need the same
    /// CRL wait.
    list: Arc<Mutex<FetchState>>,
    /// The CRL from this distribution point that most recently gave a valid verdict.
    last_valid: Option<Arc<Crl>>,
    /// The newest by issue time among the CRLs that gave a valid verdict.
    latest: Option<Arc<Crl>>,
}

/// What the fetches from one distribution point have produced.
#[derive(Default)]
struct FetchState {
    /// When the last fetch ended, with or without success.
    fetched_at: Option<Instant>,
    /// The CRL of the last successful fetch.
    list: Option<Arc<Crl>>,
    /// The error of the last failed fetch.
    error: Option<CrlError>,
}

/// What a check does about a distribution point that has never sent a CRL, and whose last fetch
/// failed less than [`REFETCH_INTERVAL`] ago.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecentFailure {
    /// Reports that failure again, without a fetch.
    Reuse,
    /// Fetches again, unless the failed fetch ended after this check began.
    Retry,
}

impl CrlCache {
    /// Returns an empty cache, as a new process would have, for a self-check. The new cache must
    /// reach each distribution point, but shares the CRLs that have not changed.
    pub(crate) fn reopen(&self) -> CrlCache {
        CrlCache {
            cached: Mutex::default(),
            downloads: Downloads {
                last: self.downloads.last.clone(),
                is_conditional: true,
            },
        }
    }

    /// Checks a peer's chain for revocation. Fails if a certificate in the chain is revoked, or is
    /// not covered by any CRL.
    pub(crate) fn check(
        &self,
        shown: &[CertificateDer<'static>],
        trust: &Trust,
    ) -> Result<(), PeerError> {
        let chain = trust.chain(shown)?;
        let began = Instant::now();
        let now = UnixTime::now().as_secs().cast_signed();

        // Check top down, so that no URL named below a revoked CA is fetched: such a URL could be
        // any host or file. The trust anchor is not checked.
        for (depth, link) in chain.iter().enumerate().rev().skip(1) {
            let certificate = Certificate::parse(link.der()).ok_or(PeerError::Malformed)?;
            let urls = &certificate.extensions.crl_urls;
            self.check_certificate(urls, began, |list| is_listed(&chain[depth..], list, now))?;
        }
        Ok(())
    }

    /// Checks one certificate against the CRLs at `urls`. Fails if any of those CRLs lists the
    /// certificate, or if none gives a verdict. A CRL gives no verdict if `is_listed` fails, for
    /// example because the CRL has expired.
    fn check_certificate(
        &self,
        urls: &[&str],
        began: Instant,
        is_listed: impl Fn(&Crl) -> Result<bool, CrlError>,
    ) -> Result<(), PeerError> {
        let urls = &urls[..urls.len().min(DISTRIBUTION_POINTS_MAX)];
        if urls.is_empty() {
            return Err(PeerError::NoDistributionPoint);
        }

        let mut failures = Vec::new();
        // A host that failed recently is retried only if no other host gives a verdict.
        for on_failure in [RecentFailure::Reuse, RecentFailure::Retry] {
            failures.clear();
            for (url, list) in urls.iter().zip(self.get_all(urls, began, on_failure)) {
                match list.and_then(|list| self.consult_crls(url, list, &is_listed)) {
                    Ok(true) => return Err(PeerError::Revoked),
                    Ok(false) => {}
                    Err(why) => failures.push(CrlFailure {
                        url: (*url).to_owned(),
                        why,
                    }),
                }
            }

            if failures.len() < urls.len() {
                return Ok(());
            }
        }

        Err(PeerError::RevocationUnknown(failures))
    }

    /// Whether a distribution point revokes a certificate, according to the fetched CRL, `loaded`,
    /// and the earlier CRLs from that point. Also remembers the CRL that gave the verdict.
    ///
    /// An on-path attacker can send any CRL, including an old one with a valid signature. For
    /// example, Monday's CRL does not list a certificate, Tuesday's does, and the attacker then
    /// replays Monday's. So whatever the newest CRL revokes stays revoked, and an earlier CRL is
    /// used if the fetched one gives no verdict. The newest CRL does not decide alone, because the
    /// issuer's clock may have been set back since.
    fn consult_crls(
        &self,
        url: &str,
        loaded: Arc<Crl>,
        is_listed: impl Fn(&Crl) -> Result<bool, CrlError>,
    ) -> Result<bool, CrlError> {
        let known = self.cached.lock().get(url).cloned();
        let (last_valid, latest) =
            known.map_or((None, None), |known| (known.last_valid, known.latest));

        let (is_revoked, list) = match is_listed(&loaded) {
            Ok(is_revoked) => (is_revoked, loaded),
            Err(why) => {
                let mut before = last_valid.into_iter().chain(latest.clone());
                before
                    .find_map(|list| Some((is_listed(&list).ok()?, list)))
                    .ok_or(why)?
            }
        };

        let later = latest.filter(|latest| list.is_before(latest));
        let later_verdict = later.and_then(|later| is_listed(&later).ok());

        if let Some(point) = self.cached.lock().get_mut(url) {
            if later_verdict.is_none() {
                point.latest = Some(list.clone());
            }
            point.last_valid = Some(list);
        }

        Ok(is_revoked || later_verdict == Some(true))
    }

    /// Fetches from all distribution points in parallel, so that a hung host does not use up the
    /// time for the mirrors.
    fn get_all(&self, urls: &[&str], began: Instant, on_failure: RecentFailure) -> Vec<Loaded> {
        let Some((first, others)) = urls.split_first() else {
            return Vec::new();
        };

        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for url in others {
                let thread = std::thread::Builder::new().name("crl-load".to_owned());
                threads.push(thread.spawn_scoped(scope, move || self.get(url, began, on_failure)));
            }

            let mut all = vec![self.get(first, began, on_failure)];
            all.extend(threads.into_iter().map(|thread| {
                let thread = thread.map_err(CrlError::from)?;
                thread.join().unwrap_or(Err(CrlError::ThreadPanicked))
            }));
            all
        })
    }

    /// The CRL of one distribution point, from the cache or newly fetched. `began` is when the
    /// chain check started. Each fetch gets the full `FETCH_TIMEOUT`, because other chains share
    /// the result: a fetch that was cut short would keep an old CRL in use.
    fn get(&self, url: &str, began: Instant, on_failure: RecentFailure) -> Loaded {
        let deadline = began + CHAIN_TIMEOUT;
        let list = self.fetch_state(url, began);
        let cached = list.try_lock_until(deadline);
        let cached = cached.filter(|_| Instant::now() < deadline);
        let mut cached = cached.ok_or(CrlError::ChainTimedOut)?;

        let may_reuse = cached.list.is_some() || on_failure == RecentFailure::Reuse;
        // Another thread may have fetched the CRL meanwhile.
        let is_up_to_date = cached
            .fetched_at
            .is_some_and(|at| at >= began || (may_reuse && began - at < REFETCH_INTERVAL));
        if !is_up_to_date {
            match self.downloads.fetch(url, Instant::now() + FETCH_TIMEOUT) {
                Ok(list) => cached.list = Some(list),
                // The old CRL stays in use until it expires.
                Err(e) => cached.error = Some(e),
            }
            cached.fetched_at = Some(Instant::now());
        }

        // A fetch has ended by now, and has left a CRL or an error.
        let error = || cached.error.clone().unwrap_or(CrlError::Malformed);
        cached.list.clone().ok_or_else(error)
    }

    /// Returns the fetch state for a URL. Adds an entry if there is none, which may evict the least
    /// recently used entry.
    fn fetch_state(&self, name: &str, now: Instant) -> Arc<Mutex<FetchState>> {
        let mut all = self.cached.lock();
        if !all.contains_key(name) && all.len() >= LISTS_MAX {
            let oldest = all.iter().min_by_key(|(_, point)| point.last_used);
            if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
                all.remove(&oldest);
            }
        }

        let point = all.entry_ref(name).or_insert_with(|| DistributionPoint {
            last_used: now,
            list: Arc::new(Rank::AboveLeaves.mutex(FetchState::default())),
            last_valid: None,
            latest: None,
        });
        point.last_used = now;
        point.list.clone()
    }
}

/// Whether the first certificate of `chain` is revoked. Fails if the CRL is invalid or does not
/// cover the certificate.
fn is_listed(chain: &[X509], list: &Crl, now: i64) -> Result<bool, CrlError> {
    if now < list.this_update - GRACE_SECONDS {
        return Err(CrlError::NotValidYet);
    }
    if now >= list.next_update + GRACE_SECONDS {
        return Err(CrlError::Expired);
    }

    aws_lc::is_revoked(chain, list).map_err(CrlError::Rejected)
}

/// Reads a `file:` or `http://` URL. `condition` comes from the previous response, and allows the
/// result [`Response::Unchanged`].
fn request(url: &str, condition: Option<&str>, deadline: Instant) -> Result<Response, CrlError> {
    if let Some(path) = url.strip_prefix("file:") {
        let path = path.trim_prefix("//");
        // A device or a pipe could block the thread forever.
        if std::fs::metadata(path).is_ok_and(|about| !about.is_file()) {
            return Err(CrlError::NotAFile);
        }

        read_file(path, condition, WallTime::now())
    } else if let Some(rest) = url.strip_prefix("http://") {
        http(rest, condition, deadline)
    } else {
        Err(CrlError::UnsupportedUrl)
    }
}

/// Reads the file, unless the file still has the `known` tag. Always opens the file, which checks
/// the permissions, and makes NFS fetch the metadata.
fn read_file(path: &str, known: Option<&str>, now: WallTime) -> Result<Response, CrlError> {
    let file = File::open(path)?;
    // Taken first, so that a change during the read makes the tag obsolete.
    let condition = file_tag(&file.metadata()?, now);
    if known.is_some() && known == condition.as_deref() {
        return Ok(Response::Unchanged);
    }

    let bytes = read_bounded(file)?;
    Ok(Response::Body { bytes, condition })
}

/// A text that differs after any change of the file, like an `ETag`. Returns `None` for a file that
/// is so new that the next change could have the same timestamps.
fn file_tag(about: &Metadata, now: WallTime) -> Option<String> {
    let changed = (about.ctime(), about.ctime_nsec());
    let modified = (about.mtime(), about.mtime_nsec());
    let stamp = (about.dev(), about.ino(), about.len(), changed, modified);

    let is_settled = about.ctime().max(about.mtime()) <= (now - TIMESTAMP_STEP).as_secs();
    is_settled.then(|| format!("{stamp:?}"))
}

/// Parses a CRL in DER or PEM.
fn parse(bytes: Vec<u8>) -> Loaded {
    let list = match bytes.first() {
        Some(0x30) => bytes,
        _ => {
            let text = std::str::from_utf8(&bytes).map_err(|_| CrlError::Malformed)?;
            let sections = super::pem::sections(text)?;
            let list = sections.into_iter().find(|(label, _)| *label == "X509 CRL");
            list.ok_or(CrlError::Malformed)?.1
        }
    };

    Ok(Arc::new(Crl::parse(&list).ok_or(CrlError::Malformed)?))
}

/// Reads to the end, and fails beyond [`LIST_BYTES_MAX`].
fn read_bounded(from: impl Read) -> Result<Vec<u8>, CrlError> {
    // A growing buffer would leave each thread of the pool with an allocator page for every size on
    // the way.
    let mut bytes = Vec::with_capacity(LIST_BYTES_MAX as usize + 1);
    if from.take(LIST_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > LIST_BYTES_MAX {
        return Err(CrlError::TooLarge);
    }
    Ok(bytes)
}

/// Fetches `host[:port]/path`. As in Java, follows redirects only to HTTP URLs.
fn http(rest: &str, condition: Option<&str>, deadline: Instant) -> Result<Response, CrlError> {
    let mut rest = rest.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        let (authority, path) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (&*rest, "/"),
        };
        let mut answer = http_get(authority, path, condition, deadline)?;

        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let Ok(httparse::Status::Complete(body)) = head.parse(&answer) else {
            return Err(CrlError::NotHttp);
        };

        let mut headers = head.headers.iter();
        let location = headers.find(|header| header.name.eq_ignore_ascii_case("location"));
        rest = match (head.code.unwrap_or_default(), location) {
            (200, _) => {
                let condition = condition_for(head.headers);
                answer.drain(..body);
                return Ok(Response::Body {
                    bytes: answer,
                    condition,
                });
            }
            (304, _) if condition.is_some() => return Ok(Response::Unchanged),
            (301..=303 | 307 | 308, Some(to)) => {
                resolve_redirect(authority, path, &String::from_utf8_lossy(to.value))
                    .ok_or(CrlError::InvalidRedirect)?
            }
            (status, _) => return Err(CrlError::HttpStatus(status)),
        };
    }
    Err(CrlError::TooManyRedirects)
}

/// The header line with which a later request asks whether this response has changed.
fn condition_for(headers: &[httparse::Header<'_>]) -> Option<String> {
    let value = |name: &str| {
        let header = headers
            .iter()
            .find(|one| one.name.eq_ignore_ascii_case(name))?;
        std::str::from_utf8(header.value).ok()
    };

    if let Some(tag) = value("etag") {
        return Some(format!("If-None-Match: {tag}\r\n"));
    }

    // A second change within the same second would have the same date.
    let date = value("last-modified").filter(|date| value("date") != Some(*date))?;
    Some(format!("If-Modified-Since: {date}\r\n"))
}

/// Resolves a redirect target to `host[:port]/path`.
fn resolve_redirect(authority: &str, path: &str, to: &str) -> Option<String> {
    if !to.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    if let Some(rest) = to.strip_prefix("http://").or(to.strip_prefix("//")) {
        return Some(rest.to_owned());
    }

    let directory = match to.split(['/', '?']).next()? {
        scheme if scheme.contains(':') => return None,
        _ if to.starts_with('/') => "",
        _ => &path[..=path.split('?').next()?.rfind('/')?],
    };
    Some(format!("{authority}{directory}{to}"))
}

/// Sends one GET request, and returns the whole response with the headers. Uses HTTP/1.0, so the
/// connection closes after one response.
fn http_get(
    authority: &str,
    path: &str,
    condition: Option<&str>,
    deadline: Instant,
) -> Result<Vec<u8>, CrlError> {
    let with_port = match authority.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() => authority.to_owned(),
        _ => format!("{authority}:80"),
    };
    let mut stream = connect(&resolve(with_port, deadline)?, deadline)?;

    let condition = condition.unwrap_or_default();
    let request =
        format!("GET {path} HTTP/1.0\r\nHost: {authority}\r\n{condition}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    read_bounded(stream)
}

/// Resolves a name on a separate thread, because the system resolver may block past the deadline.
fn resolve(name: String, deadline: Instant) -> io::Result<Vec<SocketAddr>> {
    let (sender, receiver) = mpsc::channel();
    let look = move || {
        // The receiver may have timed out.
        let _ = sender.send(name.to_socket_addrs().map(Vec::from_iter));
    };
    base::threads::spawn_named("crl-lookup", look)?;
    receiver
        .recv_timeout(time_left(deadline)?)
        .map_err(|_| io::ErrorKind::TimedOut)?
}

/// Connects to the first address that accepts. Tries the addresses in order, and splits the
/// remaining time among them.
fn connect(addresses: &[SocketAddr], deadline: Instant) -> Result<DeadlineStream, CrlError> {
    let mut failed = CrlError::NoAddress;
    for (n, address) in addresses.iter().enumerate() {
        let left = (addresses.len() - n) as u32;
        match TcpStream::connect_timeout(address, time_left(deadline)? / left) {
            Ok(stream) => return Ok(DeadlineStream { stream, deadline }),
            Err(e) => failed = e.into(),
        }
    }
    Err(failed)
}

/// A connection with a fixed deadline, however slowly the peer sends.
struct DeadlineStream {
    stream: TcpStream,
    deadline: Instant,
}

impl Read for DeadlineStream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.stream
            .set_read_timeout(Some(time_left(self.deadline)?))?;
        self.stream.read(out)
    }
}

impl Write for DeadlineStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream
            .set_write_timeout(Some(time_left(self.deadline)?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// The time until a deadline. Fails if less than a millisecond is left.
fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left < Duration::from_millis(1) {
        Err(io::ErrorKind::TimedOut.into())
    } else {
        Ok(left)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::assert_matches;
    use std::net::TcpListener;

    use super::*;
    use crate::tls::tests::{certificates, data, trusting};

    fn certificate(name: &str) -> CertificateDer<'static> {
        certificates(&format!("{name}.pem")).remove(0)
    }

    fn crl(name: &str) -> Arc<Crl> {
        let der = std::fs::read(data(&format!("chains/{name}.crl"))).unwrap();
        Arc::new(Crl::parse(&der).unwrap())
    }

    #[test]
    fn crl_dates_have_15_minutes_of_grace() {
        let chain = trusting(&["listing"]).chain(&certificates("chains/listed.pem"));
        let chain = chain.unwrap();
        let list = crl("version-1");
        let at = |now| is_listed(&chain, &list, now);
        assert_eq!(at(list.next_update + 14 * 60), Ok(true));
        assert_eq!(at(list.next_update + 16 * 60), Err(CrlError::Expired));
        assert_eq!(at(list.this_update - 14 * 60), Ok(true));
        assert_eq!(at(list.this_update - 16 * 60), Err(CrlError::NotValidYet));
    }

    #[test]
    fn crls_are_fetched_only_for_the_trusted_chain() {
        let trust = trusting(&["authority"]);
        // The second certificate names a CRL, but is not in the chain of the first.
        let shown = [certificate("chains/direct"), certificate("bob")];
        let named = Certificate::parse(&shown[1]).unwrap().extensions;
        assert_eq!(named.crl_urls.len(), 1);
        let lists = CrlCache::default();
        let told = lists.check(&shown, &trust).unwrap_err().to_string();
        assert!(told.ends_with("it has no CRL distribution point"), "{told}");
        assert!(lists.cached.lock().is_empty());
    }

    #[test]
    fn revoked_ca_cannot_choose_its_own_crl() {
        let trust = trusting(&["revoking"]);
        // `root` is the CRL at the distribution point in the CA's certificate.
        let judge = |root: Option<&str>| {
            let lists = CrlCache::default();
            let below = [("stolen", "stolen"), ("before", "before")];
            for (url, file) in below.into_iter().chain(root.map(|file| ("revoking", file))) {
                let list = crl(file);
                let cached = lists.fetch_state(&format!("test:{url}"), Instant::now());
                cached.lock().list = Some(list);
            }
            lists.check(&certificates("chains/by-stolen.pem"), &trust)
        };
        assert_eq!(judge(Some("before")), Ok(()));
        assert_eq!(judge(Some("revoking")), Err(PeerError::Revoked));
        assert_matches!(judge(None), Err(PeerError::RevocationUnknown(_)));
    }

    #[test]
    fn nothing_is_fetched_below_a_revoked_ca() {
        let trust = trusting(&["revoking"]);
        let lists = CrlCache::default();
        let list = crl("revoking");
        lists
            .fetch_state("test:revoking", Instant::now())
            .lock()
            .list = Some(list);
        let told = lists.check(&certificates("chains/by-stolen.pem"), &trust);
        assert_eq!(told, Err(PeerError::Revoked));
        assert_eq!(lists.cached.lock().len(), 1);
    }

    #[test]
    fn timed_out_check_does_not_mark_an_old_crl_fresh() {
        let lists = CrlCache::default();
        let began = Instant::now() - CHAIN_TIMEOUT;
        let asked = Some(began - REFETCH_INTERVAL);
        let cached = lists.fetch_state("test:root", began);
        cached.lock().fetched_at = asked;
        cached.lock().list = Some(crl("none"));
        assert!(lists.get("test:root", began, RecentFailure::Retry).is_err());
        assert_eq!(cached.lock().fetched_at, asked);
    }

    /// Checks a certificate, with `files` as the CRLs at the distribution points `first`, `mirror`
    /// and `below`.
    fn judged(name: &str, files: &[&str]) -> Result<(), PeerError> {
        let trust = trusting(&["listing"]);
        let lists = CrlCache::default();
        for (url, file) in ["first", "mirror", "below"].into_iter().zip(files) {
            let list = crl(file);
            let cached = lists.fetch_state(&format!("test:{url}"), Instant::now());
            cached.lock().list = Some(list);
        }
        lists.check(&certificates(&format!("chains/{name}.pem")), &trust)
    }

    #[test]
    fn version_1_and_scoped_crls_are_accepted() {
        for list in ["version-1", "of-this-place"] {
            assert_eq!(judged("unlisted", &[list]), Ok(()), "{list}");
            assert_eq!(judged("listed", &[list]), Err(PeerError::Revoked));
            assert_eq!(judged("listed", &["none", list]), Err(PeerError::Revoked));
        }
    }

    #[test]
    fn invalid_crl_falls_back_to_a_mirror() {
        for list in [
            "expired",
            "forged",
            "stolen",
            "delta",
            "of-other-place",
            "of-authorities",
            "of-one-reason",
        ] {
            assert!(judged("unlisted", &[list]).is_err(), "{list}");
            assert_eq!(judged("unlisted", &[list, "none"]), Ok(()), "{list}");
        }
    }

    #[test]
    fn ca_needs_crl_sign_key_usage() {
        assert!(judged("by-no-lists", &["none", "none", "no-lists"]).is_err());
    }

    #[test]
    fn truncated_crl_does_not_replace_the_cached_one() {
        let whole = std::fs::read(data("chains/none.crl")).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &whole[..whole.len() / 2]).unwrap();
        let url = format!("file://{}", file.path().display());
        let lists = CrlCache::default();
        let began = Instant::now();
        let cached = crl("none");
        lists.fetch_state(&url, began).lock().list = Some(cached.clone());
        assert!(Arc::ptr_eq(
            &lists.get(&url, began, RecentFailure::Retry).unwrap(),
            &cached
        ));
    }

    #[test]
    fn invalid_crl_falls_back_to_the_previous_one() {
        let trust = trusting(&["listing"]);
        let lists = CrlCache::default();
        let judged = |name: &str, file: &str| {
            let list = crl(file);
            lists.fetch_state("test:first", Instant::now()).lock().list = Some(list);
            lists.check(&certificates(&format!("chains/{name}.pem")), &trust)
        };
        assert_eq!(judged("listed", "none"), Ok(()));
        assert_eq!(judged("listed", "version-1"), Err(PeerError::Revoked));
        for list in ["forged", "expired", "delta"] {
            assert_eq!(judged("unlisted", list), Ok(()), "{list}");
            assert_eq!(judged("listed", list), Err(PeerError::Revoked));
        }
    }

    #[test]
    fn replayed_old_crl_does_not_undo_a_revocation() {
        let old = crl("before");
        let new = crl("revoking");
        // The CRLs arrive in this order. Only `revoking` lists the certificate.
        let told = |order: &[&Arc<Crl>], revoking: &Crl| {
            let lists = CrlCache::default();
            lists.fetch_state("test:root", Instant::now());
            let ask = |list: &Arc<Crl>| {
                lists.consult_crls("test:root", list.clone(), |list| {
                    Ok(std::ptr::eq(list, revoking))
                })
            };
            Vec::from_iter(order.iter().map(|list| ask(list).unwrap()))
        };
        assert_eq!(
            told(&[&old, &new, &old, &old], &new),
            [false, true, true, true]
        );
        // A newer CRL may lift a certificate hold, and an older one may still revoke.
        assert_eq!(told(&[&old, &new, &old], &old), [true, false, true]);
    }

    /// Fetches `/a/b` from a host that redirects to each of `urls` in turn, and then sends a CRL.
    /// Returns the requested paths.
    fn redirected(urls: &[&str]) -> Result<Vec<String>, CrlError> {
        let host = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = host.local_addr().unwrap().to_string();
        let moved = urls.iter().map(|url| {
            let url = url.replace("HOST", &address);
            format!("HTTP/1.1 302 Found\r\nlocation: {url}\r\n\r\n").into_bytes()
        });
        let list = std::fs::read(data("chains/none.crl")).unwrap();
        let answers = Vec::from_iter(moved.chain([[b"HTTP/1.1 200 OK\r\n\r\n", &*list].concat()]));
        let asked = std::thread::spawn(move || {
            let mut paths = Vec::new();
            for (stream, answer) in answers.iter().map(|answer| (host.accept(), answer)) {
                let (mut stream, _) = stream.unwrap();
                let lines = io::BufRead::lines(io::BufReader::new(&stream)).map(Result::unwrap);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                let Some(first) = head.first() else { break };
                paths.push(first.split(' ').nth(1).unwrap().to_owned());
                stream.write_all(answer).unwrap();
            }
            paths
        });
        let deadline = Instant::now() + Duration::from_hours(1);
        if let Err(why) = Downloads::default().fetch(&format!("http://{address}/a/b"), deadline) {
            // Stops the host's thread.
            drop(TcpStream::connect(&address));
            return Err(why);
        }
        Ok(asked.join().unwrap())
    }

    #[test]
    fn redirects_are_followed() {
        let asked = redirected(&["c?d=/", "e", "/f", "http://HOST/g", "//HOST/h"]);
        assert_eq!(
            asked.unwrap(),
            ["/a/b", "/a/c?d=/", "/a/e", "/f", "/g", "/h"]
        );
    }

    #[test]
    fn redirects_to_files_and_redirect_loops_are_rejected() {
        let file = format!("file://{}", data("chains/none.crl").display());
        assert!(redirected(&[&file]).is_err());
        assert!(redirected(&["/a b"]).is_err());
        assert!(redirected(&["/a"; 100]).is_err());
    }

    #[test]
    fn java_style_file_url_is_accepted() {
        let url = format!("file:{}", data("chains/none.crl").display());
        assert_eq!(Downloads::default().fetch(&url, Instant::now()).err(), None);
    }

    #[test]
    fn reopened_cache_shares_an_unchanged_crl_but_must_fetch_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let url = format!("file:{}", file.path().display());
        let get = |cache: &CrlCache| cache.get(&url, Instant::now(), RecentFailure::Retry);
        std::fs::copy(data("chains/none.crl"), &file).unwrap();
        let running = CrlCache::default();
        let first = get(&running).unwrap();
        assert!(Arc::ptr_eq(&first, &get(&running.reopen()).unwrap()));
        std::fs::copy(data("chains/revoking.crl"), &file).unwrap();
        assert!(!Arc::ptr_eq(&first, &get(&running.reopen()).unwrap()));
        drop(file);
        assert!(get(&running).is_ok() && get(&running.reopen()).is_err());
    }

    #[test]
    fn only_self_checks_skip_an_unchanged_file() {
        let path = data("chains/none.crl");
        // In a new clone the file has no tag yet, and its change time cannot be set back.
        while file_tag(&path.metadata().unwrap(), WallTime::now()).is_none() {
            std::thread::sleep(TIMESTAMP_STEP);
        }

        let url = format!("file:{}", path.display());
        let fetch = |cache: &CrlCache| cache.downloads.fetch(&url, Instant::now()).unwrap();
        let running = CrlCache::default();
        let first = fetch(&running);

        // A read would find another hash, and parse the file again.
        let forget_hash = |download: &mut Download| download.hash = digest(&SHA256, b"");
        running
            .downloads
            .last
            .lock()
            .values_mut()
            .for_each(forget_hash);
        assert!(Arc::ptr_eq(&first, &fetch(&running.reopen())));
        assert!(!Arc::ptr_eq(&first, &fetch(&running)));
    }

    #[test]
    fn change_that_keeps_size_and_modification_time_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let about = || file.as_file().metadata().unwrap();
        let before = WallTime::now();
        std::fs::write(path, "old").unwrap();
        assert_eq!(file_tag(&about(), before), None);

        let later = WallTime::now() + 2 * TIMESTAMP_STEP;
        let old = about();
        let tag = file_tag(&old, later);
        let read = || read_file(path, tag.as_deref(), later).unwrap();
        assert!(matches!(read(), Response::Unchanged));

        // `later` is only pretended, so the file system's clock may not have moved yet.
        while (about().ctime(), about().ctime_nsec()) == (old.ctime(), old.ctime_nsec()) {
            std::fs::write(path, "new").unwrap();
        }
        file.as_file()
            .set_modified(old.modified().unwrap())
            .unwrap();
        assert!(matches!(read(), Response::Body { bytes, .. } if bytes == b"new"));
    }

    #[test]
    fn crl_may_be_in_pem() {
        use base64::prelude::{BASE64_STANDARD, Engine};
        let encoded = BASE64_STANDARD.encode(std::fs::read(data("chains/none.crl")).unwrap());
        let file = tempfile::NamedTempFile::new().unwrap();
        let url = format!("file:{}", file.path().display());
        for (label, error) in [
            ("X509 CRL", None),
            ("CERTIFICATE", Some(CrlError::Malformed)),
        ] {
            let text = format!("-----BEGIN {label}-----\n{encoded}\n-----END {label}-----\n");
            std::fs::write(&file, text).unwrap();
            assert_eq!(
                Downloads::default().fetch(&url, Instant::now()).err(),
                error
            );
        }
    }

    #[test]
    fn fetch_is_attempted_after_an_earlier_timeout() {
        let host = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", host.local_addr().unwrap());
        let began = Instant::now() - FETCH_TIMEOUT;
        assert!(
            CrlCache::default()
                .get(&url, began, RecentFailure::Retry)
                .is_err()
        );
        host.set_nonblocking(true).unwrap();
        assert!(host.accept().is_ok());
    }

    #[test]
    fn failed_host_is_retried_only_without_a_working_mirror() {
        let is_asked_again = |urls: &[&str]| {
            let lists = CrlCache::default();
            let began = Instant::now();
            let asked = Some(Instant::now() - REFETCH_INTERVAL / 2);
            let failed = lists.fetch_state("test:failed", began);
            failed.lock().fetched_at = asked;
            lists.fetch_state("test:mirror", began).lock().list = Some(crl("none"));
            let judged = lists.check_certificate(urls, began, |_| Ok(false));
            assert_eq!(judged.is_ok(), urls.contains(&"test:mirror"));
            failed.lock().fetched_at != asked
        };
        assert!(!is_asked_again(&["test:failed", "test:mirror"]));
        assert!(is_asked_again(&["test:failed"]));
    }

    #[test]
    fn error_names_each_distribution_point_with_its_reason() {
        let urls = ["ldap://a", "file:///dev/null"];
        let checked = CrlCache::default().check_certificate(&urls, Instant::now(), |_| Ok(false));
        assert_eq!(
            checked.unwrap_err().to_string(),
            "the certificate's revocation status is not known: ldap://a: only http and file URLs \
             are supported; file:///dev/null: not a regular file"
        );
    }

    #[test]
    fn a_device_is_not_read() {
        let told = Downloads::default().fetch("file:///dev/null", Instant::now());
        assert_eq!(told.unwrap_err(), CrlError::NotAFile);
    }

    #[test]
    fn crl_cache_is_a_bounded_lru() {
        let lists = CrlCache::default();
        for n in 0..LISTS_MAX * 2 {
            lists.fetch_state(&n.to_string(), Instant::now());
            lists.fetch_state("often", Instant::now());
        }
        let cached = lists.cached.lock();
        assert_eq!(cached.len(), LISTS_MAX);
        assert!(cached.contains_key("often"));
    }

    #[test]
    fn every_address_is_tried_until_the_time_is_up() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        let closed = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let deadline = Instant::now() + FETCH_TIMEOUT;
        assert!(connect(&[closed, open], deadline).is_ok());
        assert!(connect(&[closed], deadline).is_err());
        // The peer accepts the connection, but sends nothing.
        let mut silent = connect(&[open], Instant::now() + Duration::from_millis(50)).unwrap();
        let error = silent.read(&mut [0]).unwrap_err();
        assert_matches!(
            error.kind(),
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut,
            "{error}"
        );
    }
}
