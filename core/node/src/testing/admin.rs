//! A test harness for the admin APIs. It runs one handler at a time and answers its metadata commands at once.

use std::sync::Arc;
use std::task::Poll;

use bytes::BytesMut;
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::{Decodable, Request, StrBytes};
use millrace_metadata::{Broker, BrokerRole, Command, Endpoint, Entry, Image, TopicIds, apply, plan};
use millrace_replica::ConnectionId;
use millrace_types::{BrokerId, ErrorCode};

use crate::api::{Checks, Context, Event, Outbox, Step, Waiting, api};
use crate::audit::AuditEvent;
use crate::call::{Answer, Call};
use crate::connection_state::{ConnectionState, Origin};
use crate::testing::{DIRECTORY, LISTENER, World};
use crate::wire::Frame;

/// How the mock metadata core treats a handler's commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CoreState {
    /// Commands are carried out.
    Works,
    /// Commands fail with this code.
    Gone(ErrorCode),
    /// Commands are never answered; the deadline passes.
    Silent,
}

/// A broker with only its admin APIs.
pub(crate) struct Admin {
    pub(crate) world: World,
    pub(crate) core: CoreState,
    /// The listener of the requests.
    pub(crate) listener: &'static str,
    /// The number of commands from the handlers.
    pub(crate) commands: usize,
    /// The events that the last request has written to the audit log.
    pub(crate) audits: Vec<AuditEvent>,
    ids: TopicIds,
}

impl Admin {
    pub(crate) fn new(config: &[(&str, &str)]) -> Self {
        let world = World::with_config(1, config);
        Self {
            world,
            core: CoreState::Works,
            listener: LISTENER,
            commands: 0,
            audits: Vec::new(),
            ids: TopicIds::new(99),
        }
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.world.shared.directory.image()
    }

    /// Registers a further broker.
    pub(crate) fn broker(&mut self, id: i32) {
        let endpoint = Endpoint { listener: LISTENER.to_owned(), host: format!("broker-{id}.test"), port: 9092 };
        let broker = Broker {
            id: BrokerId(id),
            rack: Some("r".to_owned()),
            endpoints: vec![endpoint],
            directory: DIRECTORY,
            incarnation: 1,
            role: BrokerRole::Data,
            peer: None,
            feature_level: 0,
            policy: [].into(),
        };
        self.world.change(Command::RegisterBroker(broker));
    }

    /// Applies `entry` to the metadata and publishes the result.
    pub(crate) fn apply(&self, entry: &Entry) {
        let mut image = Image::clone(&self.image());
        apply(&mut image, entry).expect("the entry applies");
        self.world.shared.directory.publish_image(Arc::new(image));
    }

    /// Sends a request at `version` and returns its response.
    pub(crate) fn request<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).expect("the request is encoded");
        let served = api(R::KEY).expect("the API is served");
        assert!((served.min..=served.max).contains(&version), "version {version} is not served");
        let origin = Origin::plaintext(Arc::from(self.listener), Arc::from("127.0.0.1"));
        let mut connection = ConnectionState::new(ConnectionId(1), origin);
        let mut outbox = Outbox::default();
        let shared = Arc::clone(&self.world.shared);
        let mut cx = Context {
            api_key: R::KEY,
            now: self.world.now,
            directory: &shared.directory,
            settings: &shared.settings,
            connection: &mut connection,
            version,
            client_id: "test",
            shared: &shared,
            out: &mut outbox,
            checks: Checks::default(),
        };
        let frame = match (served.handle)(&mut cx, body.freeze()).expect("the request is handled") {
            Step::Reply(frame) => frame,
            Step::Build(job) => job.run().expect("the response is written"),
            Step::Wait(waiting) => self.wait(&mut cx, waiting),
            Step::Silent | Step::Close(_) => panic!("an admin request is answered"),
        };
        self.audits = outbox.audits;
        let mut bytes = frame.to_bytes();
        let response = R::Response::decode(&mut bytes, version).expect("the response is decoded");
        assert!(bytes.is_empty(), "nothing follows the response");
        response
    }

    fn wait(&mut self, cx: &mut Context<'_>, mut waiting: Box<dyn Waiting>) -> Frame {
        let calls = std::mem::take(&mut cx.out.calls);
        for (token, call) in calls {
            let Call::Metadata(command) = call else { panic!("admin requests call only the metadata core") };
            self.commands += 1;
            let Some(answer) = self.carry_out(command) else { continue };
            cx.checks = Checks::default();
            let gone = Answer::Gone(ErrorCode::UnknownServerError);
            let stray = waiting.resume(cx, Event::Answer { token: token + 1_000, answer: gone });
            assert!(matches!(stray, Ok(Poll::Pending)), "the answer to another call is ignored");
            match waiting.resume(cx, Event::Answer { token, answer }).expect("the response is written") {
                Poll::Ready(Step::Reply(frame)) => return frame,
                Poll::Ready(Step::Build(job)) => return job.run().expect("the response is written"),
                Poll::Pending | Poll::Ready(Step::Silent | Step::Wait(_) | Step::Close(_)) => {}
            }
        }
        assert!(waiting.deadline() > cx.now.instant && waiting.deadline() < millrace_types::Instant::NEVER);
        match waiting.resume(cx, Event::Expired).expect("the response is written") {
            Poll::Ready(Step::Reply(frame)) => frame,
            Poll::Ready(Step::Build(job)) => job.run().expect("the response is written"),
            Poll::Pending | Poll::Ready(Step::Silent | Step::Wait(_) | Step::Close(_)) => {
                panic!("a request that expires is answered")
            }
        }
    }

    fn carry_out(&mut self, command: Command) -> Option<Answer> {
        match self.core {
            CoreState::Works => {
                let planned = plan(&self.image(), &mut self.ids, command);
                if let Some(entry) = &planned.entry {
                    self.apply(entry);
                }
                Some(Answer::Metadata(planned.result))
            }
            CoreState::Gone(code) => Some(Answer::Gone(code)),
            CoreState::Silent => None,
        }
    }
}

/// Converts `name` to the codec's topic name type.
pub(crate) fn topic(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Converts `text` to the codec's string type.
pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
