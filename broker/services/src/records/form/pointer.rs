//! Finds the value that a JSON pointer (RFC 6901) names, without building the document.
//!
//! A search looks at millions of records, so the walk allocates nothing unless a name has an escape. It has no
//! recursion, and it does not validate the parts that it skips.

use std::borrow::Cow;

/// Returns the text of the value at `path`. Of two members with one name, the first counts.
pub(super) fn find<'a>(document: &'a [u8], path: &[String]) -> Option<&'a [u8]> {
    let mut rest = document;
    for name in path {
        rest = match rest.trim_ascii_start().split_first()? {
            (b'{', members) => member(members, name)?,
            (b'[', items) => item(items, name.parse().ok()?)?,
            _ => return None,
        };
    }
    split_value(rest).map(|(value, _)| value)
}

/// Returns the content of a JSON string, or `None` if `value` is no string.
pub(super) fn string(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    let inner = value.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    if memchr::memchr(b'\\', inner).is_none() {
        return Some(Cow::Borrowed(inner));
    }
    serde_json::from_slice::<String>(value).ok().map(|text| Cow::Owned(text.into_bytes()))
}

fn member<'a>(mut rest: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    loop {
        let (name, behind) = split_value(rest)?;
        let value = behind.trim_ascii_start().strip_prefix(b":")?;
        if *string(name)? == *wanted.as_bytes() {
            return Some(value);
        }
        rest = next(value)?;
    }
}

fn item(items: &[u8], index: usize) -> Option<&[u8]> {
    (0..index).try_fold(items, |rest, _| next(rest))
}

/// Skips a value and the comma behind it.
fn next(text: &[u8]) -> Option<&[u8]> {
    split_value(text)?.1.trim_ascii_start().strip_prefix(b",")
}

/// Splits `text` into its first value and the rest.
fn split_value(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let text = text.trim_ascii_start();
    let length = match text.first()? {
        b'"' => string_end(text, 0)?,
        b'{' | b'[' => container_end(text)?,
        _ => text.iter().take_while(|byte| !matches!(byte, b',' | b'}' | b']' | ..=b' ')).count(),
    };
    text.split_at_checked(length).filter(|_| length > 0)
}

/// Returns the position behind the string that opens at `start`.
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += memchr::memchr2(b'"', b'\\', text.get(at..)?)?;
        if text.get(at) == Some(&b'"') {
            return Some(at + 1);
        }
        at += 2;
    }
}

fn container_end(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    let mut depth = 0_usize;
    loop {
        match text.get(at)? {
            b'"' => at = string_end(text, at)? - 1,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return Some(at + 1),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}
