//! A stream thread, which is one member of the group.
//!
//! It starts a task as soon as it learns of it, and may take some heartbeats to close one.

use std::collections::BTreeSet;
use std::rc::Rc;

use kafka_protocol::messages::{GroupId, StreamsGroupHeartbeatRequest};
use millrace_types::ErrorCode::{FencedMemberEpoch, GroupIdNotFound, StaleMemberEpoch, UnknownMemberId};

use super::Application;
use super::topology::{assignment, input, task_ids, topology};
use crate::ledger::Task;
use crate::workload::drill::desk::{Desk, Line, Stop, is_among};
use crate::workload::drill::offsets::commit;
use crate::workload::security::requests::text;

const REBALANCE_TIMEOUT_MS: i32 = 2_000;

/// The state that a thread loses when it is fenced or dies.
#[derive(Default)]
struct Membership {
    epoch: i32,
    /// The epoch before `epoch`. A producer commits with the epoch that its consumer had a moment ago.
    former_epoch: i32,
    /// The latest assignment.
    told: BTreeSet<Task>,
    running: BTreeSet<Task>,
    /// Whether the next heartbeat lists the running tasks.
    reports: bool,
    /// An active task that the thread has closed, with the epoch of that time.
    closed: Option<(Task, i32)>,
}

impl Membership {
    /// A standby task becomes active at once. An active task becomes a standby only when the thread closes it.
    fn start_tasks(&mut self) {
        for task in &self.told {
            if !self.running.contains(&Task { is_active: true, ..*task }) {
                self.running.remove(&Task { is_active: false, ..*task });
                self.running.insert(*task);
            }
        }
    }
}

pub(super) struct Thread {
    desk: Desk,
    application: Rc<Application>,
    number: usize,
    /// How often the thread has died or left. Each life has a member id of its own.
    life: u64,
    state: Membership,
}

impl Thread {
    pub(super) fn new(desk: Desk, application: Rc<Application>, number: usize) -> Self {
        Self { desk, application, number, life: 0, state: Membership::default() }
    }

    /// Ends only with a violation.
    pub(super) async fn run(mut self) -> Result<(), Stop> {
        self.desk.sleep(self.desk.below(500)).await;
        loop {
            match self.serve().await {
                Err(Stop::Disturbed) => self.state.reports = true,
                ended => return ended,
            }
            self.desk.sleep(30 + self.desk.below(70)).await;
        }
    }

    /// Works with one coordinator over one connection, until a request fails.
    async fn serve(&mut self) -> Result<(), Stop> {
        self.desk.find_coordinator(Line::Main).await?;
        loop {
            let interval_ms = self.beat().await?;
            self.desk.sleep(interval_ms).await;
            if self.strikes(self.application.options.mishap_percent) {
                self.suffer().await?;
            }
            if !self.application.is_calm.get() {
                self.commit_late().await?;
                self.commit_running().await?;
            }
            let is_slow = self.strikes(30);
            if !is_slow {
                self.close_revoked();
            }
        }
    }

    /// Whether a fault with this chance occurs now.
    fn strikes(&self, percent: u64) -> bool {
        !self.application.is_calm.get() && self.desk.below(100) < percent
    }

    fn process(&self) -> String {
        format!("p{}", self.number % self.application.options.processes)
    }

    fn id(&self) -> String {
        format!("{}.t{}.{}", self.process(), self.number, self.life)
    }

    fn note(&self, event: &str) {
        self.application.note(&self.desk, &format!("{} {event}", self.id()));
    }

    /// A heartbeat that leaves everything unchanged.
    fn silent(&self) -> StreamsGroupHeartbeatRequest {
        let request = StreamsGroupHeartbeatRequest::default().with_group_id(GroupId(self.desk.name()));
        request.with_member_id(text(&self.id())).with_member_epoch(self.state.epoch)
    }

    fn heartbeat(&self) -> StreamsGroupHeartbeatRequest {
        let mut request = self.silent();
        let is_joining = self.state.epoch == 0;
        if is_joining {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.topology = Some(topology(&self.desk.options));
            request.process_id = Some(text(&self.process()));
        }
        if is_joining || self.state.reports {
            request.active_tasks = Some(task_ids(&self.state.running, true));
            request.standby_tasks = Some(task_ids(&self.state.running, false));
            request.warmup_tasks = Some(Vec::new());
        }
        request
    }

    /// Sends a heartbeat, and starts the new tasks. Returns the time until the next heartbeat, in milliseconds.
    async fn beat(&mut self) -> Result<u64, Stop> {
        let request = self.heartbeat();
        let version = i16::from(self.number % 2 == 1);
        let response = self.desk.ask(Line::Main, version, &request).await?;
        if self.strikes(self.application.options.loss_percent) {
            self.note("misses a response");
            return Err(Stop::Disturbed);
        }
        if response.error_code != 0 {
            let error = response.error_code;
            self.note(&format!("gets error {error} in epoch {}: {:?}", self.state.epoch, response.error_message));
            // A deposed coordinator may never have seen the group.
            if is_among(error, &[FencedMemberEpoch, UnknownMemberId, GroupIdNotFound]) {
                self.close_all();
            }
            return Err(Stop::Disturbed);
        }
        self.state.reports = false;
        if response.member_epoch != self.state.epoch {
            self.state.former_epoch = std::mem::replace(&mut self.state.epoch, response.member_epoch);
        }
        for status in response.status.iter().flatten() {
            self.note(&format!("has the status {}", status.status_detail.as_str()));
        }
        if let Some(tasks) = assignment(&response) {
            self.note(&format!("is assigned {tasks:?} in epoch {}", self.state.epoch));
            self.state.told = tasks;
            self.state.start_tasks();
        }
        let started = self.application.owners.borrow_mut().started(&self.id(), &self.state.told);
        started.map_err(|text| Stop::Violated("tasks", text))?;
        Ok(u64::try_from(response.heartbeat_interval_ms).unwrap_or(0).max(10))
    }

    fn close_revoked(&mut self) {
        if self.state.running == self.state.told {
            return;
        }
        self.application.owners.borrow_mut().closed(&self.id(), &self.state.told);
        let state = &mut self.state;
        let closed = state.running.difference(&state.told).copied().find(|task| task.is_active);
        state.closed = closed.map(|task| (task, state.epoch));
        state.running.clone_from(&state.told);
        state.reports = true;
    }

    /// Closes all tasks, so that the next heartbeat joins again.
    fn close_all(&mut self) {
        self.application.owners.borrow_mut().closed(&self.id(), &BTreeSet::new());
        self.state = Membership::default();
    }

    /// Pauses with its tasks, sometimes beyond its session. Or it dies or leaves, and returns with a new member id.
    async fn suffer(&mut self) -> Result<(), Stop> {
        let mishap = self.desk.below(4);
        if mishap == 0 {
            let pause_ms = self.desk.below(self.application.options.session_timeout_ms * 3 / 2);
            self.note(&format!("pauses for {pause_ms} ms"));
            self.desk.sleep(pause_ms).await;
            return Ok(());
        }
        let dies = mishap == 1;
        self.note(if dies { "dies" } else { "leaves" });
        let leaving = self.silent().with_member_epoch(-1);
        self.close_all();
        self.life += 1;
        if !dies {
            self.desk.ask(Line::Main, 0, &leaving).await?;
        }
        self.desk.sleep(self.desk.below(400)).await;
        Ok(())
    }

    /// Commits for a closed task with its old epoch, once the member has a new one. The checker judges the log.
    async fn commit_late(&mut self) -> Result<(), Stop> {
        let current = self.state.epoch;
        if let Some((task, epoch)) = self.state.closed.take_if(|(_, epoch)| *epoch < current) {
            self.commit_for(task, epoch).await?;
        }
        Ok(())
    }

    /// Sometimes commits for an active task, with the current epoch or the former one.
    ///
    /// The last heartbeat went over the same connection, so this coordinator knows the member's epoch and tasks.
    async fn commit_running(&self) -> Result<(), Stop> {
        let active: Vec<Task> = self.state.running.iter().copied().filter(|task| task.is_active).collect();
        let at = usize::try_from(self.desk.below(2 * active.len() as u64 + 1)).unwrap_or(0);
        let Some(task) = active.get(at).copied() else { return Ok(()) };
        let epoch = if self.desk.below(2) == 0 { self.state.epoch } else { self.state.former_epoch };
        let error = self.commit_for(task, epoch).await?;
        let has_kept = self.application.owners.borrow().has_run_since(&self.id(), task, epoch);
        if has_kept && epoch < self.state.epoch && is_among(error, &[StaleMemberEpoch]) {
            let id = self.id();
            return Err(self.application.violated(&format!("{id} has run {task:?} since {epoch}, but may not commit")));
        }
        Ok(())
    }

    /// Returns the error code.
    async fn commit_for(&self, task: Task, epoch: i32) -> Result<i16, Stop> {
        let id = self.id();
        let offset = self.application.owners.borrow_mut().committing(&id, epoch, task);
        let error = commit(&self.desk, &id, epoch, input(task), task.partition, offset).await?;
        if error != 0 {
            self.note(&format!("gets error {error} for a commit for {task:?} with epoch {epoch}"));
        }
        Ok(error)
    }
}
