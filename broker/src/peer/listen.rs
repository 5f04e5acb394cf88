//! Accepts connections from other brokers. The first frame must be a hello (which begins a session) or a knock (a
//! request to join or to announce an address), within a time and size limit.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::join::wire::is_knock;
use millrace_cluster::sessions::{MAX_FIRST_FRAME, PeerFrame, SessionsEvent, decode};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::link::{next_frame, prepare, read_some};
use super::thread::Io;
use crate::net::frame::FrameReader;

/// The time limit for a new connection to send its first frame, the hello.
const GREETING: Duration = Duration::from_secs(2);

/// The maximum number of connections that have not yet sent their first frame, the hello. Further ones are closed.
const GREETING_MAX: usize = 128;

/// The maximum number of accepted connections that have sent their first frame, the hello. New connections beyond this
/// limit are closed.
///
/// Normally there are far fewer: the sessions actor keeps only a small, fixed number of connections per peer.
const ACCEPTED_MAX: usize = 4_096;

/// How long accepting pauses when the process has no descriptor left.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections for as long as the thread runs.
pub(super) async fn listen(io: Rc<Io>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                if io.is_mute() {
                    // An arbiter hangs, so this broker must look dead to its peers: drop the socket to close it.
                    continue;
                }
                let full = io.greeting.get() >= GREETING_MAX || io.accepted.get() >= ACCEPTED_MAX;
                if full {
                    io.meters.refused.increment(1);
                    tracing::warn!(%from, "closed a peer connection: too many are open");
                    continue;
                }
                io.greeting.set(io.greeting.get() + 1);
                tokio::task::spawn_local(greet(Rc::clone(&io), stream));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection; retrying after a pause");
                sleep(PAUSE).await;
            }
        }
    }
}

/// Reads the hello of an accepted connection, passes it to the sessions actor, and serves the connection until it ends.
async fn greet(io: Rc<Io>, mut stream: TcpStream) {
    let mut reader = FrameReader::new(MAX_FIRST_FRAME);
    let first = timeout(GREETING, first_frame(&io, &mut stream, &mut reader)).await;
    io.greeting.set(io.greeting.get() - 1);
    let frame = match first {
        Ok(Ok(frame)) => frame,
        Ok(Err(error)) => {
            io.meters.refused.increment(1);
            return tracing::debug!(%error, "closed a peer connection: cannot read its hello");
        }
        Err(_late) => {
            io.meters.refused.increment(1);
            return tracing::debug!("a peer connection has sent no hello in time");
        }
    };
    if is_knock(&frame) {
        // Answering a knock (such as a join request) may have to wait for the metadata log, so pass the connection to
        // another thread. If that thread's queue is full, the connection is dropped and the sender retries.
        let _busy = stream.into_std().map(|stream| io.knocks.try_send((stream, frame)));
        return;
    }
    // Decode the hello here to learn the sender's broker id, which the events for the sessions actor must carry.
    let Ok(PeerFrame::Hello(hello)) = decode(frame.clone()) else {
        io.meters.refused.increment(1);
        return tracing::warn!("closed a peer connection: its first frame is not a hello");
    };
    io.accepted.set(io.accepted.get() + 1);
    let link = io.open(hello.broker);
    io.arrivals.push(SessionsEvent::Accepted { connection: link.id, frame });
    link.run(Rc::clone(&io), stream, reader).await;
    io.accepted.set(io.accepted.get() - 1);
}

async fn first_frame(io: &Io, stream: &mut TcpStream, reader: &mut FrameReader) -> io::Result<Bytes> {
    prepare(stream)?;
    let (mut read, _write) = stream.split();
    loop {
        if let Some(frame) = next_frame(reader, false)? {
            return Ok(frame);
        }
        if read_some(&mut read, reader, io).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
