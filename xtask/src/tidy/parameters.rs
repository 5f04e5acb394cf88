//! A function has no tuple pattern among its parameters. Clippy counts such a pattern as one parameter, so it would
//! escape the limit on their number.

use super::Violation;
use super::source::Source;

/// Reports functions that unpack a tuple in their signature.
pub(crate) fn check(source: &Source) -> Vec<Violation> {
    let mut found = Vec::new();
    for (index, line) in source.code.iter().enumerate() {
        let Some(name) = function_name(line) else { continue };
        if has_tuple_pattern(source.code.iter().skip(index).flat_map(|line| line.chars())) {
            found.push(Violation {
                check: "parameters",
                subject: format!("{}::{name}", source.path),
                line: index + 1,
                message: format!("`{name}` unpacks a tuple in its signature: use plain parameters or a named type"),
            });
        }
    }
    found
}

/// Returns the name after `fn` if the line declares a function.
fn function_name(line: &str) -> Option<&str> {
    let at = line.match_indices("fn ").map(|(at, _)| at).find(|at| {
        let before = line.get(..*at).unwrap_or_default();
        before.is_empty() || before.ends_with(|c: char| c.is_whitespace())
    })?;
    let rest = line.get(at + 3..)?.trim_start();
    let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_')?;
    rest.get(..end).filter(|name| !name.is_empty())
}

/// Whether the signature at the start of `code` has a parameter of the form `(a, b): T`.
fn has_tuple_pattern(code: impl Iterator<Item = char>) -> bool {
    let mut depth = 0;
    let mut previous = ' ';
    let mut is_tuple = false;
    for c in code.filter(|c| !c.is_whitespace()) {
        match c {
            '{' | ';' if depth == 0 => break,
            ':' if depth == 1 && previous == ')' && is_tuple => return true,
            '(' | '[' => {
                if depth == 1 {
                    is_tuple = matches!(previous, '(' | ',' | '&');
                }
                depth += 1;
            }
            ')' | ']' => {
                is_tuple &= depth != 2 || previous != '(';
                depth -= 1;
            }
            _ => {}
        }
        previous = c;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(text: &str) -> usize {
        check(&Source::new("a.rs", text)).len()
    }

    #[test]
    fn names_are_found_after_qualifiers() {
        assert_eq!(function_name("    pub(crate) const fn a<T>(x: T) {"), Some("a"));
        assert_eq!(function_name("fn b() {"), Some("b"));
        assert_eq!(function_name("type F = fn(u8) -> u8;"), None);
        assert_eq!(function_name("let defn = 1;"), None);
    }

    #[test]
    fn a_tuple_pattern_is_reported() {
        assert_eq!(faults("fn a((x, y): (u8, u8)) {}"), 1);
        assert_eq!(faults("fn a<F: Fn(u8)>(\n    f: [F; 2],\n    &(x, Y { y }): &Pair,\n) {}"), 1);
        assert_eq!(faults("fn a() {}\npub(crate) fn b(&self, (x, y): Pair) {}"), 1);
    }

    #[test]
    fn tuple_values_and_other_patterns_are_allowed() {
        assert_eq!(faults("fn a(key: (u8, u8), (): (), Path(name): Path<String>) -> (u8, u8);"), 0);
        assert_eq!(faults("fn a() { b(|c, (x, y): (u8, u8)| x) }"), 0);
    }
}
