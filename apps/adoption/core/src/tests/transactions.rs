//! The transactions that a promotion carries, and those that it names (rule E17).

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState as Described};
use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{DescribeTransactionsResponse, ListTransactionsResponse, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::calls::RoutedAnswer;
use millrace_coordinator::transaction::{IdImport, TransactionImport};
use millrace_host::{Brokers, ClusterAccess, text};
use millrace_metadata::adoption::Carried;
use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_protocol::{BatchBuilder, Codec};

use super::world::World;
use crate::plan::plan;
use crate::promotion::{PromotionOrder, end, force, promote};
use crate::readiness::Condition;
use crate::readiness::Condition::{LostTransactions, OpenTransactions};
use crate::timing::Timing;

/// Answers an import by the names of its ids. The id `lost` must fence its producer.
pub(super) fn coordinate(body: &[u8]) -> RoutedAnswer {
    let result = |id: &str| match id {
        "used" => IdImport::Used,
        "large" => IdImport::NoRoom,
        _ => IdImport::Done,
    };
    let ids = TransactionImport::decode(body).unwrap().ids;
    for one in ids.iter().filter(|one| &*one.id == "lost") {
        assert_eq!((one.is_carried, one.state.state.name(), one.state.producer.epoch), (true, "CompleteAbort", 1));
    }
    RoutedAnswer::Data(ids.iter().map(|one| result(&one.id) as u8).collect())
}

/// A source with one transactional id. It never describes `slow`, and has five more ids like `many`.
struct Source<'a>(&'a World, Described);

impl Brokers for Source<'_> {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        let response: ResponseKind = match request {
            RequestKind::ListTransactions(_) => {
                let row = Listed::default().with_transactional_id(self.1.transactional_id.clone());
                ListTransactionsResponse::default().with_transaction_states(vec![row]).into()
            }
            RequestKind::DescribeTransactions(_) => {
                let ids = match self.1.transactional_id.as_str() {
                    "slow" => return Box::pin(std::future::pending()),
                    "many" => vec!["many", "a", "b", "c", "d", "e"],
                    id => vec![id],
                };
                let rows = ids.into_iter().map(|id| self.1.clone().with_transactional_id(text(id).into()));
                DescribeTransactionsResponse::default().with_transaction_states(rows.collect()).into()
            }
            other => return self.0.kafka.ask(to, other),
        };
        Box::pin(std::future::ready(Ok(response)))
    }
}

fn ongoing(id: &str, topics: &[&str]) -> Described {
    let topics = topics.iter().map(|name| TopicData::default().with_topic(text(name).into()).with_partitions(vec![0]));
    let row = Described::default().with_transactional_id(text(id).into()).with_transaction_state(text("Ongoing"));
    row.with_producer_id(7_i64.into()).with_topics(topics.collect())
}

/// Promotes `t`, in which producer 7 has a transaction from offset 6 on. Returns the named conditions.
async fn promote_open(source: &dyn Brokers, world: &World, waived: &[Condition]) -> Result<String, String> {
    world.kafka.borrow_mut().log("t", 0).open_at = Some(6);
    world.copied.borrow_mut().insert("t", (6, 10));
    let topics = ["t".to_owned()];
    let order = PromotionOrder { topics: Some(&topics), waived, ..PromotionOrder::default() };
    let result = promote(source, world, Timing::default(), order).await;
    result.map(|promoted| format!("{:?}", promoted.unmet)).map_err(|error| error.to_string())
}

fn finalized() -> World {
    let world = World::new();
    world.finalize();
    world
}

#[test]
fn an_open_transaction_blocks_by_name_or_is_carried() {
    let world = finalized();
    let source = Source(&world, ongoing("sink", &["t"]));
    world.run(async {
        assert!(promote_open(&source, &world, &[]).await.unwrap_err().contains("id sink"));
        assert_eq!(world.image().imported_ids(), None);
        assert!(promote_open(&source, &world, &[OpenTransactions]).await.unwrap().contains("id sink"));
        assert_eq!(world.adopted("t").carried, [Carried { partition: 0, producer: 7, offsets: 6..10 }]);
        assert!(world.image().imported_ids().is_some_and(|ids| ids.void < ids.valid));
        force(&world, Timing::default(), None).await.unwrap();
        end(&world.kafka, &world, Timing::default(), false, &[]).await.unwrap();
        assert!(world.image().imported_ids().is_some_and(|ids| ids.void >= ids.valid));
    });
}

#[test]
fn each_transaction_that_cannot_be_carried_needs_its_own_waiver() {
    let sink = || ongoing("sink", &["t"]);
    let cases = [
        (ongoing("lost", &["t", CONSUMER_OFFSETS]), "id lost (it has offsets"),
        (ongoing("sink", &["t", "out"]), "id sink (topic out is not promoted"),
        (ongoing("used", &["t"]), "id used (a client has used"),
        (ongoing("large", &["t"]), "id large (transaction.state.total.bytes"),
        (ongoing("other", &["out"]).with_producer_id(8_i64.into()), "producer 7 in t-0 from offset 6 (it hangs"),
        (sink().with_producer_epoch(1), "id sink (an earlier transaction"),
        (sink().with_transaction_state(text("PrepareCommit")), "id sink (it is PrepareCommit"),
        (sink().with_transaction_state(text("Empty")), "id sink (it is Empty"),
        (sink().with_error_code(14), "producer 7 in t-0 from offset 6 (the ids were not read"),
    ];
    for (state, case) in cases {
        let world = finalized();
        let source = Source(&world, state);
        world.run(async {
            let refusal = promote_open(&source, &world, &[OpenTransactions]).await.unwrap_err();
            assert!(refusal.contains("[lost-transactions]") && refusal.contains(case), "{refusal}");
            let named = promote_open(&source, &world, &[OpenTransactions, LostTransactions]).await.unwrap();
            assert!(named.contains(case) && world.adopted("t").carried.is_empty(), "{named}");
        });
    }
}

#[test]
fn the_ids_of_an_offline_coordinator_are_not_taken_for_none() {
    struct Offline<'a>(Source<'a>);
    impl Brokers for Offline<'_> {
        fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
            Box::pin(async move {
                let mut response = self.0.ask(to, request).await?;
                if let ResponseKind::Metadata(all) = &mut response {
                    all.topics.iter_mut().flat_map(|one| &mut one.partitions).for_each(|one| one.leader_id.0 = -1);
                }
                Ok(response)
            })
        }
    }
    let world = finalized();
    world.kafka.borrow_mut().set_ends(TRANSACTION_STATE, &[0]);
    let offline = Offline(Source(&world, ongoing("sink", &["t"])));
    world.run(async {
        let cluster = crate::source::cluster(&offline.0).await.unwrap();
        assert!(crate::source::described_ids(&offline.0, &cluster, &[]).await.is_ok());
        assert!(crate::source::described_ids(&offline, &cluster, &[]).await.is_err());
    });
}

#[test]
fn a_source_that_lists_no_ids_has_them_in_its_log() {
    let world = finalized();
    // Version 0 of Kafka's record: producer 7, epoch 0, a timeout, Ongoing, t-0, and two times.
    let value = [&[0; 9][..], b"\x07\0\0\0\0\xff\xff\x01\0\0\0\x01\0\x01t\0\0\0\x01", &[0; 20]].concat();
    let batch = BatchBuilder::new(0, Codec::None).push(Some(b"\0\0\0\x04sink"), Some(&value)).build().unwrap();
    world.kafka.borrow_mut().set_ends(TRANSACTION_STATE, &[0]);
    world.kafka.borrow_mut().log(TRANSACTION_STATE, 0).append(&batch);
    world.run(async {
        assert!(promote_open(&world.kafka, &world, &[OpenTransactions]).await.unwrap().contains("id sink"));
        assert_eq!(world.adopted("t").carried.len(), 1);
    });
}

#[test]
fn forbidden_slow_or_many_ids_stop_no_promotion_without_an_open_transaction() {
    let idle = |id: &str| ongoing(id, &[]).with_transaction_state(text("Empty"));
    for (state, case) in [
        (idle("sink").with_error_code(53), "the transactional ids ("),
        (idle("slow"), "too slowly"),
        (idle("used"), "id used (idle, and a client has used"),
        (idle("many"), "2 old transactional ids"),
    ] {
        let world = finalized();
        let source = Source(&world, state);
        world.run(async {
            let unmet = promote(&source, &world, Timing::default(), PromotionOrder::default()).await.unwrap().unmet;
            let left = unmet.iter().find(|one| one.condition == Condition::LeftBehind);
            assert!(left.is_some_and(|one| one.details.contains(case)), "{unmet:?}");
        });
    }
}

#[test]
fn the_plan_names_a_transaction_that_cannot_be_carried() {
    for (world, other, expected) in [
        (finalized(), "out", None),
        (finalized(), CONSUMER_OFFSETS, Some("id sink (it has offsets of a group)")),
        (finalized(), "far", Some("id sink (topic far is not promoted with it)")),
        (World::new(), "out", Some("the upgrade here is not finalized")),
    ] {
        let source = Source(&world, ongoing("sink", &["t", other]));
        world.kafka.borrow_mut().log("t", 0).open_at = Some(6);
        world.run(async {
            let unmet = plan(&source, &world, ".*".into()).await.unwrap().unmet;
            let lost = unmet.iter().find(|one| one.condition == LostTransactions);
            assert_eq!(lost.map(|one| one.details.as_str()), expected);
        });
    }
}

#[test]
fn a_transaction_with_only_offsets_is_named() {
    let world = finalized();
    let topics = ["t".to_owned()];
    let source = Source(&world, ongoing("filter", &[CONSUMER_OFFSETS]));
    world.run(async {
        let unmet = plan(&source, &world, ".*".into()).await.unwrap().unmet;
        assert!(unmet.iter().any(|one| one.details.contains("id filter")), "{unmet:?}");
        let all = PromotionOrder { waived: &[OpenTransactions], ..PromotionOrder::default() };
        let refusal = promote(&source, &world, Timing::default(), all).await.map(drop).unwrap_err().to_string();
        assert!(refusal.contains("id filter (it has offsets"), "{refusal}");
        let part = PromotionOrder { topics: Some(&topics), ..PromotionOrder::default() };
        let unmet = promote(&source, &world, Timing::default(), part).await.unwrap().unmet;
        assert!(unmet.iter().any(|one| one.details.contains("id filter")), "{unmet:?}");
    });
}
