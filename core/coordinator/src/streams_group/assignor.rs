//! The sticky assignor. Moving a task means restoring its state, so it moves as few tasks as balance allows.
//!
//! - Each task has one active copy. The numbers of active tasks of two members differ by at most one, and the members
//!   with one more are spread over the processes.
//! - A task stays with its member if that has room. Otherwise it prefers a member that has its standby copy.
//! - The threads of a process share one state directory, so a process gets at most one copy of a task (streams A12).
//!   With too few processes, a task has fewer standby copies than configured.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use crate::streams::{Role, Task};

/// A member, as the assignor sees it.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub(super) process: &'a str,
    pub(super) previous: Option<&'a BTreeSet<Task>>,
}

/// Returns the target of each member. `tasks` has each active task with the number of its standby copies.
pub(super) fn assign(members: &[Candidate<'_>], tasks: &[(Task, usize)]) -> Vec<BTreeSet<Task>> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut previous: BTreeMap<&Task, Vec<usize>> = BTreeMap::new();
    for (member, candidate) in members.iter().enumerate() {
        for task in candidate.previous.into_iter().flatten() {
            previous.entry(task).or_default().push(member);
        }
    }
    let had = |task: &Task, role: Role| previous.get(&task.with_role(role)).cloned().unwrap_or_default();
    let mut board = Board::new(members, tasks);

    // A member with too many tasks keeps the lowest partitions, and so gives up a part of each subtopology.
    let mut by_partition: Vec<usize> = (0..tasks.len()).collect();
    by_partition.sort_by_key(|at| tasks[*at].0.partition);
    for role in [Role::Active, Role::Standby] {
        for &at in &by_partition {
            let (task, _) = &tasks[at];
            if board.places[at].is_empty()
                && let Some(member) = had(task, role).into_iter().find(|member| board.has_active_room(*member))
            {
                board.give(at, Role::Active, member);
            }
        }
    }
    for at in 0..tasks.len() {
        board.fill(at, Role::Active, 1);
    }

    let others = board.processes.len() - 1;
    let copies = |standbys: usize| 1 + standbys.min(others);
    let limit = tasks.iter().map(|(_, standbys)| copies(*standbys)).sum::<usize>().div_ceil(members.len());
    for role in [Role::Standby, Role::Active] {
        for (at, (task, standbys)) in tasks.iter().enumerate() {
            for member in had(task, role) {
                let is_wanted = board.places[at].len() < copies(*standbys);
                let is_elsewhere = !board.places[at].contains(&board.process_of[member]);
                if is_wanted && is_elsewhere && board.targets[member].len() < limit {
                    board.give(at, Role::Standby, member);
                }
            }
        }
    }
    for (at, (_, standbys)) in tasks.iter().enumerate() {
        board.fill(at, Role::Standby, copies(*standbys));
    }
    board.targets
}

/// The assignment so far. Members, processes and tasks are known by their indexes.
struct Board<'a> {
    tasks: &'a [(Task, usize)],
    process_of: Vec<usize>,
    processes: Vec<Process>,
    /// The processes, with the one that should get the next task first.
    queue: BTreeSet<Rank>,
    /// For each task, the processes that have a copy of it.
    places: Vec<Vec<usize>>,
    targets: Vec<BTreeSet<Task>>,
    /// The number of members that have one active task more than the others.
    extras: usize,
}

#[derive(Default)]
struct Process {
    /// The number of tasks of each member, with the member.
    members: BTreeSet<(usize, usize)>,
    tasks: usize,
    /// This process's part of [`Board::extras`].
    extras: usize,
}

/// The tasks of a process's least loaded member, the process's tasks for each member in fixed point, and the process.
type Rank = (usize, usize, usize);

impl Process {
    fn rank(&self, index: usize) -> Rank {
        let least = self.members.first().map_or(0, |(tasks, _)| *tasks);
        (least, (self.tasks << 20) / self.members.len(), index)
    }
}

impl<'a> Board<'a> {
    fn new(members: &[Candidate<'_>], tasks: &'a [(Task, usize)]) -> Self {
        let mut indexes: BTreeMap<&str, usize> = BTreeMap::new();
        let mut processes: Vec<Process> = Vec::new();
        let mut process_of = Vec::with_capacity(members.len());
        for (member, candidate) in members.iter().enumerate() {
            let index = *indexes.entry(candidate.process).or_insert(processes.len());
            if index == processes.len() {
                processes.push(Process::default());
            }
            processes[index].members.insert((0, member));
            process_of.push(index);
        }
        let queue = processes.iter().enumerate().map(|(index, process)| process.rank(index)).collect();
        let places = vec![Vec::new(); tasks.len()];
        let targets = vec![BTreeSet::new(); members.len()];
        Self { tasks, process_of, processes, queue, places, targets, extras: 0 }
    }

    /// Whether `member` may keep another active task. Standby tasks must not have been given yet.
    fn has_active_room(&self, member: usize) -> bool {
        let members = self.targets.len();
        let remainder = self.tasks.len() % members;
        let process = &self.processes[self.process_of[member]];
        match self.targets[member].len().cmp(&(self.tasks.len() / members)) {
            Ordering::Less => true,
            Ordering::Equal => {
                self.extras < remainder && process.extras < (remainder * process.members.len()).div_ceil(members)
            }
            Ordering::Greater => false,
        }
    }

    /// Gives the task `at` to the least loaded members until it has `copies`, each in another process.
    fn fill(&mut self, at: usize, role: Role, copies: usize) {
        while self.places[at].len() < copies {
            let free = self.queue.iter().map(|(_, _, index)| *index).find(|index| !self.places[at].contains(index));
            let Some(&(_, member)) = free.and_then(|index| self.processes[index].members.first()) else {
                unreachable!("a task has no more copies than there are processes")
            };
            self.give(at, role, member);
        }
    }

    fn give(&mut self, at: usize, role: Role, member: usize) {
        let index = self.process_of[member];
        let before = self.targets[member].len();
        let is_extra = role == Role::Active && before == self.tasks.len() / self.targets.len();
        let process = &mut self.processes[index];
        self.queue.remove(&process.rank(index));
        process.members.remove(&(before, member));
        process.members.insert((before + 1, member));
        process.tasks += 1;
        process.extras += usize::from(is_extra);
        self.queue.insert(process.rank(index));
        self.extras += usize::from(is_extra);
        self.places[at].push(index);
        self.targets[member].insert(self.tasks[at].0.with_role(role));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PROCESSES: [&str; 4] = ["p", "q", "r", "s"];

    fn tasks(count: i32, standbys: usize) -> Vec<(Task, usize)> {
        (0..count)
            .map(|partition| (Task { role: Role::Active, subtopology: "0".into(), partition }, standbys))
            .collect()
    }

    fn run(processes: &[usize], previous: &[BTreeSet<Task>], tasks: &[(Task, usize)]) -> Vec<BTreeSet<Task>> {
        let members = processes.iter().enumerate();
        let members: Vec<_> = members
            .map(|(at, process)| Candidate { process: PROCESSES[*process], previous: previous.get(at) })
            .collect();
        assign(&members, tasks)
    }

    fn actives(targets: &[BTreeSet<Task>]) -> Vec<Vec<i32>> {
        let of = |target: &BTreeSet<Task>| -> Vec<i32> {
            target.iter().filter(|task| task.role == Role::Active).map(|task| task.partition).collect()
        };
        targets.iter().map(of).collect()
    }

    #[test]
    fn a_new_process_gets_tasks_although_each_thread_has_only_one() {
        let before = run(&[0, 0], &[], &tasks(2, 0));
        assert_eq!(actives(&run(&[0, 0, 1, 1], &before, &tasks(2, 0))), [vec![0], vec![], vec![1], vec![]]);
    }

    #[test]
    fn a_new_member_gets_a_part_of_each_subtopology() {
        let mut both = tasks(2, 0);
        both.extend(
            tasks(2, 0).into_iter().map(|(task, standbys)| (Task { subtopology: "1".into(), ..task }, standbys)),
        );
        let before = run(&[0], &[], &both);
        assert_eq!(actives(&run(&[0, 1], &before, &both)), [vec![0, 0], vec![1, 1]]);
    }

    #[test]
    fn the_task_of_a_lost_member_goes_to_its_standby() {
        let standby = BTreeSet::from([tasks(1, 1)[0].0.with_role(Role::Standby)]);
        assert_eq!(actives(&run(&[0, 1], &[BTreeSet::new(), standby], &tasks(1, 1))), [vec![], vec![0]]);
    }

    proptest! {
        #[test]
        fn assignments_are_complete_balanced_and_sticky(
            earlier in prop::collection::vec(0..4_usize, 0..8),
            processes in prop::collection::vec(0..4_usize, 1..8),
            count in 0..20_i32,
            standbys in 0..3_usize,
        ) {
            let tasks = tasks(count, standbys);
            let targets = run(&processes, &run(&earlier, &[], &tasks), &tasks);
            let copies = (1 + standbys).min(processes.iter().collect::<BTreeSet<_>>().len());
            for (task, _) in &tasks {
                prop_assert_eq!(targets.iter().filter(|target| target.contains(task)).count(), 1);
                let mut places = Vec::new();
                for (target, process) in targets.iter().zip(&processes) {
                    places.extend(target.iter().filter(|copy| copy.partition == task.partition).map(|_| *process));
                }
                prop_assert_eq!(places.len(), copies);
                prop_assert_eq!(places.iter().collect::<BTreeSet<_>>().len(), copies);
            }
            let loads: Vec<usize> = actives(&targets).iter().map(Vec::len).collect();
            prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
            prop_assert_eq!(actives(&run(&processes, &targets, &tasks)), actives(&targets));
        }
    }
}
