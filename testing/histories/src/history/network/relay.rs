//! A TCP relay between every two brokers, with separate faults for each direction.
//!
//! A relay forwards byte streams, not packets. While a direction is cut, the relay holds back the data and any end of
//! stream. It delivers both when the cut heals, as TCP does after a network partition. Packet loss is modelled by
//! delaying a chunk of the stream for one TCP retransmission timeout.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millrace_driver::error::BenchError;
use millrace_support::SeededRng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::addresses::Addresses;
use super::routes::{Node, Routes};

/// Maximum size of a chunk, and maximum number of chunks in flight.
const CHUNK_BYTES: usize = 16 << 10;
const CHUNKS: usize = 256;
/// Minimum time before TCP retransmits a packet.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// Bytes read from a connection, with the time at which the relay should deliver them.
type Chunk = (Instant, Vec<u8>);

/// The relays of a run. Dropping the value stops them.
#[derive(Debug)]
pub(crate) struct Relays(Vec<JoinHandle<()>>);

impl Drop for Relays {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

impl Relays {
    /// Starts one relay for each ordered pair of the brokers 1 to `brokers`.
    ///
    /// # Errors
    /// A relay cannot listen on its address.
    pub(crate) async fn make(
        addresses: &Addresses,
        brokers: Node,
        routes: &Arc<Routes>,
        seed: u64,
    ) -> Result<Self, BenchError> {
        let mut relays = Self(Vec::new());
        for from in 1..=brokers {
            for to in (1..=brokers).filter(|to| *to != from) {
                let address = addresses.relay(from, to);
                let listener = TcpListener::bind(&address).await;
                let listener = listener.map_err(|source| BenchError::Io { address, operation: "listen on", source })?;
                let rng = SeededRng::xorshift(seed, u64::from(from) << 8 | u64::from(to));
                let rng = Arc::new(Mutex::new(rng));
                let direction = Direction { from, to, routes: Arc::clone(routes), rng };
                relays.0.push(tokio::spawn(accept(listener, addresses.peer(to), direction)));
            }
        }
        Ok(relays)
    }
}

/// One direction of a relay.
#[derive(Debug, Clone)]
struct Direction {
    from: Node,
    to: Node,
    routes: Arc<Routes>,
    rng: Arc<Mutex<SeededRng>>,
}

impl Direction {
    fn back(&self) -> Self {
        Self { from: self.to, to: self.from, ..self.clone() }
    }

    /// Returns when to deliver a chunk that is read now, given the route's delay and loss.
    fn arrival(&self) -> Instant {
        let route = self.routes.get(self.from, self.to);
        let parts = 1_000_000;
        let drawn = self.rng.lock().unwrap_or_else(PoisonError::into_inner).below(parts);
        let is_lost = (drawn as f64) < route.loss * parts as f64;
        Instant::now() + route.delay + if is_lost { RETRANSMISSION } else { Duration::ZERO }
    }

    async fn wait_until_open(&self) {
        self.routes.wait_until_open(self.from, self.to).await;
    }
}

async fn accept(listener: TcpListener, target: String, direction: Direction) {
    // Stopping the relay drops this set, which closes its connections.
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(carry(stream, target.clone(), direction.clone()));
    }
}

async fn carry(near: TcpStream, target: String, direction: Direction) {
    let back = direction.back();
    direction.wait_until_open().await;
    back.wait_until_open().await;
    let Ok(far) = TcpStream::connect(target).await else { return };
    // If setting TCP_NODELAY fails, the connection is slower but still works.
    let _slower = near.set_nodelay(true).and_then(|()| far.set_nodelay(true));
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    // An error in one direction closes both, like a TCP reset. A regular end of a stream closes only its direction.
    let _reset = tokio::try_join!(pump(near_read, far_write, direction), pump(far_read, near_write, back));
}

async fn pump(read: OwnedReadHalf, write: OwnedWriteHalf, direction: Direction) -> std::io::Result<()> {
    let (send, receive) = channel(CHUNKS);
    tokio::try_join!(receive_chunks(read, send, &direction), send_chunks(receive, write, &direction)).map(|_| ())
}

async fn receive_chunks(mut read: OwnedReadHalf, send: Sender<Chunk>, direction: &Direction) -> std::io::Result<()> {
    loop {
        let mut chunk = vec![0; CHUNK_BYTES];
        let count = read.read(&mut chunk).await?;
        chunk.truncate(count);
        if send.send((direction.arrival(), chunk)).await.is_err() || count == 0 {
            return Ok(());
        }
    }
}

async fn send_chunks(
    mut receive: Receiver<Chunk>,
    mut write: OwnedWriteHalf,
    direction: &Direction,
) -> std::io::Result<()> {
    // A stream keeps its order, so a late chunk delays those after it.
    while let Some((at, chunk)) = receive.recv().await {
        tokio::time::sleep_until(at).await;
        direction.wait_until_open().await;
        if chunk.is_empty() {
            break;
        }
        write.write_all(&chunk).await?;
    }
    write.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::super::routes::Route;
    use super::*;

    async fn connected(routes: &Arc<Routes>) -> (JoinHandle<()>, TcpStream, TcpStream) {
        let target = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = relay.local_addr().unwrap();
        let direction = Direction {
            from: 1,
            to: 2,
            routes: Arc::clone(routes),
            rng: Arc::new(Mutex::new(SeededRng::xorshift(1, 0))),
        };
        let task = tokio::spawn(accept(relay, target.local_addr().unwrap().to_string(), direction));
        let near = TcpStream::connect(address).await.unwrap();
        let (far, _) = target.accept().await.unwrap();
        (task, near, far)
    }

    async fn read(stream: &mut TcpStream) -> Vec<u8> {
        let mut bytes = vec![0; 16];
        let count = stream.read(&mut bytes).await.unwrap();
        bytes.truncate(count);
        bytes
    }

    #[tokio::test]
    async fn a_cut_direction_forwards_nothing_until_it_heals_and_the_other_one_works() {
        let routes = Arc::<Routes>::default();
        let (_task, mut near, mut far) = connected(&routes).await;
        near.write_all(b"one").await.unwrap();
        assert_eq!(read(&mut far).await, b"one");
        routes.set(1, 2, Route { is_cut: true, ..Route::default() });
        near.write_all(b"two").await.unwrap();
        far.write_all(b"back").await.unwrap();
        assert_eq!(read(&mut near).await, b"back");
        let mut byte = [0];
        let early = tokio::time::timeout(Duration::from_millis(50), far.peek(&mut byte)).await;
        assert!(early.is_err(), "nothing arrives: {early:?}");
        routes.heal();
        assert_eq!(read(&mut far).await, b"two");
    }

    #[tokio::test]
    async fn delay_and_loss_make_a_chunk_arrive_later() {
        let routes = Arc::<Routes>::default();
        let (_task, mut near, mut far) = connected(&routes).await;
        let delay = Duration::from_millis(30);
        for (loss, least) in [(0.0, delay), (1.0, delay + RETRANSMISSION)] {
            routes.set(1, 2, Route { is_cut: false, delay, loss });
            let begun = Instant::now();
            near.write_all(b"late").await.unwrap();
            assert_eq!(read(&mut far).await, b"late");
            assert!(begun.elapsed() >= least, "{:?}", begun.elapsed());
        }
    }

    #[tokio::test]
    async fn the_end_of_a_connection_is_forwarded() {
        let routes = Arc::<Routes>::default();
        let (_task, near, mut far) = connected(&routes).await;
        drop(near);
        assert_eq!(read(&mut far).await, b"");
    }
}
