//! The conditions that select records. They compare bytes, and run no script.

use std::str::FromStr;

use memchr::memmem::Finder;
use millrace_client::ConsumerRecord;

use super::pointer;

/// The conditions of a search. A record must meet all of them.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// The whole key.
    pub key: Option<Vec<u8>>,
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
    value: Option<String>,
}

impl Filter {
    /// Whether there is no condition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.key.is_none() && self.headers.is_empty() && self.contains.is_empty() && self.fields.is_empty()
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
        let has_header = |wanted: &HeaderCondition| headers().any(|(name, value)| wanted.admits(name, value));
        let has_text = |text: &Substring| text.is_in(value) || text.is_in(key) || headers().any(|it| text.is_in(it.1));
        self.key.as_deref().is_none_or(|wanted| key == Some(wanted))
            && self.headers.iter().all(has_header)
            && self.contains.iter().all(has_text)
            && self.fields.iter().all(|field| value.is_some_and(|value| field.admits(value)))
    }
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
    /// A string is compared by its content, with or without quotes. Any other value is compared by its text, so that
    /// a large id is never rounded.
    fn admits(&self, value: &[u8]) -> bool {
        // The serializers for JSON Schema put a zero byte and the schema's id before the document.
        let document = if let [0, _, _, _, _, document @ ..] = value { document } else { value };
        let Some(found) = pointer::find(document, &self.path) else { return false };
        let Some(wanted) = self.value.as_deref().map(str::as_bytes) else { return true };
        found == wanted || pointer::string(found).is_some_and(|content| *content == *wanted)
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
