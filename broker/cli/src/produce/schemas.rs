//! The flags that let `millrace produce` encode JSON with schemas of the registry.

use clap::Args;
use millrace_client::admin::Resource;
use millrace_schemas::format::Encoder;
use millrace_schemas::registry::{Choice, require_no_write_rules};
use millrace_services::records::form::Encoders;
use millrace_services::registry::strategy_key;
use millrace_types::schema::{Part, SchemaId, Strategy};

use crate::admin::AdminFlags;
use crate::connect::ConnectFlags;
use crate::error::CliError;
use crate::exit_code::EXIT_REFUSED;
use crate::schema::subject_and_version;
use crate::schema_fetch::{FetchedSchemas, blocking, record_path, version_path};

#[derive(Debug, Args)]
#[command(next_help_heading = "Schemas (keys or values are JSON, and are encoded)")]
pub(super) struct Schemas {
    /// The schema of values: `latest` for that of the topic's subject, an id, or SUBJECT[:VERSION].
    #[arg(long, value_name = "SCHEMA", value_parser = choice)]
    value_schema: Option<Choice>,
    /// The message of a Protobuf schema for values [default: its first].
    #[arg(long, value_name = "NAME", requires = "value_schema")]
    value_message: Option<String>,
    /// The schema of keys, in the same forms.
    #[arg(long, value_name = "SCHEMA", value_parser = choice, requires = "keyed")]
    key_schema: Option<Choice>,
    /// The message of a Protobuf schema for keys [default: its first].
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    /// Read Avro's bytes and fixed as in Avro's JSON encoding, with one character for each byte [default: base64].
    #[arg(long)]
    avro_json: bool,
}

fn choice(text: &str) -> Result<Choice, &'static str> {
    let (subject, version) = subject_and_version(text.trim());
    Ok(match (subject.parse(), version) {
        _ if subject.is_empty() => return Err("write latest, an id, SUBJECT or SUBJECT:VERSION"),
        (Ok(id), None) if !text.contains(':') => Choice { id: Some(id), ..Choice::default() },
        _ if text.trim().eq_ignore_ascii_case("latest") => Choice::default(),
        _ => Choice { subject: Some(subject.to_owned()), version, ..Choice::default() },
    })
}

impl Schemas {
    /// Fetches the schemas that the flags name.
    pub(super) async fn encoders(&self, connect: &ConnectFlags, topic: &str) -> Result<Encoders, CliError> {
        let mut encoders = Encoders::default();
        let registry = AdminFlags::of(connect);
        let flags = [(&self.key_schema, &self.key_message), (&self.value_schema, &self.value_message)];
        for (part, (chosen, message)) in Part::BOTH.into_iter().zip(flags) {
            let Some(chosen) = chosen else { continue };
            let strategy = if chosen.follows_topic() { strategy(connect, topic, part).await? } else { None };
            let chosen = Choice { message: message.clone(), strategy, is_avro_json: self.avro_json, ..chosen.clone() };
            let topic = topic.to_owned();
            let found = blocking(&registry, move |registry| encoder(registry, &topic, part, chosen)).await?;
            let named = |error: CliError| CliError::with_code(error.code, format!("--{}-schema: {error}", part.name()));
            encoders.0[part as usize] = Some(found.map_err(named)?);
        }
        Ok(encoders)
    }
}

/// Returns `None` if the topic does not exist yet, or if the user may not read its settings.
async fn strategy(connect: &ConnectFlags, topic: &str, part: Part) -> Result<Option<Strategy>, CliError> {
    let admin = connect.admin().await?;
    let described = admin.describe_configs(&[Resource::Topic(topic.into())]).await;
    admin.close().await;
    let mut entries = described?.into_iter().filter_map(|(_, configs)| configs.ok()).flatten();
    Ok(entries.find(|entry| entry.name == strategy_key(part)).and_then(|entry| Strategy::from_name(&entry.value?)))
}

fn encoder(registry: &AdminFlags, topic: &str, part: Part, chosen: Choice) -> Result<Encoder, CliError> {
    let readable: Vec<String> = match chosen.strategy {
        None | Some(Strategy::Topic) => Vec::new(),
        Some(_) => registry.ask("GET", "/registry/subjects?subjectPrefix=:*:", None)?,
    };
    let subject = chosen.subject_among(topic, part, readable.iter().map(String::as_str));
    let subject = subject.map_err(|error| CliError::missing(error.to_string()))?;
    let version = chosen.version.unwrap_or(-1);
    let by_id = chosen.id.map(|id| record_path(topic, part, SchemaId::Number(id)));
    let (found, schema) = FetchedSchemas::default()
        .get(registry, &by_id.unwrap_or_else(|| version_path(&subject, &version.to_string())))?;
    require_no_write_rules(found.rule_set.as_ref())
        .map_err(|error| CliError::with_code(EXIT_REFUSED, error.to_string()))?;
    let id = chosen.id.or(found.id).ok_or_else(|| CliError::new("the registry has named no id"))?;
    Ok(chosen.encoder(schema, id, &subject)?)
}
