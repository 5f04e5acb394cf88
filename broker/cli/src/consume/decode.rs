//! `--decode`: fetches the schemas that records name from the registry.

use millrace_client::ConsumerRecord;
use millrace_server::terminal::Text;
use millrace_services::records::form::document;
use millrace_services::registry::{Decoder, add_decoded, name_of, parts_of};
use millrace_types::schema::{Part, SchemaId};
use serde_json::Value;

use crate::admin::AdminFlags;
use crate::connect::ConnectFlags;
use crate::error::CliError;
use crate::exit_code::EXIT_MISSING;
use crate::schema_fetch::{FetchedSchemas, blocking, record_path};

/// The most ids that are remembered. Binary records can look as if each named another one.
const KNOWN_MAX: usize = 1_000;

/// The schemas of a run.
pub(super) struct Schemas {
    registry: AdminFlags,
    fetched: FetchedSchemas,
    decoder: Decoder,
}

impl Schemas {
    /// Fails if the registry is off or cannot be reached.
    pub(super) async fn connect(connect: &ConnectFlags) -> Result<Self, CliError> {
        let registry = AdminFlags::of(connect);
        blocking(&registry, |registry| registry.ask::<Value>("GET", "/registry", None)).await??;
        Ok(Self { registry, fetched: FetchedSchemas::default(), decoder: Decoder::default() })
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
            let mut fetched = std::mem::take(&mut self.fetched);
            let path = record_path(&record.topic, name.0, name.1);
            let found;
            (found, self.fetched) =
                blocking(&self.registry, move |registry| (fetched.get(registry, &path), fetched)).await?;
            match (found, name.1) {
                (Ok((_, schema)), SchemaId::Number(id)) => _ = self.decoder.schemas.insert(name, (id, schema)),
                (Ok((answer, schema)), _) => {
                    _ = self.decoder.schemas.insert(name, (answer.id.unwrap_or_default(), schema))
                }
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
            self.decoder.decode(part).into_iter().for_each(|outcome| add_decoded(&mut document, part.0, outcome));
        }
        Text::json(&document.to_string())
    }
}
