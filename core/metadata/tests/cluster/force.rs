//! Forces the log after the loss of two of its three acceptors, which return later (M16, M18).

use std::collections::BTreeSet;

use millrace_metadata::mutation::{Mutation, with_broken};
use millrace_metadata::{Command, ForceOrder, Image, apply_encoded};
use millrace_types::TopicId;

use crate::plan::{Plan, Profile};
use crate::world::World;

/// Number of seeds in a run.
const SEEDS: u64 = 60;

fn topics(image: &Image) -> BTreeSet<TopicId> {
    image.topics().map(|topic| topic.id).collect()
}

fn require(holds: bool, text: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(text.to_owned()) }
}

impl World {
    /// Crashes brokers, which do not start again by themselves.
    fn lose_for_good(&mut self, hosts: &[usize]) {
        for host in hosts.iter() {
            self.hosts[*host].crash(&mut self.rng);
        }
    }

    fn order(&mut self, at: usize, survivors: &[usize]) {
        let survivors = survivors.iter().map(|host| self.hosts[*host].id).collect();
        let command = Command::Force(Some(ForceOrder { survivors, history_of: None, keeps_deleting: false }));
        self.ask(at, self.history.next_ticket(), String::new(), command);
    }

    /// The longest history on the disks of `survivors`, with the entry that one has accepted after it.
    fn longest(&self, survivors: &[usize]) -> Image {
        let disks = survivors.iter().map(|host| self.hosts[*host].replay());
        let disks = disks.map(|disk| (disk.image, disk.cell.and_then(|cell| cell.accepted)));
        let (mut image, accepted) = disks.max_by_key(|(image, accepted)| (image.epoch(), accepted.is_some())).unwrap();
        for (_, value) in accepted.iter() {
            drop(apply_encoded(&mut image, value).unwrap());
        }
        image
    }

    fn send_commands(&mut self) {
        for _ in 0..self.rng.between(1, 12) {
            self.command();
            let pause = self.rng.between(1, 10_000);
            self.pass(pause);
        }
    }

    fn verdict(&self) -> Result<(), String> {
        self.violation.as_ref().map_or(Ok(()), |violated| Err(format!("{violated:?}")))
    }

    /// Repeats the order until it has taken effect. The asked broker may crash in the middle, or find its disk full.
    fn force(&mut self, survivors: &[usize]) -> Result<(), String> {
        let timeout = u64::try_from(self.plan.settings.commit_timeout.as_micros()).unwrap();
        for _ in 0..20 {
            self.pass(timeout + 1_000_000);
            let expected = topics(&self.longest(survivors));
            let at = self.rng.pick(survivors);
            self.order(at, survivors);
            if self.rng.per_mille(500) {
                let pause = self.rng.between(0, self.plan.disk.1 + self.plan.delay.1);
                self.pass(pause);
                self.crash(at);
            }
            self.pass(timeout);
            self.verdict()?;
            if let Some(first) = self.history.forced.values().next() {
                return require(topics(first) == expected, "the forced state is not the longest history");
            }
        }
        Err("no order has taken effect".to_owned())
    }
}

fn run(seed: u64) -> Result<(), String> {
    let mut world = World::new(Plan::draw(seed, Some(Profile::Mixed)));
    world.run_until(world.plan.faults_until);
    world.end_faults();
    world.pass(4_000_000);
    let stays = world.rng.index(3);
    let (lost, survivors): (Vec<usize>, Vec<usize>) =
        (0..world.hosts.len()).partition(|host| *host < 3 && *host != stays);

    // The lost acceptors are cut off in the middle of some rounds, and go on for a while.
    world.plan.faults_until = u64::MAX;
    world.send_commands();
    for (one, other) in lost.iter().flat_map(|one| survivors.iter().map(move |other| (one + 1, other + 1))) {
        world.lose(&[(one, other), (other, one)]);
    }
    world.send_commands();
    world.lose_for_good(&lost);
    world.force(&survivors)?;
    world.plan.faults_until = 0;
    world.pass(2_000_000);
    world.create(stays, "after");

    // They return together, and decide further entries before they meet the survivors.
    for host in lost.iter() {
        world.start(*host);
    }
    world.pass(2_000_000);
    world.create(lost[0], "given-up");
    world.pass(2_000_000);
    world.verdict()?;
    let given_up = world.history.state(world.history.last()).unwrap().clone();
    require(given_up.topic("given-up").is_some(), "the lost acceptors have no later entries")?;
    world.end_faults();
    world.pass(4_000_000);
    world.create(lost[1], "end");
    world.pass(2_000_000);
    world.verdict()?;
    let last = world.history.forced.values().next_back().unwrap();
    let names = ["after", "end", "given-up"].map(|name| last.topic(name).is_some());
    require(names == [true, true, false] && last.generation() == 1, "the forced history does not go on")?;
    for host in &world.hosts {
        let log = host.log.as_ref().unwrap();
        require(log.is_member() && log.image().hash() == last.hash(), "a broker does not follow")?;
        require(last.start_of(host.id) > given_up.start_of(host.id), "the number of a start repeats")?;
    }
    Ok(())
}

#[test]
fn seeds_of_a_lost_majority_end_in_the_forced_history() {
    let count = crate::setting("MILLRACE_FORCED_SEEDS")
        .map_or_else(|| millrace_support::seeds(SEEDS).end, |count| count.parse().unwrap());
    let failed: Vec<(u64, String)> = (0..count).filter_map(|seed| Some((seed, run(seed).err()?))).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

/// Broker 1 proposes the topic "t", of which broker 3 hears for `micros`, and broker 4 not at all. Then brokers 1 and 2
/// are lost, and broker 4 gets the order.
fn keeps_the_topic(micros: u64) -> Result<(), String> {
    let mut world = World::new(Plan::scripted(4));
    world.pass(2_000_000);
    world.create(0, "first");
    world.pass(100_000);
    world.lose(&[(1, 4), (2, 4), (3, 4)]);
    world.create(0, "t");
    world.pass(micros);
    world.lose(&[(1, 3), (2, 3)]);
    world.pass(100_000);
    require(world.history.state(world.history.last()).unwrap().topic("t").is_some(), "the topic is not chosen")?;
    world.lose_for_good(&[0, 1]);
    world.pass(11_000_000);
    world.network.heal();
    world.order(3, &[2, 3]);
    world.pass(1_000_000);
    world.verdict()?;
    require(world.history.forced.values().next().is_some_and(|first| first.topic("t").is_some()), "the topic is lost")
}

#[test]
fn a_broken_rule_of_forcing_is_noticed() {
    // Broker 3 has accepted the entry after 1.5 ms, and learned that it is chosen after 100 ms.
    for (mutation, micros) in [(Mutation::ForceDropsAccepted, 1_500), (Mutation::ForceShortHistory, 100_000)] {
        assert_eq!(keeps_the_topic(micros), Ok(()), "without {mutation:?}");
        assert!(with_broken(Some(mutation), || keeps_the_topic(micros)).is_err(), "{mutation:?} goes unnoticed");
        println!("noticed {mutation:?}: force.rs");
    }
    assert!(with_broken(Some(Mutation::ForceWithoutLeap), || run(0)).is_err());
    println!("noticed ForceWithoutLeap: force.rs");
}
