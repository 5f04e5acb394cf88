//! The plan names the refusals of the later steps.

use std::cell::Cell;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use kafka_protocol::messages::{
    ApiKey, DescribeClientQuotasResponse, DescribeUserScramCredentialsResponse, RequestKind, ResponseKind,
};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::calls::RoutedAnswer;
use millrace_fake::TopicAcl;
use millrace_host::{Brokers, ClusterAccess, text};
use millrace_types::ErrorCode;

use super::world::World;
use crate::plan::plan;
use crate::promotion::{PromotionOrder, promote};
use crate::timing::Timing;

/// A source that may have a quota: the entity's type and name and the key, with the value.
struct Source<'a>(&'a World, Cell<Option<([&'static str; 3], f64)>>);

impl Brokers for Source<'_> {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        let quota = self.1.get().filter(|_| matches!(request, RequestKind::DescribeClientQuotas(_)));
        let Some(([kind, name, key], value)) = quota else { return self.0.kafka.ask(to, request) };
        let entry = EntryData::default()
            .with_entity(vec![EntityData::default().with_entity_type(text(kind)).with_entity_name(Some(text(name)))])
            .with_values(vec![ValueData::default().with_key(text(key)).with_value(value)]);
        let response = DescribeClientQuotasResponse::default().with_entries(Some(vec![entry]));
        Box::pin(std::future::ready(Ok(ResponseKind::DescribeClientQuotas(response))))
    }
}

#[test]
fn the_plan_names_each_item_that_a_promotion_refuses() {
    type Cause = fn(&Source<'_>);
    let cases: [(Cause, &str); 8] = [
        (|it| it.1.set(Some((["ip", "127.0.0.9", "connection_creation_rate"], 0.0))), "127.0.0.9"),
        (|it| it.1.set(Some((["user", "ann", "producer_byte_rate"], 0.5))), "fractional"),
        (|it| it.1.set(Some((["user", "ann", "connection_creation_rate"], 1.0))), "Invalid configuration key"),
        (|it| it.1.set(Some((["ip", "no address", "connection_creation_rate"], 1.0))), "no address"),
        (|it| it.0.kafka.borrow_mut().acls.extend([("x".repeat(9_000), TopicAcl::AllowAll)]), "must not be longer"),
        (|it| it.0.kafka.borrow_mut().set_ends("a b", &[0]), "a b"),
        (|it| ["a.b", "a_b"].iter().for_each(|name| it.0.kafka.borrow_mut().set_ends(name, &[0])), "a_b"),
        (|it| it.0.kafka.borrow_mut().configure(&[("retention.ms", "x")]), "retention.ms=x"),
    ];
    for (cause, item) in cases {
        let world = World::new();
        let source = Source(&world, Cell::new(None));
        world.run_with(&source, async {
            cause(&source);
            let unmet = plan(&source, &world, ".*".into()).await.unwrap().unmet;
            assert!(unmet.iter().any(|one| one.blocks() && one.details.contains(item)), "{item}: {unmet:?}");
            assert!(world.image().topic("a.b").is_none(), "a plan changes nothing");
            let refusal = promote(&source, &world, Timing::default(), PromotionOrder::default()).await.unwrap_err();
            assert!(refusal.to_string().contains(item), "{item}: {refusal}");
        });
    }
}

#[test]
fn the_plan_warns_of_old_clients_only_if_the_source_serves_them() {
    let world = World::new();
    world.run(async {
        for (key, warns) in [(ApiKey::Produce, false), (ApiKey::Fetch, true)] {
            world.kafka.borrow_mut().versions.push((key, 9));
            let warnings = plan(&world.kafka, &world, ".*".into()).await.unwrap().warnings.concat();
            assert_eq!(["Kafka 4", "Produce below v3, Fetch below v4"].map(|part| warnings.contains(part)), [warns; 2]);
        }
    });
}

/// A source with a SCRAM user whose name is too long.
struct LongUser<'a>(&'a World);

impl Brokers for LongUser<'_> {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        if !matches!(request, RequestKind::DescribeUserScramCredentials(_)) {
            return self.0.kafka.ask(to, request);
        }
        let user = DescribeUserScramCredentialsResult::default().with_user(text(&"u".repeat(256)));
        let response = DescribeUserScramCredentialsResponse::default().with_results(vec![user]);
        Box::pin(std::future::ready(Ok(ResponseKind::DescribeUserScramCredentials(response))))
    }
}

#[test]
fn the_plan_names_refused_offsets_and_users() {
    let world = World::new();
    world.run(async {
        world.pass(20).await;
        let committed = (4, Some(text(&"m".repeat(32_768))));
        world.kafka.borrow_mut().groups.get_mut("g").unwrap().insert(("t".to_owned(), 0), committed);
        for (code, cause) in [
            (ErrorCode::InconsistentGroupProtocol, "another kind"),
            (ErrorCode::CoordinatorNotAvailable, "cannot check"),
        ] {
            world.import_answer.replace(RoutedAnswer::Failed(code));
            let unmet = plan(&LongUser(&world), &world, ".*".into()).await.unwrap().unmet;
            for item in [cause, "t-0 has over 32767 bytes", "u needs another name"] {
                assert!(unmet.iter().any(|one| one.blocks() && one.details.contains(item)), "{item}: {unmet:?}");
            }
        }
    });
}

#[test]
fn the_copied_quota_of_an_address_settles_in_any_spelling() {
    let world = World::new();
    let source = Source(&world, Cell::new(None));
    world.run_with(&source, async {
        for (ip, rate) in [("0:0:0:0:0:0:0:1", 1.0), ("0::1", 2.0), ("0:0::1", 3.0)] {
            source.1.set(Some((["ip", ip, "connection_creation_rate"], rate)));
            let scope = crate::change::scope::Scope::of_link(&world).unwrap();
            crate::change::security::follow_quotas(&source, &world, &scope).await.unwrap();
            assert_eq!(world.image().security().ip_quota("::1"), Some(rate));
            assert_eq!(world.image().security().copied_quotas().count(), 1);
            if rate < 2.0 {
                world.finalize();
            }
        }
    });
}
