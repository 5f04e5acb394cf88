//! Reads the options in Java's `sasl.jaas.config`, such as `...ScramLoginModule required username="a" password="b";`.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use millrace_types::Secret;

/// Returns the options by their names, or `None` if `text` is malformed. The name of the login module is ignored,
/// because `sasl.mechanism` already says the same.
pub(super) fn options(text: &str) -> Option<BTreeMap<String, Secret>> {
    let mut chars = text.chars().peekable();
    let (_module, _flag) = (word(&mut chars)?, word(&mut chars)?);
    let mut options = BTreeMap::new();
    loop {
        skip_spaces(&mut chars);
        if chars.next_if_eq(&';').is_some() || chars.peek().is_none() {
            return chars.all(char::is_whitespace).then_some(options);
        }
        let name = word(&mut chars)?;
        skip_spaces(&mut chars);
        chars.next_if_eq(&'=')?;
        options.insert(name, word(&mut chars)?.into());
    }
}

fn skip_spaces(chars: &mut Peekable<Chars<'_>>) {
    while chars.next_if(|c| c.is_whitespace()).is_some() {}
}

/// Reads a bare word, or a text in single or double quotes. Inside quotes, a backslash escapes the next character.
fn word(chars: &mut Peekable<Chars<'_>>) -> Option<String> {
    skip_spaces(chars);
    let Some(quote) = chars.next_if(|c| matches!(c, '"' | '\'')) else {
        let is_inside = |c: &char| !c.is_whitespace() && !matches!(c, '=' | ';');
        return Some(std::iter::from_fn(|| chars.next_if(is_inside)).collect::<String>()).filter(|it| !it.is_empty());
    };
    let mut text = String::new();
    loop {
        match chars.next()? {
            '\\' => text.push(chars.next()?),
            c if c == quote => return Some(text),
            c => text.push(c),
        }
    }
}
