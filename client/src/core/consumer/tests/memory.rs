//! Tests of the memory limit and of codecs.

use bytes::Bytes;

use super::*;
use crate::config::RunConfig;
use crate::core::run::Scheduler;
use crate::record::RecordError;

const LIMIT: usize = 400_000;
const PARTITIONS: usize = 30;
/// The records of each partition, in batches of ten. A batch takes a quarter of the limit without compression.
const RECORDS: i64 = 20;

/// A consumer, and a broker that answers each fetch with one batch. The partitions take turns.
struct Backlog {
    core: ConsumerCore,
    net: Net,
    loans: Loans,
    scheduler: Scheduler<ConsumerRecord>,
    batch: Vec<u8>,
    last_served: i32,
    served: usize,
    /// The next offset that the application expects of each partition.
    next: [i64; PARTITIONS],
}

fn backlogs() -> impl Iterator<Item = Backlog> {
    [Codec::None, Codec::Zstd].into_iter().filter(|codec| codec.is_built_in()).map(Backlog::new)
}

impl Backlog {
    fn new(codec: Codec) -> Self {
        let mut builder = BatchBuilder::with_capacity(0);
        for _ in 0..10 {
            builder.append(5, &RecordFields { value: Some(&[0; 10_000]), ..RecordFields::default() });
        }
        let batch = builder.seal(codec).expect("seal").stamp(ProducerStamp::NONE).to_vec();
        let mut net = Net::new(&[("t", &[(1, 1); PARTITIONS])]);
        let config = ConsumerConfig { prefetch_max_bytes: LIMIT, check_crcs: false, ..config() };
        let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
        core.assign(net.now, &(0..PARTITIONS as i32).map(partition).collect::<Vec<_>>()).expect("no subscription");
        net.run(&mut core);
        answer_lookups(&mut core, &mut net, 0);
        let scheduler = Scheduler::new(RunConfig::default().concurrency(PARTITIONS), Random::new(1));
        Self { core, net, loans: Loans::default(), scheduler, batch, last_served: -1, served: 0, next: [0; PARTITIONS] }
    }

    fn serve(&mut self, time: Duration) {
        if let Some(sent) = self.net.next_of(ApiKey::Fetch) {
            let asked = fetch_offsets(&sent).into_iter().filter(|(_, offset)| *offset < RECORDS);
            let mut response = ResponseKind::Fetch(m::FetchResponse::default());
            if let Some((number, offset)) = asked.min_by_key(|(number, _)| (*number <= self.last_served, *number)) {
                self.batch[..8].copy_from_slice(&(offset - offset % 10).to_be_bytes());
                response = fetched(1, number, ErrorCode::None, self.batch.clone());
                self.last_served = number;
                self.served += 1;
            }
            self.net.answer(&mut self.core, &sent, response);
        }
        self.net.pass(&mut self.core, time);
        assert!(self.core.readers.buffered() <= LIMIT);
    }

    fn note(&mut self, record: &ConsumerRecord) {
        let next = &mut self.next[record.partition as usize];
        assert_eq!(record.offset, *next);
        *next += 1;
    }

    /// One round of `run`, in which the handlers of the first `stuck` partitions never end.
    fn handle(&mut self, stuck: usize) {
        self.core.review_loans(&mut self.loans, &mut self.scheduler);
        self.core.readers.file_dirty();
        self.core.lend(&mut self.loans, &mut self.scheduler).expect("intact");
        while let Some((task, record)) = self.scheduler.start() {
            self.note(&record);
            if record.partition as usize >= stuck {
                self.scheduler.succeeded(task);
            }
        }
    }

    fn streams(&mut self) -> Vec<AssignmentId> {
        std::iter::from_fn(|| self.core.split()).map(|(_, stream)| stream).collect()
    }

    fn receive(&mut self, stream: &mut AssignmentId) -> bool {
        let Some((record, ticket)) = self.core.next_of(stream) else { return false };
        self.note(&record);
        self.core.finish(&ticket, true);
        true
    }
}

#[test]
fn stuck_handlers_stop_no_other_partition_and_their_windows_keep_no_batch() {
    for mut backlog in backlogs() {
        for _ in 0..500 {
            backlog.serve(50 * MILLI);
            backlog.handle(PARTITIONS - 1);
        }
        assert_eq!(backlog.next[PARTITIONS - 1], RECORDS);
        assert!(backlog.served <= 3 * PARTITIONS, "{} batches", backlog.served);
        let first = backlog.scheduler.window(1).and_then(|window| window.first()).expect("stuck");
        assert!(first.value.as_ref().is_some_and(Bytes::is_unique));
    }
}

#[test]
fn slow_and_unread_streams_stop_no_other_partition_and_lose_no_record() {
    for period in [100, usize::MAX] {
        for mut backlog in backlogs() {
            let mut streams = backlog.streams();
            for step in 1..1000_usize {
                backlog.serve(50 * MILLI);
                for (at, stream) in streams.iter_mut().enumerate() {
                    if at == PARTITIONS - 1 || (step + at).is_multiple_of(period) {
                        backlog.receive(stream);
                    }
                }
            }
            assert_eq!(backlog.next[PARTITIONS - 1], RECORDS);
            for _ in 0..300 {
                backlog.serve(MILLI);
                for stream in &mut streams {
                    while backlog.receive(stream) {}
                }
            }
            assert_eq!(backlog.next, [RECORDS; PARTITIONS]);
        }
    }
}

#[test]
fn streams_that_trickle_stop_no_other_partition() {
    for mut backlog in backlogs() {
        let mut streams = backlog.streams();
        for step in 0..200_usize {
            backlog.serve(50 * MILLI);
            // One record in each check of the shortage.
            let first = if step.is_multiple_of(4) { 0 } else { PARTITIONS - 1 };
            for stream in &mut streams[first..] {
                backlog.receive(stream);
            }
        }
        assert!(backlog.next.iter().all(|next| *next > 0), "{:?}", backlog.next);
    }
}

#[test]
fn partitions_can_be_read_in_step() {
    for mut backlog in backlogs() {
        for mut stream in backlog.streams().repeat(3) {
            assert!((0..500).any(|_| {
                backlog.serve(100 * MILLI);
                backlog.receive(&mut stream)
            }));
        }
    }
}

/// A batch is decompressed once for each time that it is fetched.
#[test]
fn quick_handlers_and_slow_polls_need_each_batch_once() {
    for polls in [false, true] {
        for mut backlog in backlogs() {
            for _ in 0..1000 {
                backlog.serve(if polls { 250 * MILLI } else { MILLI });
                if !polls {
                    backlog.handle(0);
                } else if let Some(record) = backlog.core.next_record(1).expect("intact") {
                    backlog.note(&record);
                }
            }
            assert_eq!((backlog.next, backlog.served), ([RECORDS; PARTITIONS], 2 * PARTITIONS));
            assert_eq!(backlog.core.readers.buffered(), 0);
        }
    }
}

#[test]
fn fetches_stay_small_after_an_eviction_until_the_reader_keeps_up() {
    let mut reader = reader::Reader::new(reader::Stage::Reading);
    let mut now = millrace_types::Instant::ZERO;
    let response = Bytes::from(batch(0, &["a"]));
    reader.fetched(response.clone(), Vec::new()).expect("intact");
    assert!(response.is_unique(), "no reader keeps its response alive");
    let config = ConsumerConfig { max_partition_fetch_bytes: 4000, ..config() };
    reader.evict(now, &partition(0), &config, 1000).expect("intact");
    for (millis, bytes, is_full) in [(5000, 1000, true), (1, 2000, true), (1, 4000, true), (1, 4000, false)] {
        now = now.after(MILLI * millis);
        reader.raise_allowance(now, &config);
        assert_eq!((reader.fetch_bytes(&config), reader.is_full(&config)), (bytes, is_full));
    }
}

#[test]
fn a_partition_that_is_parked_with_a_window_returns_to_its_first_record() {
    let mut backlog = Backlog::new(Codec::None);
    backlog.serve(MILLI);
    backlog.handle(1);
    backlog.core.readers.for_each(|entry| entry.may_return = true);
    backlog.core.park(&[partition(0)]);
    assert_eq!((backlog.next[0], backlog.core.readers.parked[&partition(0)].reader.position), (1, 0));
}

#[test]
fn a_missing_codec_names_its_feature_and_is_no_corruption() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let error = reader::corrupt(&partition(0), 0, &RecordError::Compression { codec, reason: String::new() });
        assert_eq!(matches!(error, ClientError::Corrupt { .. }), codec.is_built_in());
        assert_ne!(error.to_string().contains(&format!("feature `{}`", codec.name())), codec.is_built_in());
    }
}
