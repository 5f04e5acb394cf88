//! The audit log: logins, refused requests and administrative requests, as JSON lines.
//!
//! Any thread may record an event. That takes a short lock and does no I/O, since a thread of its own writes the file.

mod certificate;
mod file;
mod line;
mod queue;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{AUDIT_LOG_FILE, AUDIT_LOG_MAX_BYTES, BrokerConfig};
use millrace_node::audit::{AuditEvent, Decision};
use millrace_types::BrokerId;
use parking_lot::{Condvar, Mutex};

use crate::clock::Clock;
use crate::error::StartError;
use crate::metrics::audit::AuditMeters;
use crate::metrics::gauge_value;
use file::AuditFile;
use queue::Queue;

/// The pause between two writes. Each write flushes the file, so this bounds the load on the disk.
const PAUSE: Duration = Duration::from_millis(200);

/// The pause after a failed write. Events wait in the queue meanwhile, so a short failure loses few of them.
const RETRY: Duration = Duration::from_secs(5);

/// How long a stopping broker waits for the last write. A disk that hangs must not keep the process alive.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Counts refused requests, and writes events to `audit.log.file` if that key is set.
#[derive(Debug)]
pub struct AuditLog {
    meters: AuditMeters,
    writer: Option<Arc<Writer>>,
}

/// The state that the writing thread shares with the threads that record events.
#[derive(Debug)]
struct Writer {
    clock: Clock,
    queue: Mutex<Queue>,
    phase: Mutex<Phase>,
    phase_changed: Condvar,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    Closing,
    Closed,
}

impl AuditLog {
    /// Opens the file of `audit.log.file`, if that key is set, and starts the thread that writes it.
    ///
    /// # Errors
    /// When the file cannot be written. An operator who asks for an audit log must not get a broker without one.
    pub(crate) fn start(config: &BrokerConfig, broker: BrokerId, clock: Clock) -> Result<Self, StartError> {
        let meters = AuditMeters::new();
        let Some(path) = config.get(AUDIT_LOG_FILE).filter(|path| !path.is_empty()) else {
            return Ok(Self { meters, writer: None });
        };
        let file = AuditFile::new(Path::new(&path), config.get(AUDIT_LOG_MAX_BYTES).unsigned_abs())
            .map_err(|error| StartError::Contradiction(format!("`audit.log.file`: cannot write {path}: {error}")))?;
        let queue = Mutex::default();
        let phase = Mutex::new(Phase::Open);
        let writer = Arc::new(Writer { clock, queue, phase, phase_changed: Condvar::new() });
        let shared = Arc::clone(&writer);
        let counts = meters.clone();
        crate::metrics::spawn("audit", move || shared.run(&file, broker, &counts)).map_err(StartError::Thread)?;
        Ok(Self { meters, writer: Some(writer) })
    }

    /// Records an event. It never waits for the disk: an event that finds no room is dropped and counted.
    pub fn record(&self, event: AuditEvent) {
        match event.decision {
            Decision::LoginFailed { .. } => self.meters.refused_logins.increment(1),
            Decision::Access { allowed: false, .. } => self.meters.refused_operations.increment(1),
            Decision::LoggedIn { .. } | Decision::Access { .. } | Decision::Changed { .. } => {}
        }
        let Some(writer) = &self.writer else { return };
        let now = writer.clock.now();
        let event = line::shortened(event);
        if !writer.queue.lock().push(now, event) {
            self.meters.dropped.increment(1);
        }
    }

    /// Writes all recorded events, and ends the writing thread.
    pub(crate) fn close(&self) {
        let Some(writer) = &self.writer else { return };
        let mut phase = writer.phase.lock();
        if *phase == Phase::Open {
            *phase = Phase::Closing;
            writer.phase_changed.notify_all();
        }
        if writer.phase_changed.wait_while_for(&mut phase, |phase| *phase != Phase::Closed, CLOSE_TIMEOUT).timed_out() {
            tracing::warn!("the last events of the audit log may be lost, since its disk does not answer");
        }
    }
}

impl Writer {
    fn run(&self, file: &AuditFile, broker: BrokerId, meters: &AuditMeters) {
        // The number of events that failed writes have lost. The next successful write reports it.
        let mut lost = 0;
        loop {
            let pause = if lost > 0 { RETRY } else { PAUSE };
            let mut phase = self.phase.lock();
            self.phase_changed.wait_while_for(&mut phase, |phase| *phase == Phase::Open, pause);
            let is_last = *phase != Phase::Open;
            drop(phase);
            let now = self.clock.now();
            let batch = self.queue.lock().take(now, is_last);
            meters.queued.set(gauge_value(batch.entries.len()));
            let mut lines: Vec<String> = batch.entries.iter().map(|entry| line::of_entry(broker, entry)).collect();
            lost += batch.dropped;
            if lost > 0 {
                lines.push(line::of_dropped(broker, now.wall, lost));
            }
            match file.append(&lines) {
                Ok(()) => lost = 0,
                Err((written, error)) => {
                    let unwritten: u64 = batch.entries.iter().skip(written).map(|entry| entry.count).sum();
                    lost += unwritten;
                    meters.dropped.increment(unwritten);
                    tracing::error!(%error, "the audit log cannot be written; its events are dropped and counted");
                }
            }
            if is_last {
                *self.phase.lock() = Phase::Closed;
                self.phase_changed.notify_all();
                return;
            }
        }
    }
}
