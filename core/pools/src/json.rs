//! Bounds the memory of JSON before it is parsed.

/// Returns an upper bound of the values in JSON text, without allocating.
///
/// A value of 5 bytes can take 700 as part of a tree, so a limit on the text's size does not bound the tree well.
#[must_use]
pub fn json_values(text: &[u8]) -> usize {
    1 + outside_strings(text).filter(|byte| b"[{,".contains(byte)).count()
}

/// Returns the bytes of JSON text that are in no string.
pub fn outside_strings(text: &[u8]) -> impl Iterator<Item = &u8> {
    let mut in_string = false;
    let mut escaped = false;
    text.iter().filter(move |byte| {
        in_string ^= **byte == b'"' && !escaped;
        escaped = in_string && **byte == b'\\' && !escaped;
        !in_string
    })
}
