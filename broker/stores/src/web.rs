//! HTTP requests to a store, on connections that are kept alive.

use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use millrace_client::Tls;
use millrace_tier::StoreError;
use parking_lot::Mutex;
use ureq::config::Config;
use ureq::http::header::CONTENT_LENGTH;
use ureq::http::{Method, Request, Response, Uri};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;
use ureq::{Agent, AsSendBody, Error, SendBody};

use crate::buffers::BufferPool;
use crate::http_client::{self, Protection};
use crate::options::{Environment, OpenError, StoreOptions};
use crate::policy::RateLimiter;
use crate::progress;
use crate::proxy::Proxies;
use crate::socket::{Dialer, IS_TRUNCATED};
use crate::store::{MAX_GET, refused, timed_out, too_large, unavailable};

/// Bodies from this size on get their memory from [`BufferPool`].
const MIN_POOLED_BYTES: usize = 32 << 10;
/// The most idle connections: one for each call that a broker makes at once.
const IDLE_CONNECTIONS: usize = 96;
/// How long an idle connection or a resolved address is used again. Servers close idle connections from 5 s on.
const REUSE_PERIOD: Duration = Duration::from_secs(4);
/// The most bytes that are read from the body of an error.
const MAX_ERROR: u64 = 64 << 10;

/// The HTTP client of one store.
#[derive(Debug)]
pub(crate) struct StoreHttpClient {
    pub(crate) timeout: Duration,
    proxies: Arc<Proxies>,
    upload: Arc<RateLimiter>,
    download: RateLimiter,
    plain: Agent,
    /// The system's CAs are loaded at the first use, since a machine that needs none may have none.
    secure: OnceLock<Agent>,
    /// Only requests and large bodies hold the spare buffers, so these are freed when the cache of reads empties.
    spare: Mutex<Weak<BufferPool>>,
}

impl StoreHttpClient {
    /// A client whose requests without TLS have the protection `plain`.
    pub(crate) fn new(
        options: &StoreOptions,
        plain: Protection,
        environment: Environment<'_>,
    ) -> Result<Self, OpenError> {
        let proxies = Arc::new(Proxies::new(options.proxy.as_ref().map(|url| url.expose().as_str()), environment)?);
        let timeout = options.timeout;
        let upload = RateLimiter::new(options.upload_rate);
        let download = RateLimiter::new(options.download_rate);
        let secure = match &options.truststore {
            Some(path) => OnceLock::from(secure_agent(&Tls::new().ca_file(path), &proxies, timeout)?),
            None => OnceLock::new(),
        };
        let plain = agent(plain, &proxies, timeout);
        Ok(Self { timeout, proxies, upload: upload.into(), download, plain, secure, spare: Mutex::default() })
    }

    /// A failure is not kept, so CAs that are installed later need no restart.
    fn secure(&self) -> Result<&Agent, StoreError> {
        if let Some(agent) = self.secure.get() {
            return Ok(agent);
        }
        let agent =
            secure_agent(&Tls::new(), &self.proxies, self.timeout).map_err(|error| refused(error.to_string()))?;
        Ok(self.secure.get_or_init(|| agent))
    }

    fn spare(&self) -> Arc<BufferPool> {
        let mut shared = self.spare.lock();
        let spare = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&spare);
        spare
    }

    /// The first IPv4 address of the host in `url`.
    pub(crate) fn ipv4_of(&self, url: &str) -> Option<IpAddr> {
        progress::expect(self.timeout);
        let timeout = NextTimeout { after: self.timeout.into(), ..NextTimeout::default() };
        let found = DefaultResolver::default().resolve(&url.parse::<Uri>().ok()?, self.plain.config(), timeout).ok()?;
        found.iter().map(SocketAddr::ip).find(IpAddr::is_ipv4)
    }

    /// Sends `request`, and returns the whole response of any status.
    pub(crate) fn send(&self, request: Request<Vec<Bytes>>) -> Result<Response<Bytes>, StoreError> {
        let (mut head, parts) = request.into_parts();
        let agent = if head.uri.scheme_str() == Some("https") { self.secure()? } else { &self.plain };
        let spare = self.spare();
        let has_proxy = self.proxies.of(&head.uri).is_some();
        progress::expect(self.timeout);
        let response = if matches!(head.method, Method::PUT | Method::POST) {
            head.headers.insert(CONTENT_LENGTH, parts.iter().map(Bytes::len).sum::<usize>().into());
            let body = SendBody::from_owned_reader(RateLimitedBody(Parts(parts.into()), Arc::clone(&self.upload)));
            run(agent, Request::from_parts(head, body), &self.download, &spare)
        } else {
            head.headers.remove(CONTENT_LENGTH);
            run(agent, Request::from_parts(head, ()), &self.download, &spare)
        };
        let peer = if has_proxy { "the store or its proxy" } else { "the store" };
        response.map_err(|error| match error {
            Error::BodyExceedsLimit(_) => too_large(),
            Error::Timeout(_) => timed_out(),
            // This error repeats the address, whose query may hold a token.
            Error::BadUri(_) => refused("the address of the request is invalid"),
            Error::Io(error) if error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) => {
                refused(format!("TLS with the store failed: {error}"))
            }
            Error::ConnectProxyFailed(status) => {
                unavailable(format!("the proxy refuses the way to the store: {status}"))
            }
            Error::Io(error) => unavailable(format!("{peer} is unreachable: {error}")),
            error => unavailable(format!("{peer} is unreachable: {error}")),
        })
    }
}

/// The status and the error code of a response. Its other text is left out, since it may repeat keys and tokens.
pub(crate) fn summary(status: u16, code: &str) -> String {
    let is_word = (1..=64).contains(&code.len())
        && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._".contains(&byte));
    if is_word { format!("status {status}, {code}") } else { format!("status {status}") }
}

fn secure_agent(tls: &Tls, proxies: &Arc<Proxies>, timeout: Duration) -> Result<Agent, OpenError> {
    let config = tls.rustls_config().map_err(|error| OpenError::Trust(Box::new(error)))?;
    Ok(agent(Protection::Tls(config), proxies, timeout))
}

fn agent(protection: Protection, proxies: &Arc<Proxies>, timeout: Duration) -> Agent {
    let config = http_client::settings()
        .max_idle_connections(IDLE_CONNECTIONS)
        .max_idle_connections_per_host(IDLE_CONNECTIONS)
        .max_idle_age(REUSE_PERIOD)
        .input_buffer_size(64 << 10)
        .output_buffer_size(64 << 10)
        .timeout_resolve(Some(timeout));
    let addresses = Addresses(Mutex::default(), Arc::clone(proxies));
    Agent::with_parts(config.build(), Dialer { protection, proxies: Arc::clone(proxies), timeout }, addresses)
}

fn run(
    agent: &Agent,
    request: Request<impl AsSendBody>,
    pace: &RateLimiter,
    spare: &Arc<BufferPool>,
) -> Result<Response<Bytes>, Error> {
    IS_TRUNCATED.set(false);
    let (head, body) = agent.run(request)?.into_parts();
    if IS_TRUNCATED.get() && head.status.is_success() {
        return Err(Error::Io(io::Error::other("the connection ended before the whole request was sent")));
    }
    let (expected, most) =
        if head.status.is_success() { (body.content_length().unwrap_or(0), MAX_GET) } else { (0, MAX_ERROR) };
    if expected > MAX_GET {
        return Err(Error::BodyExceedsLimit(MAX_GET));
    }
    let expected = usize::try_from(expected).unwrap_or(0);
    if expected >= MIN_POOLED_BYTES
        && let Some(mut buffer) = spare.take(expected)
    {
        RateLimitedBody(body.into_reader(), pace).read_exact(buffer.as_mut())?;
        return Ok(Response::from_parts(head, Bytes::from_owner(buffer)));
    }
    let mut bytes = Vec::with_capacity(expected);
    if RateLimitedBody(body.into_reader(), pace).take(most + 1).read_to_end(&mut bytes)? as u64 > MAX_GET {
        return Err(Error::BodyExceedsLimit(MAX_GET));
    }
    // The cache of remote reads counts lengths, so a buffer that has grown must not keep its spare room.
    Ok(Response::from_parts(head, bytes.into_boxed_slice().into()))
}

/// A body that keeps to a rate.
struct RateLimitedBody<R, P>(R, P);

impl<R: Read, P: Borrow<RateLimiter>> Read for RateLimitedBody<R, P> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // Discarded bytes use no bandwidth, and must not delay the refusal or other calls.
        if IS_TRUNCATED.get() {
            return self.0.read(into);
        }
        self.0.read(into).inspect(|amount| self.1.borrow().pass(*amount))
    }
}

/// The body of a request, which is sent without joining its parts.
struct Parts(VecDeque<Bytes>);

impl Read for Parts {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while let Some(part) = self.0.front_mut().filter(|_| filled < into.len()) {
            filled += part.reader().read(&mut into[filled..])?;
            if part.is_empty() {
                self.0.pop_front();
            }
        }
        Ok(filled)
    }
}

/// Recently resolved hosts. Without them ureq starts a thread and asks the name server for each request.
#[derive(Debug)]
struct Addresses(Mutex<BTreeMap<String, (Instant, ResolvedSocketAddrs)>>, Arc<Proxies>);

impl Resolver for Addresses {
    fn resolve(&self, uri: &Uri, config: &Config, timeout: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        let uri = self.1.of(uri).map_or(uri, |proxy| &proxy.uri);
        let host = uri.authority().map_or("", |authority| authority.as_str());
        if let Some((_, addresses)) = self.0.lock().get(host).filter(|(since, _)| since.elapsed() < REUSE_PERIOD) {
            return Ok(addresses.clone());
        }
        let addresses = DefaultResolver::default().resolve(uri, config, timeout)?;
        let mut known = self.0.lock();
        known.retain(|_, (since, _)| since.elapsed() < REUSE_PERIOD);
        known.insert(host.to_owned(), (Instant::now(), addresses.clone()));
        Ok(addresses)
    }
}
