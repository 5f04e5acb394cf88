//! The parts of a request to the registry: path, parameters and body.

use std::collections::BTreeMap;

use actix_web::web::{self, Payload};
use actix_web::{HttpMessage, HttpRequest};
use bytes::Bytes;
use millrace_schemas::format::json_values;
use millrace_schemas::registry::{self, Code, Deleted, Draft, Id, Level, Mode, Selector};
use millrace_services::error::StatusCode;
use millrace_services::registry::Refusal;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The most bytes of a body. Quoting may double the size of the largest schema.
const BODY_MAX: usize = 2 << 20;

/// The most JSON values of a body, which is read before any check of permissions. A reference takes four.
const VALUES_MAX: usize = 2_000;

/// The parts of the path, decoded.
#[derive(Deserialize)]
struct Path {
    subject: Option<String>,
    version: Option<String>,
    id: Option<String>,
}

pub(super) struct Asked {
    path: Path,
    parameters: BTreeMap<String, String>,
    body: Bytes,
}

fn bad(message: impl ToString) -> Refusal {
    Refusal::of_status(StatusCode::BAD_REQUEST, message.to_string())
}

impl Asked {
    pub(super) async fn read(request: &HttpRequest, payload: Payload) -> Result<Self, Refusal> {
        let too_large = || Refusal::of(Code::TooLarge, format!("The request has more than {BODY_MAX} bytes."));
        let body = payload.to_bytes_limited(BODY_MAX).await.map_err(|_| too_large())?.map_err(bad)?;
        // A foreign web page can send other types without the browser asking first.
        let kind = request.content_type().to_ascii_lowercase();
        let is_json = kind.ends_with("+json") || ["application/json", "application/octet-stream"].contains(&&*kind);
        if !body.is_empty() && !is_json {
            let message = "Send the body with Content-Type: application/vnd.schemaregistry.v1+json.";
            return Err(Refusal::of_status(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        let parameters = web::Query::<BTreeMap<String, String>>::from_query(request.query_string()).map_err(bad)?;
        Ok(Self { path: request.match_info().load().map_err(bad)?, parameters: parameters.into_inner(), body })
    }

    pub(super) fn subject(&self) -> Result<String, Refusal> {
        Ok(registry::subject(self.path.subject.as_deref().unwrap_or_default())?)
    }

    /// Returns the subject, if the path has one.
    pub(super) fn scope(&self) -> Result<Option<String>, Refusal> {
        self.path.subject.as_ref().map(|_| self.subject()).transpose()
    }

    pub(super) fn version(&self) -> Result<Selector, Refusal> {
        Ok(Selector::parse(self.path.version.as_deref().unwrap_or_default())?)
    }

    /// Returns the version, if the path has one.
    pub(super) fn optional_version(&self) -> Result<Option<Selector>, Refusal> {
        self.path.version.as_ref().map(|_| self.version()).transpose()
    }

    pub(super) fn id(&self) -> Result<Id, Refusal> {
        let text = self.path.id.as_deref().unwrap_or_default();
        text.parse().map_err(|_| Refusal::of(Code::SchemaNotFound, format!("Schema {text:.40} not found.")))
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.parameters.get(name).is_some_and(|given| given.eq_ignore_ascii_case(value))
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.is(name, "true")
    }

    pub(super) fn wants_descriptor(&self) -> bool {
        self.is("format", "serialized")
    }

    pub(super) fn deleted(&self) -> Deleted {
        match (self.flag("deletedOnly") || self.flag("deleted_only"), self.flag("deleted")) {
            (true, _) => Deleted::Only,
            (false, true) => Deleted::With,
            (false, false) => Deleted::Without,
        }
    }

    /// Returns `subjectPrefix` without the names for all contexts and for the default one.
    pub(super) fn prefix(&self) -> String {
        let prefix = self.parameters.get("subjectPrefix").map_or("", String::as_str);
        prefix.strip_prefix(":*:").or_else(|| prefix.strip_prefix(":.:")).unwrap_or(prefix).to_owned()
    }

    /// Returns `offset` and `limit`. A negative number counts as absent.
    pub(super) fn window(&self) -> Result<(usize, usize), Refusal> {
        let number = |name: &str| match self.parameters.get(name).map(|text| text.parse::<i64>()) {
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
        self.json()
    }

    pub(super) fn level(&self) -> Result<Level, Refusal> {
        let mut fields: Map<String, Value> = self.json()?;
        let level = [fields.remove("compatibility"), fields.remove("compatibilityLevel")].into_iter().flatten().next();
        // Schemas are always compared in their normal form.
        fields.remove("normalize");
        if let Some((name, _)) = fields.iter().find(|(_, value)| !matches!(value, Value::Null | Value::Bool(false))) {
            let message = format!("The setting '{name:.40}' is not supported, only 'compatibility' is.");
            return Err(Refusal::of(Code::NotPermitted, message));
        }
        Ok(Level::parse(level.as_ref().and_then(Value::as_str).unwrap_or_default())?)
    }

    pub(super) fn mode(&self) -> Result<Mode, Refusal> {
        let fields: Map<String, Value> = self.json()?;
        Ok(Mode::parse(fields.get("mode").and_then(Value::as_str).unwrap_or_default())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_with_many_values_is_refused_but_a_long_schema_is_not() {
        let asked = |body: String| Asked {
            path: Path { subject: None, version: None, id: None },
            parameters: BTreeMap::new(),
            body: body.into(),
        };
        let dense = asked(format!(r#"{{"metadata":[{}0]}}"#, r#"{"":0},"#.repeat(VALUES_MAX)));
        for refusal in [dense.draft().err(), dense.level().err(), dense.mode().err()] {
            assert!(format!("{refusal:?}").contains("JSON values"), "{refusal:?}");
        }
        assert!(asked(format!(r#"{{"schema":"{}"}}"#, r#"{\"\":0},"#.repeat(VALUES_MAX))).draft().is_ok());
    }
}
