//! Drives the clients' state machines (cores) on tokio, and provides their sockets, clock and random seed.
//!
//! The core is behind a mutex. A thread that calls the core also carries out its output: it hands outgoing frames to
//! the connections' writer tasks, and delivers events to the application. A separate task calls the core at its
//! deadlines. The tasks that read sockets pass their frames directly to the core.
//!
//! A producer's `send` takes the mutex once for each record. An application that keeps several CPUs busy should use
//! several producers.

mod diagnose;
mod driven;
mod locked;
mod login;
mod socket;
#[cfg(test)]
#[cfg(feature = "tls")]
mod tests;
#[cfg_attr(not(feature = "tls"), path = "net/without_tls.rs")]
mod tls;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use millrace_types::{Instant, Now};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::task::{AbortHandle, JoinHandle};

use self::driven::{DynClient, Report, keep_time};
pub(crate) use self::locked::yield_turn;
pub(crate) use self::login::entropy;
use self::socket::{Endpoint, Socket};
#[cfg(feature = "tls")]
pub use self::tls::explain_tls_error;
use crate::config::ClientConfig;
use crate::core::{ConnectionId, Machine, NetOutput};
use crate::error::{ClientError, Result};
use crate::security::{Sasl, Security};
use crate::wire::FrameReader;

/// Capacity of each connection's write queue, in frames. The core keeps fewer requests than this in flight, so a full
/// queue is treated as an error and closes the connection.
const WRITE_QUEUE: usize = 256;

/// The time between two calls of [`Front::watch`].
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// A client state machine, together with the code that delivers its events to the application.
pub(crate) trait Front: Send + 'static {
    /// The type of the client state machine.
    type Machine: Machine + Send + 'static;

    /// Whether the client works without a caller that waits, and so needs [`Self::watch`].
    const IS_WATCHED: bool = false;

    /// Returns the state machine.
    fn machine(&mut self) -> &mut Self::Machine;

    /// Delivers one event.
    fn deliver(&mut self, event: <Self::Machine as Machine>::Event);

    /// Reports what holds the client up, before the state machine advances.
    fn watch(&mut self, _now: Now) {}

    /// Fails all work, since the runtime has ended and nothing would ever complete it.
    fn lose_runtime(&mut self, now: Now) {
        self.machine().cluster().stop(now.instant);
    }

    /// Runs after the state machine has advanced, and all its events are delivered.
    fn advanced(&mut self, _now: Now, _runtime: &Handle) {}
}

/// The state behind the mutex: the state machine, the code that delivers its events, and its connections.
struct Inner<F> {
    front: F,
    connections: BTreeMap<ConnectionId, Link>,
    deadline: Instant,
    next_watch: Instant,
    /// The last reading of both clocks.
    read: Now,
    closed: bool,
    tls: Option<tls::Config>,
    sasl: Option<Sasl>,
}

struct Link {
    frames: mpsc::Sender<Bytes>,
    tasks: Vec<AbortHandle>,
}

/// Runs one client state machine (the core) and owns its connections.
///
/// The application's handle holds a strong reference. The timer and connection tasks hold weak ones, so they end when
/// the application drops its handle.
pub(crate) struct Host<F: Front> {
    inner: Mutex<Inner<F>>,
    clock: Clock,
    /// The runtime of all tasks. The application may call the client from any thread.
    runtime: Handle,
    timer: Arc<Notify>,
    /// Notified each time the state machine has advanced, so that waiting tasks can check its progress.
    pub(crate) moved: Notify,
    max_response_bytes: usize,
    connect_timeout: Duration,
    /// Whether the state machine must be told when a frame has been written to its socket. It needs this with acks=0.
    counts_writes: bool,
}

/// The process's clocks. No other code in this crate reads them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    start: std::time::Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start: std::time::Instant::now() }
    }

    pub(crate) fn now(self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Now { instant: self.instant(), wall: i64::try_from(wall).unwrap_or(i64::MAX) }
    }

    pub(crate) fn instant(self) -> Instant {
        Instant::from_micros(u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Like [`Clock::now`], but takes the wall time from `read` if that is a fraction of its unit old.
    fn after(self, read: &mut Now) -> Now {
        let instant = self.instant();
        if instant.since(read.instant) > Duration::from_micros(50) {
            *read = self.now();
            return *read;
        }
        Now { instant, ..*read }
    }

    fn tokio(self, at: Instant) -> tokio::time::Instant {
        // A time in the far future would overflow the clock, so cap it at one day from now. The timer then wakes up,
        // finds nothing due and sleeps again.
        let after = Duration::from_micros(at.as_micros().min(self.instant().as_micros() + 86_400_000_000));
        tokio::time::Instant::from_std(self.start + after)
    }
}

/// Returns a seed for a core's random numbers.
pub(crate) fn seed() -> u64 {
    // The random keys of `RandomState` are the standard library's only source of entropy.
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}

impl<F: Front> Host<F> {
    /// Starts to drive the state machine in `front` on the current tokio runtime.
    ///
    /// # Errors
    /// The certificates or credentials in `security` cannot be used.
    pub(crate) fn start(mut front: F, config: &ClientConfig, security: &Security) -> Result<Arc<Self>> {
        let tls = security.tls().map(tls::config).transpose()?;
        let sasl = security.sasl().cloned();
        if let Some(sasl) = &sasl {
            sasl.validate()?;
            front.machine().cluster().log_in_with_tasks(sasl.credentials().cloned(), entropy()?);
        }
        front.machine().cluster().check_cluster_id();
        let counts_writes = front.machine().counts_writes();
        let reason = "a client must be created inside a tokio runtime";
        let runtime = Handle::try_current().map_err(|_| ClientError::State { reason })?;
        let clock = Clock::start();
        let connections = BTreeMap::new();
        let deadline = Instant::NEVER;
        let read = clock.now();
        let next_watch = if F::IS_WATCHED { read.instant.after(WATCH_INTERVAL) } else { Instant::NEVER };
        let inner = Inner { front, connections, deadline, next_watch, read, closed: false, tls, sasl };
        let host = Arc::new(Self {
            inner: Mutex::new(inner),
            clock,
            runtime,
            timer: Arc::new(Notify::new()),
            moved: Notify::new(),
            max_response_bytes: config.max_response_bytes,
            connect_timeout: config.connect_timeout,
            counts_writes,
        });
        host.runtime.spawn(keep_time(Arc::<Self>::downgrade(&host), Arc::clone(&host.timer)));
        host.with(|_, _| ());
        Ok(host)
    }

    /// Runs `call` with the core locked, then advances the core and carries out its network operations and events.
    pub(crate) fn with<T>(self: &Arc<Self>, call: impl FnOnce(&mut F, Now) -> T) -> T {
        let mut locked = self.locked();
        let now = locked.now;
        let result = call(&mut locked, now);
        locked.advance();
        result
    }

    /// Runs `call` with the state machine locked, but does not advance it. Use this for reads, or for changes that can
    /// wait until the state machine next advances.
    pub(crate) fn peek<T>(&self, call: impl FnOnce(&mut F, Now) -> T) -> T {
        let mut inner = self.lock();
        let now = self.clock.after(&mut inner.read);
        call(&mut inner.front, now)
    }

    /// Runs `call` with the state machine locked, and advances it if `call` returns true.
    pub(crate) fn change(self: &Arc<Self>, call: impl FnOnce(&mut F) -> bool) {
        let mut inner = self.lock();
        if call(&mut inner.front) {
            self.carry_out(&mut inner, self.clock.now());
        }
    }

    /// Waits until `is_reached` holds.
    pub(crate) async fn until(self: &Arc<Self>, mut is_reached: impl FnMut(&mut F) -> bool) {
        loop {
            let moved = self.moved.notified();
            if self.peek(|front, _| is_reached(front)) {
                return;
            }
            moved.await;
        }
    }

    /// Runs `work` on the client's runtime, where it goes on even if the returned future is dropped.
    pub(crate) fn spawn<T: Send + 'static, W: Future<Output = Result<T>> + Send + 'static>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<T>> + use<T, W, F> {
        let task = self.runtime.spawn(work);
        async { task.await.unwrap_or(Err(ClientError::Closed)) }
    }

    /// The present time of the process's monotonic clock.
    pub(crate) fn instant(&self) -> std::time::Instant {
        self.instant_of(self.clock.now().instant)
    }

    /// Converts a time of the core that is at most a day ahead.
    pub(crate) fn instant_of(&self, at: Instant) -> std::time::Instant {
        self.clock.tokio(at).into_std()
    }

    /// Closes all connections, and stops the timer.
    pub(crate) fn shut(self: &Arc<Self>) {
        self.with(|_, _| ());
        let mut inner = self.lock();
        inner.closed = true;
        inner.connections.clear();
        drop(inner);
        self.timer.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Inner<F>> {
        // Ignore lock poisoning: after a panic in the core, its state is still valid for the next call.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn carry_out(self: &Arc<Self>, inner: &mut Inner<F>, now: Now) {
        if inner.next_watch <= now.instant {
            inner.next_watch = now.instant.after(WATCH_INTERVAL);
            inner.front.watch(now);
        }
        loop {
            inner.front.machine().advance(now);
            let mut failed = Vec::new();
            while let Some(output) = inner.front.machine().poll_output() {
                match output {
                    NetOutput::Open { connection, host, port } => {
                        let link = self.open(inner, connection, (host, port));
                        inner.connections.insert(connection, link);
                    }
                    NetOutput::Write { connection, frame } => {
                        let link = inner.connections.get(&connection);
                        if link.is_some_and(|link| link.frames.try_send(frame).is_err()) {
                            failed.push(connection);
                        }
                    }
                    NetOutput::Close { connection } => {
                        inner.connections.remove(&connection);
                    }
                }
            }
            while let Some(event) = inner.front.machine().poll_event() {
                inner.front.deliver(event);
            }
            if failed.is_empty() {
                break;
            }
            for connection in failed {
                if inner.connections.remove(&connection).is_some() {
                    let error = ClientError::protocol("connection", "the writer has ended or is too slow");
                    inner.front.machine().closed(now, connection, &error);
                }
            }
        }
        while let Some(sasl) = &inner.sasl
            && let Some(task) = inner.front.machine().cluster().poll_task()
        {
            let _entered = self.runtime.enter();
            login::spawn_task(Arc::<Self>::downgrade(self), task, sasl.clone(), self.connect_timeout);
        }
        inner.front.advanced(now, &self.runtime);
        let deadline = inner.front.machine().deadline(now).min(inner.next_watch);
        // Only an earlier deadline has to wake the timer. If the deadline has moved later, the timer fires early, finds
        // nothing due and sleeps again.
        if deadline < inner.deadline {
            self.timer.notify_one();
        }
        inner.deadline = deadline;
        self.moved.notify_waiters();
    }

    fn open(self: &Arc<Self>, inner: &Inner<F>, id: ConnectionId, address: (Arc<str>, u16)) -> Link {
        let (frames, queue) = mpsc::channel(WRITE_QUEUE);
        let name = Arc::from(format!("{}:{}", address.0, address.1));
        let endpoint = Endpoint { address, name, tls: inner.tls.clone(), logs_in: inner.sasl.is_some() };
        let socket = Socket { host: Arc::<Self>::downgrade(self), id, endpoint };
        let task = self.runtime.spawn(socket.run(self.connect_timeout, queue));
        Link { frames, tasks: vec![task.abort_handle()] }
    }
}

impl<F: Front> Host<F> {
    pub(crate) fn uses_tls(&self) -> bool {
        self.lock().tls.is_some()
    }
}

impl<F: Front> DynClient for Host<F> {
    fn connected(self: Arc<Self>, connection: ConnectionId, writing: &JoinHandle<()>) -> Option<FrameReader> {
        let mut inner = self.lock();
        inner.connections.get_mut(&connection)?.tasks.push(writing.abort_handle());
        let now = self.clock.now();
        inner.front.machine().opened(now, connection);
        self.carry_out(&mut inner, now);
        Some(FrameReader::new(self.max_response_bytes))
    }

    fn received(self: Arc<Self>, connection: ConnectionId, frame: Bytes) {
        self.with(|front, now| front.machine().frame(now, connection, frame));
    }

    fn receiving(self: Arc<Self>, connection: ConnectionId) {
        self.with(|front, now| front.machine().cluster().receiving(now.instant, connection));
    }

    fn written(self: Arc<Self>, connection: ConnectionId, frame: &Bytes) {
        if self.counts_writes {
            self.with(|front, now| front.machine().written(now, connection, frame));
        }
    }

    fn closed(self: Arc<Self>, connection: ConnectionId, reason: &ClientError) {
        let mut inner = self.lock();
        if let Some(link) = inner.connections.remove(&connection) {
            let now = self.clock.now();
            inner.front.machine().closed(now, connection, reason);
            self.carry_out(&mut inner, now);
            drop(inner);
            // Dropping the link aborts its tasks. The calling task is one of them, so this must be the last step.
            drop(link);
        }
    }

    fn task_done(self: Arc<Self>, report: Report) {
        self.with(|front, now| report(front.machine().cluster(), now.instant));
    }

    fn lose_runtime(self: Arc<Self>) {
        if !self.lock().closed {
            self.with(F::lose_runtime);
        }
    }

    fn tick(self: Arc<Self>) -> Option<tokio::time::Instant> {
        let mut inner = self.lock();
        if inner.closed {
            return None;
        }
        let now = self.clock.now();
        if now.instant >= inner.deadline {
            self.carry_out(&mut inner, now);
        }
        Some(self.clock.tokio(inner.deadline))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl<F: Front> Drop for Host<F> {
    fn drop(&mut self) {
        self.timer.notify_one();
    }
}
