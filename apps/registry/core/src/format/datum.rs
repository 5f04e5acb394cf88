//! The JSON of a new record. Its numbers keep all their digits, and no member can hide another one.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use millrace_pools::json_values;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::error::SchemaError;
use super::json_text::check_depth;
use super::limits::{ENCODED_BYTES, RECORD_DEPTH, RECORD_VALUES};
use super::logical::{Decimal, read_decimal};

pub(super) type CheckedDatum<T = ()> = Result<T, SchemaError>;

pub(super) enum Datum<'a> {
    Null,
    Boolean(bool),
    Number(&'a str),
    Text(String),
    List(Vec<Self>),
    Object(BTreeMap<String, Self>),
}

/// Checks that `json` is one value within the limits.
pub(super) fn checked(json: &[u8]) -> CheckedDatum<&RawValue> {
    ENCODED_BYTES.check(json.len())?;
    RECORD_VALUES.check(json_values(json))?;
    check_depth(json, b"[{", b"]}", RECORD_DEPTH)?;
    serde_json::from_slice(json).map_err(not_json)
}

pub(super) fn not_json(error: serde_json::Error) -> SchemaError {
    // The caller names the line of its own input.
    SchemaError::field(format!("it is not JSON: {error}").replace("at line 1 column", "at column"))
}

impl<'a> Datum<'a> {
    pub(super) fn parse(json: &'a [u8]) -> CheckedDatum<Self> {
        Self::of(checked(json)?)
    }

    fn of(raw: &'a RawValue) -> CheckedDatum<Self> {
        let text = raw.get();
        Ok(match text.bytes().next() {
            Some(b'n') => Self::Null,
            Some(b't' | b'f') => Self::Boolean(text == "true"),
            Some(b'"') => Self::Text(serde_json::from_str(text).map_err(not_json)?),
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text).map_err(not_json)?;
                let item = |(at, item)| Self::of(item).map_err(|error| error.in_item(at));
                Self::List(items.into_iter().enumerate().map(item).collect::<CheckedDatum<_>>()?)
            }
            Some(b'{') => {
                let Members(members) = serde_json::from_str(text).map_err(not_json)?;
                let member = |(name, value): (String, _)| match Self::of(value) {
                    Ok(value) => Ok((name, value)),
                    Err(error) => Err(error.in_member(&name)),
                };
                Self::Object(members.into_iter().map(member).collect::<CheckedDatum<_>>()?)
            }
            _ => Self::Number(text),
        })
    }

    /// The error for a value that is not the `expected` one.
    pub(super) fn is_no(&self, expected: impl fmt::Display) -> SchemaError {
        let found = match self {
            Self::Null => "null".to_owned(),
            Self::Boolean(value) => value.to_string(),
            Self::Number(digits) => format!("{digits:.40}"),
            Self::Text(text) => format!("{:?}", &text[..text.floor_char_boundary(60)]),
            Self::List(_) => "an array".to_owned(),
            Self::Object(_) => "an object".to_owned(),
        };
        SchemaError::field(format!("expected {expected}, found {found}"))
    }

    /// The name of its kind of JSON value.
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::Text(_) => "string",
            Self::List(_) => "array",
            Self::Object(_) => "object",
        }
    }

    /// Whether a double would change a digit of this number.
    pub(super) fn exceeds_double(&self) -> bool {
        let significant = |text: &str| {
            text.split(['e', 'E']).next().unwrap_or(text).replace(['-', '.'], "").trim_matches('0').to_owned()
        };
        matches!((self, self.float::<f64>()), (Self::Number(digits), Some(near)) if significant(digits) != significant(&format!("{near:e}")))
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// The digits of a number, which may be written as a string.
    pub(super) fn digits(&self) -> Option<&str> {
        if let Self::Number(digits) = self { Some(digits) } else { self.text() }
    }

    /// Reads a whole number, also in a form such as `1.0` or `1e3`.
    pub(super) fn integer<T: TryFrom<i128>>(&self) -> Option<T> {
        let digits = self.digits()?;
        let exact = || {
            let unscaled = read_decimal(digits, Some(0), 30).ok()?.unscaled;
            let sign = -i128::from(unscaled.first()? >> 7);
            Some(unscaled.iter().fold(sign, |number, byte| number << 8 | i128::from(*byte)))
        };
        digits.parse().ok().or_else(exact)?.try_into().ok()
    }

    /// Reads a number that `F` can hold, or the name of one that is not finite.
    pub(super) fn float<F: std::str::FromStr + Into<f64> + Copy>(&self) -> Option<F> {
        let digits = self.digits()?;
        let is_named = ["NaN", "Infinity", "-Infinity"].contains(&digits);
        digits.parse().ok().filter(|number: &F| is_named || (*number).into().is_finite())
    }

    /// Reads base64 in either alphabet, with or without padding.
    pub(super) fn bytes(&self) -> CheckedDatum<Vec<u8>> {
        let plain = self.text().map(|text| text.trim_end_matches('=').replace('-', "+").replace('_', "/"));
        plain.and_then(|text| STANDARD_NO_PAD.decode(text).ok()).ok_or_else(|| self.is_no("bytes in base64"))
    }

    pub(super) fn decimal(&self, scale: Option<i64>, most: i64) -> CheckedDatum<Decimal> {
        read_decimal(self.digits().ok_or_else(|| self.is_no("a decimal number"))?, scale, most)
    }
}

struct Members<'a>(BTreeMap<String, &'a RawValue>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self(BTreeMap::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, _>()? {
            if self.0.insert(name.clone(), value).is_some() {
                return Err(A::Error::custom(format!("the member {name:?} stands twice")));
            }
        }
        Ok(self)
    }
}
