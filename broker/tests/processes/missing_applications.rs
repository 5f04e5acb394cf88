//! A broker without an application refuses its use, and names it. These brokers run inside the test, which chooses what
//! they lack.

use millrace_broker::Broker;
use millrace_client::admin::{ConfigChange, NewTopic, Resource};
use millrace_client::{Admin, ClientConfig};
use millrace_metadata::config::Application;

const STORE: [(&str, &str); 2] = [("conditional.append.enable", "true"), ("cleanup.policy", "compact")];

async fn create(broker: &Broker, name: &str, configs: &[(&str, &str)]) -> Result<(), String> {
    let mut topic = NewTopic::new(name, 1);
    topic.configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let admin = Admin::connect(ClientConfig::new(broker.bootstrap())).await.expect("a connection");
    let outcome = admin.create_topics(&[topic], false).await.expect("a response").remove(0).1;
    outcome.map(drop).map_err(|error| error.to_string())
}

async fn set(broker: &Broker, resource: Resource, key: &str, value: &str) -> Result<(), String> {
    let changes = vec![ConfigChange::Set(key.to_owned(), value.to_owned())];
    let admin = Admin::connect(ClientConfig::new(broker.bootstrap())).await.expect("a connection");
    let outcome = admin.alter_configs(&[(resource, changes)], false).await.expect("a response").remove(0).1;
    outcome.map_err(|error| error.to_string())
}

#[track_caller]
fn assert_names(outcome: Result<(), String>, application: &str, user: &str) {
    let refusal = outcome.expect_err(user);
    assert!(refusal.contains(&format!("lacks the application `{application}`, which {user} needs")), "{refusal}");
}

fn start(config: &[(&str, &str)], missing: Application) -> Result<(), String> {
    Broker::start_lacking(config, &[missing]).map(drop).map_err(|error| error.to_string())
}

#[test]
fn a_configuration_that_needs_a_missing_application_is_refused() {
    let registry = [("schema.registry.enable", "true")];
    assert_names(start(&registry, Application::Registry), "registry", "schema.registry.enable of this broker");
    let backup = [("remote.backup.all.enable", "true")];
    assert_names(start(&backup, Application::Backup), "backup", "remote.backup.all.enable of this broker");
    assert_eq!(start(&registry, Application::Backup), Ok(()));
}

#[tokio::test]
async fn no_request_begins_to_use_a_missing_application() {
    let broker = Broker::start_lacking(&[], &Application::ALL).expect("a broker");
    assert_eq!(create(&broker, "plain", &[]).await, Ok(()));
    assert_names(create(&broker, "store", &STORE).await, "keys", "conditional.append.enable of topic store");
    let tiered = create(&broker, "tiered", &[("remote.storage.enable", "true")]).await;
    assert_names(tiered, "backup", "remote.storage.enable of topic tiered");
    let delayed = set(&broker, Resource::Topic("plain".to_owned()), "delivery.mode", "scheduled").await;
    assert_names(delayed, "queues", "delivery.mode of topic plain");
    let ordered = set(&broker, Resource::Group("jobs".to_owned()), "share.ordering", "key").await;
    assert_names(ordered, "queues", "the queue jobs");
}

#[tokio::test]
async fn a_cluster_that_uses_a_missing_application_is_refused_at_a_start_and_at_a_join() {
    let folder = tempfile::tempdir().expect("a folder");
    let kept = [("log.dir", folder.path().to_str().expect("text"))];
    let first = Broker::start(&kept).expect("a broker");
    assert_eq!(create(&first, "store", &STORE).await, Ok(()));
    drop(first);
    assert_names(start(&kept, Application::Keys), "keys", "conditional.append.enable of topic store");
    assert!(folder.path().join("clean").exists(), "the refused start has ended the mark of the clean stop");

    let first = Broker::start_lacking(&kept, &[Application::Queues]).expect("the data are unharmed");
    let joining = [("cluster.join", first.peer().expect("a peer port"))];
    assert_names(start(&joining, Application::Keys), "keys", "conditional.append.enable of topic store");
}
