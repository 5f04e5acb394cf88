//! Applies waivers, the listed exceptions to the style checks. The list must be sorted, must give a reason for each
//! entry, and may only shrink.
//!
//! A line is `check subject limit reason`. The subject is a path or `path::item`, as printed with the violation. For
//! length checks, the limit must equal the item's current length: the item may not grow, and the limit must be lowered
//! when the item shrinks. For other checks the limit is `-`. An unused waiver is a violation. Lines that start with `#`
//! are comments.

use super::Violation;

/// Path of the waiver list.
pub(crate) const PATH: &str = "xtask/waivers.txt";
/// Minimum length of a waiver's reason, since one word is not enough.
const REASON_CHARS_MIN: usize = 15;

struct Waiver<'a> {
    line: usize,
    check: &'a str,
    subject: &'a str,
    limit: Option<usize>,
    used: bool,
}

/// Returns the `violations` that the waiver list `text` does not cover, plus problems in the list itself, such as
/// unused waivers.
pub(crate) fn apply(text: &str, violations: Vec<Violation>) -> Vec<Violation> {
    let (mut waivers, mut faults) = parse(text);
    for violation in violations {
        let waiver = waivers.iter_mut().find(|w| w.check == violation.check && w.subject == violation.subject);
        let Some(waiver) = waiver else {
            faults.push(violation);
            continue;
        };
        waiver.used = true;
        match (violation.measure, waiver.limit) {
            (Some(measure), Some(limit)) if measure < limit => {
                faults.push(fault(waiver.line, format!("{} has only {measure} now: lower its limit", waiver.subject)));
            }
            (Some(measure), Some(limit)) if measure == limit => {}
            (None, None) => {}
            _ => faults.push(violation),
        }
    }
    let unused = waivers.iter().filter(|waiver| !waiver.used);
    faults.extend(unused.map(|w| fault(w.line, format!("`{} {}` is unused: remove it", w.check, w.subject))));
    faults
}

fn parse(text: &str) -> (Vec<Waiver<'_>>, Vec<Violation>) {
    let mut waivers = Vec::new();
    let mut faults = Vec::new();
    let mut previous = "";
    for (index, line) in text.lines().enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line <= previous {
            faults.push(fault(index + 1, "the list must be sorted, without duplicates".to_owned()));
        }
        previous = line;
        match parse_line(index + 1, line) {
            Some(waiver) => waivers.push(waiver),
            None => faults
                .push(fault(index + 1, "expected `check subject limit reason`, with a sentence as the reason".into())),
        }
    }
    (waivers, faults)
}

fn parse_line(number: usize, line: &str) -> Option<Waiver<'_>> {
    let mut words = line.splitn(4, ' ');
    let (check, subject, limit, reason) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let limit = if limit == "-" { None } else { Some(limit.parse().ok()?) };
    let has_reason = reason.chars().count() >= REASON_CHARS_MIN;
    has_reason.then_some(Waiver { line: number, check, subject, limit, used: false })
}

fn fault(line: usize, message: String) -> Violation {
    Violation { check: "waivers", subject: PATH.to_owned(), line, measure: None, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn long(measure: usize) -> Violation {
        Violation {
            check: "function",
            subject: "a.rs::f".to_owned(),
            line: 3,
            measure: Some(measure),
            message: String::new(),
        }
    }

    fn checks(text: &str, violations: Vec<Violation>) -> Vec<(&'static str, usize)> {
        apply(text, violations).into_iter().map(|violation| (violation.check, violation.line)).collect()
    }

    const WAIVER: &str = "function a.rs::f 80 a table that reads best in one piece\n";

    #[test]
    fn a_waiver_holds_exactly_its_length() {
        assert_eq!(checks(WAIVER, vec![long(80)]), []);
        assert_eq!(checks(WAIVER, vec![long(81)]), [("function", 3)], "it may not grow");
        assert_eq!(checks(WAIVER, vec![long(75)]), [("waivers", 1)], "its limit must be lowered when the item shrinks");
    }

    #[test]
    fn an_unused_waiver_is_a_fault() {
        assert_eq!(checks(WAIVER, vec![]), [("waivers", 1)]);
        assert_eq!(checks("# only a comment\n", vec![]), []);
    }

    #[test]
    fn a_line_without_reason_waives_nothing() {
        assert_eq!(checks("function a.rs::f 80 why\n", vec![long(80)]), [("waivers", 1), ("function", 3)]);
    }

    #[test]
    fn the_list_is_sorted() {
        let text = "size b.rs 501 one table of all error codes\nsize a.rs 501 one table of all error codes\n";
        let size = |path: &str| Violation { check: "size", subject: path.to_owned(), measure: Some(501), ..long(1) };
        assert_eq!(checks(text, vec![size("a.rs"), size("b.rs")]), [("waivers", 2)]);
    }
}
