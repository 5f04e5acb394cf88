//! Fetches schemas with their references from the registry, and parses each of them once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use millrace_cli::admin::AdminFlags;
use millrace_cli::error::CliError;
use millrace_cli::http::segment;
use millrace_schemas::format::{Schema, SchemaCache, SchemaError, SchemaText};
use millrace_schemas::registry::{Draft, Reference, format_of};
use millrace_types::schema::{Part, SchemaId};

/// The memory for parsed schemas that are not in use, and for the texts of references.
const KEPT_BYTES: usize = 64 << 20;

type Versions = RefCell<BTreeMap<(String, i32), Arc<Draft>>>;

/// The schemas that a command has fetched.
#[derive(Default)]
pub(super) struct FetchedSchemas {
    library: SchemaCache,
    referenced: Versions,
}

struct Node<'a> {
    registry: &'a AdminFlags,
    versions: &'a Versions,
    found: Arc<Draft>,
}

/// The error of a schema or of one of its references.
struct Unusable(CliError);

impl From<SchemaError> for Unusable {
    fn from(error: SchemaError) -> Self {
        Self(CliError::missing(error.to_string()))
    }
}

impl SchemaText for Node<'_> {
    type Error = Unusable;

    fn key(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.text().hash(&mut hasher);
        hasher.finish()
    }

    fn text(&self) -> &str {
        self.found.schema.as_deref().unwrap_or_default()
    }

    fn references(&self) -> Result<Vec<(String, Self)>, Unusable> {
        let node = |Reference { name, subject, version }: &Reference| {
            let known = self.versions.borrow().get(&(subject.clone(), *version)).cloned();
            let fetch = || {
                self.registry
                    .ask("GET", &(version_path(subject, &version.to_string()) + "&deleted=true"), None)
                    .map(Arc::new)
            };
            let found = known.map_or_else(fetch, Ok).map_err(Unusable)?;
            self.versions.borrow_mut().insert((subject.clone(), *version), Arc::clone(&found));
            Ok((name.clone(), Self { found, ..*self }))
        };
        self.found.references.iter().flatten().map(node).collect()
    }
}

/// The path of a version, whose references then name their context.
pub(super) fn version_path(subject: &str, version: &str) -> String {
    format!("/registry/subjects/{}/versions/{version}?referenceFormat=qualified", segment(subject))
}

/// The path of the schema that one part of a record in `topic` names.
pub(super) fn record_path(topic: &str, part: Part, id: SchemaId) -> String {
    let kind = if matches!(id, SchemaId::Guid(_)) { "guids" } else { "ids" };
    format!("/registry/schemas/{kind}/{id}?{}Of={}", part.name(), segment(topic))
}

impl FetchedSchemas {
    /// Fetches the schema at `path`, and returns the answer and the parsed schema. This blocks.
    pub(super) fn get(&mut self, registry: &AdminFlags, path: &str) -> Result<(Draft, Arc<Schema>), CliError> {
        let found: Draft = registry.ask("GET", path, None)?;
        let format = format_of(found.schema_type.as_deref()).map_err(|error| CliError::missing(error.to_string()))?;
        let schema =
            self.library.get(format, &Node { registry, versions: &self.referenced, found: Arc::new(found.clone()) });
        self.library.trim(KEPT_BYTES);
        if self.referenced.get_mut().values().filter_map(|it| it.schema.as_ref()).map(String::len).sum::<usize>()
            > KEPT_BYTES
        {
            self.referenced.take();
        }
        Ok((found, schema.map_err(|Unusable(error)| error)?))
    }
}

/// Runs requests on another thread, so that a consumer keeps its group and signals are heard.
pub(super) async fn blocking<T: Send + 'static>(
    registry: &AdminFlags,
    requests: impl FnOnce(&AdminFlags) -> T + Send + 'static,
) -> Result<T, CliError> {
    let registry = registry.clone();
    tokio::task::spawn_blocking(move || requests(&registry)).await.map_err(|error| CliError::new(error.to_string()))
}
