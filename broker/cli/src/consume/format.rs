//! Prints a record for `millrace consume`: by `--format`, or as JSON.

use std::str::FromStr;

use jiff::Timestamp;
use millrace_client::{ConsumerRecord, Header};
use millrace_server::terminal::Text;
use millrace_services::records::form::document;

use crate::escape::unescape;

/// Help text for the placeholders of `--format`. They match those of kcat, except `%v` and `%D`.
const PARTS: &str = "%t topic, %p partition, %o offset, %k key, %v or %s value, %K and %S their lengths (-1 for null), \
                     %T timestamp in milliseconds, %D timestamp as a date, %h headers, %% a percent sign";

/// Format of a printed record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Format(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Key,
    Value,
    KeyLength,
    ValueLength,
    Milliseconds,
    Date,
    Headers,
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, behind)) = rest.split_once('%') {
            parts.push(Part::Text(unescape(before)));
            let Some(letter) = behind.chars().next() else {
                parts.push(Part::Text(b"%".to_vec()));
                return Ok(Self(parts));
            };
            parts.push(match letter {
                '%' => Part::Text(b"%".to_vec()),
                't' => Part::Topic,
                'p' => Part::Partition,
                'o' => Part::Offset,
                'k' => Part::Key,
                'v' | 's' => Part::Value,
                'K' => Part::KeyLength,
                'S' => Part::ValueLength,
                'T' => Part::Milliseconds,
                'D' => Part::Date,
                'h' => Part::Headers,
                _ => return Err(format!("there is no %{letter}; a format can contain {PARTS}")),
            });
            rest = behind.get(letter.len_utf8()..).unwrap_or_default();
        }
        parts.push(Part::Text(unescape(rest)));
        Ok(Self(parts))
    }
}

impl Format {
    /// Appends the formatted record to `out`, without escaping its bytes. The argument `null` is the text to print for
    /// a null key or value.
    pub(super) fn write(&self, record: &ConsumerRecord, null: &str, out: &mut Vec<u8>) {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let length = |bytes: Option<&[u8]>| bytes.map_or_else(|| "-1".to_owned(), |bytes| bytes.len().to_string());
        for part in &self.0 {
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Topic => out.extend_from_slice(record.topic.as_bytes()),
                Part::Partition => out.extend(record.partition.to_string().into_bytes()),
                Part::Offset => out.extend(record.offset.to_string().into_bytes()),
                Part::Key => out.extend_from_slice(key.unwrap_or(null.as_bytes())),
                Part::Value => out.extend_from_slice(value.unwrap_or(null.as_bytes())),
                Part::KeyLength => out.extend(length(key).into_bytes()),
                Part::ValueLength => out.extend(length(value).into_bytes()),
                Part::Milliseconds => out.extend(record.timestamp.to_string().into_bytes()),
                Part::Date => out.extend(date(record.timestamp).into_bytes()),
                Part::Headers => headers(&record.headers, null, out),
            }
        }
    }
}

/// Formats a timestamp as a date that `--offset @DATE` accepts. Returns `-` if it is negative or out of range.
fn date(timestamp: i64) -> String {
    let date = Timestamp::from_millisecond(timestamp).ok().filter(|_| timestamp >= 0);
    date.map_or_else(|| "-".to_owned(), |date| format!("{date:.3}"))
}

fn headers(headers: &[Header], null: &str, out: &mut Vec<u8>) {
    for (number, header) in headers.iter().enumerate() {
        if number > 0 {
            out.push(b',');
        }
        out.extend_from_slice(header.key.as_bytes());
        out.push(b'=');
        out.extend_from_slice(header.value.as_deref().unwrap_or(null.as_bytes()));
    }
}

/// The record as one line of JSON that is safe to print.
pub(crate) fn json_line(record: &ConsumerRecord) -> Text {
    Text::json(&document(record).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn record() -> ConsumerRecord {
        let header = |key: &str| Header { key: key.into(), value: Some("1".into()) };
        ConsumerRecord {
            topic: "t".into(),
            partition: 2,
            offset: 7,
            leader_epoch: 0,
            timestamp: 1000,
            key: None,
            value: Some("v%".into()),
            headers: vec![header("a"), header("b")],
        }
    }

    fn print(format: &str, null: &str, record: &ConsumerRecord) -> Vec<u8> {
        let mut out = Vec::new();
        format.parse::<Format>().expect("a format").write(record, null, &mut out);
        out
    }

    #[test]
    fn a_format_is_replaced_by_the_parts_of_the_record() {
        assert_eq!(print("%t-%p@%o:%k=%v %T %h%%\\n", "", &record()), b"t-2@7:=v% 1000 a=1,b=1%\n");
        assert_eq!(print("Topic %t [%p]: %K %k: %S %s\\x1f", "NULL", &record()), b"Topic t [2]: -1 NULL: 2 v%\x1f");
        assert_eq!(print("%D 100%", "", &record()), b"1970-01-01T00:00:01.000Z 100%");
        let record = ConsumerRecord { timestamp: -1, value: Some(b"\xFF\\n"[..].into()), ..record() };
        assert_eq!(print("%D %T %v", "", &record), b"- -1 \xFF\\n", "the bytes of a record are not parsed");
    }

    #[test]
    fn an_unknown_part_is_refused_with_a_list_of_the_parts() {
        let error = "%t %z".parse::<Format>().expect_err("no %z");
        assert!(error.contains("there is no %z") && error.contains("%v or %s value"), "{error}");
    }

    #[test]
    fn json_escapes_what_a_terminal_obeys_and_keeps_its_value() {
        let mut record = ConsumerRecord { value: Some("\u{202e}".into()), ..record() };
        record.headers[0].key = "\u{9b}2J\u{202e}".into();
        let line = json_line(&record).to_string();
        assert!(line.is_ascii(), "{line}");
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), document(&record));
    }

    #[test]
    fn json_has_null_for_a_missing_key() {
        let document = document(&record());
        assert_eq!(document["key"], serde_json::Value::Null);
        assert_eq!(document["headers"][1]["key"], "b");
    }

    #[test]
    fn json_has_base64_for_bytes_that_are_not_utf8() {
        let mut record = ConsumerRecord { key: Some("k".into()), value: Some(b"\xFF\x00\xFEv"[..].into()), ..record() };
        record.headers[0].value = Some(b"\x80"[..].into());
        let document = document(&record);
        assert_eq!((&document["key"], document.get("key_base64")), (&json!("k"), None));
        assert_eq!((&document["value_base64"], document.get("value")), (&json!("/wD+dg=="), None));
        assert_eq!(document["headers"], json!([{"key": "a", "value_base64": "gA=="}, {"key": "b", "value": "1"}]));
    }
}
