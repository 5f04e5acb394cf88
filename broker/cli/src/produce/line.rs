//! A line of standard input as a record.

use std::sync::Arc;

use bytes::Bytes;
use millrace_client::{Header, ProducerRecord};
use millrace_services::records::form::{self, Encoders};
use millrace_types::schema::Part;

use super::ProduceArgs;
use crate::escape::unescape;

/// The options for converting input lines to records.
pub(super) struct LineFormat {
    topic: Arc<str>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    delay_ms: Option<i64>,
    headers: Vec<Header>,
    is_json: bool,
    /// The separator between key and value, if lines have keys.
    separator: Option<Vec<u8>>,
    /// A key or value that equals this text is sent as null.
    null: Option<Vec<u8>>,
    empty_lines: bool,
    encoders: Encoders,
}

impl LineFormat {
    pub(super) fn new(args: &ProduceArgs, encoders: Encoders) -> Self {
        let header = |(key, value): &(String, String)| Header {
            key: key.as_str().into(),
            value: Some(value.clone().into_bytes().into()),
        };
        Self {
            topic: args.topic.as_str().into(),
            partition: args.partition,
            timestamp: args.timestamp,
            delay_ms: args.delay.map(|delay| delay.as_millis().try_into().unwrap_or(i64::MAX)),
            is_json: args.json_input,
            headers: args.headers.iter().map(header).collect(),
            separator: args.key_separator.as_deref().map(unescape).filter(|separator| !separator.is_empty()),
            null: args.null.as_deref().map(|text| text.as_bytes().to_vec()),
            empty_lines: args.empty_lines || args.null.as_deref() == Some(""),
            encoders,
        }
    }

    /// Converts a line, including its line ending, to a record. `None` for an empty line that is skipped.
    ///
    /// # Errors
    /// The line has no key, is not the JSON of a record, or does not fit its schema.
    pub(super) fn record(&self, line: &Bytes) -> Result<Option<ProducerRecord>, String> {
        let text = line.strip_suffix(b"\n").unwrap_or(line);
        // Windows ends lines with CR LF.
        let text = text.strip_suffix(b"\r").filter(|_| text.len() < line.len()).unwrap_or(text);
        if self.skips(text) {
            return Ok(None);
        }
        let mut record = ProducerRecord::to(Arc::clone(&self.topic));
        record.partition = self.partition;
        record.headers = self.headers.clone();
        record.timestamp = self.delay_ms.map(|delay| crate::clock::now().saturating_add(delay)).or(self.timestamp);
        if self.is_json {
            return form::read(text, record, crate::clock::now(), &self.encoders)
                .map(Some)
                .map_err(|reason| format!("{reason} in {}{}", shortened(text), json_advice(text)));
        }
        self.encoders.drop_schema_headers(&mut record.headers);
        let Some(separator) = &self.separator else {
            record.value = self.part(Part::Value, line.slice_ref(text)).map_err(|why| why + json_advice(text))?;
            return Ok(Some(record));
        };
        let at = text.windows(separator.len()).position(|part| part == separator).ok_or_else(|| {
            format!("no key separator {:?} in {}", String::from_utf8_lossy(separator), shortened(text))
        })?;
        let key = &text[..at];
        let value = &text[at + separator.len()..];
        record.key = self.part(Part::Key, line.slice_ref(key))?;
        record.value = self.part(Part::Value, line.slice_ref(value))?;
        Ok(Some(record))
    }

    /// A line of white space is skipped wherever it cannot be a record.
    fn skips(&self, text: &[u8]) -> bool {
        if !text.trim_ascii().is_empty() {
            return false;
        }
        match &self.separator {
            Some(separator) => !text.windows(separator.len()).any(|part| part == separator),
            None if text.is_empty() => !self.empty_lines,
            None => self.is_json || self.part(Part::Value, Bytes::copy_from_slice(text)).is_err(),
        }
    }

    fn part(&self, part: Part, bytes: Bytes) -> Result<Option<Bytes>, String> {
        Some(bytes)
            .filter(|bytes| self.null.as_deref() != Some(bytes))
            .map(|text| self.encoders.encode(part, text))
            .transpose()
    }
}

/// Returns the remedy if a refused line starts an array, or a document of several lines.
fn json_advice(line: &[u8]) -> &'static str {
    match line.trim_ascii() {
        [b'[', ..] => "; if the input is an array of records, pipe it through `jq -c '.[]'`",
        [b'{'] | [b'{', .., b',' | b'{' | b'['] => {
            "; a record must be on one line, so pipe the input through `jq -c .`"
        }
        _ => "",
    }
}

/// Returns the beginning of a line, to quote in an error message.
fn shortened(line: &[u8]) -> String {
    const SHOWN: usize = 80;
    let more = if line.len() > SHOWN { "..." } else { "" };
    format!("{:?}{more}", String::from_utf8_lossy(line.get(..SHOWN).unwrap_or(line)))
}

#[cfg(test)]
mod tests {
    use super::super::tests::args;
    use super::*;

    type Parts = (Option<Bytes>, Option<Bytes>);

    fn parts(flags: &[&str], line: &'static [u8]) -> Option<Parts> {
        let form = LineFormat::new(&args(&[&["x", "t"][..], flags].concat()), Encoders::default());
        let record = form.record(&Bytes::from_static(line)).expect("a record");
        record.map(|record| (record.key, record.value))
    }

    fn value(text: &'static [u8]) -> Option<Parts> {
        Some((None, Some(text.into())))
    }

    fn pair(key: &'static str, value: &'static str) -> Option<Parts> {
        Some((Some(key.into()), Some(value.into())))
    }

    #[test]
    fn a_line_is_split_at_its_first_separator() {
        let form =
            LineFormat::new(&args(&["x", "t", "--key-separator", "::", "-H", "h=1", "-p", "3"]), Encoders::default());
        let record = form.record(&"k::v::w\n".into()).expect("separated").expect("not empty");
        assert_eq!((record.key.as_deref(), record.value.as_deref()), (Some(&b"k"[..]), Some(&b"v::w"[..])));
        assert_eq!((record.partition, record.headers.len()), (Some(3), 1));
        let error = form.record(&"no separator\n".into()).expect_err("no key");
        assert_eq!(error, "no key separator \"::\" in \"no separator\"");
        assert_eq!(parts(&["-k", "\\t"], b"a\tb\n"), pair("a", "b"), "as kcat reads it");
    }

    #[test]
    fn white_space_is_skipped_unless_it_is_a_record() {
        for flags in [&["-k", ":"][..], &["-Z", "-k", ":"], &["--json-input"]] {
            assert_eq!((parts(flags, b" \t\r\n"), parts(flags, b"\n")), (None, None), "{flags:?}");
        }
        assert_eq!(parts(&[], b" \n"), value(b" "));
        assert_eq!(parts(&["-k", "\\t"], b" \t\n"), pair(" ", ""));
    }

    #[test]
    fn json_in_another_layout_gets_its_conversion_command() {
        let form = LineFormat::new(&args(&["x", "t", "--json-input"]), Encoders::default());
        for (line, command) in [("[{}]", "jq -c '.[]'"), ("[\n", "jq -c '.[]'"), ("{\n", "jq -c .")] {
            assert!(form.record(&line.into()).expect_err(line).contains(command), "{line}");
        }
    }

    #[test]
    fn line_ends_of_windows_are_no_part_of_the_value() {
        assert_eq!(parts(&[], b"a\r\n"), value(b"a"));
        assert_eq!(parts(&[], b"\r\n"), None);
        assert_eq!(parts(&["-k", ":"], b"a:\r\n"), pair("a", ""));
        assert_eq!(parts(&[], b"a\r\r\n"), value(b"a\r"));
        assert_eq!(parts(&[], b"a\r"), value(b"a\r"), "the last line has no end");
        assert_eq!(parts(&[], b"\xFF\x00\xFE\n"), value(b"\xFF\x00\xFE"), "bytes need not be text");
    }

    #[test]
    fn a_value_that_stands_for_none_is_null() {
        assert_eq!(parts(&["-Z"], b"\n"), Some((None, None)));
        assert_eq!(parts(&["-Z", "-k", ":"], b"a:\n"), Some((Some("a".into()), None)));
        assert_eq!(parts(&["--null=NULL", "-k", ":"], b"NULL:b\n"), Some((None, Some("b".into()))));
        assert_eq!(parts(&["--null=NULL"], b"\n"), None);
        assert_eq!(parts(&["--empty-lines"], b"\n"), value(b""));
    }
}
