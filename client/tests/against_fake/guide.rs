//! Runs the service of the guide.

#[allow(dead_code, reason = "its `main` waits for a signal")]
#[path = "../../examples/service.rs"]
mod service;

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

async fn http(address: SocketAddr, line: &str, body: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let headers =
        format!("host: test\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    response
}

#[test]
fn the_guide_shows_the_whole_example() {
    let (_, code) = include_str!("../../examples/service.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../../GUIDE.md").contains(&format!("```rust\n{code}```")));
}

#[test]
fn each_other_program_of_the_guide_is_a_recipe() {
    let blocks = include_str!("../../GUIDE.md").split("```rust\n").skip(1).filter_map(|it| it.split("```").next());
    let recipes: Vec<&str> = blocks.filter(|code| !code.contains("HttpServer")).collect();
    assert!(recipes.len() > 4);
    for code in recipes {
        assert!(include_str!("recipes.rs").contains(code), "{code}");
    }
}

#[actix_web::test]
async fn the_service_bills_an_order_and_commits_it_when_it_stops() {
    let broker = Server::start();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let bootstrap = broker.bootstrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let user = async {
        http(address, "POST /orders", r#"{"id": "a", "cents": 250}"#).await;
        while !http(address, "GET /bills", "").await.ends_with(r#"{"a":250}"#) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        drop(stop);
    };
    let (served, ()) =
        within(async { tokio::join!(service::serve(&bootstrap, listener, stopped.map(drop), service::bill), user) })
            .await;
    served.unwrap();
    let config = ConsumerConfig { group_id: Some("billing".to_owned()), ..from_the_start(&broker) };
    let all: Vec<_> = (0..Server::PARTITIONS).map(|partition| TopicPartition::new("orders", partition)).collect();
    let committed = Consumer::connect(config).await.unwrap().committed(&all).await.unwrap();
    assert_eq!(committed.values().map(|it| it.offset).sum::<i64>(), 1);
}
