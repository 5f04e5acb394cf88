//! Reads the JSON of requests. It takes the forms that people send, and refuses those with two meanings.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeOwned, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::error::ServiceError;

/// The most members of an object. Each takes many times the size of its text.
const MEMBERS_MAX: usize = 10_000;

/// Reads a body.
///
/// # Errors
/// The body is no JSON object, or does not fit `T`. The message names the field.
pub fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ServiceError> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    // Serde would fill a struct from an array, by the order of its fields.
    match body.trim_ascii_start() {
        [b'{', ..] => {}
        [0x1f, 0x8b, ..] => return Err(ServiceError::bad(&"the body is compressed; add `Content-Encoding: gzip`")),
        _ => return Err(ServiceError::bad(&"the body must be a JSON object")),
    }
    let mut json = serde_json::Deserializer::from_slice(body);
    let value = serde_path_to_error::deserialize(&mut json).map_err(|error| ServiceError::bad(&error))?;
    json.end().map_err(|error| ServiceError::bad(&format!("the body must be one JSON object: {error}")))?;
    Ok(value)
}

/// The members of an object, in their order and with repeated names.
pub(crate) struct Members<V>(pub(crate) Vec<(String, V)>);

impl<V> Members<V> {
    pub(crate) fn unique(self) -> Result<BTreeMap<String, V>, String> {
        let mut all = BTreeMap::new();
        for (name, value) in self.0 {
            if all.contains_key(&name) {
                return Err(format!("{name:?} is given twice"));
            }
            all.insert(name, value);
        }
        Ok(all)
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Members<V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(MembersVisitor(PhantomData))
    }
}

struct MembersVisitor<V>(PhantomData<V>);

impl<'de, V: Deserialize<'de>> Visitor<'de> for MembersVisitor<V> {
    type Value = Members<V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Members<V>, A::Error> {
        let mut all = Vec::new();
        while let Some(member) = members.next_entry()? {
            if all.len() == MEMBERS_MAX {
                return Err(A::Error::custom(format!("an object has at most {MEMBERS_MAX} members")));
            }
            all.push(member);
        }
        Ok(Members(all))
    }
}

/// A string, or a number or a boolean as it is written.
struct Scalar(String);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(from)?;
        match json.get().as_bytes() {
            [b'"', ..] => serde_json::from_str(json.get()).map(Self).map_err(D::Error::custom),
            [b'{' | b'[' | b'n', ..] => Err(D::Error::custom("expected a string, a number, true or false")),
            // Some languages write each whole number with a fraction.
            _ => Ok(Self(json.get().trim_end_matches(".0").to_owned())),
        }
    }
}

/// Reads a map.
///
/// # Errors
/// A name is given twice.
pub fn map<'de, D: Deserializer<'de>, V: Deserialize<'de>>(from: D) -> Result<BTreeMap<String, V>, D::Error> {
    Members::deserialize(from)?.unique().map_err(D::Error::custom)
}

/// Reads settings.
///
/// # Errors
/// A key is given twice, or its value is no string, number or boolean.
pub fn settings<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    Ok(map::<D, Scalar>(from)?.into_iter().map(|(key, value)| (key, value.0)).collect())
}

/// Changes of settings, by key. `None` removes a setting.
pub type Changes = BTreeMap<String, Option<String>>;

/// Reads settings, of which a `null` removes its key.
pub fn changes<'de, D: Deserializer<'de>>(from: D) -> Result<Changes, D::Error> {
    optional_changes(from).map(Option::unwrap_or_default)
}

/// Reads changes of settings, or `null`.
///
/// # Errors
/// As for [`settings`].
pub fn optional_changes<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Changes>, D::Error> {
    let Some(members) = Option::<Members<Option<Scalar>>>::deserialize(from)? else { return Ok(None) };
    let all = members.unique().map_err(D::Error::custom)?;
    Ok(Some(all.into_iter().map(|(key, value)| (key, value.map(|it| it.0))).collect()))
}

/// Reads a list that may be absent, but not `null`. Go writes an empty list as `null`.
pub(crate) fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    Vec::deserialize(from).map(Some)
}

/// Reads the text of a position, or an offset as a number.
pub(crate) fn position<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let Some(json) = Option::<Box<RawValue>>::deserialize(from)? else { return Ok(None) };
    // In Kafka's protocol, -1 and -2 are the ends of the log, and no shifts.
    let offset = json.get().parse::<u64>().ok().map(|offset| offset.to_string());
    let text = offset.or_else(|| serde_json::from_str(json.get()).ok());
    let forms = r#"expected an offset from 0 on, or a string such as "latest", "-100" or "-2h""#;
    text.map(Some).ok_or_else(|| D::Error::custom(forms))
}

/// Removes the white space between the tokens of valid JSON. Otherwise the partition of a key would depend on its
/// indentation.
pub(crate) fn compact(json: &str) -> Vec<u8> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_kept = |byte: &u8| {
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string || !byte.is_ascii_whitespace()
    };
    json.bytes().filter(is_kept).collect()
}
