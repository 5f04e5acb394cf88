//! Members come and go while leaders are killed. A seed chooses how each reads, how its calls are cancelled, how slow
//! its handlers are and how it ends. `MILLRACE_SEED` sets another seed.
//!
//! One group must never commit past a record that is not handled. Another copies the topic in transactions, and must
//! write each record once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use millrace_support::SeededRng;

use super::*;

const PARTITIONS: i32 = 6;
const RECORDS: u64 = 1_800;
const MEMBERS: usize = 3;

#[derive(Clone)]
struct Run {
    stage: Stage,
    rng: Arc<Mutex<SeededRng>>,
    handled: Arc<Mutex<BTreeSet<(i32, i64)>>>,
    /// Set when the last members have joined, which stay until the end.
    is_calm: Arc<AtomicBool>,
}

impl Run {
    fn below(&self, bound: u64) -> u64 {
        self.rng.lock().unwrap().below(bound)
    }

    /// Repeats `call` until it ends before a random timeout.
    async fn cancelling<T, F: Future<Output = T>>(&self, mut call: impl FnMut() -> F) -> T {
        loop {
            if let Ok(outcome) = timeout(ms(self.below(30)), call()).await {
                return outcome;
            }
        }
    }

    /// Ends at a random time, unless the run is calm by then.
    async fn life(&self) {
        sleep(ms(200 + self.below(2_500))).await;
        if self.is_calm.load(Ordering::SeqCst) {
            std::future::pending().await
        }
    }

    async fn handle(&self, record: &ConsumerRecord) {
        sleep(ms(if self.below(100) == 0 { self.below(400) } else { self.below(2) })).await;
        self.handled.lock().unwrap().insert((record.partition, record.offset));
    }

    async fn finish(&self, record: Received) {
        self.handle(&record).await;
        record.done();
    }

    async fn read(&self, consumer: &Consumer, style: u64) {
        let expected = |error: ClientError| assert!(error.is_retriable(), "{error}");
        let mut stream = consumer.stream();
        let partitions = consumer.partitions();
        match style {
            0 => loop {
                for record in self.cancelling(|| consumer.poll(ms(50))).await.map_err(expected).unwrap_or_default() {
                    self.handle(&record).await;
                }
            },
            1 => loop {
                if let Ok(Some(Ok(record))) = timeout(ms(self.below(30)), stream.next()).await {
                    self.handle(&record).await;
                }
            },
            2 => {
                let records = futures_util::stream::repeat(()).then(|()| self.cancelling(|| consumer.recv()));
                records.for_each_concurrent(8, |record| self.finish(record.unwrap())).await;
            }
            _ => partitions.for_each_concurrent(None, |it| it.unwrap().for_each(|record| self.finish(record))).await,
        }
    }

    /// Lives one life with `run`, whose handlers also fail. It ends by a stop or by cancellation.
    async fn run_handlers(&self, consumer: Consumer) {
        let order = [Order::Partition, Order::Key, Order::Any][self.below(3) as usize];
        let config = RunConfig::default().order(order).concurrency(1 + self.below(8) as usize).backoff(ms(1), ms(20));
        let running = consumer.run_with(config, self.life(), |record| async move {
            let follows = self.handled.lock().unwrap().contains(&(record.partition, record.offset - 1));
            if order != Order::Any && record.offset > 0 && !follows {
                return Err(Failure::permanent("out of order"));
            }
            if self.below(30) == 0 {
                return Err("the database is away".into());
            }
            self.handle(&record).await;
            Ok(())
        });
        tokio::select! {
            // The last commit may fail in a rebalance.
            end = running => assert!(!matches!(end, Err(ClientError::HandlerFailed { .. })), "{end:?}"),
            () = self.life() => {}
        }
    }

    async fn work(self) {
        loop {
            let style = self.below(7);
            let consumer = self.stage.member(|config| {
                config.auto_commit_interval = ms(20);
                config.session_timeout = ms(6_000);
                config.max_poll_records = 20;
            });
            if style >= 4 {
                self.run_handlers(consumer).await;
                continue;
            }
            // This cancels the handlers that are running.
            tokio::select! { () = self.read(&consumer, style) => unreachable!("the consumer is open"), () = self.life() => {} }
            // `close` would take the records of a poll for processed.
            match self.below(if style < 2 { 2 } else { 4 }) {
                0 => {}
                1 => _ = timeout(ms(self.below(10)), consumer.unsubscribe()).await,
                2 => _ = timeout(ms(self.below(10)), consumer.close()).await,
                _ => _ = consumer.close().await,
            }
        }
    }

    /// Copies the records of a random time in one transaction.
    async fn copy(&self, consumer: &Consumer, producer: &mut TransactionalProducer) -> Result<()> {
        let time = sleep(ms(self.below(400)));
        let records: Vec<_> = match self.below(2) {
            0 => consumer.stream().take_until(time).collect().await,
            _ => {
                let parts = consumer.records().take_until(time).map(|record| record.map(Received::into_parts));
                parts.map(|parts| parts.map(|(record, receipt)| (receipt.done(), record).1)).collect().await
            }
        };
        producer.begin()?;
        for record in records {
            let copy = ProducerRecord::to(format!("{}-copy", self.stage.name)).value(record?.value.unwrap());
            drop(self.cancelling(|| producer.send(copy.clone())).await?);
        }
        producer.send_offsets(consumer.group_offsets()?).await?;
        if self.below(10) == 0 {
            return Err(ClientError::MustAbort { cause: Box::new(ClientError::Closed) });
        }
        loop {
            if let Ok(outcome) = timeout(ms(self.below(30)), producer.commit()).await {
                return outcome;
            }
        }
    }

    async fn copy_all(self, id: usize) {
        loop {
            let mut producer = self.stage.transactional(id).await;
            let consumer = self.stage.member(|config| {
                config.group_id = Some(format!("{}-copiers", self.stage.name));
                config.auto_commit = false;
                config.session_timeout = ms(6_000);
                config.isolation = Isolation::ReadCommitted;
            });
            let copying = async {
                loop {
                    if let Err(error) = self.copy(&consumer, &mut producer).await {
                        assert!(error.is_abortable() || error.is_retriable(), "{error}");
                        if producer.abort().await.is_err() {
                            return;
                        }
                        consumer.rewind();
                    }
                }
            };
            tokio::select! { () = copying => {}, () = self.life() => {} }
        }
    }

    async fn feed(&self) {
        let producer = self.stage.producer().await;
        for number in 0..RECORDS {
            drop(self.cancelling(|| producer.send(self.stage.record(PARTITIONS, number))).await.unwrap());
            sleep(ms(self.below(8))).await;
        }
        producer.close().await.unwrap();
    }

    async fn kill_leaders(&self) {
        for own in self.stage.own.clone().into_iter().cycle().take(2) {
            sleep(ms(1_000 + self.below(1_500))).await;
            let topic = self.stage.name.clone();
            let partition = self.below(PARTITIONS as u64) as usize;
            let kill = move || {
                let mut own = own.lock().unwrap();
                let leader = own.leader(&topic, partition, None);
                own.kill(leader);
                own.leader(&topic, partition, Some(leader));
                own.restart(leader);
            };
            tokio::task::spawn_blocking(kill).await.unwrap();
        }
    }

    /// Checks the commits until they cover all records.
    async fn check_commits(&self) {
        until(async || {
            let committed = self.stage.admin.group_offsets(&self.stage.name).await.unwrap_or_default();
            let handled = self.handled.lock().unwrap();
            for (partition, OffsetAndMetadata { offset, .. }) in &committed {
                let skipped = (0..*offset).find(|offset| !handled.contains(&(partition.partition, *offset)));
                assert_eq!(skipped, None, "{partition} is committed up to {offset}");
            }
            committed.values().map(|it| it.offset).sum::<i64>() == RECORDS as i64
        })
        .await;
    }

    async fn check_copy(&self) {
        let name = &self.stage.name;
        let admin = &self.stage.admin;
        let copied = async || admin.group_offsets(&format!("{name}-copiers")).await.unwrap_or_default();
        until(async || copied().await.values().map(|it| it.offset).sum::<i64>() == RECORDS as i64).await;
        let copy = Stage { name: format!("{name}-copy"), ..self.stage.clone() };
        copy.write(1, RECORDS..RECORDS + 1).await;
        let reader = copy.consumer(|config| {
            config.group_id = None;
            config.isolation = Isolation::ReadCommitted;
        });
        reader.assign(&[copy.partition(0)]).unwrap();
        let mut counts = BTreeMap::<u64, u32>::new();
        let mut numbers = reader.stream().map(|it| number(&it.unwrap()));
        while !counts.contains_key(&RECORDS) {
            *counts.entry(within(numbers.next()).await.unwrap()).or_default() += 1;
        }
        let wrong: Vec<_> =
            (0..RECORDS).map(|at| (at, counts.get(&at))).filter(|(_, count)| *count != Some(&1)).collect();
        assert_eq!(wrong, [], "records and how often they were copied");
    }
}

async fn run(kind: Kind) {
    let seed = std::env::var("MILLRACE_SEED").map_or(kind as u64, |seed| seed.parse().expect("a number"));
    let stage = Stage::start(3).await.topic(kind, PARTITIONS, 0).await;
    stage.create(NewTopic::new(format!("{}-copy", stage.name), 1)).await;
    let run = Run {
        stage,
        rng: Arc::new(Mutex::new(SeededRng::new(seed))),
        handled: Arc::default(),
        is_calm: Arc::default(),
    };
    let members =
        (0..MEMBERS).flat_map(|id| [run.clone().work().boxed_local(), run.clone().copy_all(id).boxed_local()]);
    let faults = async {
        tokio::join!(run.feed(), run.kill_leaders());
        run.is_calm.store(true, Ordering::SeqCst);
        run.check_copy().await;
    };
    tokio::select! {
        _ = futures_util::future::join_all(members) => unreachable!("members never end"),
        _ = async { tokio::join!(faults, run.check_commits()) } => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eager_members_skip_nothing_and_transactions_repeat_nothing() {
    run(Kind::Eager).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cooperative_members_skip_nothing_and_transactions_repeat_nothing() {
    run(Kind::Cooperative).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_members_skip_nothing_and_transactions_repeat_nothing() {
    run(Kind::Incremental).await;
}
