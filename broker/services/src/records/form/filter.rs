//! The conditions that select records. They compare bytes, and run no script.

use std::str::FromStr;

use memchr::memmem::Finder;
use millrace_client::ConsumerRecord;

use super::pointer;

/// A key and a value.
type Parts<'a> = [Option<&'a [u8]>; 2];

/// The conditions of a search. A record must meet all of them.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// The whole key.
    pub key: Option<Vec<u8>>,
    /// The start of the key.
    pub prefix: Option<Vec<u8>>,
    /// Headers that the record has.
    pub headers: Vec<HeaderCondition>,
    /// Texts that occur in the key, the value, or the value of a header.
    pub contains: Vec<Substring>,
    /// Fields of a value in JSON.
    pub fields: Vec<FieldCondition>,
}

/// `NAME=VALUE`, or `NAME` for a header with any value.
#[derive(Debug, Clone)]
pub struct HeaderCondition {
    name: String,
    value: Option<String>,
}

/// A text to search for.
#[derive(Debug, Clone)]
pub struct Substring(Box<Finder<'static>>);

/// `/POINTER=VALUE`, or `/POINTER` for a field with any value.
#[derive(Debug, Clone)]
pub struct FieldCondition {
    path: Vec<String>,
    value: Option<Substring>,
}

impl Filter {
    /// Whether there is no condition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.key.is_none()
            && self.prefix.is_none()
            && self.headers.is_empty()
            && self.contains.is_empty()
            && self.fields.is_empty()
    }

    /// Whether a consumed record meets the conditions.
    #[must_use]
    pub fn admits(&self, record: &ConsumerRecord) -> bool {
        let headers = || record.headers.iter().map(|header| (header.key.as_bytes(), header.value.as_deref()));
        self.admits_parts(record.key.as_deref(), record.value.as_deref(), headers)
    }

    /// Whether the parts of a record meet the conditions. `headers` is called only if a condition needs them.
    pub(crate) fn admits_parts<'a, H>(&self, key: Option<&[u8]>, value: Option<&[u8]>, headers: impl Fn() -> H) -> bool
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    {
        self.admits_decoded([key, value], [None, None], headers)
    }

    /// The same for a key and a value that may also have a decoded form. Either form can meet a condition.
    #[inline]
    pub(crate) fn admits_decoded<'a, H>(&self, stored: Parts<'_>, decoded: Parts<'_>, headers: impl Fn() -> H) -> bool
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    {
        let [key, value] = stored;
        let [key_json, value_json] = decoded;
        let has_key = |wanted: &[u8]| key == Some(wanted) || key_json.is_some_and(|json| is_value(json, wanted));
        let has_header = |wanted: &HeaderCondition| headers().any(|(name, value)| wanted.admits(name, value));
        let has_text = |text: &Substring| {
            [value, key, value_json, key_json].into_iter().any(|it| text.is_in(it))
                || headers().any(|it| text.is_in(it.1))
        };
        let has_field = |field: &FieldCondition| [value, value_json].into_iter().flatten().any(|it| field.admits(it));
        self.key.as_deref().is_none_or(has_key)
            && self.prefix.as_ref().is_none_or(|prefix| key.is_some_and(|key| key.starts_with(prefix)))
            && self.headers.iter().all(has_header)
            && self.contains.iter().all(has_text)
            && self.fields.iter().all(has_field)
    }

    /// Whether a condition looks at the key, and whether one looks at the value.
    pub(crate) const fn reads(&self) -> [bool; 2] {
        let reads_both = !self.contains.is_empty();
        [reads_both || self.key.is_some(), reads_both || !self.fields.is_empty()]
    }
}

/// A string is compared by its content, with or without quotes. Any other value is compared by its text, so that a
/// large id is never rounded.
fn is_value(json: &[u8], wanted: &[u8]) -> bool {
    json == wanted || pointer::string(json).is_some_and(|content| *content == *wanted)
}

impl HeaderCondition {
    fn admits(&self, name: &[u8], value: Option<&[u8]>) -> bool {
        name == self.name.as_bytes() && self.value.as_ref().is_none_or(|wanted| value == Some(wanted.as_bytes()))
    }
}

impl Substring {
    fn is_in(&self, bytes: Option<&[u8]>) -> bool {
        bytes.is_some_and(|bytes| self.0.find(bytes).is_some())
    }
}

impl FieldCondition {
    fn admits(&self, value: &[u8]) -> bool {
        // The serializers for JSON Schema put a zero byte and the schema's id before the document.
        let document = if let [0, _, _, _, _, document @ ..] = value { document } else { value };
        // A document without escapes has the wanted value literally. Looking for it is much faster than the walk.
        let is_absent = |wanted: &Substring| !wanted.is_in(Some(document)) && memchr::memchr(b'\\', document).is_none();
        if self.value.as_ref().is_some_and(is_absent) {
            return false;
        }
        let Some(found) = pointer::find(document, &self.path) else { return false };
        self.value.as_ref().is_none_or(|wanted| is_value(found, wanted.0.needle()))
    }
}

/// Splits at the first `=`.
fn split(text: &str) -> (&str, Option<String>) {
    text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value.to_owned())))
}

impl FromStr for HeaderCondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match split(text) {
            ("", _) => Err(format!("{text:?} names no header; write NAME=VALUE, or NAME for any value")),
            (name, value) => Ok(Self { name: name.to_owned(), value }),
        }
    }
}

impl From<&str> for Substring {
    fn from(text: &str) -> Self {
        Self(Box::new(Finder::new(text).into_owned()))
    }
}

impl FromStr for FieldCondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (pointer, value) = split(text);
        let value = value.as_deref().map(Substring::from);
        // Read as one name, a path such as `$.customer.id` would find nothing, and nobody would know why.
        if pointer.is_empty() || !pointer.starts_with('/') && pointer.contains(['.', '[']) {
            return Err(format!("{pointer:?} is no JSON pointer; write a condition such as /customer/id=42"));
        }
        let names = pointer.strip_prefix('/').unwrap_or(pointer).split('/');
        Ok(Self { path: names.map(|name| name.replace("~1", "/").replace("~0", "~")).collect(), value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_compared_at_its_pointer_only() {
        let document = br#" {"skip": {"id": [1, "]\"}"]}, "id" : 9007199254740993, "a/b": null, "caf\u00e9": "a\nb",
            "items": [{"sku": "x"}, {"sku": "y=1", "ok": true}], "none": []}"#;
        let admits = |text: &str, value: &[u8]| text.parse::<FieldCondition>().expect(text).admits(value);
        let framed = [&[0, 0, 0, 0, 7], &document[..]].concat();
        let met = "/id=9007199254740993 id /a~1b=null /café=a\nb /items/1/sku=y=1 items/1/ok=true /items/0/sku=\"x\"";
        for text in met.split(' ') {
            assert!(admits(text, document) && admits(text, &framed), "{text}");
            (0..document.len()).for_each(|length| _ = admits(text, &document[..length]));
        }
        for text in "/id=9007199254740992 /id=1 /sku /items/2 /items/0/sku=y /items/x /none/0 /id/0 /ID".split(' ') {
            assert!(!admits(text, document), "{text}");
        }
        assert!(!admits("/1", &vec![b'['; 1 << 16]) && !admits("/id", b"id"));
        assert!("$.id=1".parse::<FieldCondition>().is_err() && "=1".parse::<FieldCondition>().is_err());
    }

    #[test]
    fn each_condition_may_be_met_by_the_stored_or_by_the_decoded_form() {
        let stored = ["k", "raw"];
        let decoded = [r#""ann""#, r#"{"id":7}"#];
        let [stored, decoded] = [stored, decoded].map(|parts| parts.map(|part| Some(part.as_bytes())));
        for (key, is_met) in [("k", true), ("ann", true), ("\"ann\"", true), ("an", false)] {
            let contains = vec!["raw".into(), "id".into()];
            let fields = vec!["/id=7".parse().unwrap()];
            let filter = Filter { key: Some(key.into()), contains, fields, ..Filter::default() };
            assert_eq!(filter.admits_decoded(stored, decoded, std::iter::empty), is_met, "{key}");
            assert!(!filter.admits_decoded(stored, [None, None], std::iter::empty));
        }
    }

    #[test]
    fn a_record_must_meet_every_condition_and_null_is_not_empty() {
        let headers = || [(&b"trace"[..], Some(&b"abc"[..])), (&b"flag"[..], None)].into_iter();
        let admits = |filter: &Filter, key| filter.admits_parts(key, Some(b"value"), headers);
        let empty_key = Filter { key: Some(Vec::new()), ..Filter::default() };
        assert!(admits(&empty_key, Some(b"")) && !admits(&empty_key, None) && !admits(&empty_key, Some(b"k")));
        for (text, is_met) in [("trace=abc", true), ("flag", true), ("flag=", false), ("trace=ab", false)] {
            let filter = Filter { headers: vec![text.parse().unwrap()], ..Filter::default() };
            assert_eq!(admits(&filter, None), is_met, "{text}");
        }
        let contains = |texts: [&str; 3]| Filter { contains: texts.map(Substring::from).into(), ..Filter::default() };
        assert!(admits(&contains(["alu", "bc", "ey"]), Some(b"key")));
        assert!(!admits(&contains(["alu", "bc", "trace"]), Some(b"key")));
    }
}
