//! The precedence of layers and synonyms, and how DescribeConfigs shows them.

use std::collections::BTreeMap;

use millrace_types::BrokerId;

use super::*;

fn map(values: &[(&str, &str)]) -> BTreeMap<String, String> {
    values.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn fixed(values: &[(&str, &str)]) -> BrokerConfig {
    BrokerConfig::new(values.iter().copied()).unwrap()
}

fn find<'a>(rows: &'a [DescribedKey], name: &str) -> &'a DescribedKey {
    rows.iter().find(|row| row.key.name == name).unwrap()
}

#[test]
fn a_start_configuration_reports_all_errors() {
    let errors = BrokerConfig::new([("num.partition", "3"), ("num.partitions", "0"), ("node.id", "3")]).unwrap_err();
    assert_eq!(
        errors.to_string(),
        "Unknown config name: num.partition; Invalid value 0 for configuration num.partitions: Value must be at \
         least 1"
    );
    let timeouts = [("group.min.session.timeout.ms", "10"), ("group.max.session.timeout.ms", "9")];
    let conflict = BrokerConfig::new(timeouts).unwrap_err().to_string();
    assert_eq!(
        conflict.split(':').next(),
        Some("group.min.session.timeout.ms (10) is greater than group.max.session.timeout.ms (9)")
    );
    let equal = [("group.min.session.timeout.ms", "9"), ("group.max.session.timeout.ms", "9")];
    assert!(BrokerConfig::new(equal).is_ok());
}

#[test]
fn the_rate_of_compaction_takes_the_values_of_a_kafka_configuration() {
    const KEY: &str = "log.cleaner.io.max.bytes.per.second";
    let rate =
        |value| BrokerConfig::new([(KEY, value)]).map(|config| config.rate(LOG_CLEANER_IO_MAX_BYTES_PER_SECOND)).ok();
    assert_eq!(
        ["1.5e6", "1.7976931348623157E308", "0", "NaN"].map(rate),
        [Some(1_500_000), Some(u64::MAX), None, None]
    );
}

#[test]
fn node_id_precedes_broker_id() {
    assert_eq!(fixed(&[]).get(NODE_ID), 1);
    assert_eq!(fixed(&[("broker.id", "4")]).get(NODE_ID), 4);
    assert_eq!(fixed(&[("broker.id", "4"), ("node.id", "5")]).get(NODE_ID), 5);
}

#[test]
fn a_key_is_read_as_its_type() {
    let config = fixed(&[("log.retention.minutes", "3"), ("cluster.join", "a, b,"), ("admin.open", "yes")]);
    assert_eq!(config.get(LOG_RETENTION_MINUTES), Some(3));
    assert_eq!(config.get(LOG_RETENTION_MS), None, "a key without a default is not 0");
    assert_eq!(config.get(CLUSTER_JOIN), ["a", "b"]);
    assert!(config.get(ADMIN_OPEN));
    assert_eq!(config.get(LOG_LEVEL), "info");
    assert_eq!(config.configured(LOG_LEVEL), None);
}

#[test]
fn finer_units_precede_coarser_ones() {
    let retention = |values: &[(&str, &str)]| {
        let config = fixed(values);
        let dynamic = DynamicConfigs::default();
        TopicSettings::resolve(&BTreeMap::new(), &Layers::of(&dynamic, BrokerId(1), &config)).retention_ms
    };
    assert_eq!(retention(&[]), 7 * 24 * 3_600_000);
    assert_eq!(retention(&[("log.retention.hours", "2")]), 7_200_000);
    assert_eq!(retention(&[("log.retention.hours", "2"), ("log.retention.minutes", "3")]), 180_000);
    assert_eq!(retention(&[("log.retention.minutes", "3"), ("log.retention.ms", "4")]), 4);
    assert_eq!(retention(&[("log.retention.hours", "-1")]), -1, "no limit in any unit");
}

#[test]
fn a_topic_shows_every_layer_below_it() {
    let config = fixed(&[("log.retention.hours", "2")]);
    let dynamic = DynamicConfigs {
        default: map(&[("log.retention.ms", "30")]),
        brokers: BTreeMap::from([(BrokerId(1), map(&[("log.retention.ms", "20")]))]),
        ..DynamicConfigs::default()
    };
    let layers = Layers::of(&dynamic, BrokerId(1), &config);
    let rows = describe_topic(&map(&[("retention.ms", "10")]), &layers);
    assert_eq!(rows.len(), TOPIC_KEYS.len() - 1, "internal.segment.bytes is not set");
    let row = find(&rows, "retention.ms");
    assert_eq!((row.value.as_deref(), row.source, row.read_only), (Some("10"), Source::Topic, false));
    let shown: Vec<_> = row.synonyms.iter().map(|one| (one.name, one.value.as_deref().unwrap(), one.source)).collect();
    let expected = [
        ("retention.ms", "10", Source::Topic),
        ("log.retention.ms", "20", Source::DynamicBroker),
        ("log.retention.ms", "30", Source::DynamicDefault),
        ("log.retention.hours", "2", Source::Static),
        ("log.retention.hours", "168", Source::Default),
    ];
    assert_eq!(shown, expected);
    let plain = describe_topic(&BTreeMap::new(), &layers);
    assert_eq!(find(&plain, "retention.ms").source, Source::DynamicBroker);
    assert_eq!(find(&plain, "flush.ms").value.as_deref(), Some("9223372036854775807"), "the broker's key is unset");
    assert_eq!(find(&plain, "flush.messages").value.as_deref(), Some("1"));
    assert_eq!(find(&plain, "flush.messages").source, Source::Default);
}

#[test]
fn a_broker_shows_which_keys_are_read_only() {
    let config = fixed(&[("offsets.topic.num.partitions", "3")]);
    let dynamic = DynamicConfigs { default: map(&[("max.connections", "9")]), ..DynamicConfigs::default() };
    let rows = describe_broker(&Layers::of(&dynamic, BrokerId(1), &config));
    let partitions = find(&rows, "offsets.topic.num.partitions");
    assert_eq!(
        (partitions.value.as_deref(), partitions.source, partitions.read_only),
        (Some("3"), Source::Static, true)
    );
    let connections = find(&rows, "max.connections");
    assert_eq!(
        (connections.value.as_deref(), connections.source, connections.read_only),
        (Some("9"), Source::DynamicDefault, false)
    );
    assert_eq!(find(&rows, "log.retention.ms").value, None, "a null is shown as one");
    let set = describe_cluster_default(&dynamic);
    assert_eq!(set.len(), 1);
    assert_eq!(set[0].key.name, "max.connections");
}

#[test]
fn values_determined_at_start_are_never_shown_as_defaults() {
    let config = fixed(&[("broker.id", "4")]);
    let rows = describe_broker(&Layers::of(&DynamicConfigs::default(), BrokerId(4), &config));
    for name in ["advertised.listeners", "listener.security.protocol.map", "listeners", "log.dir", "node.id"] {
        assert_eq!((find(&rows, name).source, find(&rows, name).read_only), (Source::Static, true), "{name}");
    }
    let shown = |name: &str| find(&rows, name).synonyms.iter().map(|one| one.source).collect::<Vec<_>>();
    assert_eq!(shown("log.dir"), [Source::Static, Source::Default]);
    assert_eq!(shown("node.id"), [Source::Static, Source::Default], "also when broker.id is set");
    assert_eq!(find(&rows, "node.id").value.as_deref(), Some("4"));
    assert_eq!(find(&rows, "num.partitions").source, Source::Default);
}

#[test]
fn the_old_key_of_the_id_shows_the_id_in_effect() {
    let config = fixed(&[("node.id", "5")]);
    let rows = describe_broker(&Layers::of(&DynamicConfigs::default(), BrokerId(5), &config));
    let id = find(&rows, "broker.id");
    assert_eq!((id.value.as_deref(), id.source), (Some("5"), Source::Static));
    assert!(matches!(find(&rows, "default.replication.factor").key.kind, super::Kind::Int(_)), "as in Kafka");
}

#[test]
fn a_subscription_shows_every_key() {
    let rows = describe_client_metrics(&map(&[("interval.ms", "100")]));
    assert_eq!(rows.len(), CLIENT_METRICS_KEYS.len());
    let interval = find(&rows, "interval.ms");
    assert_eq!(
        (interval.value.as_deref(), interval.source, interval.read_only),
        (Some("100"), Source::ClientMetrics, false)
    );
    assert_eq!(interval.synonyms.len(), 2);
    assert_eq!((find(&rows, "match").value.as_deref(), find(&rows, "match").source), (Some(""), Source::Default));
}

#[test]
fn the_defaults_of_topics_and_brokers_are_equal() {
    let config = fixed(&[]);
    let dynamic = DynamicConfigs::default();
    let layers = Layers::of(&dynamic, BrokerId(1), &config);
    for key in TOPIC_KEYS {
        let value = layers.topic_value(&BTreeMap::new(), key);
        assert_eq!(value, key.default_text(), "{}", key.name);
    }
}

#[test]
fn the_documentation_lists_every_key() {
    let text = markdown();
    for key in TOPIC_KEYS.iter().chain(broker_keys()) {
        assert!(text.contains(&format!("| `{}` |", key.name)), "{}", key.name);
    }
    assert!(text.lines().filter(|line| line.starts_with('|')).all(|line| line.matches(" | ").count() == 5), "{text}");
}
