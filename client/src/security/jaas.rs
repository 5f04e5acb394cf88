//! Parses JAAS, the syntax of Java's login settings. No error quotes the text, since it has passwords.
//!
//! ```text
//! file   = { NAME "{" { module } "}" ";" }
//! module = CLASS FLAG { NAME "=" VALUE } ";"
//! ```

use std::collections::BTreeMap;

use millrace_types::Secret;

/// One login module.
#[derive(Debug)]
pub struct Module {
    /// The name of its section in a file; empty in `sasl.jaas.config`.
    pub section: String,
    /// The class, without its package.
    pub class: String,
    /// The options by their names.
    pub options: BTreeMap<String, Secret>,
}

/// Returns the modules of a file, or of a value of `sasl.jaas.config`.
///
/// # Errors
/// The text is malformed.
pub fn parse(text: &str) -> Result<Vec<Module>, String> {
    let mut reader = Reader(text);
    reader.modules().ok_or_else(|| {
        let line = text[..text.len() - reader.0.len()].lines().count().max(1);
        format!("line {line} of the JAAS text is malformed: write `CLASS required user_NAME=\"PASSWORD\";`")
    })
}

/// The text that is not read yet.
struct Reader<'a>(&'a str);

impl Reader<'_> {
    fn modules(&mut self) -> Option<Vec<Module>> {
        let mut modules = Vec::new();
        let mut section = String::new();
        loop {
            if self.take('}') {
                section.clear();
            } else if self.0.is_empty() {
                return section.is_empty().then_some(modules);
            } else if !self.take(';') {
                let name = self.word()?;
                if self.take('{') {
                    section = name;
                } else {
                    let class = name.rsplit('.').next()?.to_owned();
                    modules.push(Module { section: section.clone(), class, options: self.options()? });
                }
            }
        }
    }

    fn options(&mut self) -> Option<BTreeMap<String, Secret>> {
        let flag = self.word()?.to_ascii_lowercase();
        matches!(flag.as_str(), "required" | "requisite" | "sufficient" | "optional").then_some(())?;
        let mut options = BTreeMap::new();
        while !self.take(';') && !self.0.is_empty() {
            let name = self.word()?;
            self.take('=').then_some(())?;
            options.insert(name, Secret::new(self.word_until("=;")?));
        }
        Some(options)
    }

    /// Skips white space and comments, and then `sign` if that comes next. Returns whether it did.
    fn take(&mut self, sign: char) -> bool {
        loop {
            // Compose files continue lines with a backslash, since the images copy variables into a properties file.
            self.0 = self.0.trim_start_matches(|c: char| c.is_whitespace() || c == '\\');
            let end = match self.0.get(..2) {
                Some("//") => "\n",
                Some("/*") => "*/",
                _ => break,
            };
            self.0 = self.0[2..].split_once(end).map_or("", |(_, after)| after);
        }
        let Some(after) = self.0.strip_prefix(sign) else { return false };
        self.0 = after;
        true
    }

    fn word(&mut self) -> Option<String> {
        self.word_until("=;{}\\")
    }

    /// Reads a bare word up to one of `ends`, or a quoted text with the escapes of Java's `StreamTokenizer`.
    fn word_until(&mut self, ends: &str) -> Option<String> {
        let Some(quote) = ['"', '\''].into_iter().find(|quote| self.take(*quote)) else {
            let end = self.0.find(|c: char| c.is_whitespace() || ends.contains(c)).unwrap_or(self.0.len());
            let (bare, after) = self.0.split_at(end);
            self.0 = after;
            return (!bare.is_empty()).then(|| bare.trim_end_matches('\\').to_owned());
        };
        let mut word = String::new();
        let mut rest = self.0;
        loop {
            word.push(match next(&mut rest)? {
                '\n' => return None,
                '\\' => escape(&mut rest)?,
                c if c == quote => break,
                c => c,
            });
        }
        self.0 = rest;
        Some(word)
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
