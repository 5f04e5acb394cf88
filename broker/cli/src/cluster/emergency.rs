//! `millrace cluster config`, `move` and `bundle`.

use std::time::Duration;

use millrace_services::configs::{ClusterChange, ConfigValue};
use millrace_services::moving::PartitionMove;
use millrace_types::shell::fill;
use serde_json::{Value, json};

use super::args::{ConfigArgs, MoveArgs};
use crate::admin::AdminFlags;
use crate::connect::{block_on, print, quietly, table};
use crate::error::CliError;
use crate::exit_code::{EXIT_REFUSED, EXIT_USAGE};
use crate::http::segment;
use crate::{CliResult, complain};

const INTERVAL: Duration = Duration::from_millis(250);

pub(super) fn config(flags: &AdminFlags, args: &ConfigArgs) -> Result<(), CliError> {
    if let Some((key, _)) = args.set.iter().find(|(key, _)| args.delete.contains(key)) {
        return Err(CliError::with_code(EXIT_USAGE, format!("{key} is both set and deleted")));
    }
    let set = args.set.iter().map(|(key, value)| (key.trim().to_owned(), Some(value.clone())));
    let change = ClusterChange {
        broker: args.broker,
        configs: set.chain(args.delete.iter().map(|key| (key.clone(), None))).collect(),
        log_levels: args.log_level.iter().cloned().collect(),
    };
    let changed: Vec<&str> = change.configs.keys().chain(change.log_levels.keys()).map(String::as_str).collect();
    if !changed.is_empty() {
        flags.ask::<()>("PATCH", "cluster/configs", Some(&json!(change)))?;
        return print(flags.json, &json!({"changed": changed}), || format!("changed {}", changed.join(", ")));
    }
    let query = args.broker.map(|id| format!("?broker={id}")).unwrap_or_default();
    let mut values: Vec<ConfigValue> = flags.ask("GET", &format!("cluster/configs{query}"), None)?;
    // A broker lists a throttle only while it is set.
    for key in millrace_metadata::config::broker_keys().filter(|key| key.name.ends_with(".throttled.rate")) {
        if let Err(at) = values.binary_search_by(|one| one.key.as_str().cmp(key.name)) {
            let value = key.default_text();
            let key = key.name.to_owned();
            values.insert(at, ConfigValue { key, value, source: "default".to_owned(), read_only: false });
        }
    }
    if let Some(unknown) = args.keys.iter().find(|key| values.iter().all(|one| one.key != **key)) {
        return Err(CliError::missing(format!("there is no key {unknown}; --all lists the keys")));
    }
    values.retain(|one| args.keys.contains(&one.key) || args.keys.is_empty() && (args.all || one.source != "default"));
    let row = |one: &ConfigValue| {
        let changes = if one.read_only { "at start" } else { "while running" };
        [&one.key, one.value.as_deref().unwrap_or("-"), &one.source, changes].map(str::to_owned).to_vec()
    };
    let heads = ["KEY", "VALUE", "SOURCE", "CHANGES"].map(str::to_owned).to_vec();
    print(flags.json, &json!(values), || table(&[heads].into_iter().chain(values.iter().map(row)).collect::<Vec<_>>()))
}

pub(super) fn move_partition(flags: &AdminFlags, args: &MoveArgs) -> CliResult {
    let MoveArgs { topic, partition, to, leader, no_wait } = args;
    let path = format!("topics/{}/partitions", segment(topic));
    let wanted = json!(PartitionMove { replicas: to.clone(), leader: *leader, dry_run: false });
    flags.ask::<()>("PATCH", &format!("{path}/{partition}"), Some(&wanted))?;
    if *no_wait {
        return quietly(print(flags.json, &wanted, || format!("the move of {topic}-{partition} has begun")));
    }
    block_on(follow_move(flags, args, &path))
}

async fn follow_move(flags: &AdminFlags, args: &MoveArgs, path: &str) -> Result<(), CliError> {
    let MoveArgs { topic, partition, to, leader, .. } = args;
    let name = format!("{topic}-{partition}");
    // Another broker may answer, and learn of the move a moment later. So one answer with other replicas proves nothing.
    let mut doubts = 0;
    for round in 0_u64.. {
        let partitions: Vec<Value> = flags.get(path).await?;
        let found = partitions.into_iter().find(|one| one["partition"] == *partition).unwrap_or_default();
        let is_there =
            to.as_ref().map_or_else(|| found["leader"] == json!(leader), |to| found["replicas"] == json!(to));
        let is_moving = found["moving"] == true;
        if is_there && (!is_moving || leader.is_some()) {
            let text =
                || format!("{name} has the replicas {}, and broker {} leads", found["replicas"], found["leader"]);
            return print(flags.json, &found, text);
        }
        doubts = if is_moving { 0 } else { doubts + 1 };
        if doubts > 20 {
            break;
        } else if round == 8 {
            let hint = fill(&format!("`millrace explain TOPIC {partition}` shows its progress"), &[("TOPIC", topic)]);
            complain(&format!("{name} is moving; Ctrl-C leaves it so. {hint}"));
        }
        tokio::time::sleep(INTERVAL).await;
    }
    Err(CliError::with_code(EXIT_REFUSED, format!("another change of {name} has replaced this one")))
}

pub(super) fn bundle(flags: &AdminFlags) -> Result<(), CliError> {
    print(true, &flags.ask::<Value>("GET", "cluster/bundle", None)?, String::new)
}
