//! Regular expressions from clients, which match whole names of topics or whole transactional ids.

use regex_lite::{Regex, RegexBuilder};

/// The size limits, in bytes, with which a pattern is compiled, until one suffices. Larger patterns are refused.
const SIZE_LIMITS: [usize; 4] = [4 << 10, 16 << 10, 64 << 10, 256 << 10];

/// A compiled regular expression in RE2's syntax.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    /// The size limit that was sufficient.
    size: usize,
}

impl Pattern {
    /// Compiles `pattern` so that it matches whole names.
    ///
    /// # Errors
    /// Describes why the pattern is invalid or too large.
    pub fn new(pattern: &str) -> Result<Self, String> {
        let build = |text: &str, size| {
            let regex = RegexBuilder::new(text).size_limit(size).build().map_err(|error| error.to_string())?;
            Ok::<_, String>(Self { regex, size })
        };
        let [smaller @ .., largest] = SIZE_LIMITS;
        // The pattern is checked alone first, because the parentheses around it would make `a)(b` valid.
        build(pattern, largest)?;
        let whole = format!("^(?:{pattern})$");
        smaller.into_iter().find_map(|size| build(&whole, size).ok()).map_or_else(|| build(&whole, largest), Ok)
    }

    /// Whether the pattern matches all of `name`.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name)
    }

    /// Returns a measure for the time that matching `name` can take: its length times the size of the pattern.
    #[must_use]
    pub const fn cost(&self, name: &str) -> usize {
        name.len().saturating_mul(self.size)
    }
}
