//! The files of kcat and other programs on librdkafka. They look like Java's, but have no escapes, and white space at
//! the end of a line does not count.

use millrace_types::Secret;

/// The keys that only librdkafka has, and whose values may have a backslash.
const OWN_KEYS: [&str; 5] =
    ["sasl.username", "sasl.password", "ssl.ca.location", "ssl.certificate.location", "ssl.key.location"];

/// Rewrites the lines with one of these keys so that Java's syntax gives them the value that kcat reads.
///
/// A value that has backslashes only in pairs counts as escaped already. So either way of writing one backslash works.
pub(super) fn in_java_syntax(text: &str) -> Secret {
    let mut rewritten = String::with_capacity(2 * text.len() + 1);
    for line in text.split_inclusive(['\r', '\n']) {
        let content = line.trim_ascii_end();
        let key = content.split_once('=').map(|(key, _)| key.trim_start_matches('\u{feff}').trim_ascii());
        if key.is_some_and(|key| OWN_KEYS.contains(&key)) {
            let is_literal = content.split(r"\\").any(|part| part.contains('\\'));
            rewritten.push_str(&content.replace('\\', if is_literal { r"\\" } else { r"\" }));
            rewritten.extend(line.matches(['\r', '\n']));
        } else {
            rewritten.push_str(line);
        }
    }
    rewritten.into()
}
