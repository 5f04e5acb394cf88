//! Scripted scenarios (stories). Each sets up the failure that one rule of the metadata log is meant to prevent, and
//! returns an error if an invariant is violated.

use millrace_metadata::{Broker, Command};
use millrace_types::DirectoryId;

use crate::plan::Plan;
use crate::world::World;

/// A scripted scenario. It returns an error if an invariant is violated.
pub(crate) type Story = fn() -> Result<(), String>;

/// Creates a cluster and runs it for two seconds, so that it is founded and idle.
fn cluster(brokers: usize) -> World {
    let mut world = World::new(Plan::scripted(brokers));
    world.keeps_trace = true;
    world.run_until(2_000_000);
    assert_eq!(world.violation.as_ref().map(|one| one.text.clone()), None);
    world
}

impl World {
    pub(crate) fn pass(&mut self, micros: u64) {
        self.run_until(self.now + micros);
    }

    pub(crate) fn lose(&mut self, links: &[(usize, usize)]) {
        for (from, to) in links {
            self.network.block_at((from - 1, to - 1), self.now);
        }
    }

    /// Ends all faults and checks that the brokers agree.
    fn end(mut self) -> Result<(), String> {
        self.end_faults();
        self.pass(5_000_000);
        self.check_end();
        match self.violation {
            Some(violated) => Err(format!("{violated:?}\n{}", self.trace.join("\n"))),
            None => Ok(()),
        }
    }
}

/// Broker 4 proposed the last entry, so it may send its next entry without a prepare phase. It does so, crashes and
/// restarts. The new process must not skip the prepare phase in the same slot.
pub(crate) fn owner_restarts() -> Result<(), String> {
    let mut world = cluster(4);
    world.create(3, "t1");
    world.pass(100_000);
    // Broker 4 (host index 3) proposed `t1`, so it skips the prepare phase for `t2`. Brokers 1 and 2 accept `t2`, but
    // are then cut off. Only broker 3 hears from broker 4 that `t2` was chosen.
    world.create(3, "t2");
    world.pass(1_500);
    world.lose(&[(4, 1), (4, 2), (3, 1), (3, 2)]);
    world.pass(2_000);
    // Broker 4 (host index 3) crashes, and loses the journal write that was in progress.
    world.hosts[3].writing = None;
    world.crash(3);
    world.pass(20_000);
    world.network.heal();
    world.lose(&[(3, 1), (3, 2), (3, 4), (1, 3), (2, 3), (4, 3)]);
    world.start(3);
    world.pass(2_000_000);
    world.end()
}

/// The proposer of the last entry restarts with a wiped disk, so its incarnation number repeats. The new process must
/// not be mistaken for the old one, which was allowed to skip the prepare phase.
pub(crate) fn owner_is_wiped() -> Result<(), String> {
    let mut world = cluster(3);
    world.create(2, "t3");
    world.pass(100_000);
    // Broker 3 (host index 2) proposed `t3`, so it skips the prepare phase for `t4`. Brokers 1 and 3 accept `t4`, but
    // only broker 3 learns that it was chosen.
    world.lose(&[(3, 2)]);
    world.create(2, "t4");
    world.pass(1_500);
    world.lose(&[(3, 1)]);
    world.pass(20_000);
    world.wipe(2);
    world.network.heal();
    world.start(2);
    world.pass(2_000_000);
    world.end()
}

/// A broker that restarts with a wiped disk has forgotten the entry that it accepted, so it must no longer count as an
/// acceptor.
pub(crate) fn acceptor_is_wiped() -> Result<(), String> {
    let mut world = cluster(3);
    // Broker 1 (host index 0) proposes `t5`, so that it may skip the prepare phase for `t6`. Brokers 1 and 2 then
    // accept `t6`, but only broker 1 learns that it was chosen.
    world.create(0, "t5");
    world.pass(100_000);
    world.lose(&[(1, 3), (3, 1)]);
    world.create(0, "t6");
    world.pass(1_500);
    world.lose(&[(1, 2)]);
    world.pass(20_000);
    world.lose(&[(2, 1)]);
    world.wipe(1);
    world.start(1);
    world.pass(200_000);
    world.create(2, "t7");
    world.pass(2_000_000);
    world.end()
}

/// A second process tries to register the id of a running broker with another data directory. The running broker must
/// keep its registration.
pub(crate) fn old_directory_lives() -> Result<(), String> {
    let mut world = cluster(3);
    let known = world.history.state(world.history.last()).and_then(|state| state.broker(world.hosts[1].id).cloned());
    let twin = Broker { directory: DirectoryId::from_u128(9), ..known.ok_or("it is not registered")? };
    let ticket = world.history.next_ticket();
    let command = Command::RegisterBroker(twin.clone());
    world.ask(0, ticket, String::new(), command);
    world.pass(1_000_000);
    for epoch in 1..=world.history.last() {
        if world.history.state(epoch).and_then(|state| state.broker(twin.id)) == Some(&twin) {
            return Err(format!("epoch {epoch} replaces the directory of a running broker"));
        }
    }
    world.end()
}

/// Brokers that start together all propose their registration, which cannot be forwarded.
#[test]
fn competing_proposers_finish_on_slow_disks() {
    for (seed, flush) in (0..8).flat_map(|seed| [(seed, 250_000), (seed, 500_000)]) {
        let mut world = World::new(Plan { seed, disk: (flush, flush * 3 / 2), ..Plan::scripted(5) });
        world.pass(100 * flush);
        let known = world.hosts.iter().map(|host| host.log.as_ref().map(|log| log.image().brokers().len()));
        assert_eq!(known.collect::<Vec<_>>(), [Some(5); 5], "seed {seed}, flushes of {flush} µs");
        assert!(world.violation.is_none(), "seed {seed}: {:?}", world.violation);
    }
}

/// Broker 1 has sent its entry when the network fails. The others prepare higher ballots, and then give up.
#[test]
fn an_outage_does_not_lengthen_the_backoff() {
    for seed in 0..8 {
        let mut world = World::new(Plan { seed, session_timeout: 1_000_000, ..Plan::scripted(3) });
        world.pass(2_000_000);
        world.create(0, "t1");
        world.pass(100_000);
        world.lose(&[(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)]);
        for host in 0..3 {
            world.create(host, &format!("cut{host}"));
        }
        world.pass(12_000_000);
        world.network.heal();
        world.keeps_trace = true;
        // The entry is sent again within `backoff_max`.
        world.pass(500_000);
        world.create(0, "after");
        world.pass(100_000);
        let is_created = world.hosts[0].log.as_ref().is_some_and(|log| log.image().topic("after").is_some());
        assert!(is_created, "seed {seed}:\n{}", world.trace.join("\n"));
    }
}

#[test]
fn competing_commands_are_decided_with_flushes_of_seconds_or_far_apart() {
    for (flush, delay) in [(2_000_000, 1_000), (5_000_000, 1_000), (1_000, 150_000)] {
        let mut world = cluster(3);
        world.plan.disk = (flush, flush);
        world.plan.delay = (delay, delay);
        world.keeps_trace = false;
        let vote = flush + 2 * delay;
        world.create(0, "first");
        world.pass(4 * vote);
        for host in 0..3 {
            world.create(host, &format!("t{host}"));
        }
        world.pass(30 * vote);
        let topics = world.hosts[0].log.as_ref().map(|log| log.image().topic_count());
        assert_eq!(topics, Some(4), "flushes of {flush} µs, delays of {delay} µs");
        assert!(world.violation.is_none(), "{:?}", world.violation);
    }
}
