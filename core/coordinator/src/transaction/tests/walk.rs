//! Random histories of one transactional id with two partitions, checked against a model.
//!
//! Producers of both flows compete for the id. Requests and markers are lost, delayed and repeated, and the coordinator
//! loses its uncommitted records. Each transaction must still have one outcome, which is the one that its client knows.
//! `TRANSACTION_WALKS` sets the number of histories.

use std::collections::BTreeSet;

use millrace_types::{Marker, Random};

use super::*;
use crate::mutation::{Mutation, assert_noticed};

/// The request that a client is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Init,
    Add(i32),
    Write(i32),
    End(TransactionOutcome),
}

/// A client with its current request. Copies of it are the requests in the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Client {
    flow: TransactionFlow,
    producer: Option<Producer>,
    connection: u64,
    transaction: u64,
    step: Step,
}

/// A partition, reduced to the rules by which it accepts writes and markers.
#[derive(Debug, Default)]
struct Partition {
    newest: Option<Producer>,
    decided_at: Option<Offset>,
    written: BTreeSet<u64>,
    open: Vec<u64>,
}

struct Walk {
    random: Random,
    host: Host,
    clients: Vec<Client>,
    requests: Vec<Client>,
    /// The requests that the coordinator has, each with the last decision that its partition knew when it asked.
    asked: BTreeMap<u64, (Client, Option<Offset>)>,
    /// The markers in the network, each with the epoch of the coordinator that waits for its result.
    markers: Vec<(MarkerToSend, Option<LeaderEpoch>)>,
    partitions: [Partition; 2],
    outcomes: BTreeMap<u64, TransactionOutcome>,
    asked_to_commit: BTreeSet<u64>,
    producers: BTreeSet<Producer>,
    counter: u64,
}

impl Walk {
    fn number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn start_client(&mut self) {
        let flow = [V1, V2][self.random.below(2)];
        let connection = self.number();
        let client = Client { flow, producer: None, connection, transaction: 0, step: Step::Init };
        self.clients.push(client);
        self.requests.push(client);
    }

    /// Lets a client give up its connection, and repeat its request on a new one.
    fn reconnect(&mut self, at: usize) {
        self.clients[at].connection = self.number();
        self.requests.push(self.clients[at]);
    }

    fn deliver_request(&mut self, sent: Client) {
        let request = match (sent.step, sent.producer) {
            (Step::Init, current) | (_, current @ None) => init(current),
            (Step::Write(number), Some(producer)) if sent.flow == V1 => {
                TransactionRequest::Verify(partitions(producer, &[number], V1, sent.connection))
            }
            (Step::Add(number) | Step::Write(number), Some(producer)) => {
                TransactionRequest::Add(partitions(producer, &[number], sent.flow, sent.connection))
            }
            (Step::End(outcome), Some(producer)) => end(producer, outcome, sent.flow, sent.connection),
        };
        let known = if let Step::Write(number) = sent.step { self.partition(number).decided_at } else { None };
        self.asked.insert(self.host.send(request), (sent, known));
    }

    fn partition(&mut self, number: i32) -> &mut Partition {
        &mut self.partitions[usize::from(number == 1)]
    }

    fn deliver_reply(&mut self, token: u64, mut response: TransactionResponse) {
        let Some((sent, known)) = self.asked.remove(&token) else { return };
        if let (Step::Write(number), Done) = (sent.step, &response) {
            let partition = self.partition(number);
            if partition.decided_at != known || partition.newest > sent.producer {
                response = Failed(ErrorCode::NotEnoughReplicas);
            } else if partition.written.insert(sent.transaction) {
                partition.newest = sent.producer;
                partition.open.push(sent.transaction);
            }
        }
        let Some(at) = self.clients.iter().position(|client| *client == sent) else { return };
        let first = |number| if sent.flow == V1 { Step::Add(number) } else { Step::Write(number) };
        let mut client = sent;
        client.step = match (response, sent.step) {
            (Failed(ErrorCode::ConcurrentTransactions | ErrorCode::NotEnoughReplicas), step) => step,
            (Failed(ErrorCode::InvalidTxnState), Step::End(Commit)) if sent.flow == V2 => {
                self.decide(sent.transaction, Abort);
                self.clients.remove(at);
                return;
            }
            (Failed(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerIdMapping), _) => {
                self.clients.remove(at);
                return;
            }
            (Done, Step::Add(number)) => Step::Write(number),
            (Done, Step::Write(0)) => {
                [first(1), first(1), first(1), Step::End(Abort), Step::Init][self.random.below(5)]
            }
            (Done, Step::Write(_)) => Step::End([Commit, Commit, Abort][self.random.below(3)]),
            (TransactionResponse::Producer(producer), Step::Init | Step::End(_)) => {
                if let Step::End(outcome) = sent.step {
                    self.decide(sent.transaction, outcome);
                }
                assert!(producer.epoch < i16::MAX);
                assert!(Some(producer) == sent.producer || self.producers.insert(producer), "two have {producer:?}");
                client.producer = Some(producer);
                client.transaction = self.number();
                first(0)
            }
            (response, step) => panic!("{step:?} gets {response:?}"),
        };
        self.asked_to_commit.extend((client.step == Step::End(Commit)).then_some(client.transaction));
        self.clients[at] = client;
        self.requests.push(client);
    }

    fn decide(&mut self, transaction: u64, outcome: TransactionOutcome) {
        assert_eq!(*self.outcomes.entry(transaction).or_insert(outcome), outcome, "transaction {transaction} is torn");
        assert!(outcome == Abort || self.asked_to_commit.contains(&transaction), "{transaction} is committed early");
    }

    fn write_marker(&mut self, number: i32, marker: Marker) {
        let partition = self.partition(number);
        if partition.decided_at < marker.decided_at {
            assert!(partition.newest <= Some(marker.producer), "the partition would refuse {marker:?}");
            partition.decided_at = marker.decided_at;
            partition.newest = Some(marker.producer);
            std::mem::take(&mut partition.open).into_iter().for_each(|open| self.decide(open, marker.outcome));
        }
    }

    /// Delivers a marker, or reports a timeout and leaves the marker in the network.
    fn deliver_marker(&mut self, at: usize, arrives: bool) {
        let (sent, sender) = self.markers.swap_remove(at);
        if sender == Some(self.host.epoch) {
            self.host.answer_marker(sent.token, if arrives { Ok(()) } else { Err(ErrorCode::RequestTimedOut) });
        }
        if arrives { self.write_marker(sent.partition.1, sent.marker) } else { self.markers.push((sent, None)) }
    }

    fn step(&mut self) {
        let request = self.random.below(self.requests.len());
        let marker = self.random.below(self.markers.len());
        let client = self.random.below(self.clients.len());
        match self.random.below(200) {
            _ if self.clients.is_empty() => self.start_client(),
            0 => self.start_client(),
            1 => self.host.advance(TIMEOUT_MS),
            // The coordinator moves to another broker, which gets none of the delayed requests.
            2 => {
                self.host.fail_over();
                self.requests.clear();
                (0..self.clients.len()).for_each(|at| self.reconnect(at));
            }
            3..5 => {
                let mut previous = self.host.fail_over();
                self.host.shard.inherit(&mut previous);
            }
            5..20 => self.reconnect(client),
            20..35 => self.host.advance(100),
            35..85 => self.host.commit(1 + self.random.below(2)),
            85..135 if !self.markers.is_empty() => {
                let arrives = self.random.below(5) > 0;
                self.deliver_marker(marker, arrives);
            }
            135..140 if !self.requests.is_empty() => {
                let sent = self.requests.remove(request);
                self.deliver_request(sent);
            }
            _ => {
                if let Some(sent) = self.requests.pop_if(|sent| self.clients.contains(sent)) {
                    self.deliver_request(sent);
                }
            }
        }
        self.collect();
    }

    fn collect(&mut self) {
        let epoch = Some(self.host.epoch);
        self.markers.extend(self.host.markers().into_iter().map(|marker| (marker, epoch)));
        while let Some((token, response)) = self.host.replies.pop_first() {
            self.deliver_reply(token, response);
        }
    }
}

/// Runs one history, and returns the number of its committed transactions.
fn walk(seed: u64) -> usize {
    let mut walk = Walk {
        random: Random::new(Random::seed(&[seed])),
        host: Host::at_epoch(if seed.is_multiple_of(2) { 0 } else { i16::MAX - 6 }),
        clients: Vec::new(),
        requests: Vec::new(),
        asked: BTreeMap::new(),
        markers: Vec::new(),
        partitions: Default::default(),
        outcomes: BTreeMap::new(),
        asked_to_commit: BTreeSet::new(),
        producers: BTreeSet::new(),
        counter: 0,
    };
    (0..1_000).for_each(|_| walk.step());
    for _ in 0..4 {
        walk.host.advance(TIMEOUT_MS);
        walk.host.commit(usize::MAX);
        walk.collect();
        while !walk.markers.is_empty() {
            walk.deliver_marker(0, true);
        }
    }
    assert!(walk.partitions.iter().all(|partition| partition.open.is_empty()), "a transaction hangs");
    let before = walk.host.describe();
    let counts = walk.host.shard.counts();
    assert_eq!((counts.open, counts.markers), (0, 0));
    walk.host.fail_over();
    assert_eq!((walk.host.describe(), walk.host.shard.counts().bytes), (before, counts.bytes));
    walk.outcomes.values().filter(|outcome| **outcome == Commit).count()
}

#[test]
fn every_transaction_has_one_outcome() {
    let walks = std::env::var_os("TRANSACTION_WALKS").map_or(150, |text| text.to_string_lossy().parse().unwrap());
    let run = |seed| std::panic::catch_unwind(|| walk(seed)).unwrap_or_else(|_| panic!("seed {seed} fails"));
    let committed: usize = (0..walks).map(run).sum();
    assert!(committed as u64 > 2 * walks, "only {committed} transactions were committed");
}

#[test]
fn the_walk_notices_broken_rules() {
    let mutations = [
        Mutation::MarkersBeforeDecision,
        Mutation::CompleteBeforeMarkers,
        Mutation::GiveUpMarkers,
        Mutation::HandOutHighestEpoch,
        Mutation::ServeOlderConnections,
    ];
    let scenario: fn() = every_transaction_has_one_outcome;
    assert_noticed("the_walk_notices_broken_rules", &mutations.map(|mutation| (mutation, scenario)));
}
