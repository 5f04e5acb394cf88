//! A number with its noun.

use indicatif::HumanCount;

/// Returns a text such as `1 topic` or `5,000 topics`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", HumanCount(count), if count == 1 { "" } else { "s" })
}
