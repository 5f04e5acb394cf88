//! Reads a number with a unit, such as `512 MiB` or `90s`.
//!
//! Each caller passes its own units, since their meanings differ: `K` is 1,024 for the client and 1,000 for the broker.

/// A table of units. Each row has the names of one unit, and its size in the smallest unit.
pub type Units = [(&'static [&'static str], u64)];

/// A number and its unit, as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quantity<'a> {
    /// The text before the unit. The caller decides which numbers it accepts.
    pub number: &'a str,
    /// The letters at the end, which may be none.
    pub unit: &'a str,
}

impl<'a> Quantity<'a> {
    /// Splits `text` before the letters at its end. Spaces may separate the two parts.
    #[must_use]
    pub fn split(text: &'a str) -> Self {
        let (number, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
        Self { number: number.trim_end(), unit }
    }

    /// Returns the first term of a sum such as `1h 30min`, and the further terms.
    #[must_use]
    pub fn split_first(sum: &'a str) -> (Self, &'a str) {
        let from_unit = sum.trim_start_matches(|c: char| !c.is_alphabetic());
        let rest = from_unit.trim_start_matches(char::is_alphabetic);
        let (term, rest) = sum.split_at(sum.len() - rest.len());
        (Self::split(term), rest.trim_start())
    }
}

/// Returns the size of the unit `name`, whatever its case.
#[must_use]
pub fn size_of_unit(name: &str, units: &Units) -> Option<u64> {
    let (_, size) = units.iter().find(|(names, _)| names.iter().any(|known| known.eq_ignore_ascii_case(name)))?;
    Some(*size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_is_the_letters_at_the_end() {
        for (text, number, unit) in [("512 MiB", "512", "MiB"), ("1e3ms", "1e3", "ms"), ("7", "7", ""), ("", "", "")] {
            assert_eq!(Quantity::split(text), Quantity { number, unit }, "{text}");
        }
    }

    #[test]
    fn a_term_ends_after_its_unit() {
        assert_eq!(Quantity::split_first("1.5 h 30min"), (Quantity { number: "1.5", unit: "h" }, "30min"));
        assert_eq!(Quantity::split_first("5µs1"), (Quantity { number: "5", unit: "µs" }, "1"));
        assert_eq!(Quantity::split_first("7 8"), (Quantity { number: "7 8", unit: "" }, ""));
    }

    #[test]
    fn a_unit_has_any_of_its_names_in_any_case() {
        const UNITS: &Units = &[(&["s"], 1), (&["m", "min"], 60)];
        assert_eq!(["s", "MIN", "m", ""].map(|name| size_of_unit(name, UNITS)), [Some(1), Some(60), Some(60), None]);
    }
}
