//! The parts of a request to the registry: path, parameters and body.
//!
//! A request may have 2,000 JSON values outside the schema's text, as in `metadata`, and a record copied from another
//! registry 10,000.

use std::collections::BTreeMap;

use actix_web::web::{self, Payload};
use actix_web::{HttpMessage, HttpRequest};
use bytes::Bytes;
use millrace_http::parameters::body;
use millrace_pools::json_values;
use millrace_schemas::registry::{
    self, Code, DeletedFilter, Draft, Listing, Mode, ResponseOptions, SchemaSelector, Selector, Settings, TextFormat,
};
use millrace_services::error::StatusCode;
use millrace_types::schema::{Part, SchemaId};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::dialect::InContext;
use crate::service::Refusal;

/// The most bytes of a body. Quoting may double the size of the largest schema.
const BODY_MAX: usize = millrace_http::route::REGISTRY_BODY_MAX;

/// The most JSON values of a body, which is read before any check of permissions. A reference takes four.
const VALUES_MAX: usize = 2_000;

/// The fields of a registration. Clients also send back those that they have got with a version.
const DRAFT_FIELDS: &str = "schema, schemaType, references, id, version, metadata, ruleSet, normalize, \
    schemaTagsToAdd, schemaTagsToRemove, propagateSchemaTags, subject, guid, ts, deleted, schemaTags, maxId";

/// The parts of the path, decoded.
#[derive(Deserialize)]
struct Path {
    subject: Option<String>,
    version: Option<String>,
    id: Option<String>,
    guid: Option<String>,
}

/// The fields of a change. Unlike a `Map`, it refuses a name that is given twice.
#[derive(Deserialize)]
struct Fields(#[serde(deserialize_with = "millrace_services::input::map")] BTreeMap<String, Value>);

pub(super) struct RegistryRequest {
    path: Path,
    parameters: Vec<(String, String)>,
    /// The context in the URL of the registry; empty for the default one.
    context: String,
    /// Whether the client says that it takes fields which it does not know.
    takes_any_field: bool,
    body: Bytes,
}

fn bad(message: impl ToString) -> Refusal {
    Refusal::of_status(StatusCode::BAD_REQUEST, message.to_string())
}

impl RegistryRequest {
    pub(super) async fn read(request: &HttpRequest, payload: Payload) -> Result<Self, Refusal> {
        let too_large = || Refusal::of(Code::TooLarge, format!("The request has more than {BODY_MAX} bytes."));
        let body = body::read(request, payload.into_inner(), BODY_MAX).await.map_err(|error| {
            if error.0.status() == StatusCode::PAYLOAD_TOO_LARGE { too_large() } else { Refusal::from(error.0) }
        })?;
        // A foreign web page can send other types without the browser asking first.
        let kind = request.content_type().to_ascii_lowercase();
        let is_json = kind.ends_with("+json") || ["application/json", "application/octet-stream"].contains(&&*kind);
        if !body.is_empty() && !is_json {
            let message = "Send the body with Content-Type: application/vnd.schemaregistry.v1+json.";
            return Err(Refusal::of_status(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        let parameters =
            web::Query::<Vec<(String, String)>>::from_query(request.query_string()).map_err(bad)?.into_inner();
        let context = request.extensions().get::<InContext>().map(|context| context.0.clone()).unwrap_or_default();
        let takes_any_field = request.headers().contains_key("Confluent-Accept-Unknown-Properties");
        Ok(Self { path: request.match_info().load().map_err(bad)?, parameters, context, takes_any_field, body })
    }

    fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(move |(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        self.all(name).last()
    }

    fn qualified(&self, name: Option<&str>) -> String {
        registry::qualify(name.unwrap_or_default(), &self.context)
    }

    pub(super) fn subject(&self) -> Result<String, Refusal> {
        Ok(registry::subject(&self.qualified(self.path.subject.as_deref()))?)
    }

    /// Returns the subject or the context whose settings are meant.
    pub(super) fn scope(&self) -> Result<Option<String>, Refusal> {
        Ok(registry::scope(&self.qualified(self.path.subject.as_deref()))?)
    }

    pub(super) fn version(&self) -> Result<Selector, Refusal> {
        Ok(Selector::parse(self.path.version.as_deref().unwrap_or_default())?)
    }

    /// Returns the version, if the path has one.
    pub(super) fn optional_version(&self) -> Result<Option<Selector>, Refusal> {
        self.path.version.as_ref().map(|_| self.version()).transpose()
    }

    pub(super) fn id(&self) -> Result<SchemaId, Refusal> {
        let guid = self.path.guid.as_deref();
        let text = guid.or(self.path.id.as_deref()).unwrap_or_default();
        let id = if guid.is_some() {
            text.parse().ok().map(SchemaId::Guid)
        } else {
            text.parse().ok().map(SchemaId::Number)
        };
        id.ok_or_else(|| Refusal::of(Code::SchemaNotFound, format!("Schema {text:.40} not found.")))
    }

    /// `keyOf` and `valueOf` name a topic. They are Millrace's own, for `millrace consume --decode`.
    pub(super) fn wanted(&self) -> Result<SchemaSelector, Refusal> {
        let topic =
            Part::BOTH.into_iter().find_map(|part| Some((self.parameter(&format!("{}Of", part.name()))?, part)));
        Ok(match topic {
            Some((topic, part)) => SchemaSelector::InRecord(self.id()?, topic.to_owned(), part),
            None => SchemaSelector::Id(self.id()?, self.qualified(self.parameter("subject"))),
        })
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.parameter(name).is_some_and(|given| given.eq_ignore_ascii_case(value))
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.is(name, "true")
    }

    pub(super) fn options(&self) -> ResponseOptions {
        let spellings = [("serialized", TextFormat::Descriptor), ("resolved", TextFormat::Resolved)];
        let spelling = spellings.into_iter().find(|(name, _)| self.is("format", name)).map(|(_, spelling)| spelling);
        // Python's serializer needs the GUID of a version, but says that it takes any field only along with a body.
        let reads_version = self.path.subject.is_some() && self.body.is_empty();
        ResponseOptions {
            spelling: spelling.unwrap_or_default(),
            with_guid: self.takes_any_field || self.path.guid.is_some() || reads_version,
            is_qualified: self.is("referenceFormat", "qualified"),
        }
    }

    pub(super) fn deleted(&self) -> DeletedFilter {
        match (self.flag("deletedOnly") || self.flag("deleted_only"), self.flag("deleted")) {
            (true, _) => DeletedFilter::Only,
            (false, true) => DeletedFilter::With,
            (false, false) => DeletedFilter::Without,
        }
    }

    /// Returns `subjectPrefix`, or else `default`. A context in the URL replaces `:*:`, which stands for all.
    pub(super) fn prefix(&self, default: &str) -> String {
        let prefix = self.parameter("subjectPrefix").unwrap_or(default);
        let own = prefix.strip_prefix(":*:").unwrap_or(prefix);
        if self.context.is_empty() { prefix.to_owned() } else { self.qualified(Some(own)) }
    }

    pub(super) fn listing(&self) -> Result<Listing, Refusal> {
        Ok(Listing {
            prefix: self.prefix(""),
            deleted: self.deleted(),
            is_latest_only: self.flag("latestOnly"),
            rule_type: self.parameter("ruleType").filter(|kind| !kind.is_empty()).map(str::to_owned),
            window: self.window()?,
        })
    }

    /// Returns the pairs of `key` and `value`.
    pub(super) fn properties(&self) -> Vec<(String, String)> {
        self.all("key").zip(self.all("value")).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Returns `offset` and `limit`. A negative number counts as absent.
    pub(super) fn window(&self) -> Result<(usize, usize), Refusal> {
        let number = |name: &str| match self.parameter(name).map(|text| text.parse::<i64>()) {
            Some(Err(_)) => Err(bad(format!("The parameter '{name}' must be a number."))),
            given => Ok(given.and_then(|number| usize::try_from(number.ok()?).ok())),
        };
        Ok((number("offset")?.unwrap_or(0), number("limit")?.unwrap_or(usize::MAX)))
    }

    fn json<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        if json_values(&self.body) > VALUES_MAX {
            return Err(Refusal::of(Code::TooLarge, format!("The request has more than {VALUES_MAX} JSON values.")));
        }
        serde_json::from_slice(&self.body).map_err(|error| {
            let status = if error.is_data() { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::BAD_REQUEST };
            Refusal::of_status(status, format!("The body is not the JSON object that this route takes: {error}"))
        })
    }

    pub(super) fn draft(&self) -> Result<Draft, Refusal> {
        let draft: Draft = self.json()?;
        Ok(Draft { normalize: draft.normalize || self.flag("normalize"), wants_guid: self.takes_any_field, ..draft })
    }

    /// Returns a schema to register.
    pub(super) fn registration(&self) -> Result<Draft, Refusal> {
        self.fields(DRAFT_FIELDS)?;
        self.draft()
    }

    /// Returns the fields of a change. An unknown field passes only if it is unset, as newer clients send theirs.
    fn fields(&self, known: &str) -> Result<BTreeMap<String, Value>, Refusal> {
        let Fields(fields) = self.json()?;
        for (name, value) in &fields {
            let is_unset =
                value.is_null() || *value == false || *value == "" || value.as_array().is_some_and(Vec::is_empty);
            if !is_unset && !known.split(", ").any(|it| it == name) {
                let message = format!("The field '{name:.40}' is unknown. This route takes {known}.");
                return Err(Refusal::of_status(StatusCode::UNPROCESSABLE_ENTITY, message));
            }
        }
        Ok(fields)
    }

    pub(super) fn settings(&self) -> Result<Settings, Refusal> {
        Ok(registry::read_settings(self.json::<Fields>()?.0.into_iter().collect())?)
    }

    pub(super) fn mode(&self) -> Result<Mode, Refusal> {
        let fields = self.fields("mode")?;
        Ok(Mode::parse(fields.get("mode").and_then(Value::as_str).unwrap_or_default())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_with_unknown_fields_or_many_values_is_refused_but_a_long_schema_is_not() {
        let asked = |body: String| RegistryRequest {
            path: Path { subject: None, version: None, id: None, guid: None },
            parameters: Vec::new(),
            context: String::new(),
            takes_any_field: false,
            body: body.into(),
        };
        let is_taken = |body: &str| asked(body.to_owned()).registration().is_ok();
        assert!(is_taken(r#"{"subject":"s","newer":null}"#) && !is_taken(r#"{"dryRun":true}"#));
        let twice = asked(r#"{"mode":"IMPORT","mode":"READONLY"}"#.to_owned());
        for refusal in [twice.registration().err(), twice.settings().err(), twice.mode().err()] {
            assert!(format!("{refusal:?}").contains("given twice"), "{refusal:?}");
        }
        let dense = asked(format!(r#"{{"metadata":[{}0]}}"#, r#"{"":0},"#.repeat(VALUES_MAX)));
        for refusal in [dense.draft().err(), dense.settings().err(), dense.mode().err()] {
            assert!(format!("{refusal:?}").contains("JSON values"), "{refusal:?}");
        }
        assert!(asked(format!(r#"{{"schema":"{}"}}"#, r#"{\"\":0},"#.repeat(VALUES_MAX))).draft().is_ok());
    }
}
