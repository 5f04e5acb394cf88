//! Reads Java properties files, such as Kafka's `server.properties`. A line is `key=value`, `key: value` or
//! `key value`. Comments begin with `#` or `!`. A trailing `\` continues the line; any other `\` begins an escape.

/// A key with its value, and the number of the line on which it begins.
#[derive(PartialEq, Eq)]
pub struct Property {
    /// The number of the line, from 1.
    pub line: usize,
    /// The key, with its escapes decoded.
    pub key: String,
    /// The value, with its escapes decoded. `Debug` leaves it out, because it may be a password.
    pub value: String,
}

impl std::fmt::Debug for Property {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Property").field("line", &self.line).field("key", &self.key).finish_non_exhaustive()
    }
}

/// An invalid escape sequence, with the number of its line.
#[derive(Debug, PartialEq, Eq)]
pub struct BadEscape {
    /// The number of the line, from 1.
    pub line: usize,
}

/// Parses a properties file, and returns the properties in file order.
#[must_use]
pub fn parse(text: &str) -> Vec<Result<Property, BadEscape>> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.split('\n').zip(1..);
    let mut found = Vec::new();
    while let Some((first, line)) = lines.next() {
        let first = first.trim_start_matches(is_blank);
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = first.to_owned();
        while is_continued(&logical) {
            logical.pop();
            match lines.next() {
                Some((next, _)) => logical.push_str(next.trim_start_matches(is_blank)),
                None => break,
            }
        }
        found.push(property(&logical, line));
    }
    found
}

const fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\x0c')
}

/// Whether the line ends in an unescaped `\`, and so continues on the next line.
fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

fn property(text: &str, line: usize) -> Result<Property, BadEscape> {
    let mut escaped = false;
    let end = text.find(|c: char| {
        let ends = !escaped && (is_blank(c) || c == '=' || c == ':');
        escaped = !escaped && c == '\\';
        ends
    });
    let (key, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = rest.trim_start_matches(is_blank);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(is_blank);
    match (unescape(key), unescape(value)) {
        (Some(key), Some(value)) => Ok(Property { line, key, value }),
        _ => Err(BadEscape { line }),
    }
}

/// Decodes the escape sequences in `text`. Returns `None` for an invalid `\uXXXX` escape.
fn unescape(text: &str) -> Option<String> {
    // Collect UTF-16 code units: Java writes a character above U+FFFF as two `\uXXXX` escapes (a surrogate pair).
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match (c, if c == '\\' { chars.next() } else { None }) {
            (_, Some('t')) => '\t',
            (_, Some('n')) => '\n',
            (_, Some('r')) => '\r',
            (_, Some('f')) => '\x0c',
            (_, Some('u')) => {
                let digits = chars.as_str().get(..4).filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()))?;
                units.push(u16::from_str_radix(digits, 16).ok()?);
                chars.nth(3);
                continue;
            }
            (_, Some(other)) => other,
            (c, None) => c,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(usize, String, String)> {
        parse(text).into_iter().map(|one| one.expect("readable")).map(|one| (one.line, one.key, one.value)).collect()
    }

    #[test]
    fn every_form_of_a_line_is_read() {
        for (text, key, value) in [
            ("a=b", "a", "b"),
            ("  a = b ", "a", "b "),
            ("a:b", "a", "b"),
            ("a : b", "a", "b"),
            ("a\tb c", "a", "b c"),
            ("a", "a", ""),
            ("a=", "a", ""),
            ("a==b", "a", "=b"),
            ("a\\=b=c", "a=b", "c"),
            ("a\\ b c", "a b", "c"),
            ("a=PLAINTEXT://:9092,B://x:1", "a", "PLAINTEXT://:9092,B://x:1"),
            ("a=\\u00e4\\ud83d\\ude00\\t\\q\\\\", "a", "ä😀\tq\\"),
            ("a=b\\", "a", "b"),
        ] {
            assert_eq!(pairs(text), [(1, key.to_owned(), value.to_owned())], "{text}");
        }
    }

    #[test]
    fn a_backslash_continues_a_line_but_not_a_comment() {
        let text = "# C:\\users \\\r\n! x=1\r\n\r\na=1,\\\r\n   2,\\\r\n\t3\rb=\\\n#4\n\nc=5";
        let expected = [(4, "a", "1,2,3"), (7, "b", "#4"), (10, "c", "5")];
        assert_eq!(pairs(text), expected.map(|(line, key, value)| (line, key.to_owned(), value.to_owned())));
    }

    #[test]
    fn an_invalid_escape_is_reported_with_its_line() {
        for text in ["x=1\na=\\u12", "x=1\na=\\users", "x=1\na=\\ud83d"] {
            assert_eq!(parse(text).pop(), Some(Err(BadEscape { line: 2 })), "{text}");
        }
    }
}
