//! Invariant I59: a task has one active owner, and one copy in each process (streams A11, A12). That holds in the
//! committed records of the group, and among the threads that run the tasks.
//!
//! Invariant I60: a group accepts an offset only from a member that has had the active task since the epoch of the
//! commit (streams A13). The coordinator works without these epochs if the commit has the member's current one, as
//! Kafka's does. Such a commit is judged only while its thread runs the task.
//!
//! A thread that the group has removed may not know that yet. Its tasks go to other members at once, so the first
//! invariant does not count it. The second invariant keeps it from doing harm. A deposed coordinator can repeat an old
//! assignment, so a thread's task counts only from a heartbeat at which the log has assigned it too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use millrace_types::Offset;

use crate::ledger::{Holding, Record, StreamsRecord, Task};
use crate::options::STREAMS_GROUP;

/// The number of events that a violation lists.
const RECENT_EVENTS: usize = 60;

/// Tasks, each with the member epoch since which its member has had it.
type Epochs = BTreeMap<Task, i32>;

#[derive(Debug, Default)]
struct Member {
    /// The member's last committed record.
    holding: Holding,
    /// The tasks of that record, including those that the member must give up.
    held: Epochs,
    /// The tasks that the member's thread runs.
    running: Epochs,
}

/// The members of the streams group, as its log and its threads see them.
#[derive(Debug, Default)]
pub struct TaskOwners {
    /// The members according to the committed log. An id begins with the name of its process and a dot.
    members: BTreeMap<String, Member>,
    /// The member id, the epoch and the task of each commit. Its offset is its index.
    commits: Vec<(String, i32, Task)>,
    recent: VecDeque<String>,
}

impl TaskOwners {
    /// Keeps `event` for the message of a violation.
    pub fn note(&mut self, event: String) {
        if self.recent.len() == RECENT_EVENTS {
            self.recent.pop_front();
        }
        self.recent.push_back(event);
    }

    /// Records that the thread of the member `id` runs `tasks`, after a heartbeat.
    ///
    /// # Errors
    /// The thread of another member still runs one of them.
    pub fn started(&mut self, id: &str, tasks: &BTreeSet<Task>) -> Result<(), String> {
        if let Some(member) = self.members.get_mut(id) {
            // A standby task becomes active at once.
            member.running.retain(|task, _| task.is_active || !tasks.contains(&Task { is_active: true, ..*task }));
            for task in tasks.intersection(&member.holding.assigned) {
                member.running.entry(*task).or_insert(member.holding.epoch);
            }
        }
        self.check_copies("the threads", |member| &member.running)
    }

    /// Records that the thread of the member `id` has closed all tasks except `kept`.
    pub fn closed(&mut self, id: &str, kept: &BTreeSet<Task>) {
        if let Some(member) = self.members.get_mut(id) {
            member.running.retain(|task, _| kept.contains(task));
        }
        self.note(format!("{id} closes all but {kept:?}"));
    }

    /// Whether the thread of the member `id` has run `task` without a break since `epoch`.
    #[must_use]
    pub fn has_run_since(&self, id: &str, task: Task, epoch: i32) -> bool {
        self.members.get(id).and_then(|member| member.running.get(&task)).is_some_and(|since| *since <= epoch)
    }

    /// All copies of tasks that the members' threads run, in order.
    #[must_use]
    pub fn running(&self) -> Vec<Task> {
        let mut tasks: Vec<Task> = self.members.values().flat_map(|member| member.running.keys().copied()).collect();
        tasks.sort_unstable();
        tasks
    }

    /// Records that the member `id` commits for `task` with `epoch`. Returns the offset that identifies the commit.
    pub fn committing(&mut self, id: &str, epoch: i32, task: Task) -> Offset {
        let offset = Offset::try_from(self.commits.len()).unwrap_or(Offset::MAX);
        self.commits.push((id.to_owned(), epoch, task));
        offset
    }

    /// Applies the `records` of one batch of `__consumer_offsets`.
    ///
    /// # Errors
    /// A record gives a task to two members, or has an offset from a member that does not own the task.
    pub fn apply(&mut self, records: &[Record]) -> Result<(), String> {
        for record in records {
            match StreamsRecord::decode(STREAMS_GROUP, record).ok_or_else(|| format!("{record:?} is malformed"))? {
                StreamsRecord::Member(id, holding) => self.change(id, holding)?,
                StreamsRecord::Commit(offset) => self.check_commit(offset)?,
                StreamsRecord::Other => {}
            }
        }
        Ok(())
    }

    fn change(&mut self, id: String, holding: Option<Holding>) -> Result<(), String> {
        self.note(format!("the log has {id}: {holding:?}"));
        let Some(holding) = holding else {
            self.members.remove(&id);
            return Ok(());
        };
        let member = self.members.entry(id).or_default();
        let since = |task: &Task| (*task, member.held.get(task).copied().unwrap_or(holding.epoch));
        let held: Epochs = holding.assigned.union(&holding.revoking).map(since).collect();
        member.held = held;
        member.holding = holding;
        self.check_copies("the log", |member| &member.held)
    }

    fn check_copies(&self, place: &str, tasks_of: fn(&Member) -> &Epochs) -> Result<(), String> {
        let mut owners = BTreeMap::new();
        let mut in_process = BTreeMap::new();
        for (id, member) in &self.members {
            let process = id.split('.').next();
            for task in tasks_of(member).keys() {
                if task.is_active
                    && let Some(other) = owners.insert(*task, id)
                {
                    return Err(format!("{task:?} has two owners in {place}, {other} and {id}: {self}"));
                }
                // While a member turns an active task into a standby, it has one copy in both roles.
                if let Some(other) = in_process.insert((process, task.subtopology, task.partition), id)
                    && other != id
                {
                    return Err(format!("{other} has a copy of {task:?} in {place}, in the process of {id}: {self}"));
                }
            }
        }
        Ok(())
    }

    fn check_commit(&self, offset: Offset) -> Result<(), String> {
        let commit = usize::try_from(offset).ok().and_then(|at| self.commits.get(at));
        let Some((id, epoch, task)) = commit else { return Err(format!("no member has sent the offset {offset}")) };
        let may_commit = |member: &Member| {
            let is_exempt = *epoch == member.holding.epoch && !member.running.contains_key(task);
            is_exempt || member.held.get(task).is_some_and(|since| since <= epoch)
        };
        if self.members.get(id).is_some_and(may_commit) {
            return Ok(());
        }
        Err(format!("{id} has committed for {task:?} with epoch {epoch}, but has not owned it since then: {self}"))
    }
}

impl fmt::Display for TaskOwners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the members are {:?}, after the events {:?}", self.members, self.recent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTIVE: Task = Task { subtopology: 1, partition: 2, is_active: true };
    const STANDBY: Task = Task { is_active: false, ..ACTIVE };

    fn give(owners: &mut TaskOwners, id: &str, epoch: i32, tasks: &[Task]) -> Result<(), String> {
        let assigned = tasks.iter().copied().collect();
        owners.change(id.to_owned(), Some(Holding { epoch, assigned, revoking: BTreeSet::new() }))
    }

    #[test]
    fn a_second_owner_or_a_second_copy_in_a_process_is_a_violation() {
        for (id, task, passes) in [("q.0", ACTIVE, false), ("p.1", STANDBY, false), ("q.0", STANDBY, true)] {
            let mut owners = TaskOwners::default();
            give(&mut owners, "p.0", 1, &[ACTIVE]).unwrap();
            assert_eq!(give(&mut owners, id, 1, &[task]).is_ok(), passes);
        }
    }

    #[test]
    fn a_thread_owns_its_task_until_it_closes_it_or_is_removed() {
        let tasks = BTreeSet::from([ACTIVE]);
        let mut owners = TaskOwners::default();
        give(&mut owners, "p.0", 1, &[ACTIVE]).unwrap();
        owners.started("p.0", &tasks).unwrap();
        give(&mut owners, "p.0", 2, &[]).unwrap();
        give(&mut owners, "q.0", 2, &[ACTIVE]).unwrap();
        assert!(owners.started("q.0", &tasks).is_err());
        owners.change("p.0".to_owned(), None).unwrap();
        assert_eq!(owners.started("q.0", &tasks), Ok(()));
    }

    #[test]
    fn an_offset_from_a_former_owner_is_a_violation() {
        let mut owners = TaskOwners::default();
        give(&mut owners, "p.0", 2, &[]).unwrap();
        give(&mut owners, "q.0", 2, &[ACTIVE]).unwrap();
        give(&mut owners, "q.0", 3, &[ACTIVE]).unwrap();
        for (id, epoch, passes) in [("q.0", 2, true), ("q.0", 1, false), ("p.0", 1, false), ("r.0", 3, false)] {
            let offset = owners.committing(id, epoch, ACTIVE);
            assert_eq!(owners.check_commit(offset).is_ok(), passes);
        }
    }
}
