//! The state that the connections of a broker share for the applications, and their calls to its services.

pub(crate) mod adoption;
pub mod queues;
pub mod registered;

use millrace_metadata::Topic;
use millrace_metadata::config::Share;
use millrace_pools::{Kind, Pools};
use millrace_types::schema::SchemaUse;

use self::adoption::ReservedNames;
use self::queues::delays::Delays;
use self::queues::job_batches::JobBatches;
use self::registered::RegisteredSchemas;
use crate::settings::Settings;

/// The applications' part of the state that all client connections of one broker share.
#[derive(Debug)]
pub struct AppState {
    /// The schemas that topics with validation take.
    pub registered: RegisteredSchemas,
    /// The partitions that take no more delayed jobs.
    pub(crate) delays: Delays,
    /// The decompressed batches from which workers take their jobs.
    pub(crate) job_batches: JobBatches,
    /// The names of topics that are not created automatically.
    pub(crate) reserved_names: ReservedNames,
}

impl AppState {
    /// Creates the state at startup, and sizes the pool that only an application uses.
    pub(crate) fn new(pools: &Pools, settings: &Settings) -> Self {
        pools.get(Kind::Keys).sized(settings.memory(Share::Keys));
        Self {
            registered: RegisteredSchemas::default(),
            delays: Delays::default(),
            job_batches: JobBatches::default(),
            reserved_names: ReservedNames::default(),
        }
    }

    /// Drops the decompressed batches of queues.
    pub(crate) fn sweep(&self) {
        self.job_batches.clear();
    }
}

/// Work of a connection for the service of an application.
#[derive(Debug)]
pub enum AppCall {
    /// Asks the registry for its objections to these schemas, in the form of [`registered::encode`].
    Validate(Vec<SchemaUse>),
}

/// Returns the pool from which the applications serve a usual write to `topic`, and the bytes that they need for it.
pub(crate) fn need_of_usual_write(topic: &Topic) -> (Kind, usize) {
    let bytes = if topic.settings.conditional_bytes.is_some() { 1 << 20 } else { 0 };
    (Kind::Keys, bytes)
}
