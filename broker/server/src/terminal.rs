//! Escapes text on its way to a terminal: the tables, messages and JSON of the command line, and the log.
//!
//! Clients choose group ids, client ids, user names and the like. Unescaped, such a name could move the cursor, set the
//! clipboard, or imitate a line. Callers pass their text as it is. Escaping it twice changes nothing.

use std::fmt::{self, Display, Formatter, Write};

use tracing::field::Field;
use tracing_subscriber::fmt::format::Writer;

/// Lines that are safe to print. A `String` becomes one line, whatever it contains.
#[derive(Debug)]
pub struct Text(String);

impl Text {
    /// Escapes a message. It keeps each line break before two spaces, with which hints and lists of causes begin. So a
    /// name in it cannot begin another message.
    pub fn message(text: &str) -> Self {
        Self(text.split("\n  ").map(visible).collect::<Vec<_>>().join("\n  "))
    }

    /// Escapes the characters that JSON allows in a string but terminals obey. The document keeps its meaning.
    pub fn json(document: &str) -> Self {
        if document.is_ascii() && !document.contains('\x7f') {
            return Self(document.to_owned());
        }
        let mut text = String::with_capacity(document.len());
        for c in document.chars() {
            if c >= ' ' && is_hidden(c) {
                // Writing to a string does not fail.
                c.encode_utf16(&mut [0; 2]).iter().for_each(|unit| _ = write!(text, "\\u{unit:04x}"));
            } else {
                text.push(c);
            }
        }
        Self(text)
    }
}

impl From<String> for Text {
    fn from(line: String) -> Self {
        Self(visible(&line))
    }
}

impl From<Vec<String>> for Text {
    fn from(lines: Vec<String>) -> Self {
        Self(lines.iter().map(|line| visible(line)).collect::<Vec<_>>().join("\n"))
    }
}

impl Display for Text {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

/// Formats rows as lines with aligned columns. The first row is the header.
#[must_use]
pub fn table(rows: &[Vec<String>]) -> Vec<String> {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| visible(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    // `format!` panics at a width above 65,535, which an escaped name can reach.
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0).min(u16::MAX.into())).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Writes one field of a line of the text log, escaped.
pub(crate) fn write_log_field(out: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    match field.name() {
        "message" => write!(out, "{}", Text::message(&format!("{value:?}"))),
        // These fields hold the source position of a line from the crate `log`.
        name if name.starts_with("log.") => Ok(()),
        name => write!(out, "{name}={}", Text::from(format!("{value:?}"))),
    }
}

fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if is_hidden(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Whether `c` is a control character, changes the direction of text, separates lines, or has no width. The joiners
/// U+200C and U+200D are shown, since ordinary words of several scripts contain them.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(c, '\u{feff}' | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "é\x1b[2J\u{9b}\r\n\u{202e}\x7f\u{e0041}";
    const SHOWN: &str = r"é\u{1b}[2J\u{9b}\r\n\u{202e}\u{7f}\u{e0041}";

    #[test]
    fn a_name_stays_on_its_line() {
        assert_eq!(Text::from(NAME.to_owned()).0, SHOWN);
        assert_eq!(Text::from(vec![NAME.to_owned(), SHOWN.to_owned()]).0, format!("{SHOWN}\n{SHOWN}"));
        assert_eq!(Text::message(&format!("{NAME}\n  A hint.")).0, format!("{SHOWN}\n  A hint."));
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text = Text::json(&serde_json::json!(NAME).to_string()).0;
        assert!(!text.contains(is_hidden), "{text}");
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), NAME);
        assert_eq!(Text::json("\"a\x7f\"").0, r#""a\u007f""#);
    }

    #[test]
    fn columns_are_even_after_escaping() {
        let rows = |name: &str| [vec!["TOPIC".to_owned(), "N".to_owned()], vec![name.to_owned(), "12".to_owned()]];
        assert_eq!(table(&rows("a\t")), ["TOPIC  N", r"a\t    12"]);
        assert_eq!(table(&rows(&"\x1b".repeat(32_767))).len(), 2);
        assert!(table(&[]).is_empty());
    }
}
