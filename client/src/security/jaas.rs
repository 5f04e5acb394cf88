//! Reads the options in Java's `sasl.jaas.config`, such as `...ScramLoginModule required username="a" password="b";`.

use std::collections::BTreeMap;

use millrace_types::Secret;

/// Returns the options by their names, or `None` if `text` is malformed. The name of the login module is ignored,
/// because `sasl.mechanism` already says the same.
pub(super) fn options(text: &str) -> Option<BTreeMap<String, Secret>> {
    let rest = &mut { text };
    let (_module, _flag) = (word(rest)?, word(rest)?);
    let mut options = BTreeMap::new();
    loop {
        if take(rest, ';') || rest.is_empty() {
            skip_spaces(rest);
            return rest.is_empty().then_some(options);
        }
        let name = word(rest)?;
        take(rest, '=').then_some(())?;
        options.insert(name, word(rest)?.into());
    }
}

/// Skips white space, and comments in the two forms of Java.
fn skip_spaces(rest: &mut &str) {
    loop {
        *rest = rest.trim_start();
        let end = match rest.get(..2) {
            Some("//") => "\n",
            Some("/*") => "*/",
            _ => return,
        };
        *rest = rest[2..].split_once(end).map_or("", |(_, after)| after);
    }
}

/// Skips white space, and then `sign` if that comes next. Returns whether it did.
fn take(rest: &mut &str, sign: char) -> bool {
    skip_spaces(rest);
    rest.strip_prefix(sign).map(|after| *rest = after).is_some()
}

/// Reads a bare word, or a text in single or double quotes with the escapes of Java's `StreamTokenizer`.
fn word(rest: &mut &str) -> Option<String> {
    let Some(quote) = ['"', '\''].into_iter().find(|quote| take(rest, *quote)) else {
        let end = rest.find(|c: char| c.is_whitespace() || matches!(c, '=' | ';')).unwrap_or(rest.len());
        let bare;
        (bare, *rest) = rest.split_at(end);
        return Some(bare.to_owned()).filter(|bare| !bare.is_empty());
    };
    let mut text = String::new();
    loop {
        match next(rest)? {
            '\\' => text.push(escape(rest)?),
            c if c == quote => return Some(text),
            c => text.push(c),
        }
    }
}

fn next(rest: &mut &str) -> Option<char> {
    rest.chars().next().inspect(|first| *rest = &rest[first.len_utf8()..])
}

/// Reads the text after a backslash: an octal number below 256, the letter of a control character, or any other one.
fn escape(rest: &mut &str) -> Option<char> {
    let digits = rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
    if let Some((end, code)) = (1..=digits).rev().find_map(|end| Some((end, u8::from_str_radix(&rest[..end], 8).ok()?)))
    {
        *rest = &rest[end..];
        return Some(code.into());
    }
    Some(match next(rest)? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        other => other,
    })
}
