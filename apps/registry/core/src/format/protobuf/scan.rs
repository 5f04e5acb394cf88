//! Prepares Protobuf text for the parser.
//!
//! The result is ASCII without comments, since the unoptimized lexer takes stack for each other character of a
//! comment or string. Lines keep their numbers.

use crate::format::error::SchemaError;
use crate::format::limits::{Budget, Limit, NAME_BYTES};

/// The parser copies the options of an `extensions` statement for each of its ranges.
const RANGES_WITH_OPTIONS: Limit = Limit(8, "extension ranges that share options");

pub(super) fn prepare(text: &str, tokens: &mut Budget) -> Result<String, SchemaError> {
    let mut rest = text.trim_start_matches('\u{feff}');
    let mut clean = String::with_capacity(rest.len());
    // The parser also copies the name after `extend` for each field, and a name can have spaces around its dots.
    let mut name_bytes = 0;
    let mut ranges: Option<usize> = None;
    // The depth of brackets, and that at which a list is the value of an option. The parser takes it only in braces.
    let mut brackets = 0_usize;
    let mut list = None;
    while let Some(first) = rest.chars().next() {
        let length = if let Some(length) = blank(rest).map_err(|cause| refuse(&clean, cause))? {
            clean.extend(rest[..length].chars().map(|letter| if letter == '\n' { '\n' } else { ' ' }));
            rest = &rest[length..];
            continue;
        } else if first == '"' || first == '\'' {
            string(rest, &mut clean).ok_or_else(|| refuse(&clean, "a string does not end on its line"))?
        } else if is_in_name(first) {
            let name = &rest[..rest.find(|letter| !is_in_name(letter)).unwrap_or(rest.len())];
            name_bytes += name.len();
            NAME_BYTES.check(name_bytes)?;
            tokens.spend(name.matches('.').count())?;
            ranges = ranges.or_else(|| (name == "extensions").then_some(1));
            // Confluent's registry finds its own options also from a package like `io.confluent.example`.
            if name.starts_with("confluent.") && name.ends_with("_meta") && clean.trim_end().ends_with('(') {
                clean.push('.');
            }
            // The parser takes a qualified name as a value only in braces.
            if first.is_ascii_alphabetic() && name.contains('.') && clean.trim_end().ends_with('=') {
                clean.extend(["{list:[", name, "]}"]);
            } else {
                clean.push_str(name);
            }
            name.len()
        } else if first.is_ascii_punctuation() {
            if first == '[' {
                RANGES_WITH_OPTIONS.check(ranges.unwrap_or(0))?;
            }
            ranges = ranges.filter(|_| first == ',' || first == '-').map(|count| count + 1);
            name_bytes = 0;
            if first == '[' && list.is_none() && clean.trim_end().ends_with('=') {
                clean.push_str("{list:");
                list = Some(brackets);
            }
            clean.push(first);
            brackets = (brackets + usize::from(first == '[')).saturating_sub(usize::from(first == ']'));
            clean.extend(list.take_if(|depth| *depth == brackets).map(|_| '}'));
            1
        } else {
            return Err(refuse(&clean, &format!("the character {first:?} is outside of a string or comment")));
        };
        tokens.spend(1)?;
        rest = &rest[length..];
    }
    Ok(clean)
}

fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || letter == '.'
}

fn refuse(before: &str, cause: &str) -> SchemaError {
    SchemaError::invalid(format!("line {}: {cause}", before.matches('\n').count() + 1))
}

/// The length of the whitespace or the comment at the start of `text`.
fn blank(text: &str) -> Result<Option<usize>, &'static str> {
    if let Some(comment) = text.strip_prefix("/*") {
        comment.find("*/").map(|end| Some(end + 4)).ok_or("a comment does not end")
    } else if text.starts_with("//") || text.starts_with('#') {
        Ok(Some(text.find('\n').unwrap_or(text.len())))
    } else {
        Ok(Some(text.len() - text.trim_start().len()).filter(|&length| length > 0))
    }
}

/// Copies the string at the start of `text`, and returns its length.
fn string(text: &str, clean: &mut String) -> Option<usize> {
    let (&quote, inside) = text.as_bytes().split_first()?;
    clean.push(char::from(quote));
    let mut escaped = false;
    for (index, &byte) in inside.iter().enumerate().take_while(|&(_, &byte)| byte != b'\n') {
        if byte.is_ascii() {
            clean.push(char::from(byte));
        } else {
            // After a backslash, the character is an invalid escape, and so is a space.
            clean.push_str(&format!("{}\\{byte:03o}", if escaped { " " } else { "" }));
        }
        if byte == quote && !escaped {
            return Some(index + 2);
        }
        escaped = byte == b'\\' && !escaped;
    }
    None
}
