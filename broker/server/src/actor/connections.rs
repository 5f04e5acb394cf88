//! Tracks the connections of one arbiter, and closes them on idle timeout and at shutdown.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use millrace_node::connection::{ConnectionEvent, ConnectionLoad};
use millrace_pools::Owner;
use millrace_replica::ConnectionId;
use millrace_types::{Instant, Principal};

use super::login_check;
use super::mailbox::Mailbox;
use crate::clock::Clock;
use crate::inbox::countdown::Countdown;
use crate::login_workers::LoginWorkers;
use crate::net::socket::Socket;
use crate::workers::{Jobs, Workers};

/// The longest interval between two checks for idle connections (sweeps). A sweep also frees unused socket buffers.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The shortest interval between two sweeps for idle connections.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Connections are checked at least this many times per idle timeout.
const SWEEPS_PER_LIMIT: u32 = 4;

/// The event queue and the socket of one connection.
struct Entry {
    mailbox: Rc<Mailbox<ConnectionEvent>>,
    /// `None` for an in-process connection, which has no socket.
    socket: Option<Rc<Socket>>,
    jobs: Jobs,
    owner: Owner,
    /// The user of its SASL login, if the metadata store that user.
    user: Option<Principal>,
}

/// The connections of one arbiter. Their number is bounded by the listeners' connection limits.
pub(crate) struct Connections {
    entries: RefCell<BTreeMap<ConnectionId, Entry>>,
    last: Cell<u64>,
    idle_limit: Option<Duration>,
    sweep_interval: Duration,
    stopping: Cell<bool>,
    killed: Cell<bool>,
    has_had_users: Cell<bool>,
    /// The requests in flight, summed over all connections of this arbiter.
    load: Cell<ConnectionLoad>,
    /// Set at shutdown, and dropped when the last connection has ended, which lets the shutdown continue.
    countdown: RefCell<Option<Countdown>>,
}

impl Connections {
    /// Creates an empty connection table. Connections are closed after being idle for `idle_limit`.
    pub(crate) fn new(idle_limit: Option<Duration>) -> Self {
        let interval = idle_limit.map_or(SWEEP_INTERVAL, |limit| SWEEP_INTERVAL.min(limit / SWEEPS_PER_LIMIT));
        Self {
            idle_limit,
            sweep_interval: interval.max(SWEEP_INTERVAL_MIN),
            entries: RefCell::default(),
            last: Cell::new(0),
            stopping: Cell::new(false),
            killed: Cell::new(false),
            has_had_users: Cell::new(false),
            load: Cell::default(),
            countdown: RefCell::default(),
        }
    }

    /// Returns the sequence number for this arbiter's next connection.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.last.set(self.last.get() + 1);
        self.last.get()
    }

    /// Adds a connection.
    pub(crate) fn insert(&self, id: ConnectionId, mailbox: Rc<Mailbox<ConnectionEvent>>, socket: Option<Rc<Socket>>) {
        let entry = Entry { mailbox, socket, jobs: Jobs::default(), owner: Owner::Broker, user: None };
        self.entries.borrow_mut().insert(id, entry);
    }

    /// Sets the owner of a connection's jobs and calls. Until then they count as the broker's.
    pub(crate) fn set_owner(&self, id: ConnectionId, owner: Owner) {
        self.entries.borrow_mut().entry(id).and_modify(|entry| entry.owner = owner);
    }

    pub(crate) fn owner(&self, id: ConnectionId) -> Owner {
        self.entries.borrow().get(&id).map_or(Owner::Broker, |entry| entry.owner.clone())
    }

    /// Sets the stored user of a connection. Returns whether no connection has had one before.
    pub(crate) fn set_user(&self, id: ConnectionId, user: Principal) -> bool {
        self.entries.borrow_mut().entry(id).and_modify(|entry| entry.user = Some(user));
        !self.has_had_users.replace(true)
    }

    /// Closes the sockets of deleted users, even with pending requests.
    pub(crate) fn disconnect_users(&self, is_deleted: impl Fn(&Principal) -> bool) {
        for entry in self.entries.borrow().values().filter(|entry| entry.user.as_ref().is_some_and(&is_deleted)) {
            tracing::info!(user = %entry.owner, "closing a connection of a deleted user");
            entry.socket.iter().for_each(|socket| socket.abandon());
            entry.mailbox.schedule();
        }
    }

    /// Removes a connection.
    pub(crate) fn remove(&self, id: ConnectionId) {
        self.entries.borrow_mut().remove(&id);
        self.drop_countdown_if_empty();
    }

    /// Runs `job` on a worker thread and delivers its result, unless the connection ends first. If `is_timed`, the
    /// connection is also told how long the job took.
    pub(crate) fn compute(
        &self,
        id: ConnectionId,
        workers: &Workers,
        is_timed: bool,
        job: impl FnOnce() -> ConnectionEvent + Send + 'static,
    ) {
        if let Some(entry) = self.entries.borrow_mut().get_mut(&id) {
            let mailbox = Rc::clone(&entry.mailbox);
            let job = move || {
                let stopwatch = is_timed.then(Clock::start);
                let event = job();
                (event, stopwatch.map(|clock| clock.instant().since(Instant::ZERO)))
            };
            entry.jobs.add(workers.run(&entry.owner, job, move |(event, took)| {
                took.map(ConnectionEvent::Worked).into_iter().chain([event]).for_each(|event| mailbox.push(event));
            }));
        }
    }

    /// Like [`Connections::compute`], for the check of a login. Only a connection with a socket logs in.
    pub(crate) fn check_login(
        &self,
        id: ConnectionId,
        workers: &LoginWorkers,
        job: impl FnOnce() -> ConnectionEvent + Send + 'static,
    ) {
        if let Some(Entry { mailbox, socket: Some(socket), jobs, .. }) = self.entries.borrow_mut().get_mut(&id) {
            jobs.add(login_check::start(workers, Rc::clone(socket), Rc::clone(mailbox), job));
        }
    }

    /// Returns the event queue of a connection.
    pub(crate) fn mailbox(&self, id: ConnectionId) -> Option<Rc<Mailbox<ConnectionEvent>>> {
        self.entries.borrow().get(&id).map(|entry| Rc::clone(&entry.mailbox))
    }

    /// Returns the total number of events queued for this arbiter's connections.
    pub(crate) fn waiting(&self) -> usize {
        self.entries.borrow().values().map(|entry| entry.mailbox.len()).sum()
    }

    /// Returns the requests in flight of all connections.
    pub(crate) fn load(&self) -> ConnectionLoad {
        self.load.get()
    }

    /// Updates this arbiter's total of requests in flight: one connection's part of it changes from `before` to
    /// `after`.
    pub(crate) fn exchange_load(&self, before: ConnectionLoad, after: ConnectionLoad) {
        self.load.set(self.load.get().exchanged(before, after));
    }

    /// The interval between two sweeps for idle connections.
    pub(crate) const fn sweep_interval(&self) -> Duration {
        self.sweep_interval
    }

    /// Whether a connection has exceeded the idle timeout if it had no traffic during the last `sweeps` idle checks.
    pub(crate) fn is_too_silent(&self, sweeps: u32) -> bool {
        self.idle_limit.is_some_and(|limit| self.sweep_interval.saturating_mul(sweeps) >= limit)
    }

    /// Asks every connection to check the idle limit, and to release unused buffers.
    pub(crate) fn sweep(&self) {
        for entry in self.entries.borrow().values() {
            if let Some(socket) = &entry.socket {
                socket.sweep_requested();
            }
            entry.mailbox.schedule();
        }
    }

    /// Stops accepting requests. Each connection closes after answering its pending requests, and `countdown` is
    /// dropped when the last connection has closed.
    pub(crate) fn stop(&self, countdown: Countdown) {
        self.stopping.set(true);
        *self.countdown.borrow_mut() = Some(countdown);
        for entry in self.entries.borrow().values() {
            entry.mailbox.schedule();
        }
        self.drop_countdown_if_empty();
    }

    /// Closes the present sockets, even with pending requests.
    pub(crate) fn disconnect(&self) {
        for entry in self.entries.borrow().values() {
            entry.socket.iter().for_each(|socket| socket.abandon());
            entry.mailbox.schedule();
        }
    }

    /// Ends every connection, even with pending requests.
    pub(crate) fn kill(&self) {
        self.stopping.set(true);
        self.killed.set(true);
        for entry in self.entries.borrow().values() {
            entry.mailbox.schedule();
        }
    }

    /// Whether connections must close immediately, without answering pending requests.
    pub(crate) fn is_killed(&self) -> bool {
        self.killed.get()
    }

    /// Whether the connections are shutting down.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    fn drop_countdown_if_empty(&self) {
        if self.stopping.get() && self.entries.borrow().is_empty() {
            self.countdown.borrow_mut().take();
        }
    }
}
