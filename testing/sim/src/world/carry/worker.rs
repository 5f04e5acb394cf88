//! A worker that runs one job at a time. The job's value decides how long it takes, and whether it fails.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use millrace_client::core::share::{ShareCore, ShareEvent};
use millrace_client::core::{Machine, Random};
use millrace_client::{Acknowledgement, AcknowledgementMode, ClientError, ShareConfig, ShareRecord};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset};

use super::JOBS;
use super::book::{Book, CARRIED};
use crate::observed::{Part, Value};
use crate::options::Options;
use crate::workload::{BOOTSTRAP, Client, Context, Wire, client_config, decode};

pub(super) struct Worker {
    core: ShareCore,
    book: Rc<RefCell<Book>>,
    /// The time of a long job.
    long: Duration,
    running: Option<(ShareRecord, Value)>,
    /// The value at each offset that the worker has got.
    values: BTreeMap<Offset, Value>,
    next: Instant,
    remade: bool,
    rng: SeededRng,
}

fn subscribed(now: Now, options: &Options, rng: &mut SeededRng) -> Result<ShareCore, ClientError> {
    let mut config = ShareConfig::new(BOOTSTRAP, JOBS);
    config.client = client_config(rng, "worker", options);
    config.client.request_timeout = Duration::from_secs(1);
    config.client.retry_backoff = Duration::from_millis(50);
    config.acknowledgement_mode = AcknowledgementMode::Explicit;
    config.max_poll_records = 1;
    let mut core = ShareCore::new(config, Random::new(rng.number()))?;
    core.subscribe(now, &[JOBS])?;
    Ok(core)
}

impl Worker {
    pub(super) fn new(
        now: Now,
        options: &Options,
        book: Rc<RefCell<Book>>,
        long: Duration,
        mut rng: SeededRng,
    ) -> Result<Self, ClientError> {
        let core = subscribed(now, options, &mut rng)?;
        Ok(Self { core, book, long, running: None, values: BTreeMap::new(), next: now.instant, remade: false, rng })
    }

    /// Ends the running job, and polls. Returns the time until the next turn.
    fn turn(&mut self, cx: &mut Context<'_>) -> Result<Duration, String> {
        if let Some((record, value)) = self.running.take() {
            let decision = match (value % 10, record.delivery_count) {
                (0, _) => Acknowledgement::Reject,
                (1, _) | (2, 1) => Acknowledgement::Release,
                _ => Acknowledgement::Accept,
            };
            self.book.borrow_mut().done.extend((decision == Acknowledgement::Accept).then_some((record.offset, value)));
            self.core.acknowledge(&record, decision).map_err(|error| error.to_string())?;
        }
        let Ok(mut records) = self.core.poll(cx.now) else {
            self.core = subscribed(cx.now, cx.options, &mut self.rng).map_err(|error| error.to_string())?;
            self.remade = true;
            return Ok(Duration::from_millis(100));
        };
        let Some(record) = records.pop() else { return Ok(Duration::from_secs(1)) };
        let offset = record.offset;
        let value = record.value.as_deref().and_then(decode).ok_or("a job is corrupt")?;
        if record.timestamp > cx.now.wall {
            return Err(format!("job {offset} comes {} ms early", record.timestamp - cx.now.wall));
        }
        if self.book.borrow().finished.get(&(offset, value)) == Some(&CARRIED) {
            return Err(format!("job {offset} was finished before the point or the promotion, and runs again"));
        }
        cx.history.reads += 1;
        self.values.insert(offset, value);
        self.running = Some((record, value));
        Ok(if value % 10 >= 8 { self.long } else { Duration::from_millis(self.rng.between(1, 10)) })
    }
}

impl Client for Worker {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let now = cx.now.instant;
        while let Some(event) = self.core.poll_event() {
            match event {
                ShareEvent::Changed if self.running.is_none() => self.next = now,
                ShareEvent::Acknowledged(_, decisions, Ok(())) => {
                    for (offset, _) in decisions.into_iter().filter(|(_, one)| *one != Acknowledgement::Release) {
                        let job = (offset, self.values[&offset]);
                        self.book.borrow_mut().finished.insert(job, now.as_micros());
                    }
                }
                _ => {}
            }
        }
        if self.next > now {
            return false;
        }
        let pause = self.turn(cx).map_err(|text| cx.history.violated("carried", text));
        self.next = pause.map_or(Instant::NEVER, |pause| now.after(pause));
        true
    }

    fn wake(&self) -> Instant {
        self.next
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        None
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}
