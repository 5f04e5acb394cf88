//! Fetches the schemas with which `millrace produce` encodes, and `millrace consume` decodes.

use futures_util::future::LocalBoxFuture;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::ConnectFlags;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_REFUSED;
use millrace_cli::schemas::{SchemaClient, SchemaSource};
use millrace_client::admin::Resource;
use millrace_schemas::format::Encoder;
use millrace_schemas::registry::{Choice, require_no_write_rules};
use millrace_services::schemas::{Encode, Found, Name, SchemaChoice};
use millrace_types::schema::{Part, SchemaId, Strategy};
use serde_json::Value;

use super::fetch::{FetchedSchemas, blocking, record_path, version_path};
use crate::service::{decoding, encoding, strategy_key, without_strategy};

/// Asks the registry of the cluster that a command reaches.
pub(crate) struct RegistryClient;

impl SchemaClient for RegistryClient {
    fn encoder<'a>(
        &self,
        connect: &'a ConnectFlags,
        topic: &'a str,
        part: Part,
        choice: SchemaChoice,
    ) -> LocalBoxFuture<'a, Result<Box<dyn Encode>, CliError>> {
        Box::pin(async move {
            let mut chosen = without_strategy(choice);
            if chosen.follows_topic() {
                chosen.strategy = strategy(connect, topic, part).await?;
            }
            let topic = topic.to_owned();
            let found =
                blocking(&AdminFlags::of(connect), move |registry| encoder(registry, &topic, part, chosen)).await?;
            let named = |error: CliError| CliError::with_code(error.code, format!("--{}-schema: {error}", part.name()));
            found.map(encoding).map_err(named)
        })
    }

    fn source<'a>(&self, connect: &'a ConnectFlags) -> LocalBoxFuture<'a, Result<Box<dyn SchemaSource>, CliError>> {
        Box::pin(async move {
            let registry = AdminFlags::of(connect);
            blocking(&registry, |registry| registry.ask::<Value>("GET", "/registry", None)).await??;
            Ok(Box::new(Source { registry, fetched: FetchedSchemas::default() }) as Box<dyn SchemaSource>)
        })
    }
}

struct Source {
    registry: AdminFlags,
    fetched: FetchedSchemas,
}

impl SchemaSource for Source {
    fn fetch<'a>(&'a mut self, topic: &'a str, name: Name) -> LocalBoxFuture<'a, Result<Found, CliError>> {
        Box::pin(async move {
            let (part, id) = name;
            let mut fetched = std::mem::take(&mut self.fetched);
            let path = record_path(topic, part, id);
            let found;
            (found, self.fetched) =
                blocking(&self.registry, move |registry| (fetched.get(registry, &path), fetched)).await?;
            let (answer, schema) = found?;
            let number = if let SchemaId::Number(number) = id { number } else { answer.id.unwrap_or_default() };
            Ok((number, decoding(schema)))
        })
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
    chosen.encoder(schema, id, &subject).map_err(|error| CliError::missing(error.to_string()))
}
