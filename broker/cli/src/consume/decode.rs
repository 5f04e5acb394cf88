//! `--decode`: fetches the schemas that records name from the registry.

use millrace_client::ConsumerRecord;
use millrace_server::terminal::Text;
use millrace_services::records::form::document;
use millrace_services::schemas::{Decoder, add_decoded, name_of, parts_of};
use millrace_types::schema::Part;

use crate::app::{Apps, schema_client};
use crate::connect::ConnectFlags;
use crate::error::CliError;
use crate::exit_code::EXIT_MISSING;
use crate::schemas::SchemaSource;

/// The most ids that are remembered. Binary records can look as if each named another one.
const KNOWN_MAX: usize = 1_000;

/// The schemas of a run.
pub(super) struct Schemas {
    source: Box<dyn SchemaSource>,
    decoder: Decoder,
}

impl Schemas {
    /// Fails if the registry is off or cannot be reached.
    pub(super) async fn connect(apps: Apps, connect: &ConnectFlags) -> Result<Self, CliError> {
        Ok(Self { source: schema_client(apps)?.source(connect).await?, decoder: Decoder::default() })
    }

    /// Fetches the schemas of `records` that are not known yet. A missing or invalid one is only reported.
    pub(super) async fn learn(&mut self, records: &[ConsumerRecord]) -> Result<(), CliError> {
        if self.decoder.schemas.len() + self.decoder.failures.len() >= KNOWN_MAX {
            self.decoder = Decoder::default();
        }
        for (record, name) in
            records.iter().flat_map(|record| parts_of(record).map(move |part| (record, name_of(part))))
        {
            if self.decoder.schemas.contains_key(&name) || self.decoder.failures.contains_key(&name) {
                continue;
            }
            match (self.source.fetch(&record.topic, name).await, name.1) {
                (Ok(found), _) => _ = self.decoder.schemas.insert(name, found),
                (Err(error), id) if error.code == EXIT_MISSING => {
                    crate::complain(&format!("records with the schema id {id} are not decoded: {error}"));
                    self.decoder.failures.insert(name, error.to_string());
                }
                (Err(error), _) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns `record` with JSON in place of each part that can be decoded. Reports one that its schema cannot decode.
    pub(super) fn decoded(&self, record: &ConsumerRecord) -> ConsumerRecord {
        let mut shown = record.clone();
        for part in parts_of(record).filter(|part| self.decoder.schemas.contains_key(&name_of(*part))) {
            match self.decoder.decode(part) {
                Some(Ok(decoded)) if part.0 == Part::Key => shown.key = Some(decoded.json.into()),
                Some(Ok(decoded)) => shown.value = Some(decoded.json.into()),
                Some(Err(reason)) => {
                    let name = part.0.name();
                    let partition = record.partition;
                    let offset = record.offset;
                    crate::complain(&format!(
                        "the {name} at offset {offset} of partition {partition} is not decoded. {reason}"
                    ));
                }
                None => {}
            }
        }
        shown
    }

    /// Returns `record` as one line of JSON, with its bytes and their decoded form.
    pub(super) fn json_line(&self, record: &ConsumerRecord) -> Text {
        let mut document = document(record);
        for part in parts_of(record) {
            if let Some(outcome) = self.decoder.decode(part) {
                add_decoded(&mut document, part.0, outcome);
            }
        }
        Text::json(&document.to_string())
    }
}
