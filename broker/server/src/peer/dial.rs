//! Outgoing connections to other brokers.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use millrace_cluster::sessions::{PeerEvent, SessionsEvent};
use millrace_cluster::trust::CertifiedName;
use millrace_types::BrokerId;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use super::control::Io;
use super::link::prepare;
use super::names::CachedAddresses;
use super::opened::OpenedConnection;
use super::peer_acceptor::PeerAcceptor;
use super::stream::PeerStream;
use super::tls::advice::{CLOSED, OTHER_BROKER, advice};

/// The time limit for connecting and for the TLS handshake together. The sessions actor, which requests the connections,
/// gives up on an attempt after the same time.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to a broker, and hands the connection to its thread. The sessions actor learns the result.
///
/// `channel` says which of the parallel connections to that broker this is, and `attempt` numbers the tries.
pub(super) async fn dial(io: Rc<Io>, broker: BrokerId, channel: u8, attempt: u64) {
    let address = io.address_of(broker);
    let connected = match &address {
        Some(address) => {
            let secured = async { secure(&io, broker, reach(io.names.look_up(address)).await?).await };
            timeout(TIMEOUT, secured).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        }
        None => Err(io::Error::new(io::ErrorKind::NotFound, "its address is not known")),
    };
    let of_tls = connected.as_ref().err().filter(|error| error.kind() == io::ErrorKind::InvalidData);
    io.common.directory.observed().set_tls_failure(broker, of_tls.map(ToString::to_string));
    match connected
        .and_then(|stream| if io.common.is_mute() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(stream) })
    {
        Ok(stream) => {
            let id = io.new_link(broker, channel);
            let event =
                SessionsEvent::Peer { broker, event: PeerEvent::Connected { channel, attempt, connection: id } };
            io.hand_over(OpenedConnection { id, broker, stream, event, permit: None });
        }
        Err(error) => {
            tracing::debug!(%broker, shard = channel, %error, "cannot connect to a peer");
            let refused = error.kind() == io::ErrorKind::ConnectionRefused;
            let event = PeerEvent::DialFailed { channel, attempt, refused };
            io.common.arrivals.push(SessionsEvent::Peer { broker, event });
        }
    }
}

/// Runs the TLS handshake if `peer.tls` asks for one, and checks that the other end is `broker`.
async fn secure(io: &Io, broker: BrokerId, stream: TcpStream) -> io::Result<PeerStream> {
    let PeerAcceptor { tls, handshakes, .. } = &io.peer_acceptor;
    if !tls.mode().sends_secured() {
        return Ok(PeerStream::Plain(stream));
    }
    let why = match handshakes.run(PeerStream::dialed(tls.clone(), stream)).await {
        Ok(stream) if stream.may_be(broker, &io.cluster_id) => return Ok(stream),
        // The members learn of an admission before the new broker does, so this needs no warning.
        Ok(stream) if stream.name() == Some(&CertifiedName::Newcomer) => {
            return Err(io::Error::other("it has not finished joining"));
        }
        Ok(_) => OTHER_BROKER,
        Err(error) => advice(&error).unwrap_or(CLOSED),
    };
    tracing::warn!(%broker, why, "cannot connect to another broker with TLS");
    // A proxy in front of a stopped broker closes connections too.
    Err(io::Error::new(if why == CLOSED { io::ErrorKind::Other } else { io::ErrorKind::InvalidData }, why))
}

/// Connects to the cached addresses of a host name, and starts over if a DNS lookup returns different addresses.
async fn reach(mut name: watch::Receiver<CachedAddresses>) -> io::Result<TcpStream> {
    loop {
        let CachedAddresses { addresses, failure } = name.borrow_and_update().clone();
        if let Some(failure) = failure.filter(|_| addresses.is_empty()) {
            return Err(io::Error::new(io::ErrorKind::NotFound, failure));
        }
        tokio::select! {
            connected = connect(&addresses), if !addresses.is_empty() => return connected,
            changed = name.changed() => changed.map_err(io::Error::other)?,
        }
    }
}

/// Tries the addresses in turn, splitting the connect timeout evenly among them since some may never respond. Returns
/// "connection refused" only if all addresses refuse, which shows that the peer's process is gone.
async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let share = TIMEOUT / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
    let mut failure: Option<io::Error> = None;
    for candidate in addresses {
        let connected = timeout(share, TcpStream::connect(candidate)).await;
        let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        match connected.and_then(|stream| prepare(&stream).map(|()| stream)) {
            Ok(stream) if is_itself(&stream) => failure = Some(io::ErrorKind::ConnectionRefused.into()),
            Ok(stream) => return Ok(stream),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                failure = Some(failure.unwrap_or(error));
            }
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the host has no address")))
}

/// Whether the kernel has connected the socket to itself, which can happen when the target is an unused local port in
/// the ephemeral range.
pub(super) fn is_itself(stream: &TcpStream) -> bool {
    matches!((stream.local_addr(), stream.peer_addr()), (Ok(local), Ok(remote)) if local == remote)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::net::TcpListener;
    use tokio::sync::oneshot;
    use tokio::task::{LocalSet, yield_now};

    use super::super::names::DnsCache;
    use super::*;

    type Asked = Rc<RefCell<Vec<oneshot::Sender<io::Result<Vec<SocketAddr>>>>>>;

    /// Returns a cache of host names whose DNS lookups are answered by the test.
    fn names() -> (DnsCache, Asked) {
        let asked = Asked::default();
        let questions = Rc::clone(&asked);
        let names = DnsCache::new(move |_| {
            let (question, answer) = oneshot::channel();
            questions.borrow_mut().push(question);
            Box::pin(async move { answer.await.unwrap_or_else(|_| Err(io::ErrorKind::Interrupted.into())) })
        });
        (names, asked)
    }

    async fn answer(asked: &Asked, found: io::Result<Vec<SocketAddr>>) {
        let question = asked.borrow_mut().pop().expect("a look-up is under way");
        question.send(found).expect("the look-up is still awaited, however long it took");
        yield_now().await;
    }

    fn run(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        LocalSet::new().block_on(&runtime, test);
    }

    #[test]
    fn a_look_up_that_outlasts_its_dial_serves_the_next() {
        run(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let here = listener.local_addr().expect("bound");
            let (names, asked) = names();
            let two = "two:9192".parse().expect("an address");
            for _ in 0..3 {
                let given_up = timeout(Duration::ZERO, reach(names.look_up(&two))).await;
                assert!(given_up.is_err(), "nothing is known yet");
            }
            assert_eq!(asked.borrow().len(), 1, "one look-up at a time");
            answer(&asked, Ok(vec![here])).await;
            let dialed = reach(names.look_up(&two)).await.expect("connected while the name is looked up again");
            assert_eq!(dialed.peer_addr().expect("connected"), here);
            answer(&asked, Err(io::ErrorKind::TimedOut.into())).await;
            reach(names.look_up(&two)).await.expect("a failure keeps the previous addresses");
        });
    }

    #[test]
    fn a_dial_follows_a_name_that_changes_and_ends_with_one_that_is_unknown() {
        run(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let here = listener.local_addr().expect("bound");
            let (names, asked) = names();
            let two = "two:9192".parse().expect("an address");
            let dial = tokio::task::spawn_local(reach(names.look_up(&two)));
            answer(&asked, Err(io::ErrorKind::NotFound.into())).await;
            dial.await.expect("no panic").expect_err("the name is not known");
            let dial = tokio::task::spawn_local(reach(names.look_up(&two)));
            yield_now().await;
            assert!(!dial.is_finished(), "an old failure says nothing of this look-up");
            answer(&asked, Ok(vec![here])).await;
            dial.await.expect("no panic").expect("connected");
        });
    }
}
