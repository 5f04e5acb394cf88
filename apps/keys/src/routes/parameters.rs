//! The key and the parameters of a request. They are bytes, which the HTTP library would turn into text.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use actix_web::HttpRequest;
use bytes::Bytes;
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::parameters::query;
use millrace_http::route;
use millrace_server::config::duration;
use millrace_services::records::kv::KvPartition;
use utoipa::IntoParams;

/// Describes the parameter that all routes of a key-value store take.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only the OpenAPI document reads the field")]
pub(super) struct OfPartition {
    /// The store's partition. A topic with one partition needs none.
    partition: Option<i32>,
}

/// Describes the path of a key or a lock.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "only the OpenAPI document reads the fields")]
pub(super) struct OfKey {
    /// The topic's name.
    name: String,
    /// Any bytes, percent-encoded; slashes may stay. If this is empty, the query parameter `key` has the key.
    key: String,
}

/// Describes the other way to name a key or a lock.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only the OpenAPI document reads the field")]
pub(super) struct KeyInQuery {
    /// The key, or the lock's name.
    key: Option<String>,
}

/// The decoded parameters of a query.
pub(super) struct Parameters<'a> {
    path: &'a str,
    values: BTreeMap<&'a str, Bytes>,
}

/// Opens the partition that `request` names, and decodes its parameters.
pub(super) fn open(caller: Caller, request: &HttpRequest) -> Result<(KvPartition, Parameters<'_>), ApiError> {
    let parameters = Parameters::of(request)?;
    let named = parameters.parse("partition", "number", |it| it.parse().ok())?;
    Ok((KvPartition::open(caller.user, &route::topic(request.match_info().as_str()), named)?, parameters))
}

impl<'a> Parameters<'a> {
    fn of(request: &'a HttpRequest) -> Result<Self, ApiError> {
        let mut values = BTreeMap::new();
        for (name, value) in query::pairs(request.query_string()) {
            values.insert(name, query::value(value)?);
        }
        Ok(Self { path: request.uri().path(), values })
    }

    pub(super) fn bytes(&self, name: &str) -> Option<Bytes> {
        self.values.get(name).cloned()
    }

    /// Returns the path after `/api/v1/topics/NAME/keys/`, or else the parameter `key`. Clients remove `..` from a path.
    pub(super) fn key(&self) -> Result<Bytes, ApiError> {
        match (route::key(self.path), self.bytes("key")) {
            (rest, None) if !rest.is_empty() => query::decode(rest),
            ("", Some(key)) => Ok(key),
            _ => Err(ApiError::bad(&"name the key either at the end of the path, or in the parameter `key`")),
        }
    }

    pub(super) fn number(&self, name: &str, range: RangeInclusive<i64>) -> Result<Option<i64>, ApiError> {
        let end = if *range.end() == i64::MAX { "on".to_owned() } else { format!("to {}", range.end()) };
        let form = format!("number from {} {end}", range.start());
        self.parse(name, &form, |text| text.parse().ok().filter(|number| range.contains(number)))
    }

    pub(super) fn duration(&self, name: &str, range_ms: RangeInclusive<i64>) -> Result<Option<Duration>, ApiError> {
        let form = format!("time with a unit, such as 10s, from {}ms to {}s", range_ms.start(), range_ms.end() / 1_000);
        self.parse(name, &form, |text| duration(text, &range_ms))
    }

    pub(super) fn parse<T>(
        &self,
        name: &str,
        form: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ApiError> {
        let Some(text) = self.values.get(name).map(|value| String::from_utf8_lossy(value)) else { return Ok(None) };
        parse(text.trim()).map(Some).ok_or_else(|| ApiError::bad(&format!("{name}: {text:?} is no {form}")))
    }
}
