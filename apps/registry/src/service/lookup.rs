//! Finds the schemas that stored records name.

use std::sync::Arc;
use std::time::Duration;

use millrace_schemas::format::Schema;
use millrace_schemas::registry::{Code, Id, RegistryError, SchemaSelector};
use millrace_services::caller::Caller;
use millrace_services::schemas::{Name, NotFound};

use super::follow::catch_up;
use super::log::Log;
use super::query::{self, access};
use super::worker::Worker;

/// How long records wait for a schema that this broker does not know yet. They are shown without it afterwards.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Finds the schemas of records that were written before its creation, so it waits for the registry's log only once.
pub(super) struct Lookup<'a> {
    caller: &'a Caller,
    topic: &'a str,
    worker: Worker<'a>,
    /// Whether that wait has succeeded.
    is_current: Option<bool>,
}

impl<'a> Lookup<'a> {
    /// Returns `None` while the registry is off, or has never had a schema.
    pub(super) fn new(caller: &'a Caller, topic: &'a str) -> Option<Self> {
        let worker = query::worker(caller).ok()?;
        Log::exists(caller).then_some(Self { caller, topic, worker, is_current: None })
    }

    /// Each schema is a job of its own, so that others get their turn.
    pub(super) async fn schema(&mut self, name: Name) -> Result<(Id, Arc<Schema>), NotFound> {
        let worker = self.worker;
        let (part, id) = name;
        loop {
            let wanted = SchemaSelector::InRecord(id, self.topic.to_owned(), part);
            let access = access(self.caller);
            let found = worker.ask(move |view| view.schema(&wanted, &access)).await;
            match (found.map_err(|busy| (busy.to_string(), false))?, self.is_current) {
                (Ok(schema), _) => return Ok(schema),
                (Err(RegistryError::Refused(Code::SchemaNotFound, _)), None) => {
                    let waited = self.caller.host.within(TIMEOUT, catch_up(self.caller, worker)).await;
                    self.is_current = Some(matches!(waited, Some(Ok(()))));
                }
                (Err(RegistryError::Refused(Code::SchemaNotFound, _)), Some(false)) => {
                    return Err((format!("The registry does not answer whether there is a schema {id}."), false));
                }
                (Err(RegistryError::Refused(Code::SchemaNotFound, _)), _) => {
                    return Err((format!("The registry has no schema {id} that this user may read."), true));
                }
                (Err(error), _) => {
                    return Err((format!("Schema {id} cannot be used: {error}"), error != RegistryError::NoMemory));
                }
            }
        }
    }
}
