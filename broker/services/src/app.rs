//! The part of an application that needs only a host: its tasks, and its answers to brokers and to other services.

use std::ops::Range;
use std::sync::OnceLock;

use futures_util::future::LocalBoxFuture;
use millrace_metadata::config::Application;
use millrace_metadata::{Image, Topic};
use millrace_types::schema::Part;

use crate::caller::{Caller, Question};
use crate::error::StatusCode;
use crate::mirrors::{Alarms, TopicMirrors};
use crate::schemas::{Encode, Lookup, SchemaChoice, SchemaFinder};
use crate::undo::{Loss, UndoOutlook};

/// Work that no request starts. It ends with its thread.
pub type BackgroundTask = LocalBoxFuture<'static, ()>;

/// The service of an application. It keeps its state in [`Caller::state`].
pub trait Service: Sync {
    /// The application.
    fn application(&self) -> Application;

    /// The handlers of the questions that brokers ask each other.
    fn questions(&self) -> Vec<Question> {
        Vec::new()
    }

    /// The tasks for the thread that also answers other brokers. None of their steps may take long.
    fn tasks(&self, _broker: &Caller) -> Vec<BackgroundTask> {
        Vec::new()
    }

    /// The tasks whose steps may take long, such as a round over thousands of topics.
    fn slow_tasks(&self, _broker: &Caller) -> Vec<BackgroundTask> {
        Vec::new()
    }

    /// Ends the work that has a thread of its own, when the broker stops.
    fn stop(&self, _broker: &Caller) {}

    /// Sentences for the explanation of a topic.
    fn notes_of_topic<'a>(&self, _caller: &'a Caller, _topic: &'a str) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Its schemas for records.
    fn schemas(&self) -> Option<&dyn Schemas> {
        None
    }

    /// Its knowledge of the topics that mirror another cluster.
    fn mirrors(&self) -> Option<&dyn Mirrors> {
        None
    }

    /// Its ability to undo a deletion.
    fn undo(&self) -> Option<&dyn Undo> {
        None
    }
}

/// An encoder, or the status and the cause of a refusal.
pub type EncoderOutcome = Result<Box<dyn Encode>, (StatusCode, String)>;

/// The schemas with which the routes for records encode and decode.
pub trait Schemas {
    /// Returns `None` if there can be no schema.
    fn finder<'a>(&self, caller: &'a Caller, topic: &'a str) -> Option<Box<dyn SchemaFinder + 'a>>;

    /// Returns the encoder for one part of new records in `topic`.
    fn encoder<'a>(
        &self,
        caller: &'a Caller,
        topic: &'a str,
        part: Part,
        choice: SchemaChoice,
    ) -> LocalBoxFuture<'a, EncoderOutcome>;

    /// Returns a finding and its advice, if the validation of `topic` is known to refuse every key or every value.
    fn obstacle<'a>(&self, caller: &'a Caller, topic: &'a Topic) -> LocalBoxFuture<'a, Option<(String, String)>>;
}

/// The state of the link to another cluster, for the health, the metrics and the explanations.
pub trait Mirrors {
    /// The problems that this broker knows.
    fn alarms(&self, broker: &Caller) -> Alarms;

    /// Asks all brokers about the partitions `numbers` of an adopted topic.
    fn of_topic<'a>(
        &self,
        caller: &'a Caller,
        image: &'a Image,
        topic: &'a Topic,
        numbers: Range<i32>,
    ) -> LocalBoxFuture<'a, TopicMirrors>;

    /// Whether the link has listed the topics of its source. Until then, any name may yet become a mirror.
    fn has_read_source<'a>(&self, caller: &'a Caller) -> LocalBoxFuture<'a, bool>;
}

/// The restore points, for the requests that delete records.
pub trait Undo {
    /// Returns the outlook for the present topic `name`, or for the one that had `folder`. It is `None` if nothing is
    /// lost.
    fn outlook(
        &self,
        caller: Caller,
        name: String,
        loss: Loss,
        folder: Option<String>,
    ) -> LocalBoxFuture<'static, Option<UndoOutlook>>;
}

/// The applications of a broker.
#[derive(Default)]
pub(crate) struct Installed(pub(crate) OnceLock<Vec<&'static dyn Service>>);

impl Caller {
    /// The applications of this broker.
    pub(crate) fn apps(&self) -> impl Iterator<Item = &'static dyn Service> {
        self.state::<Installed>().0.get().into_iter().flatten().copied()
    }

    pub(crate) fn schemas(&self) -> Option<&'static dyn Schemas> {
        self.apps().find_map(Service::schemas)
    }

    pub(crate) fn schema_lookup<'a>(&'a self, topic: &'a str) -> Lookup<'a> {
        Lookup(self.schemas().and_then(|schemas| schemas.finder(self, topic)))
    }

    /// Returns `None` if no application keeps mirrors.
    pub fn mirrors(&self) -> Option<&'static dyn Mirrors> {
        self.apps().find_map(Service::mirrors)
    }

    /// The problems of the mirrors that this broker leads.
    pub fn mirror_alarms(&self) -> Alarms {
        self.mirrors().map(|mirrors| mirrors.alarms(self)).unwrap_or_default()
    }

    /// See [`Undo::outlook`]. It is also `None` if no application can undo.
    pub async fn undo_outlook(&self, name: &str, loss: Loss, folder: Option<String>) -> Option<UndoOutlook> {
        let undo = self.apps().find_map(Service::undo)?;
        undo.outlook(self.clone(), name.to_owned(), loss, folder).await
    }
}
