//! The flags that let `millrace produce` encode JSON with schemas of the registry.

use clap::Args;
use millrace_services::records::form::Encoders;
use millrace_services::schemas::SchemaChoice;
use millrace_types::schema::Part;

use crate::app::{Apps, schema_client};
use crate::connect::ConnectFlags;
use crate::error::CliError;
use crate::schemas::subject_and_version;

#[derive(Debug, Args)]
#[command(next_help_heading = "Schemas (keys or values are JSON, and are encoded)")]
pub(super) struct Schemas {
    /// The schema of values: `latest` for that of the topic's subject, an id, or SUBJECT[:VERSION].
    #[arg(long, value_name = "SCHEMA", value_parser = choice)]
    value_schema: Option<SchemaChoice>,
    /// The message of a Protobuf schema for values [default: its first].
    #[arg(long, value_name = "NAME", requires = "value_schema")]
    value_message: Option<String>,
    /// The schema of keys, in the same forms.
    #[arg(long, value_name = "SCHEMA", value_parser = choice, requires = "keyed")]
    key_schema: Option<SchemaChoice>,
    /// The message of a Protobuf schema for keys [default: its first].
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    /// Read Avro's bytes and fixed as in Avro's JSON encoding, with one character for each byte [default: base64].
    #[arg(long)]
    avro_json: bool,
}

fn choice(text: &str) -> Result<SchemaChoice, &'static str> {
    let (subject, version) = subject_and_version(text.trim());
    Ok(match (subject.parse(), version) {
        _ if subject.is_empty() => return Err("write latest, an id, SUBJECT or SUBJECT:VERSION"),
        (Ok(id), None) if !text.contains(':') => SchemaChoice { id: Some(id), ..SchemaChoice::default() },
        _ if text.trim().eq_ignore_ascii_case("latest") => SchemaChoice::default(),
        _ => SchemaChoice { subject: Some(subject.to_owned()), version, ..SchemaChoice::default() },
    })
}

impl Schemas {
    /// Fetches the schemas that the flags name.
    pub(super) async fn encoders(&self, apps: Apps, connect: &ConnectFlags, topic: &str) -> Result<Encoders, CliError> {
        let mut encoders = Encoders::default();
        let flags = [(&self.key_schema, &self.key_message), (&self.value_schema, &self.value_message)];
        for (part, (chosen, message)) in Part::BOTH.into_iter().zip(flags) {
            let Some(chosen) = chosen else { continue };
            let chosen = SchemaChoice { message: message.clone(), avro_json: self.avro_json, ..chosen.clone() };
            encoders.0[part as usize] = Some(schema_client(apps)?.encoder(connect, topic, part, chosen).await?);
        }
        Ok(encoders)
    }
}
