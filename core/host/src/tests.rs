//! Requests to scripted leaders, on a virtual clock.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, ready};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{FetchResponse, ListOffsetsResponse, ProduceResponse, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::ErrorCode::{self, *};
use millrace_types::{BrokerId, Now};

use crate::Failure::{Refused, Unknown};
use crate::{Answer, Brokers, Clock, FetchLimits, LATEST, Leader, LeaderClient, Read, RetryBudget, routed, text};

const TIME: Duration = Duration::from_secs(2);
const DONE: ErrorCode = ErrorCode::None;
/// In a script, the connection ends.
const LOST: ErrorCode = NetworkException;

/// Answers each request with the next code of its script, and repeats the last one.
#[derive(Default)]
struct World {
    script: Vec<ErrorCode>,
    now: Cell<Now>,
    /// The time of each request, in milliseconds.
    asked: RefCell<Vec<u64>>,
}

impl World {
    fn new(script: &[ErrorCode]) -> Self {
        Self { script: script.to_vec(), ..Self::default() }
    }

    fn next(&self) -> ErrorCode {
        self.asked.borrow_mut().push(self.now().instant.as_micros() / 1_000);
        self.script[self.asked.borrow().len().min(self.script.len()) - 1]
    }

    fn asker(&self) -> LeaderClient<'_> {
        LeaderClient {
            brokers: self,
            leaders: &|_, partition| Some(leader(partition % 2)),
            retry_budget: RetryBudget::new(self, TIME),
        }
    }
}

impl Clock for World {
    fn now(&self) -> Now {
        self.now.get()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        self.now.update(|now| Now { instant: now.instant.after(time), ..now });
        ready(()).boxed()
    }
}

impl Brokers for World {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        let (code, Target::Broker(broker)) = (self.next().code(), to) else { panic!("no leader is named") };
        let response = match request {
            _ if code == LOST.code() => Err(ClientError::Disconnected { address: "k:1".into() }),
            // The offset is the broker, and the timestamp the partition.
            RequestKind::ListOffsets(list) => {
                let row = ListOffsetsPartitionResponse::default().with_error_code(code).with_offset(broker.into());
                let indexes = list.topics[0].partitions.iter().rev().map(|asked| asked.partition_index);
                let rows = indexes.map(|at| row.clone().with_partition_index(at).with_timestamp(at.into())).collect();
                let topic = ListOffsetsTopicResponse::default().with_name(text("t").into()).with_partitions(rows);
                Ok(ListOffsetsResponse::default().with_topics(vec![topic]).into())
            }
            // The response is always for partition 0.
            RequestKind::Produce(_) => {
                let row = PartitionProduceResponse::default().with_error_code(code).with_base_offset(7);
                let topic = TopicProduceResponse::default().with_partition_responses(vec![row]);
                Ok(ProduceResponse::default().with_responses(vec![topic]).into())
            }
            _ => Ok(FetchResponse::default().with_error_code(code).with_throttle_time_ms(9).into()),
        };
        ready(response).boxed()
    }
}

fn leader(broker: i32) -> Leader {
    Leader { broker: BrokerId(broker), epoch: -1, topic_id: uuid::Uuid::nil() }
}

fn only<T>(mut answers: Vec<Answer<T>>) -> Answer<T, ErrorCode> {
    answers.remove(0).map_err(|failure| failure.clone().map(|_| failure.code()))
}

#[test]
fn pauses_grow_and_the_last_attempt_is_at_the_deadline() {
    let world = World::new(&[NotLeaderOrFollower]);
    let answers = world.asker().list_offsets(&[("t", 0)], LATEST, false).now_or_never().unwrap();
    assert_eq!(only(answers), Err(Refused(NotLeaderOrFollower)));
    let asked = world.asked.take();
    assert_eq!(asked[..7], [0, 25, 50, 75, 100, 125, 156]);
    assert_eq!((asked.windows(2).map(|pair| pair[1] - pair[0]).max(), asked.last()), (Some(250), Some(&2_000)));
}

#[test]
fn only_failed_partitions_are_asked_again_and_at_their_new_leader() {
    let world = World::new(&[DONE, LOST, DONE]);
    let leaders = &|_: &str, partition: i32| match world.now().instant.as_micros() {
        0 => Some(leader(partition % 2)),
        micros => (micros >= 100_000).then(|| leader(5)),
    };
    let listed = LeaderClient { leaders, ..world.asker() }.list_offsets(&[("t", 0), ("t", 1), ("t", 2)], LATEST, false);
    assert_eq!(listed.now_or_never().unwrap(), [Ok((0, 0)), Ok((5, 1)), Ok((0, 2))]);
    assert_eq!(world.asked.take(), [0, 0, 100]);
}

#[test]
fn lookups_by_time_are_split_and_end_at_a_lost_request() {
    let world = World::new(&[DONE, LOST]);
    let places = Vec::from_iter((0..300).map(|at| ("t", 2 * at)));
    let listed = LeaderClient { retry_budget: RetryBudget::NONE, ..world.asker() }.list_offsets(&places, 1, false);
    assert_eq!((listed.now_or_never().unwrap().iter().flatten().count(), world.asked.take().len()), (128, 2));
}

#[test]
fn a_write_in_doubt_is_repeated_only_if_it_is_idempotent_and_is_never_refused() {
    for (script, is_idempotent, expected, requests) in [
        (&[NotEnoughReplicas, DONE][..], false, Ok(7), 2),
        (&[MessageTooLarge, DONE], true, Err(Refused(MessageTooLarge)), 1),
        (&[LOST, DONE], false, Err(Unknown(BrokerNotAvailable)), 1),
        (&[NotLeaderOrFollower, DONE], false, Err(Unknown(NotLeaderOrFollower)), 1),
        (&[LOST, RequestTimedOut, DONE], true, Ok(7), 3),
        (&[LOST, NotEnoughReplicas, MessageTooLarge], true, Err(Unknown(MessageTooLarge)), 3),
    ] {
        let batch = BatchBuilder::new(0, Codec::None).push(Some(b"k"), Some(b"v"));
        let batches = [(0, if is_idempotent { batch.producer(1, 0, 0) } else { batch }.build().unwrap())];
        let world = World::new(script);
        let answers = world.asker().produce("t", &batches, TIME).now_or_never().unwrap().answers;
        assert_eq!((&only(answers), world.asked.take().len()), (&expected, requests), "{script:?}");

        let once = LeaderClient { retry_budget: RetryBudget::NONE, ..world.asker() };
        let attempt = async || once.produce("t", &batches, TIME).await.answers.remove(0);
        let answer = RetryBudget::new(&world, TIME).write(is_idempotent, attempt).now_or_never().unwrap();
        assert_eq!((only(vec![answer]), world.asked.take().len()), (expected, requests), "{script:?}");
    }
}

#[test]
fn a_response_for_another_partition_or_api_is_unknown() {
    let world = World::new(&[DONE]);
    let batches = [(2, "batch".into())];
    let produced = world.asker().produce("t", &batches, TIME).now_or_never().unwrap();
    assert_eq!((only(produced.answers), world.asked.take().len()), (Err(Unknown(BrokerNotAvailable)), 1));
    assert_eq!(only(world.asker().epoch_ends("t", 1, 0).now_or_never().unwrap()), Err(Unknown(BrokerNotAvailable)));
}

#[test]
fn a_fetch_without_rows_reports_its_error_and_its_throttle() {
    let reads = [Read { partition: 0, offset: 0, last_epoch: -1, max_bytes: 1 }];
    let limits = FetchLimits { max_bytes: 1, wait: TIME, is_committed: false };
    for (code, expected) in [(DONE, Unknown(BrokerNotAvailable)), (InvalidRequest, Refused(InvalidRequest))] {
        let fetched = World::new(&[code]).asker().fetch("t", &reads, limits).now_or_never().unwrap();
        assert_eq!((only(fetched.answers), fetched.throttle_time_ms), (Err(expected), 9));
    }
}

#[test]
fn a_routed_call_is_done_only_with_readable_data() {
    for (script, body, expected) in [
        (&[NotCoordinator, DONE][..], "x", Ok(b'x')),
        (&[DONE], "", Err(Unknown(CorruptMessage))),
        (&[PolicyViolation, DONE], "x", Err(Refused(PolicyViolation))),
        (&[LOST, PolicyViolation, DONE], "x", Err(Unknown(PolicyViolation))),
    ] {
        let world = World::new(script);
        let call = RoutedCall::ListImports { coordinator: 0, epoch: 0 };
        let send = |_| match world.next() {
            DONE => ready(RoutedAnswer::Data(body.into())).boxed_local(),
            code => ready(RoutedAnswer::Failed(code)).boxed_local(),
        };
        let answer =
            routed(&send, RetryBudget::new(&world, TIME), call, &[PolicyViolation], |body| body.first().copied());
        assert_eq!(answer.now_or_never(), Some(expected), "{script:?}");
    }
}
