//! Tests of logins, their renewal and throttling, with a producer and scripted brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{self as m, ApiKey, RequestKind, ResponseKind};
use millrace_protocol::scram::{Keys, hmac, is_valid_proof, salted_password};
use millrace_types::{ErrorCode, Instant, Random};

use super::*;
use crate::core::producer::{ProducerCore, ProducerEvent};
use crate::core::testing::{Net, Sent};
use crate::core::{ConnectionId, Machine};
use crate::record::Batches;
use crate::{ProducerConfig, ProducerRecord, SecurityProblem};

const SHA: ScramMechanism = ScramMechanism::Sha256;

/// A producer that logs in, and two brokers that each lead one partition of the topic `t`.
struct World {
    net: Net,
    core: ProducerCore,
}

fn plain() -> Credentials {
    Credentials::Plain { user: "alice".into(), password: "hunter2".into() }
}

fn scram() -> Credentials {
    Credentials::Scram { mechanism: SHA, user: "a=,b".into(), password: "hunter2".into() }
}

fn reply(code: ErrorCode, message: &str, lifetime_ms: i64) -> ResponseKind {
    let response = m::SaslAuthenticateResponse::default().with_auth_bytes(Bytes::from(message.to_owned()));
    ResponseKind::SaslAuthenticate(response.with_error_code(code.code()).with_session_lifetime_ms(lifetime_ms))
}

fn message(sent: &Sent) -> String {
    let RequestKind::SaslAuthenticate(request) = &sent.request else { panic!("{sent:?}") };
    String::from_utf8(request.auth_bytes.to_vec()).unwrap()
}

/// Returns the acknowledgement of a Produce request, and the value of its first record.
fn acknowledge(sent: &Sent, throttle_ms: i32) -> (ResponseKind, String) {
    let RequestKind::Produce(request) = &sent.request else { panic!("{sent:?}") };
    let topic = &request.topic_data[0];
    let data = &request.topic_data[0].partition_data[0];
    let batch = Batches::new(data.records.clone().unwrap()).next().unwrap().unwrap();
    let value = batch.records(1 << 20).unwrap().next().unwrap().unwrap().value.unwrap();
    let rows = vec![PartitionProduceResponse::default().with_index(data.index)];
    let topic = TopicProduceResponse::default().with_topic_id(topic.topic_id).with_partition_responses(rows);
    let response = m::ProduceResponse::default().with_responses(vec![topic]).with_throttle_time_ms(throttle_ms);
    (ResponseKind::Produce(response), String::from_utf8(value.to_vec()).unwrap())
}

impl World {
    fn new(credentials: Credentials) -> Self {
        let mut config = ProducerConfig::new("b1:9001");
        config.idempotence = false;
        config.linger = Duration::ZERO;
        config.batch_size = 1;
        config.delivery_timeout = Duration::from_secs(86_400);
        let mut core = ProducerCore::new(config, Random::new(1)).unwrap();
        core.cluster().log_in(credentials, [7; 32]).unwrap();
        let mut world = Self { net: Net::new(&[("t", &[(1, 0), (2, 0)])]), core };
        assert_eq!(world.append(0, "first"), Ok(false));
        world
    }

    /// Returns whether the producer has taken the record.
    fn append(&mut self, partition: i32, value: &str) -> Result<bool> {
        let record = ProducerRecord::to("t").partition(partition).value(value.to_owned());
        let appended = self.core.append(self.net.now, &record);
        self.net.run(&mut self.core);
        appended.map(|appended| appended.is_some())
    }

    fn answer(&mut self, sent: &Sent, response: ResponseKind) {
        self.net.answer(&mut self.core, sent, response);
        self.net.run(&mut self.core);
    }

    fn pass(&mut self, millis: u64) {
        self.net.pass(&mut self.core, Duration::from_millis(millis));
    }

    /// Accepts the next handshake, and returns the first message of that login.
    fn handshake(&mut self) -> Sent {
        let sent = self.net.next_of(ApiKey::SaslHandshake).expect("a handshake");
        self.answer(&sent, ResponseKind::SaslHandshake(Default::default()));
        self.net.next_of(ApiKey::SaslAuthenticate).expect("a first message")
    }

    fn finish_login(&mut self, code: ErrorCode) {
        let sent = self.handshake();
        self.answer(&sent, reply(code, "", 0));
    }

    fn problem(&mut self) -> Option<SecurityProblem> {
        match self.append(0, "probe") {
            Err(ClientError::Security { problem, .. }) => Some(problem),
            _ => None,
        }
    }

    fn outcomes(&mut self) -> Vec<Result<()>> {
        let events = std::iter::from_fn(|| self.core.poll_event());
        events
            .filter_map(|event| if let ProducerEvent::Batch(_, it) = event { Some(it.map(drop)) } else { None })
            .collect()
    }

    /// Plays a broker's part of SCRAM. `edit` may change its messages.
    fn serve_scram(&mut self, edit: fn(String) -> String) {
        let first = self.handshake();
        let bare = message(&first).strip_prefix("n,,").unwrap().to_owned();
        let nonce = bare.strip_prefix("n=a=3D=2Cb,r=").unwrap();
        let challenge = edit(format!("r={nonce}broker,s=c2FsdA==,i=4096"));
        self.answer(&first, reply(ErrorCode::None, &challenge, 0));
        let Some(last) = self.net.next_of(ApiKey::SaslAuthenticate) else { return };
        let (start, proof) = message(&last).split_once(",p=").map(|(a, b)| (a.to_owned(), b.to_owned())).unwrap();
        assert_eq!(start, format!("c=biws,r={nonce}broker"));
        let signed = format!("{bare},{challenge},{start}").into_bytes();
        let keys = Keys::of(SHA, salted_password(SHA, b"hunter2", b"salt", 4096).expose());
        assert!(is_valid_proof(SHA, keys.stored_key.expose(), &signed, &STANDARD.decode(proof).unwrap()));
        let signature = edit(format!("v={}", STANDARD.encode(hmac(SHA, keys.server_key.expose(), &signed))));
        self.answer(&last, reply(ErrorCode::None, &signature, 0));
    }
}

#[test]
fn scram_distrusts_a_broker_that_breaks_a_rule() {
    let mut world = World::new(scram());
    world.serve_scram(|text| text);
    assert_eq!(world.append(0, "a"), Ok(true));
    let edits: [fn(String) -> String; 7] = [
        |text| text.replace("r=", "r=other"),
        |text| text.replace("broker,", ","),
        |text| text.replace("i=4096", "i=4095"),
        |text| text.replace("i=4096", "i=4000000000"),
        |text| text.replace("c2FsdA==", ""),
        |text| if text.starts_with("v=") { format!("v={}", STANDARD.encode([0; 32])) } else { text },
        |text| if text.starts_with("v=") { String::new() } else { text },
    ];
    for (number, edit) in edits.into_iter().enumerate() {
        let mut world = World::new(scram());
        world.serve_scram(edit);
        assert_eq!(world.problem(), Some(SecurityProblem::BrokerNotAuthentic), "edit {number}");
    }
}

#[test]
fn logins_share_the_stretched_password_but_no_nonce() {
    let mut login = Login::new(Some(scram()), [7; 32], true);
    let stretch = Pbkdf2Input { mechanism: SHA, password: "hunter2".into(), salt: vec![1], iterations: 1 };
    assert_eq!((login.salted(&stretch), login.salted(&stretch)), (None, None));
    assert_eq!((login.poll_task(), login.poll_task()), (Some(Task::Stretch(stretch.clone())), None));
    login.stretched(stretch.clone(), stretch.run());
    assert_eq!((login.salted(&stretch), login.poll_task()), (Some(stretch.run()), None));
    assert_eq!(login.salted(&Pbkdf2Input { salt: vec![2], ..stretch }), None);
    assert_ne!(login.nonce(), login.nonce());
}

#[test]
fn a_salted_password_from_the_host_is_used_only_for_its_salt() {
    let mut login = Login::new(Some(scram()), [7; 32], true);
    login.add_salted(vec![1], 1, vec![9].into());
    let stretch = Pbkdf2Input { mechanism: SHA, password: "hunter2".into(), salt: vec![1], iterations: 1 };
    assert_eq!(login.salted(&stretch), Some(vec![9].into()));
    assert_eq!(login.salted(&Pbkdf2Input { salt: vec![2], ..stretch }), None);
}

#[test]
fn a_close_is_retried_and_a_wrong_password_fails_at_once() {
    let mut world = World::new(plain());
    let sent = world.handshake();
    assert_eq!(message(&sent), "\0alice\0hunter2");
    world.net.cut(&mut world.core, sent.connection);
    assert_eq!(world.append(0, "a"), Ok(false));
    world.pass(400);
    let handshake = world.net.next();
    world.net.answer(&mut world.core, &handshake, ResponseKind::SaslHandshake(Default::default()));
    assert!(!format!("{:?}", world.core).contains("hunter2"), "the frame with the password waits in the core");
    world.net.run(&mut world.core);
    let sent = world.net.next();
    world.answer(&sent, reply(ErrorCode::SaslAuthenticationFailed, "", 0));
    let error = world.append(0, "a").unwrap_err();
    assert_eq!(error.to_string(), r#"b1:9001: wrong user name or password for "alice" with PLAIN"#);
    assert!(!error.is_retriable() && error.code() == Some(ErrorCode::SaslAuthenticationFailed));
    world.pass(2_000);
    world.finish_login(ErrorCode::None);
    assert_eq!(world.append(0, "a"), Ok(true), "the user exists now");
}

#[test]
fn a_rejected_token_is_acknowledged_and_its_status_reported() {
    let mut world = World::new(Credentials::Token("a.b.c".into()));
    let sent = world.handshake();
    assert_eq!(message(&sent), "n,,\x01auth=Bearer a.b.c\x01\x01");
    world.answer(&sent, reply(ErrorCode::None, "{\"status\":\n\"invalid_token\"}", 0));
    let sent = world.net.next();
    assert_eq!(message(&sent), "\x01");
    world.answer(&sent, reply(ErrorCode::SaslAuthenticationFailed, "", 0));
    assert!(world.append(0, "a").unwrap_err().to_string().contains(r#"{"status":"invalid_token"}"#));
    assert!(world.core.cluster().log_in(Credentials::Token("a\x01b".into()), [0; 32]).is_err());
}

#[test]
fn a_refusal_of_one_broker_fails_only_the_records_for_it() {
    let mut world = World::new(plain());
    world.finish_login(ErrorCode::None);
    assert_eq!((world.append(1, "refused"), world.append(0, "written")), (Ok(true), Ok(true)));
    world.finish_login(ErrorCode::SaslAuthenticationFailed);
    let outcomes = world.outcomes();
    assert!(matches!(&outcomes[..], [Err(error)] if error.is_fatal() && !error.possibly_written()), "{outcomes:?}");
    world.finish_login(ErrorCode::None);
    let sent = world.net.next();
    world.answer(&sent, acknowledge(&sent, 0).0);
    assert_eq!(world.outcomes(), [Ok(())]);
}

#[test]
fn a_throttled_broker_is_neither_silent_nor_late() {
    let mut world = World::new(plain());
    world.finish_login(ErrorCode::None);
    assert_eq!((world.append(0, "a"), world.append(0, "b")), (Ok(true), Ok(true)));
    world.finish_login(ErrorCode::None);
    let first = world.net.next();
    let second = world.net.next();
    world.answer(&first, acknowledge(&first, 45_000).0);
    world.net.manual = true;
    assert_eq!(world.append(0, "c"), Ok(true));
    world.pass(44_999);
    assert!(world.net.sent.is_empty(), "the client neither sends nor asks other brokers: {:?}", world.net.sent);
    world.pass(1);
    assert_eq!(world.net.next().connection, first.connection);
    world.answer(&second, acknowledge(&second, 0).0);
    assert_eq!(world.outcomes(), [Ok(()), Ok(())]);
}

/// The model is a broker that refuses a request which was sent outside a session. It responds late and throttles.
#[test]
fn renewals_neither_lose_nor_reorder_records() {
    for seed in 0..4 {
        let mut world = World::new(plain());
        let mut random = Random::new(Random::seed(&[seed]));
        let mut session_ends: BTreeMap<ConnectionId, Instant> = BTreeMap::new();
        let mut appended = 0;
        let mut written = 0;
        let mut logins = 0;
        let mut checked = 0;
        for step in 0..1_500 {
            let now = world.net.now.instant;
            match random.below(4) {
                0 if step < 600 => appended += u32::from(world.append(0, &appended.to_string()).unwrap()),
                0 => {}
                1 => world.pass(random.below(20) as u64),
                _ if world.net.sent.is_empty() => {}
                _ => {
                    let sent = world.net.next();
                    checked -= usize::from(matches!(sent.request, RequestKind::Produce(_)));
                    let response = match &sent.request {
                        RequestKind::SaslHandshake(_) => {
                            session_ends.remove(&sent.connection);
                            ResponseKind::SaslHandshake(Default::default())
                        }
                        RequestKind::SaslAuthenticate(_) => {
                            let lifetime = 300 + random.below(300) as u64;
                            session_ends.insert(sent.connection, now.after(Duration::from_millis(lifetime)));
                            logins += 1;
                            reply(ErrorCode::None, "", lifetime as i64)
                        }
                        _ => {
                            let (response, value) = acknowledge(&sent, random.below(40) as i32 - 30);
                            assert_eq!(value, written.to_string(), "seed {seed}");
                            written += 1;
                            response
                        }
                    };
                    world.answer(&sent, response);
                }
            }
            let produces = world.net.sent.iter().filter(|sent| matches!(sent.request, RequestKind::Produce(_)));
            for sent in produces.skip(checked) {
                assert!(session_ends.get(&sent.connection).is_some_and(|end| *end > now), "seed {seed}");
                checked += 1;
            }
        }
        assert!(written == appended && written > 50 && logins > 10, "seed {seed}: {written} {appended} {logins}");
        assert_eq!(world.outcomes(), vec![Ok(()); written as usize], "seed {seed}");
    }
}
