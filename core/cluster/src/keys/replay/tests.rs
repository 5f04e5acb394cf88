//! Tests of the guard, on a network that records every datagram and delivers it again at any time, to any broker.

use millrace_types::Random;

use super::*;
use crate::mutation::{Mutation, assert_noticed};

const BROKERS: [BrokerId; 3] = [BrokerId(0), BrokerId(1), BrokerId(2)];

const fn process(broker: BrokerId, start: u64) -> Process {
    Process { broker, start, incarnation: start }
}

struct Network {
    guards: [ReplayGuard; 3],
    /// Every nonce that was sent, with the writer of its payload.
    recorded: Vec<(Nonce, Option<Process>)>,
    accepted: BTreeSet<Nonce>,
    /// A broker that the others do not list as registered.
    removed: Option<BrokerId>,
}

impl Network {
    fn new(random: &mut Random) -> Self {
        let guards = BROKERS.map(|broker| ReplayGuard::new(broker, random.number()));
        Self { guards, recorded: Vec::new(), accepted: BTreeSet::new(), removed: None }
    }

    fn write(&mut self, from: usize, to: usize) -> (Nonce, Option<Process>) {
        let datagram = (self.guards[from].nonce(BROKERS[to]), Some(process(BROKERS[from], 1)));
        self.recorded.push(datagram);
        datagram
    }

    /// Delivers a datagram, and the challenge that it causes. Returns whether the datagram is accepted.
    fn deliver(&mut self, to: usize, datagram: (Nonce, Option<Process>)) -> bool {
        let (nonce, writer) = datagram;
        let removed = self.removed;
        let registered = |broker| (removed != Some(broker)).then_some(process(broker, 1));
        let freshness = self.guards[to].check(nonce, writer, registered);
        if let Freshness::Unproven(broker, challenge) = freshness {
            self.recorded.push((challenge, None));
            self.deliver(broker.0.try_into().unwrap(), (challenge, None));
        }
        assert!(freshness != Freshness::Fresh || self.accepted.insert(nonce), "a datagram is accepted twice");
        freshness == Freshness::Fresh
    }

    fn send(&mut self, from: usize, to: usize) -> bool {
        let datagram = self.write(from, to);
        self.deliver(to, datagram)
    }
}

fn replay_at_random() {
    for seed in 0..20 {
        println!("seed {seed}");
        let mut random = Random::new(seed);
        let mut network = Network::new(&mut random);
        for _ in 0..3_000 {
            let from = random.below(3);
            let to = (from + 1 + random.below(2)) % 3;
            match random.below(50) {
                0 => network.guards[from] = ReplayGuard::new(BROKERS[from], random.number()),
                1 => network.removed = BROKERS.get(random.below(9)).copied(),
                2..10 => _ = network.write(from, to),
                10..25 if network.removed.is_none() => {
                    assert!(network.send(from, to) || network.send(from, to), "only the first datagram may be lost");
                }
                10..25 => _ = network.send(from, to),
                _ => {
                    let age = [10, 1_000].map(|most| random.below(most))[random.below(2)];
                    network.recorded.iter().nth_back(age).copied().map(|datagram| network.deliver(to, datagram));
                }
            }
        }
        assert!(network.guards.iter().flat_map(|guard| guard.senders.values()).all(|it| it.serials.len() <= WINDOW));
    }
}

#[test]
fn no_datagram_is_accepted_twice_and_no_replay_silences_a_broker() {
    replay_at_random();
    assert_noticed(
        "no_datagram_is_accepted_twice_and_no_replay_silences_a_broker",
        &[(Mutation::AnyEcho, replay_at_random), (Mutation::SerialTwice, replay_at_random)],
    );
}

#[test]
fn datagrams_may_overtake_each_other_within_the_window() {
    let mut network = Network::new(&mut Random::new(1));
    assert_eq!([network.send(0, 1), network.send(0, 1), network.send(1, 0)], [false, true, true]);
    let written: Vec<_> = (0..WINDOW + 5).map(|_| network.write(0, 1)).collect();
    let accepted = written.into_iter().rev().take_while(|datagram| network.deliver(1, *datagram)).count();
    assert_eq!(accepted, WINDOW);
    assert_eq!(network.guards[1].senders[&BROKERS[0]].serials.len(), WINDOW);
}

#[test]
fn a_random_nonce_is_accepted_once_and_only_until_its_broker_restarts() {
    let mut guard = ReplayGuard::new(BROKERS[0], 1);
    let old = BROKERS[1];
    let mut check = |number: usize, writer: Process, start| {
        let mut nonce = [0; NONCE_LENGTH];
        nonce[8..16].copy_from_slice(&(number as u64).to_be_bytes());
        guard.check(nonce, Some(writer), |broker| Some(process(broker, start)))
    };
    assert_eq!([0, 0].map(|number| check(number, process(old, 1), 1)), [Freshness::Fresh, Freshness::Replayed]);
    assert_eq!(check(1, process(old, 1), 2), Freshness::Replayed);
    assert_eq!(check(2, Process { start: 1, ..process(old, 2) }, 2), Freshness::Fresh, "it has yet to learn its start");
    assert!((3..2 * MAX_NONCES).all(|number| check(number, process(old, 2), 2) == Freshness::Fresh));
    assert_eq!((guard.random.0.len(), guard.random.1.len()), (MAX_NONCES, MAX_NONCES));
}
