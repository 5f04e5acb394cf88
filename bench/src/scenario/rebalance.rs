//! Measures how long many groups need to settle after a member has died or joined. If brokers may be killed, also
//! checks that the failover of a coordinator causes no rebalance.

use std::time::Duration;

use millrace_driver::clock::{now_ns, since};
use millrace_driver::error::BenchError;
use millrace_driver::generator::Generator;
use millrace_driver::process::Meter;
use millrace_driver::stage::{Killable, Measured, Stage};
use millrace_driver::tally::Outcome;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::members::Group;
use super::{Rebalance, tally_of};

/// Time beyond the session timeout after which a group that has not settled ends the run.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Time beyond the session timeout in which a coordinator would remove members that have missed its failover.
const MARGIN: Duration = Duration::from_secs(3);

/// Time between two looks at the groups. The measured times do not depend on it.
const POLL: Duration = Duration::from_millis(50);

pub(super) fn run(
    options: &Rebalance,
    stage: &Stage,
    runtime: &Runtime,
    brokers: Option<&mut dyn Killable>,
) -> Result<Measured, BenchError> {
    let _context = runtime.enter();
    let mut outcome = Outcome::default();
    let mut groups: Vec<Group> = (0..options.groups).map(|at| Group::new(stage.client_name(at))).collect();
    let settle = |groups: &[Group], begun| await_settled(groups, stage, begun, options.session_timeout + TIMEOUT);
    let meter = Meter::start(&stage.pids);
    let start = now_ns();
    let generator = Generator::watch(start..u64::MAX);
    for group in &mut groups {
        (0..options.members).try_for_each(|_| group.add_member(options, stage))?;
    }
    settle(&groups, start)?.into_iter().for_each(|took| outcome.latency("settled after the start", took));
    for _ in 0..options.trials {
        let begun = now_ns();
        groups.iter_mut().for_each(Group::kill_member);
        settle(&groups, begun)?.into_iter().for_each(|took| outcome.latency("settled after a death", took));
        let begun = now_ns();
        groups.iter_mut().try_for_each(|group| group.add_member(options, stage))?;
        settle(&groups, begun)?.into_iter().for_each(|took| outcome.latency("settled after a join", took));
    }
    let broker = meter.stop();
    let tally = tally_of(start, now_ns(), 0, 0);
    generator.judge(&mut outcome);
    if let Some(brokers) = brokers {
        fail_over(options, &groups, brokers, &mut outcome)?;
        settle(&groups, now_ns())?;
    }
    outcome.fault("partitions with two owners", groups.iter().map(|group| group.owners().overlaps).sum());
    runtime.block_on(groups.into_iter().map(Group::close).collect::<JoinSet<()>>().join_all());
    Ok(Measured { tally, outcome, broker })
}

/// Waits until all groups have settled. Returns for each the nanoseconds from `begun` to its last change.
fn await_settled(groups: &[Group], stage: &Stage, begun: u64, limit: Duration) -> Result<Vec<u64>, BenchError> {
    loop {
        let mut times = Vec::new();
        for owners in groups.iter().map(Group::owners) {
            if let Some(error) = &owners.error {
                return Err(error.clone().into());
            }
            if owners.is_settled(stage.partitions.unsigned_abs() as usize) {
                times.push(owners.changed_at.saturating_sub(begun));
            }
        }
        if times.len() == groups.len() {
            return Ok(times);
        }
        if since(begun) > limit {
            let what = format!("{} of {} groups have settled", times.len(), groups.len());
            return Err(BenchError::Timeout { what, seconds: limit.as_secs() });
        }
        std::thread::sleep(POLL);
    }
}

/// Kills each broker in turn for longer than a session, and counts the groups in which partitions move meanwhile.
fn fail_over(
    options: &Rebalance,
    groups: &[Group],
    brokers: &mut dyn Killable,
    outcome: &mut Outcome,
) -> Result<(), BenchError> {
    let before: Vec<u64> = groups.iter().map(|group| group.owners().changes).collect();
    let ids = brokers.ids();
    for id in &ids {
        brokers.crash(*id, options.session_timeout + MARGIN)?;
        // The broker may take its groups back, which is a failover too.
        std::thread::sleep(options.session_timeout + MARGIN);
    }
    let moved = groups.iter().zip(before).filter(|(group, before)| group.owners().changes != *before).count();
    outcome.higher_is_better("brokers killed", ids.len() as f64);
    outcome.fault("groups that rebalanced after a coordinator's failover", moved as u64);
    Ok(())
}
