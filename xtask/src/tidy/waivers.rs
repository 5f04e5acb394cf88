//! Applies waivers, the listed exceptions to the style checks. The list must be sorted, must give a reason for each
//! entry, and may only shrink.
//!
//! A line is `check subject reason`. The subject is a path or `path::item`, as printed with the violation. An unused
//! waiver is a violation. Lines that start with `#` are comments.

use super::Violation;

/// Path of the waiver list.
pub(crate) const PATH: &str = "xtask/waivers.txt";
/// Minimum length of a waiver's reason, since one word is not enough.
const REASON_CHARS_MIN: usize = 15;

struct Waiver<'a> {
    line: usize,
    check: &'a str,
    subject: &'a str,
    used: bool,
}

/// Returns the `violations` that the waiver list `text` does not cover, plus problems in the list itself, such as
/// unused waivers.
pub(crate) fn apply(text: &str, violations: Vec<Violation>) -> Vec<Violation> {
    let (mut waivers, mut faults) = parse(text);
    for violation in violations {
        let waiver = waivers.iter_mut().find(|w| w.check == violation.check && w.subject == violation.subject);
        match waiver {
            Some(waiver) => waiver.used = true,
            None => faults.push(violation),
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
            None => {
                faults.push(fault(index + 1, "expected `check subject reason`, with a sentence as the reason".into()))
            }
        }
    }
    (waivers, faults)
}

fn parse_line(number: usize, line: &str) -> Option<Waiver<'_>> {
    let mut words = line.splitn(3, ' ');
    let check = words.next()?;
    let subject = words.next()?;
    let reason = words.next()?;
    let has_reason = reason.chars().count() >= REASON_CHARS_MIN;
    has_reason.then_some(Waiver { line: number, check, subject, used: false })
}

fn fault(line: usize, message: String) -> Violation {
    Violation { check: "waivers", subject: PATH.to_owned(), line, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn banned(subject: &str) -> Violation {
        Violation { check: "banned", subject: subject.to_owned(), line: 3, message: String::new() }
    }

    fn checks(text: &str, violations: Vec<Violation>) -> Vec<(&'static str, usize)> {
        apply(text, violations).into_iter().map(|violation| (violation.check, violation.line)).collect()
    }

    const WAIVER: &str = "banned a.rs::f the only way to ask this library\n";

    #[test]
    fn a_waiver_covers_only_its_subject() {
        assert_eq!(checks(WAIVER, vec![banned("a.rs::f")]), []);
        assert_eq!(checks(WAIVER, vec![banned("a.rs::f"), banned("a.rs::g")]), [("banned", 3)]);
    }

    #[test]
    fn an_unused_waiver_is_a_fault() {
        assert_eq!(checks(WAIVER, vec![]), [("waivers", 1)]);
        assert_eq!(checks("# only a comment\n", vec![]), []);
    }

    #[test]
    fn a_line_without_reason_waives_nothing() {
        assert_eq!(checks("banned a.rs::f why\n", vec![banned("a.rs::f")]), [("waivers", 1), ("banned", 3)]);
    }

    #[test]
    fn the_list_is_sorted() {
        let text = "banned b.rs the only way to ask this library\nbanned a.rs the only way to ask this library\n";
        assert_eq!(checks(text, vec![banned("a.rs"), banned("b.rs")]), [("waivers", 2)]);
    }
}
