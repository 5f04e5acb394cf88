//! A connection of the HTTP interface, and the choice of the connection that must make room for a new one.

use std::cell::{Cell, OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::web::Bytes;
use millrace_pools::{Charge, Owner, Pool};
use millrace_server::config::ADMIN_LISTENER_NAME;
use millrace_server::tls::Failure;
use millrace_types::Principal;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep};

use super::heads::RequestCounter;
use super::{HEAD_TIMEOUT, IDLE_TIMEOUT};

/// The most requests that a client may send ahead of their turn. The HTTP library parses all that fit into its read
/// buffer. Without this bound, their headers would take more than 10 MB for each connection.
const PIPELINED_MAX: usize = 32;

/// The longest time from an answer until the next head is whole. Each byte of a head restarts the library's timer for
/// idle connections, so without this limit a head that arrives byte by byte would hold its connection for good.
const NEXT_HEAD_TIMEOUT: Duration = IDLE_TIMEOUT.saturating_add(HEAD_TIMEOUT);

/// The facts about a connection that its requests need.
#[derive(Debug)]
pub struct Connection {
    /// The client's address.
    pub(crate) ip: IpAddr,
    /// The user that the client's certificate names, or the reason why it names none. Empty without a certificate.
    pub(crate) certified: OnceCell<Result<Principal, String>>,
    /// Whether a request on this connection has had a valid login.
    pub(crate) is_known: Cell<bool>,
    /// Whether the connection has passed `connection_creation_rate`.
    pub(crate) is_counted: Cell<bool>,
    /// `None` on a port without a broker, and after an eviction.
    place: RefCell<Option<Charge>>,
    /// Whether the server stops. A response without an end of its own must end then.
    pub(crate) is_closing: Cell<bool>,
    /// Notified when the client closes its side. The HTTP library lets a handler go on then.
    pub hung_up: Notify,
    /// Notified when the handling of a request begins.
    pub(super) request_begun: Notify,
    /// An upper bound of the number of requests that have arrived, and whose handling has not begun.
    pipelined: Cell<usize>,
    /// The number of [`RunningRequest`]s.
    running: Cell<usize>,
}

/// A request, from the start of its handling to the end of its answer's body.
pub(super) struct RunningRequest(Rc<Connection>);

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.running.update(|count| count - 1);
    }
}

/// The body of an answer, which keeps its request running.
pub(super) struct AnswerBody {
    pub(super) body: BoxBody,
    pub(super) _request: Option<RunningRequest>,
}

impl MessageBody for AnswerBody {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Pin::new(&mut self.body).poll_next(cx)
    }
}

/// The clients whose connections count together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    User(Owner),
    Network(IpAddr),
}

impl Connection {
    pub(crate) fn new(ip: IpAddr) -> Self {
        Self {
            ip: ip.to_canonical(),
            certified: OnceCell::new(),
            is_known: Cell::new(false),
            is_counted: Cell::new(false),
            place: RefCell::new(None),
            is_closing: Cell::new(false),
            hung_up: Notify::new(),
            request_begun: Notify::new(),
            pipelined: Cell::new(0),
            running: Cell::new(0),
        }
    }

    /// Charges the connection to its address.
    pub fn charge(&self, pool: &Pool) {
        self.place.replace(Some(pool.account(&Owner::Address(self.ip.to_string().into())).charge(1)));
    }

    /// Charges the connection to the sender of its latest request.
    pub(crate) fn move_to(&self, owner: &Owner) {
        if let Some(place) = self.place.borrow_mut().as_mut() {
            place.move_to(owner);
        }
    }

    /// Frees the connection's place, and counts that as a refusal.
    pub(super) fn evict(&self) {
        if let Some(place) = self.place.take() {
            place.account().refuse();
        }
    }

    fn party(&self) -> Party {
        match self.place.borrow().as_ref().map(|place| place.account().owner()) {
            None | Some(Owner::Address(_)) => Party::Network(self.network()),
            Some(user) => Party::User(user.clone()),
        }
    }

    /// Notes that the handling of a request begins.
    pub(super) fn begin_request(self: &Rc<Self>) -> RunningRequest {
        self.request_begun.notify_one();
        self.pipelined.update(|count| count.saturating_sub(1));
        self.running.update(|count| count + 1);
        RunningRequest(Rc::clone(self))
    }

    /// Returns the address by which connections are counted. One IPv6 client usually has a whole /64 network.
    fn network(&self) -> IpAddr {
        match self.ip {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
            v4 @ IpAddr::V4(_) => v4,
        }
    }
}

/// Logs `error` if it is one of TLS, such as a refused certificate or a fatal alert. Returns its cause in words.
pub(super) fn report(error: &io::Error, connection: &Connection) -> Option<String> {
    let Failure { reason, detail } = error.get_ref()?.downcast_ref::<rustls::Error>()?.clone().into();
    tracing::warn!(client = %connection.ip, listener = ADMIN_LISTENER_NAME, reason, detail, "a TLS connection has failed");
    Some(detail)
}

/// Chooses the connection to close when there are too many. `open` has them with their numbers, oldest first.
///
/// The choice is the oldest connection of the user or address that has the most, so a flood displaces its own ones.
/// Connections that have logged in are spared while unauthenticated clients hold more than a quarter of all.
pub(super) fn to_evict(open: &[(u64, &Connection)]) -> Option<u64> {
    let is_unauthenticated_client = |connection: &Connection| !connection.is_known.get();
    let spares_known =
        4 * open.iter().filter(|(_, connection)| is_unauthenticated_client(connection)).count() > open.len();
    let mut parties: BTreeMap<Party, (usize, Reverse<u64>)> = BTreeMap::new();
    for (number, connection) in
        open.iter().filter(|(_, connection)| !spares_known || is_unauthenticated_client(connection))
    {
        parties.entry(connection.party()).or_insert((0, Reverse(*number))).0 += 1;
    }
    parties.into_values().max().map(|(_, Reverse(oldest))| oldest)
}

/// A byte stream, with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// A stream with its [`Connection`], which the HTTP library passes on to each request.
pub(super) struct ConnectionStream {
    stream: Box<dyn Stream>,
    pub(super) connection: Rc<Connection>,
    /// `None` if requests are not counted.
    heads: Option<RequestCounter>,
    /// Runs from the last bytes that were sent.
    head_timer: Pin<Box<Sleep>>,
}

impl ConnectionStream {
    /// If `is_bounded` is set, reading fails when the client sends too many requests ahead.
    pub(super) fn new(stream: Box<dyn Stream>, connection: Rc<Connection>, is_bounded: bool) -> Self {
        let head_timer = Box::pin(sleep(NEXT_HEAD_TIMEOUT));
        Self { stream, connection, heads: is_bounded.then(RequestCounter::new), head_timer }
    }

    fn count_requests(&mut self, received: &[u8]) -> io::Result<()> {
        let heads = self.heads.as_mut().map_or(0, |heads| heads.count(received));
        self.connection.pipelined.update(|count| count + heads);
        if self.connection.pipelined.get() > PIPELINED_MAX {
            return Err(io::Error::other("too many pipelined requests"));
        }
        Ok(())
    }
}

impl AsyncRead for ConnectionStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.connection.running.get() == 0 && self.head_timer.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))
            .inspect_err(|error| _ = report(error, &self.connection))?;
        if buffer.filled().len() == before && buffer.remaining() > 0 {
            self.connection.hung_up.notify_one();
        }
        Poll::Ready(self.count_requests(buffer.filled().get(before..).unwrap_or_default()))
    }
}

impl AsyncWrite for ConnectionStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.head_timer.set(sleep(NEXT_HEAD_TIMEOUT));
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the position of the evicted connection. An address with a `+` has logged in.
    fn evicted(addresses: &str) -> Option<u64> {
        let connection = |address: &str| {
            let connection = Connection::new(address.trim_matches('+').parse().unwrap());
            connection.is_known.set(address.starts_with('+'));
            connection
        };
        let connections: Vec<_> = addresses.split(' ').map(connection).collect();
        to_evict(&(0..).zip(&connections).collect::<Vec<_>>())
    }

    #[actix_web::test]
    async fn requests_are_counted_across_reads_until_they_are_handled() {
        let connection = Rc::new(Connection::new([127, 0, 0, 1].into()));
        let mut wire = ConnectionStream::new(Box::new(tokio::io::empty()), Rc::clone(&connection), true);
        let with_proxy = "PUT /H HHTTP/1.1\r\nVia: HTTP/1.1 proxy\r\nContent-Length: 4\r\n\r\n{\n\n}";
        let mut requests = [with_proxy, "GET / HTTP/1.0\n\n"].into_iter().cycle();
        let mut send = || requests.next().unwrap().as_bytes().chunks(3).all(|bytes| wire.count_requests(bytes).is_ok());
        assert!((0..PIPELINED_MAX).all(|_| send()));
        drop(connection.begin_request());
        assert_eq!([send(), send()], [true, false]);
    }

    #[test]
    fn a_flood_displaces_its_own_oldest_connection() {
        assert_eq!(evicted("10.0.0.1 10.0.0.9 ::ffff:10.0.0.9 10.0.0.2"), Some(1));
        assert_eq!(evicted("10.0.0.1 fd00::1 fd00::2"), Some(1), "one /64 network");
        assert_eq!(evicted("10.0.0.1 10.0.0.2 10.0.0.3"), Some(0));
        assert_eq!(evicted("+10.0.0.1 +10.0.0.1 +10.0.0.1 10.0.0.2 10.0.0.3"), Some(3), "users are spared");
        assert_eq!(evicted("+10.0.0.1 +10.0.0.1 +10.0.0.1 10.0.0.2"), Some(0), "but they cannot take every place");
    }
}
