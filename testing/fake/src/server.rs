//! The broker behind a socket, with a thread for each connection.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::{ApiKey, FetchRequest, RequestKind, ResponseKind};

use crate::answer::Unanswered;
use crate::frame::Request;
use crate::state::Kafka;

const VERSIONS: [(ApiKey, i16); 15] = [
    (ApiKey::Produce, 9),
    (ApiKey::Fetch, 12),
    (ApiKey::ListOffsets, 7),
    (ApiKey::Metadata, 12),
    (ApiKey::OffsetCommit, 8),
    (ApiKey::OffsetFetch, 7),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::JoinGroup, 5),
    (ApiKey::Heartbeat, 3),
    (ApiKey::LeaveGroup, 3),
    (ApiKey::SyncGroup, 3),
    (ApiKey::ApiVersions, 3),
    (ApiKey::CreateTopics, 5),
    (ApiKey::DeleteTopics, 4),
    (ApiKey::InitProducerId, 4),
];

/// A broker that listens on the loopback address until the test's process exits.
#[derive(Debug)]
pub struct Server {
    port: u16,
    kafka: Mutex<Kafka>,
    changed: Condvar,
}

impl Server {
    /// The number of partitions of a topic that Metadata creates.
    pub const PARTITIONS: i32 = 2;

    /// Starts broker 1 on a free port.
    pub fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        Self::serve_at(listener, port)
    }

    /// Starts broker 1 on `listener`. It reports the port `advertised` as its own.
    pub fn serve_at(listener: TcpListener, advertised: u16) -> Arc<Self> {
        let port = listener.set_nonblocking(false).and_then(|()| listener.local_addr()).expect("bound").port();
        let kafka = Kafka {
            id: port.to_string(),
            broker: (1, "127.0.0.1", advertised.into()),
            versions: VERSIONS.into(),
            auto_partitions: Some(Self::PARTITIONS as usize),
            ..Kafka::default()
        };
        let server = Arc::new(Self { port, kafka: Mutex::new(kafka), changed: Condvar::new() });
        let serving = Arc::clone(&server);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = Arc::clone(&serving);
                std::thread::spawn(move || server.serve(stream));
            }
        });
        server
    }

    /// Returns the address for clients.
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Reads or changes the broker between two requests.
    pub fn with<T>(&self, work: impl FnOnce(&mut Kafka) -> T) -> T {
        let result = work(&mut self.kafka.lock().expect("no panic"));
        self.changed.notify_all();
        result
    }

    /// Returns the number of records in a topic.
    pub fn records(&self, topic: &str) -> i64 {
        self.with(|kafka| kafka.ends(topic).iter().sum())
    }

    /// Drops all records and offsets, and takes a new cluster id. Each open connection closes at its next request.
    pub fn wipe(&self) {
        self.with(|kafka| {
            kafka.topics.iter_mut().for_each(|topic| topic.logs.fill_with(Default::default));
            kafka.groups.clear();
            kafka.id.push('+');
        });
    }

    fn serve(&self, mut stream: TcpStream) -> Option<()> {
        let id = self.with(|kafka| kafka.id.clone());
        let mut session = Vec::new();
        let mut length = [0; 4];
        loop {
            let mut frame = Vec::new();
            stream.read_exact(&mut length).ok()?;
            (&stream).take(u32::from_be_bytes(length).into()).read_to_end(&mut frame).ok()?;
            let mut request = Request::decode(frame.into()).filter(|_| self.with(|kafka| kafka.id == id))?;
            let frame = match self.answer(&mut request.body, &mut session) {
                Err(Unanswered::Silence) => continue,
                Ok(_) if matches!(&request.body, RequestKind::Produce(produce) if produce.acks == 0) => continue,
                answer => request.respond(&answer.ok()?),
            };
            stream.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).ok()?;
        }
    }

    fn answer(&self, request: &mut RequestKind, session: &mut Vec<FetchTopic>) -> Result<ResponseKind, Unanswered> {
        let mut kafka = self.kafka.lock().expect("no panic");
        let mut is_in_session = false;
        if let RequestKind::Fetch(fetch) = request {
            is_in_session = kafka.has_sessions && fetch.session_epoch >= 0;
            if is_in_session {
                complete(fetch, session);
            }
            let wait = Duration::from_millis(fetch.max_wait_ms.unsigned_abs().into());
            kafka = self.changed.wait_timeout_while(kafka, wait, |kafka| kafka.is_idle(fetch)).expect("no panic").0;
        } else if let RequestKind::Produce(_) = request {
            kafka = self.changed.wait_while(kafka, |kafka| kafka.holds_produce).expect("no panic");
            self.changed.notify_all();
        }
        let mut response = kafka.answer(request)?;
        if is_in_session && let ResponseKind::Fetch(fetched) = &mut response {
            fetched.session_id = 77;
            for topic in &mut fetched.responses {
                topic.partitions.retain(|row| row.error_code != 0 || row.records.iter().any(|all| !all.is_empty()));
            }
        }
        Ok(response)
    }
}

/// Adds the unchanged partitions to an incremental fetch. A session keeps the topics of its first request.
fn complete(fetch: &mut FetchRequest, session: &mut Vec<FetchTopic>) {
    if fetch.session_epoch == 0 {
        session.clone_from(&fetch.topics);
    }
    for known in session.iter_mut() {
        for row in fetch.topics.iter().filter(|topic| topic.topic == known.topic).flat_map(|topic| &topic.partitions) {
            known.partitions.retain(|old| old.partition != row.partition);
            known.partitions.push(row.clone());
        }
    }
    fetch.topics.clone_from(session);
}
