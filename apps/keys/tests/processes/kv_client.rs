//! Tests the client's key-value store, locks and conditional appends against brokers.

use std::time::Duration;

use millrace_client::admin::NewTopic;
use millrace_client::core::kv::TOPIC_SETTINGS;
use millrace_client::kv::{ABSENT, Condition, LockConfig, Store, StoreConfig, Write};
use millrace_client::{Admin, ClientConfig, ClientError, Producer, ProducerConfig, ProducerRecord, Result};
use tempfile::tempdir;
use tokio::task::JoinSet;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::numbers::runtime;
use crate::common::{Broker, DEADLINE};

fn run(test: impl Future<Output = Result<()>>) {
    runtime().block_on(async { tokio::time::timeout(DEADLINE, test).await }).expect("in time").expect("no error");
}

/// Runs `test` with a new store, and the address of a broker that also has `topics`.
fn with_store(topics: &[NewTopic], test: impl AsyncFnOnce(Store, &str) -> Result<()>) {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["log.cleaner.backoff.ms=10"]);
    let address = broker.address.to_string();
    run(async {
        for (_, created) in Admin::connect(ClientConfig::new(&address)).await?.create_topics(topics, false).await? {
            created?;
        }
        test(Store::create(StoreConfig::new(&address, "kv")).await?, &address).await
    });
}

fn unmet<T>(result: Result<T>) -> Option<(Condition, i64)> {
    result.err()?.unmet().map(|unmet| (unmet.condition, unmet.found))
}

#[test]
fn keys_are_written_listed_and_watched() {
    with_store(&[NewTopic::new("plain", 1), NewTopic::new("wide", 2)], async |store, address| {
        for (topic, cause) in [("plain", "conditional.append.enable"), ("wide", "has 2"), ("none", "topic none")] {
            let error = Store::open(StoreConfig::new(address, topic)).await.expect_err(topic);
            assert!(error.to_string().contains(cause), "{error}");
        }
        let first = store.put_if("a", "1", ABSENT).await?;
        let batch = [Write::put("b", "2"), Write::delete("a").if_revision(ABSENT)];
        assert_eq!(unmet(store.write(batch).await), Some((Condition::KeyOffset, first)));
        assert_eq!(store.get("b").await?, None);
        for key in ["p/1", "p/2", "p/3"] {
            store.put(key, vec![0; 600_000]).await?;
        }
        let listed = store.list("p/").await?;
        assert_eq!(listed.entries.iter().map(|entry| &entry.key).collect::<Vec<_>>(), ["p/1", "p/2", "p/3"]);
        assert!(store.watch("a", listed.end + 1).await.is_err());
        store.delete_if("a", first).await?;
        let deleted = store.delete("p/2").await?;
        let change = store.watch_prefix("p/", listed.end).await?.next().await?;
        assert_eq!((change.key, change.value, change.revision), ("p/2".into(), None, deleted));
        Ok(())
    });
}

#[test]
fn a_watch_does_not_skip_a_deletion_that_compaction_has_removed() {
    let eager = [("segment.ms", "1"), ("delete.retention.ms", "0"), ("min.cleanable.dirty.ratio", "0")];
    let settings = TOPIC_SETTINGS.into_iter().chain(eager);
    let topic = settings.fold(NewTopic::new("kv", 1), |topic, (key, value)| topic.config(key, value));
    with_store(&[topic], async |store, address| {
        store.put("p/kept", "1").await?;
        let from = store.put("p/gone", "1").await? + 1;
        let mut slow = store.watch("p/gone", from).await?;
        // This thread blocks, so the watch fetches nothing until the tombstone is removed.
        let config = StoreConfig::new(address, "kv");
        let purge = async move {
            let store = Store::open(config).await?;
            let deleted = store.delete("p/gone").await?;
            while store.list("p/").await?.complete_from <= deleted {
                store.put("other", "1").await?;
            }
            Ok(())
        };
        std::thread::spawn(|| run(purge)).join().expect("purged");
        assert!(matches!(slow.next().await, Err(ClientError::RevisionGone { .. })));
        assert!(matches!(store.watch("p/gone", from).await, Err(ClientError::RevisionGone { .. })));
        let mut whole = store.watch_prefix("p/", 0).await?;
        store.put("p/new", "1").await?;
        assert_eq!([whole.next().await?.key, whole.next().await?.key], ["p/kept", "p/new"]);
        Ok(())
    });
}

#[test]
fn a_holder_past_its_lease_cannot_write() {
    with_store(&[], async |store, _| {
        let mut observer = store.observe("lock").await?;
        let mut paused = LockConfig::new("lock", "old", Duration::from_secs(1));
        paused.auto_renew = false;
        let old = store.acquire(paused.clone()).await?;
        let new = store.acquire(LockConfig::new("lock", "new", Duration::from_secs(4))).await?;
        assert!(!old.is_held() && new.is_held() && new.token() > old.token());
        assert!(matches!(old.lost(Duration::ZERO).await, ClientError::Timeout { .. }));
        let tokens = [old.token(), new.token()];
        let fenced = Some((Condition::Fence, new.token()));
        assert_eq!(unmet(old.write([Write::put("k", "old")]).await), fenced);
        assert_eq!(unmet(old.release().await), fenced);
        assert!(store.try_acquire(paused).await?.is_none());
        new.write([Write::put("k", "new")]).await?;
        let renewal = store.watch("lock", new.token() + 1).await?.next().await?;
        assert_eq!(renewal.token, Some(new.token()));
        store.delete("lock").await?;
        let (cause, renewed) = tokio::join!(new.lost(Duration::ZERO), new.renew());
        assert!(renewed == Err(cause) && !new.is_held());
        let dropped = store.acquire(LockConfig::new("lock", "last", 10 * DEADLINE)).await?.token();
        for token in [None, Some(tokens[0]), None, Some(tokens[1]), None, Some(dropped), None] {
            assert_eq!(observer.next().await?.map(|holder| holder.token), token);
        }
        Ok(())
    });
}

#[test]
fn a_producer_goes_on_after_failed_conditions() {
    with_store(&[NewTopic::new("plain", 1)], async |_, address| {
        let producer = Producer::connect(ProducerConfig::new(address)).await?;
        let record = || ProducerRecord::to("kv").key("k").value("v");
        let deliveries = [
            (producer.send(record().expect_offset(0)).await?, Ok(0)),
            (producer.send(record().expect_offset(0)).await?, Err(Some(1))),
            (producer.send(record()).await?, Ok(1)),
            (producer.send_atomic(vec![record(), record().fenced(b"lock", 0)]).await?, Err(Some(ABSENT))),
            (producer.send_atomic(vec![record().expect_key_offset(1), record()]).await?, Ok(2)),
            (producer.send(ProducerRecord::to("plain").expect_offset(0)).await?, Err(None)),
            (producer.send(ProducerRecord::to("plain")).await?, Ok(0)),
        ];
        for (delivery, expected) in deliveries {
            let found = |error: ClientError| error.unmet().map(|unmet| unmet.found);
            assert_eq!(delivery.await.map(|written| written.offset).map_err(found), expected);
        }
        Ok(())
    });
}

#[test]
fn writes_and_a_lock_survive_the_kill_of_the_leader() {
    let mut cluster = Cluster::start(3, &[SharedTopic { name: "kv", partitions: 1, configs: &TOPIC_SETTINGS }], &[]);
    cluster.await_in_sync(1, "kv", 3);
    let leader = cluster.leader("kv", 0, None);
    run(async {
        let store = Store::open(StoreConfig::new(&cluster.bootstrap(), "kv")).await?;
        let lock = store.acquire(LockConfig::new("lock", "me", DEADLINE)).await?;
        let mut watch = store.watch_prefix("w", 0).await?;
        let mut writers = JoinSet::new();
        for writer in 0..16 {
            let store = store.clone();
            // Each key has one writer, so only a write's own earlier attempt could make its condition fail.
            writers.spawn(async move {
                let mut revisions = vec![ABSENT];
                for round in 0..30 {
                    revisions.push(store.put_if(format!("w{writer}"), "v", revisions[round]).await.expect("written"));
                }
                revisions.split_off(1)
            });
        }
        let mut seen = vec![watch.next().await?.revision];
        cluster.kill(leader);
        let mut written = writers.join_all().await.concat();
        written.sort_unstable();
        while seen.len() < written.len() {
            seen.push(watch.next().await?.revision);
        }
        assert_eq!(seen, written);
        lock.renew().await?;
        lock.release().await
    });
}
