//! Tests of the bounds on the reads and writes of one turn.

use std::io::{Read, Write};

use millrace_kit::pki::Ca;
use millrace_metadata::config::BrokerConfig;
use millrace_node::Settings;
use millrace_pools::{Kind, Pools};
use millrace_types::SecurityProtocol;

use super::*;
use crate::net::hang_up::HangUps;
use crate::net::records::MAX_RECORD;
use crate::tls::tests::{connect, listener};

trait Duplex: Read + Write + Send {}

impl<T: Read + Write + Send> Duplex for T {}

fn pair(has_tls: bool, pools: &Pools) -> (Rc<Socket>, Box<dyn Duplex>) {
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = std::net::TcpStream::connect(port.local_addr().unwrap()).unwrap();
    let (server, _) = port.accept().unwrap();
    server.set_nonblocking(true).unwrap();
    let hang_up = Arc::new(HangUps::default()).add(&server).unwrap();
    let settings = Settings::new(&BrokerConfig::new([("node.id", "1")]).unwrap(), 1, String::new());
    let memory = ClientMemory::new(&settings, pools);
    let socket = Socket::new(TcpStream::from_std(server).unwrap(), 8 << 20, memory, &hang_up, Clock::start());
    if !has_tls {
        return (socket, Box::new(client));
    }
    let ca = Ca::new("ours");
    let (session, tls) = connect(&listener(&ca, SecurityProtocol::Ssl, &[]).unwrap(), ca.client_config(None)).unwrap();
    socket.encrypt(session.records, &session.received);
    (socket, Box::new(rustls::StreamOwned::new(tls, client)))
}

/// Sends the client's frame back in turns whose time is over, and checks the bytes that each moves.
async fn echo(socket: &Rc<Socket>) {
    let mut frame = Frame::new();
    while frame.is_empty() {
        match socket.receive(Instant::ZERO) {
            ReadOutcome::Frame(bytes) => frame.push(bytes),
            ReadOutcome::Nothing | ReadOutcome::Enough => tokio::task::yield_now().await,
            other => panic!("{other:?}"),
        }
        assert!(socket.moved.take() <= 2 * READ_SIZE as u64);
        socket.flush(Instant::ZERO);
    }
    socket.enqueue(frame);
    while !socket.is_drained() {
        socket.flush(Instant::ZERO);
        assert!(!socket.is_broken() && socket.moved.take() <= (WRITE_SIZE + 2 * MAX_RECORD) as u64);
        tokio::task::yield_now().await;
    }
}

#[test]
fn a_large_frame_moves_in_pieces_in_both_directions_with_and_without_tls() {
    for has_tls in [false, true] {
        actix_rt::System::new().block_on(async {
            let (socket, mut client) = pair(has_tls, &Pools::default());
            actix_rt::spawn(Rc::clone(&socket).wait_ready(|| {}));
            let client = std::thread::spawn(move || {
                let sent = b"7 bytes".repeat(500_000);
                client.write_all(&[&3_500_000_u32.to_be_bytes()[..], &sent[..]].concat()).unwrap();
                client.flush().unwrap();
                let mut received = vec![0; sent.len()];
                client.read_exact(&mut received).unwrap();
                received == sent
            });
            echo(&socket).await;
            assert!(client.join().unwrap());
        });
    }
}

#[test]
fn a_muted_socket_keeps_only_the_received_bytes_and_completes_their_frame_later() {
    actix_rt::System::new().block_on(async {
        let pools = Pools::default();
        let body = b"7 bytes".repeat(100_000);
        let (socket, mut client) = pair(false, &pools);
        let pool = pools.get(Kind::Requests);
        actix_rt::spawn(Rc::clone(&socket).wait_ready(|| {}));
        let (resume, resumed) = std::sync::mpsc::sync_channel(1);
        let client = std::thread::spawn(move || {
            client.write_all(&[&700_000_u32.to_be_bytes()[..], &body[..200_000]].concat()).unwrap();
            resumed.recv().unwrap();
            client.write_all(&body[200_000..]).unwrap();
            let mut received = vec![0; body.len()];
            client.read_exact(&mut received).unwrap();
            received == body
        });
        while socket.reader.borrow().progress().0 < 200_004 {
            assert!(matches!(socket.receive(Instant::NEVER), ReadOutcome::Nothing));
            tokio::task::yield_now().await;
        }
        assert!(pool.used() > 700_000);
        socket.release_unused();
        assert_eq!(pool.used(), 200_004);
        resume.send(()).unwrap();
        echo(&socket).await;
        assert!(client.join().unwrap());
    });
}
