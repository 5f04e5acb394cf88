//! The parameters and headers that one route takes.

use std::rc::Rc;

use actix_web::HttpRequest;
use actix_web::http::Method;
use serde_json::{Value, json};

use super::query;
use crate::error::ApiError;
use crate::route::Description;

/// The headers by which clients limit a change, also with the prefix `x-`. Proxies add many others, which must pass.
const LIMITING_HEADERS: [&str; 12] = [
    "content-range",
    "dry-run",
    "dryrun",
    "http-method-override",
    "idempotency-key",
    "if",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
    "range",
    "repeatability-request-id",
    "validate-only",
];

/// Parameters against caches, for layout and for tracing, which pass on every route.
const HARMLESS: [&str; 8] =
    ["_", "cachebust", "nocache", "pretty", "request_id", "trace_id", "traceparent", "tracestate"];

/// Some registry clients send these with every request. None of them limits a change.
const REGISTRY_EXTRAS: [&str; 8] =
    ["defaultToGlobal", "deleted", "fetchMaxId", "force", "format", "normalize", "recursive", "verbose"];

/// The client of franz-go also sends its filters of lists with every request. They cannot limit a write to one subject.
const REGISTRY_FILTERS: [&str; 7] =
    ["contextPrefix", "deletedOnly", "latestOnly", "limit", "offset", "subject", "subjectPrefix"];

/// The most names in the header of ignored parameters. Proxies refuse a response with a large head.
const IGNORED_MAX: usize = 16;

/// The parts of a request that a route takes. The default takes none.
#[derive(Default)]
pub(crate) struct Declared {
    query: Vec<(String, Kind)>,
    headers: Vec<String>,
    /// The template of the route's path.
    path: String,
    pub(super) takes_body: bool,
    /// The names of the query's parameters and of the body's fields.
    pub(super) fields: Rc<[String]>,
}

/// The query of a request that may pass.
pub(crate) struct Admitted {
    /// The declared parameters, in the spelling that handlers parse.
    pub(super) query: String,
    /// The names of the others, still encoded.
    pub(super) ignored: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Flag,
    Number {
        min: i128,
        max: i128,
    },
    /// The only kind that may repeat.
    List,
    Text,
}

impl Kind {
    fn of(schema: &Value) -> Self {
        // An optional type is written as `["integer", "null"]`.
        match schema["type"].as_str().or_else(|| schema["type"][0].as_str()) {
            Some("boolean") => Self::Flag,
            Some("array") => Self::List,
            Some("integer") => {
                // The document marks an unsigned type only by its minimum.
                let bits = if schema["format"] == "int32" { 32 } else { 64 };
                match schema["minimum"].as_i64() {
                    Some(min) => Self::Number { min: min.into(), max: (1 << bits) - 1 },
                    None => Self::Number { min: -(1 << (bits - 1)), max: (1 << (bits - 1)) - 1 },
                }
            }
            _ => Self::Text,
        }
    }

    /// Returns an encoded value in the spelling that handlers parse. Python writes a flag as `True`.
    fn spell(self, name: &str, encoded: &str) -> Result<String, ApiError> {
        let refuse = |text: &str, fault: &str| Err(ApiError::bad(&format!("{name}: {text:?} is {fault}")));
        match self {
            Self::List | Self::Text => Ok(encoded.to_owned()),
            Self::Flag => match decoded(encoded)?.to_ascii_lowercase().as_str() {
                flag @ ("true" | "false") => Ok(flag.to_owned()),
                other => refuse(other, "neither true nor false"),
            },
            Self::Number { min, max } => match decoded(encoded)?.parse::<i128>() {
                Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
                Ok(_) => refuse(encoded, &format!("no number from {min} to {max}")),
                Err(_) => refuse(encoded, "no number"),
            },
        }
    }
}

fn decoded(encoded: &str) -> Result<String, ApiError> {
    Ok(String::from_utf8_lossy(&query::value(encoded)?).trim().to_owned())
}

impl Declared {
    pub(super) fn of(Description { operation, schemas }: &Description, path: String) -> Self {
        let mut declared = Self { path, takes_body: operation.request_body.is_some(), ..Self::default() };
        for parameter in operation.parameters.iter().flatten() {
            let name = parameter.name.clone();
            let described = json!(parameter);
            match described["in"].as_str() {
                Some("query") => declared.query.push((name, Kind::of(&described["schema"]))),
                Some("header") => declared.headers.push(name),
                _ => {}
            }
        }
        let body = json!(operation.request_body);
        let named = body["content"]["application/json"]["schema"]["$ref"].as_str().and_then(|it| it.rsplit('/').next());
        let schema = json!(schemas.iter().find(|(name, _)| Some(name.as_str()) == named).map(|(_, schema)| schema));
        let of_body = schema["properties"].as_object().into_iter().flatten().map(|(name, _)| name);
        declared.fields = declared.query.iter().map(|(name, _)| name).chain(of_body).cloned().collect();
        declared
    }

    /// Checks the headers and the query.
    pub(crate) fn check(&self, request: &HttpRequest) -> Result<Admitted, ApiError> {
        let is_change = !request.method().is_safe();
        if is_change {
            self.check_headers(request)?;
        }
        let mut seen = vec![None::<&str>; self.query.len()];
        let mut spelled = Vec::new();
        let mut ignored = Vec::new();
        for (encoded, value) in query::pairs(request.query_string()) {
            let name = decoded(encoded).unwrap_or_else(|_| encoded.to_owned());
            let Some(at) = self.query.iter().position(|(known, _)| *known == name) else {
                if !self.may_ignore(request.method(), &name, value) {
                    return Err(self.unknown(&name));
                }
                if ignored.len() < IGNORED_MAX {
                    ignored.push(format!("{encoded:.40}"));
                }
                continue;
            };
            let kind = self.query[at].1;
            let earlier = seen[at].replace(value);
            // Registry clients print an unset flag in their language's way, and may add a flag that is there already.
            if self.is_registry() && (earlier == Some(value) || ["", "None", "null", "undefined"].contains(&value)) {
                continue;
            }
            if earlier.is_some() && kind != Kind::List {
                return Err(ApiError::bad(&format!("{name}: is given twice")));
            }
            // A form sends its empty fields too, and the handler of a read decides what they mean.
            let value = if value.is_empty() && !is_change { String::new() } else { kind.spell(&name, value)? };
            spelled.push(format!("{name}={value}"));
        }
        Ok(Admitted { query: spelled.join("&"), ignored })
    }

    fn is_registry(&self) -> bool {
        self.path.starts_with("/registry")
    }

    fn may_ignore(&self, method: &Method, name: &str, value: &str) -> bool {
        let writes_subject = method != Method::DELETE && self.path.contains("{subject}");
        HARMLESS.contains(&name)
            || (["dry_run", "validate_only"].contains(&name) && value.eq_ignore_ascii_case("false"))
            || (self.is_registry() && REGISTRY_EXTRAS.contains(&name))
            || (writes_subject && REGISTRY_FILTERS.contains(&name))
    }

    fn check_headers(&self, request: &HttpRequest) -> Result<(), ApiError> {
        let limits = |word: &str| {
            LIMITING_HEADERS.contains(&word.trim().to_ascii_lowercase().replace('_', "-").trim_start_matches("x-"))
        };
        let preferences = request.headers().get_all("prefer").filter_map(|value| value.to_str().ok());
        let prefers_limit = preferences.flat_map(|text| text.split([',', ';', '='])).any(limits);
        let is_ignored = |name: &&str| {
            (limits(name) || (prefers_limit && *name == "prefer"))
                && !self.headers.iter().any(|known| known.eq_ignore_ascii_case(name))
        };
        let names = request.headers().keys().map(actix_web::http::header::HeaderName::as_str);
        let Some(name) = names.filter(is_ignored).min() else { return Ok(()) };
        Err(ApiError::bad(&format!(
            "this route does not support the header {name}, so nothing was changed; without the header, each request \
             is carried out in full"
        )))
    }

    fn unknown(&self, name: &str) -> ApiError {
        let names: Vec<&str> = self.query.iter().map(|(name, _)| name.as_str()).collect();
        let known = match (names.is_empty(), self.takes_body) {
            (true, true) => "only a body".to_owned(),
            (true, false) => "none".to_owned(),
            (false, _) => names.join(", "),
        };
        ApiError::bad(&format!("unknown parameter {name:?}; this route takes {known}"))
    }
}
