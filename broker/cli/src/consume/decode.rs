//! `--decode`: fetches the schemas that records name from the registry.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_client::ConsumerRecord;
use millrace_schemas::format::{MAX_REFERENCES, Schema, Source};
use millrace_schemas::registry::{Draft, Reference, format_of};
use millrace_server::terminal::Text;
use millrace_services::records::form::document;
use millrace_services::registry::{Decoder, add_decoded, schema_id};
use serde_json::Value;

use crate::admin::AdminFlags;
use crate::connect::Connect;
use crate::error::CliError;
use crate::exit_code::EXIT_MISSING;
use crate::http::segment;

/// The most ids that are remembered. Binary records can look as if each named another one.
const KNOWN_MAX: usize = 1_000;

/// The schemas of a run.
pub(super) struct Schemas {
    registry: AdminFlags,
    decoder: Decoder,
    /// The ids that were asked for, with or without success.
    asked: BTreeSet<i32>,
}

impl Schemas {
    /// Fails if the registry is off or cannot be reached.
    pub(super) async fn connect(connect: &Connect) -> Result<Self, CliError> {
        let registry = AdminFlags::of(connect);
        blocking(&registry, |registry| registry.ask::<Value>("GET", "/registry", None)).await?;
        Ok(Self { registry, decoder: Decoder::default(), asked: BTreeSet::new() })
    }

    /// Fetches the schemas of `records` that are not known yet. A missing or invalid one is only reported.
    pub(super) async fn learn(&mut self, records: &[ConsumerRecord]) -> Result<(), CliError> {
        if self.asked.len() >= KNOWN_MAX {
            (self.asked, self.decoder) = Default::default();
        }
        let parts = records.iter().flat_map(|record| [&record.key, &record.value]);
        for id in parts.filter_map(|part| schema_id(part.as_deref()?)) {
            if !self.asked.insert(id) {
                continue;
            }
            match blocking(&self.registry, move |registry| fetch(registry, id)).await {
                Ok(schema) => _ = self.decoder.0.insert(id, Arc::new(schema)),
                Err(error) if error.code == EXIT_MISSING => {
                    crate::complain(&format!("records with the schema id {id} are not decoded: {error}"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns `record` with JSON in place of each part that can be decoded.
    pub(super) fn decoded(&self, record: &ConsumerRecord) -> ConsumerRecord {
        let mut record = record.clone();
        for part in [&mut record.key, &mut record.value].into_iter().flatten() {
            if let Some(decoded) = self.decoder.decode(part) {
                *part = decoded.json.into();
            }
        }
        record
    }

    /// Returns `record` as one line of JSON, with its bytes and their decoded form.
    pub(super) fn json_line(&self, record: &ConsumerRecord) -> Text {
        let mut document = document(record);
        add_decoded(&mut document, record, &mut |bytes| self.decoder.decode(bytes));
        Text::json(&document.to_string())
    }
}

/// Runs requests on another thread, so that the consumer keeps its group and signals are heard.
async fn blocking<T: Send + 'static>(
    registry: &AdminFlags,
    requests: impl FnOnce(&AdminFlags) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let registry = registry.clone();
    tokio::task::spawn_blocking(move || requests(&registry)).await.map_err(|error| CliError::new(error.to_string()))?
}

fn fetch(registry: &AdminFlags, id: i32) -> Result<Schema, CliError> {
    let found: Draft = registry.ask("GET", &format!("/registry/schemas/ids/{id}"), None)?;
    let mut sources = Vec::new();
    add_sources(registry, found.references.unwrap_or_default(), &mut BTreeSet::new(), &mut sources)?;
    let format = format_of(found.schema_type.as_deref()).map_err(|error| CliError::missing(error.to_string()))?;
    let parsed = Schema::parse_lenient(format, &found.schema.unwrap_or_default(), &sources);
    parsed.map_err(|error| CliError::missing(error.to_string()))
}

/// Adds each reference after those that it needs.
fn add_sources(
    registry: &AdminFlags,
    references: Vec<Reference>,
    seen: &mut BTreeSet<String>,
    sources: &mut Vec<Source>,
) -> Result<(), CliError> {
    for Reference { name, subject, version } in references {
        if seen.len() <= MAX_REFERENCES && seen.insert(name.clone()) {
            let path = format!("/registry/subjects/{}/versions/{version}?deleted=true", segment(&subject));
            let found: Draft = registry.ask("GET", &path, None)?;
            add_sources(registry, found.references.unwrap_or_default(), seen, sources)?;
            sources.push(Source { name, text: found.schema.unwrap_or_default() });
        }
    }
    Ok(())
}
