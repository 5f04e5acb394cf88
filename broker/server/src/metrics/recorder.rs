//! The recorder that holds the metrics of one broker.
//!
//! A process may run several brokers, or have a recorder of its own. So each thread of a broker is tied to that
//! broker's recorder, and none is installed for the whole process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use millrace_cluster::concern::Concern;
use parking_lot::Mutex;

use super::store::CALL_TIME;
use super::{Kind, Metric, REQUEST_SECONDS, all};
use crate::error::StartError;

/// Upper bounds of the buckets of request times, in seconds.
const REQUEST_BUCKETS: [f64; 14] =
    [0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

thread_local! {
    /// The recorder of the broker that this thread belongs to.
    static CURRENT: RefCell<Option<Recorder>> = const { RefCell::new(None) };
}

/// The metrics of one broker, and its concerns.
#[derive(Debug, Clone)]
pub struct Recorder(Arc<PrometheusRecorder>, Concerns);

/// The present concerns of one broker, by their subjects. Any of its threads sets them, like gauges.
#[derive(Debug, Clone, Default)]
pub(crate) struct Concerns(Arc<Mutex<BTreeMap<String, Concern>>>);

impl Concerns {
    /// Returns those of the calling thread's broker.
    pub(crate) fn current() -> Self {
        Recorder::current().map(|recorder| recorder.1).unwrap_or_default()
    }

    /// Replaces or withdraws the concern about `subject`.
    pub(crate) fn set(&self, subject: String, concern: Option<Concern>) {
        let mut all = self.0.lock();
        all.remove(&subject);
        all.extend(concern.map(|concern| (subject, concern)));
    }

    pub(crate) fn list(&self) -> Vec<Concern> {
        self.0.lock().values().cloned().collect()
    }
}

impl Recorder {
    /// Creates a recorder that knows the help text of every metric.
    ///
    /// # Errors
    /// When the exporter refuses the buckets.
    pub fn new() -> Result<Self, StartError> {
        let builder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Full(REQUEST_SECONDS.to_owned()), &REQUEST_BUCKETS)
            .and_then(|all| all.set_buckets_for_metric(Matcher::Full(CALL_TIME.to_owned()), &REQUEST_BUCKETS))
            .map_err(|error| StartError::Metrics(error.to_string()))?;
        let recorder = builder.build_recorder();
        metrics::with_local_recorder(&recorder, || all().into_iter().for_each(describe));
        Ok(Self(Arc::new(recorder), Concerns::default()))
    }

    /// Returns the handle that renders the metrics.
    #[must_use]
    pub fn handle(&self) -> PrometheusHandle {
        self.0.handle()
    }

    /// Runs `work`. Its metrics go to this recorder, and so do those of the threads that it starts by [`spawn`].
    pub fn around<T>(&self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self.clone()));
        let result = metrics::with_local_recorder(&*self.0, work);
        CURRENT.set(outer);
        result
    }

    /// Returns the recorder of the calling thread.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Ties the calling thread to this recorder, runs `first`, and never returns. It serves an arbiter, whose thread
    /// is started by actix.
    pub(crate) async fn keep(self, first: impl FnOnce()) {
        CURRENT.set(Some(self.clone()));
        let _tied = metrics::set_default_local_recorder(&*self.0);
        first();
        std::future::pending().await
    }
}

fn describe(Metric { name, kind, unit, doc, .. }: Metric) {
    match kind {
        Kind::Counter => metrics::describe_counter!(name, unit, doc),
        Kind::Gauge => metrics::describe_gauge!(name, unit, doc),
        Kind::Histogram => metrics::describe_histogram!(name, unit, doc),
    }
}

/// Starts a thread whose metrics go to the recorder of the calling thread.
///
/// # Errors
/// When the thread cannot be started.
pub fn spawn<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    let recorder = Recorder::current();
    Builder::new().name(name.to_owned()).spawn(move || match recorder {
        Some(recorder) => recorder.around(work),
        None => work(),
    })
}
