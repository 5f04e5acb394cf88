//! Runs each example that consumes with a failing handler, a slow one, a joining member and a restart of the broker.

#![allow(dead_code, reason = "the `main` of an example reads its arguments and waits for a signal")]

#[path = "../../../../client/examples/account.rs"]
mod account;
#[path = "../../../../client/examples/consume.rs"]
mod consume;
#[path = "../../../../client/examples/exactly_once.rs"]
mod exactly_once;
#[path = "../../../../client/examples/group.rs"]
mod group;
#[path = "../../../../client/examples/latest_values.rs"]
mod latest_values;
#[path = "../../../../client/examples/pattern.rs"]
mod pattern;
#[path = "../../../../client/examples/service.rs"]
mod service;
#[path = "../../../../client/examples/share.rs"]
mod share;
#[path = "../../../../client/examples/worker.rs"]
mod worker;

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::path::Path;

use futures_util::future::join_all;
use millrace_client::admin::{ConfigChange, Resource};

use super::*;

const EXAMPLES: [&str; 9] =
    ["account", "consume", "exactly_once", "group", "latest_values", "pattern", "service", "share", "worker"];

/// The topic of the example `service`. Record `n` is in partition `n % 2`, which is also its key.
const TOPIC: &str = "orders";

/// The program of the example `worker`. It does what `Probe::handle` does, and leaves a line for each success.
const PROGRAM: &str = r#"cd "$0"; n=${2##*:}; n=${n%?}
if mkdir failed 2>/dev/null; then exit 1; fi
if mkdir slow 2>/dev/null; then sleep 1; fi
echo "$1 $n" >> done"#;

fn cents(record: &ConsumerRecord) -> u64 {
    serde_json::from_str::<serde_json::Value>(&record.value_text()).unwrap()["cents"].as_u64().unwrap()
}

/// Watches the handlers of both members of one example.
#[derive(Default)]
struct Probe {
    example: &'static str,
    calls: Cell<u64>,
    /// The member and the number of each success.
    successes: RefCell<Vec<(u64, u64)>>,
}

impl Probe {
    async fn handle(&self, member: u64, number: u64) -> Result<()> {
        match self.calls.replace(self.calls.get() + 1) {
            2 => return Err(ClientError::State { reason: "the database is away" }),
            5 => sleep(ms(1_000)).await,
            _ => {}
        }
        self.successes.borrow_mut().push((member, number));
        Ok(())
    }

    async fn run_example(&self, member: u64, bootstrap: &str, folder: &Path) -> Result<()> {
        let name = self.example;
        let stop = pending::<()>();
        let handler = move |record: ConsumerRecord| async move {
            self.handle(member, cents(&record)).await.map_err(Failure::from)
        };
        match name {
            "consume" => consume::read(bootstrap, TOPIC, stop, handler).await,
            "group" => group::read(bootstrap, TOPIC, name, stop, handler).await,
            "pattern" => pattern::read(bootstrap, "ord.*", name, stop, handler).await,
            "share" => share::read(bootstrap, TOPIC, name, stop, |job| handler(job.record)).await,
            "worker" => {
                let arguments = ["-c".to_owned(), PROGRAM.to_owned(), folder.display().to_string(), member.to_string()];
                worker::work(bootstrap, TOPIC, "sh", &arguments).await
            }
            "service" => {
                let http = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
                let serving = service::serve(bootstrap, http, stop, |record, bills| async move {
                    handler(record.clone()).await?;
                    service::bill(record, bills).await
                });
                panic!("the service has ended: {:?}", serving.await)
            }
            "exactly_once" => {
                let copy = async |record: &ConsumerRecord| {
                    self.handle(member, cents(record)).await.map(|()| record.value_text().into_owned())
                };
                exactly_once::copy_all(bootstrap, &member.to_string(), TOPIC, "copies", stop, copy).await
            }
            "latest_values" => {
                let apply = async |update: KeyUpdate| match update {
                    KeyUpdate::Value(record) => self.handle(member, cents(&record)).await,
                    _ => Ok(()),
                };
                latest_values::read(bootstrap, TOPIC, true, apply).await
            }
            _ => {
                account::book(bootstrap, 10).await?;
                account::book(bootstrap, -30).await?;
                self.handle(member, 0).await
            }
        }
    }

    /// The second member joins after the first one's first success.
    async fn member(&self, member: u64, bootstrap: &str, folder: &Path) {
        until(async || member == 0 || self.has_member(0)).await;
        loop {
            let end = Box::pin(self.run_example(member, bootstrap, folder)).await;
            // The examples without `run` are started again after a failure.
            assert!(["account", "latest_values"].contains(&self.example), "{}: {end:?}", self.example);
            sleep(ms(200)).await;
        }
    }

    fn has_member(&self, member: u64) -> bool {
        self.successes.borrow().iter().any(|it| it.0 == member)
    }

    /// The numbers in the order of their first successes.
    fn numbers(&self) -> Vec<u64> {
        let mut seen = BTreeSet::new();
        self.successes.borrow().iter().map(|it| it.1).filter(|number| seen.insert(*number)).collect()
    }

    async fn check(&self, count: u64) {
        println!("checking {}", self.example);
        // A table has only the last value of each key, and an account has a topic of its own.
        let expected = match self.example {
            "latest_values" => count - 2..count,
            "account" => 0..1,
            _ => 0..count,
        };
        until(async || self.numbers().iter().filter(|it| expected.contains(*it)).count() == expected.clone().count())
            .await;
        // The table of one member may pass over values that the other one gets later.
        if self.example != "latest_values" {
            assert_order(&self.numbers());
        }
    }
}

fn assert_order(numbers: &[u64]) {
    assert!((0..2).all(|key| numbers.iter().filter(|it| **it % 2 == key).is_sorted()), "{numbers:?}");
}

async fn follow_worker(probe: &Probe, folder: &Path) {
    loop {
        let text = std::fs::read_to_string(folder.join("done")).unwrap_or_default();
        let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.split_once(' '));
        probe.successes.replace(lines.map(|(member, n)| (member.parse().unwrap(), n.parse().unwrap())).collect());
        sleep(ms(50)).await;
    }
}

/// Writes records until all members work, and further ones around a restart. Returns their number.
async fn feed(stage: &Stage, probes: &[Probe]) -> u64 {
    let producer = stage.producer().await;
    let count = Cell::new(0_u64);
    let write = async |records: u64| {
        for n in count.replace(count.get() + records)..count.get() {
            let record = ProducerRecord::to(TOPIC).partition((n % 2) as i32).key((n % 2).to_string());
            drop(producer.send(record.value(format!(r#"{{"id":"{n}","cents":{n}}}"#))).await.unwrap());
        }
        producer.flush().await.unwrap();
    };
    until(async || {
        write(2).await;
        sleep(ms(200)).await;
        probes.iter().all(|probe| probe.has_member(1))
    })
    .await;
    write(10).await;
    if let Some(own) = stage.own.clone() {
        let restart = move || {
            let mut own = own.lock().unwrap();
            let broker = own.leader(TOPIC, 0, None);
            own.stop(broker);
            own.restart(broker);
        };
        tokio::task::spawn_blocking(restart).await.unwrap();
    }
    write(10).await;
    count.get()
}

async fn check_outputs(stage: &Stage, count: u64) {
    let reader = |topic: &str| {
        let reader = stage.consumer(|config| {
            config.group_id = None;
            config.isolation = Isolation::ReadCommitted;
        });
        reader.assign(&[TopicPartition::new(topic, 0)]).unwrap();
        reader
    };
    let mut copies: Vec<u64> = poll(&reader("copies"), count as usize).await.iter().map(cents).collect();
    assert_order(&copies);
    copies.sort_unstable();
    assert_eq!(copies, (0..count).collect::<Vec<_>>());
    let mut balance = 0;
    for event in poll(&reader("accounts"), 4).await {
        balance += event.value_text().parse::<i64>().unwrap();
        assert!(balance >= 0, "the account is overdrawn at offset {}", event.offset);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_example_skips_a_record_or_breaks_the_order() {
    let stage = Stage::start(1).await;
    let folder = tempfile::tempdir().unwrap();
    if stage.own.is_none() {
        return millrace_support::skip("the examples have fixed topics, and need a broker that can be restarted");
    }
    let accounts = NewTopic::new("accounts", 1).config("conditional.append.enable", "true");
    for topic in [NewTopic::new(TOPIC, 2), NewTopic::new("copies", 1), accounts.config("retention.ms", "-1")] {
        stage.create(topic).await;
    }
    for queue in ["share", TOPIC] {
        let set = |key: &str, value: &str| ConfigChange::Set(key.into(), value.into());
        let changes = vec![
            set("share.auto.offset.reset", "earliest"),
            set("share.ordering", "key"),
            set("share.record.lock.duration.ms", "3000"),
        ];
        let changes = [(Resource::Group(queue.to_owned()), changes)];
        stage.admin.alter_configs(&changes, false).await.unwrap().remove(0).1.unwrap();
    }
    let probes = EXAMPLES.map(|example| Probe { example, ..Probe::default() });
    let bootstrap = stage.bootstrap.as_str();
    let folder = folder.path();
    let members = probes.iter().flat_map(|probe| [0, 1].map(|member| probe.member(member, bootstrap, folder)));
    let story = async {
        let count = feed(&stage, &probes).await;
        for probe in &probes {
            probe.check(count).await;
        }
        check_outputs(&stage, count).await;
    };
    tokio::select! {
        _ = join_all(members) => unreachable!("members never end"),
        () = follow_worker(&probes[8], folder) => unreachable!("it never ends"),
        () = story => {}
    }
}

#[test]
fn each_example_that_consumes_is_listed() {
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../client/examples")).unwrap() {
        let path = entry.unwrap().path();
        let consumes = std::fs::read_to_string(&path).unwrap().contains("Consumer");
        let name = path.file_stem().unwrap().to_str().unwrap();
        assert_eq!(EXAMPLES.contains(&name), consumes, "{name}");
    }
}
