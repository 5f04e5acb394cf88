//! Tests that the client promptly reports the cause for each kind of wrong address.

use std::net::SocketAddr;
use std::time::Duration;

use millrace_client::{Admin, ClientConfig, ClientError, Consumer, ConsumerConfig, OtherProtocol};
use millrace_client::{OffsetSpec, Producer, ProducerConfig, ProducerRecord, TopicPartition};
use millrace_fake::Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::within;

/// Returns a bound socket that does not listen, and its address. Holding the socket keeps other programs off the port.
fn unused_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// The behaviour of a test server: given the bytes received so far, returns the response, or `None` to wait for more.
/// An empty response closes the connection.
type Respond = fn(&[u8]) -> Option<&'static [u8]>;

async fn serve(mut stream: TcpStream, respond: Respond) {
    let mut received = Vec::new();
    while stream.read_buf(&mut received).await.is_ok_and(|read| read > 0) {
        if let Some(response) = respond(&received) {
            let _ignored = stream.write_all(response).await;
            return;
        }
    }
}

/// Starts a server that is not a broker.
async fn server(respond: Respond) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, respond));
        }
    });
    address.to_string()
}

/// Connects a producer, a consumer and an admin client to `bootstrap`, expects all three to fail, and returns their
/// errors.
async fn errors(bootstrap: &str) -> Vec<ClientError> {
    let admin = async {
        let admin = Admin::connect(ClientConfig::new(bootstrap)).await.unwrap();
        admin.offsets(&[(TopicPartition::new("t", 0), OffsetSpec::Latest)].into()).await.unwrap_err()
    };
    let producer = async { Producer::connect(ProducerConfig::new(bootstrap)).await.unwrap_err() };
    let consumer = async { Consumer::connect(ConsumerConfig::new(bootstrap)).await.unwrap_err() };
    let (producer, consumer, admin) = tokio::join!(producer, consumer, admin);
    vec![producer, consumer, admin]
}

#[tokio::test]
async fn a_refused_connection_is_reported() {
    let (_socket, address) = unused_port();
    for error in within(errors(&address.to_string())).await {
        assert!(matches!(error, ClientError::NoBroker { .. }), "{error:?}");
        assert!(error.to_string().contains(&format!("{address}: connection refused")), "{error}");
    }
}

#[tokio::test]
async fn a_name_that_does_not_resolve_is_reported() {
    for error in within(errors("no..such..name:9092")).await {
        assert!(error.to_string().contains("name does not resolve"), "{error}");
    }
}

#[tokio::test]
async fn an_http_server_is_recognised() {
    // The first server responds to any bytes, the second one waits for a complete request.
    let immediate = server(|_| Some(b"HTTP/1.1 400 Bad Request\r\n\r\n")).await;
    let waiting = server(|received| received.ends_with(b"\r\n\r\n").then_some(b"HTTP/1.0 200 OK\r\n\r\n")).await;
    for address in [immediate, waiting] {
        for error in within(errors(&address)).await {
            let expected = ClientError::NotKafka { address: address.as_str().into(), protocol: OtherProtocol::Http };
            assert_eq!(error, expected);
            assert!(!error.is_retriable() && error.to_string().contains("an HTTP server"), "{error}");
        }
    }
}

#[tokio::test]
async fn a_server_of_one_connection_at_a_time_is_recognised() {
    within(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream, |received| received.ends_with(b"\r\n\r\n").then_some(b"HTTP/1.0 200 OK\r\n\r\n")).await;
            }
        });
        let error = Producer::connect(ProducerConfig::new(&address)).await.unwrap_err();
        assert!(matches!(error, ClientError::NotKafka { protocol: OtherProtocol::Http, .. }), "{error:?}");
    })
    .await;
}

#[tokio::test]
async fn a_tls_port_is_recognised() {
    // Imitate a TLS server: answer a handshake record (0x16) with an alert (0x15), and hang up on anything else.
    let address = server(|received| Some(if received[0] == 0x16 { &[0x15, 3, 3, 0, 2, 2, 40] } else { &[] })).await;
    for error in within(errors(&address)).await {
        assert!(matches!(error, ClientError::NotKafka { protocol: OtherProtocol::Tls, .. }), "{error:?}");
    }
}

#[tokio::test]
async fn a_server_that_does_not_respond_is_reported() {
    let address = server(|_| None).await;
    for error in within(errors(&address)).await {
        assert!(error.to_string().contains("does not respond"), "{error}");
    }
}

#[tokio::test]
async fn unreachable_advertised_addresses_are_reported() {
    let (_socket, nowhere) = unused_port();
    let broker = Server::serve_at(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), nowhere.port());
    for error in within(errors(&broker.bootstrap())).await {
        assert!(matches!(error, ClientError::AdvertisedUnreachable { .. }), "{error:?}");
        let text = error.to_string();
        assert!(text.contains(&broker.bootstrap()) && text.contains(&format!("broker 1 at {nowhere}")), "{text}");
    }
}

#[tokio::test]
async fn one_correct_address_is_enough() {
    within(async {
        let (_socket, nowhere) = unused_port();
        let silent = server(|_| None).await;
        let http = server(|_| Some(b"HTTP/1.1 400 Bad Request\r\n\r\n")).await;
        let broker = Server::start();
        let bootstrap = format!("{nowhere},{silent},no..such..name:1,{http},PLAINTEXT://{}", broker.bootstrap());
        let producer = Producer::connect(ProducerConfig::new(&bootstrap)).await.unwrap();
        producer.send(ProducerRecord::to("t").value("v")).await.unwrap().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn the_client_waits_for_a_broker_that_is_starting() {
    within(async {
        let (socket, address) = unused_port();
        let second = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let producer = async {
            let config = ProducerConfig::new(&format!("{address},{}", second.local_addr().unwrap()));
            let producer = Producer::connect_within(config, Duration::from_secs(20)).await.unwrap();
            producer.send(ProducerRecord::to("t").value("v")).await.unwrap().await.unwrap();
        };
        let start = async {
            // Start the broker only after the client has failed to reach it. The client alternates between two
            // bootstrap addresses: the broker's and that of the listener `second`. So two connections to `second` prove
            // that the client tried the broker's address in between.
            for _ in 0..2 {
                drop(second.accept().await.unwrap());
            }
            Server::serve_at(socket.listen(16).unwrap().into_std().unwrap(), address.port())
        };
        let (broker, ()) = tokio::join!(start, producer);
        assert_eq!(broker.records("t"), 1);
    })
    .await;
}

#[tokio::test]
async fn the_caller_sets_the_time_limit() {
    within(async {
        let (_socket, address) = unused_port();
        let config = ProducerConfig::new(&address.to_string());
        Producer::connect_within(config.clone(), Duration::from_millis(50)).await.unwrap_err();
        Producer::connect_lazy(config).expect("it connects later");
    })
    .await;
}

#[tokio::test]
async fn an_advertised_address_of_another_cluster_is_reported_and_gets_no_record() {
    within(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let other = Server::serve_at(listener.into_std().unwrap(), port);
        let broker = Server::serve_at(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), port);
        let mut config = ProducerConfig::new(&broker.bootstrap());
        config.client.request_timeout = Duration::from_secs(2);
        config.delivery_timeout = Duration::from_secs(3);
        let lazy = Producer::connect_lazy(config).unwrap();
        let delivery = lazy.send(ProducerRecord::to("t").value("v")).await.unwrap();
        for error in errors(&broker.bootstrap()).await.into_iter().chain([delivery.await.unwrap_err()]) {
            assert!(error.to_string().contains(&format!("{port} leads to another cluster")), "{error}");
        }
        assert_eq!(other.records("t"), 0);
    })
    .await;
}

#[tokio::test]
async fn the_client_follows_a_cluster_that_was_created_again() {
    // The client checks the cluster id only at addresses that are not bootstrap addresses. The broker advertises
    // 127.0.0.1, so the check runs only when the bootstrap host is "localhost".
    for host in ["127.0.0.1", "localhost"] {
        within(async {
            let broker = Server::start();
            let mut config = ProducerConfig::new(&broker.bootstrap().replace("127.0.0.1", host));
            config.idempotence = false;
            let producer = Producer::connect(config).await.unwrap();
            for _ in 0..2 {
                producer.send(ProducerRecord::to("t").value("v")).await.unwrap().await.unwrap();
                assert_eq!(broker.records("t"), 1);
                broker.wipe();
            }
        })
        .await;
    }
}
