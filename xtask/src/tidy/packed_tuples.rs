//! No statement has the form `let (a, b) = (x, y);`. It packs unrelated statements, and hides their order and their
//! locks.
//!
//! The same holds for an assignment, also as the body of a match arm or a closure, and for `Default::default()` in
//! place of the second tuple.

use super::Violation;
use super::source::Source;

/// The tokens after which a pattern of `let` or an assignment can begin.
const BEFORE_PLACES: [&str; 6] = ["let", "=>", "|", "{", "}", ";"];

/// Reports each statement that builds a tuple only to take it apart.
pub(crate) fn check(source: &Source) -> Vec<Violation> {
    let code = source.code.join("\n");
    let mut found = Vec::new();
    for (at, _) in code.match_indices('(') {
        let (before, statement) = code.split_at(at);
        let begins_places = BEFORE_PLACES.iter().any(|token| before.trim_end().ends_with(token));
        if begins_places && is_packed(statement) {
            found.push(Violation {
                check: "packed-tuples",
                subject: source.path.clone(),
                line: before.matches('\n').count() + 1,
                message: "a tuple packs several statements: give each value a statement of its own".to_owned(),
            });
        }
    }
    found
}

fn is_packed(statement: &str) -> bool {
    let Some(value) = assigned_value(statement) else { return false };
    let rest = value.strip_prefix("Default::default()").or_else(|| after_tuple(value));
    // With `else` or a block after it, the pattern tests several values at once.
    rest.is_some_and(|rest| rest.trim_start().starts_with([';', ',', ')', '}']))
}

/// Returns the text after the `=`, if `statement` begins with `(a, b) =` or `(a, b): (A, B) =`.
fn assigned_value(statement: &str) -> Option<&str> {
    let mut rest = after_tuple(statement)?;
    if let Some(types) = rest.strip_prefix(':') {
        rest = after_tuple(types.trim_start())?;
    }
    Some(rest.trim_start().strip_prefix('=')?.trim_start())
}

/// Returns the text after the tuple with which `text` begins.
fn after_tuple(text: &str) -> Option<&str> {
    let inside = text.strip_prefix('(')?;
    let mut depth = 0;
    let mut has_comma = false;
    for (at, c) in inside.char_indices() {
        match c {
            ')' if depth == 0 => return if has_comma { inside.get(at + 1..) } else { None },
            ',' if depth == 0 => has_comma = true,
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported_lines(text: &str) -> Vec<usize> {
        check(&Source::new("a.rs", text)).iter().map(|fault| fault.line).collect()
    }

    #[test]
    fn packed_bindings_and_assignments_are_reported() {
        let text = "fn a() {\n    let (a, mut b) = (x(1, 2), [y, z]);\n    (self.a, b) = (1, 2);\n}";
        assert_eq!(reported_lines(text), [2, 3]);
    }

    #[test]
    fn defaults_types_arms_closures_and_line_breaks_hide_no_tuple() {
        for text in [
            "let (a, b) = Default::default();",
            "{ (self.a, self.b) = Default::default(); }",
            "let (a, b): (u8, Vec<(u8, u8)>) = (1, Vec::new());",
            "Some(x) => (a, b) = (x, y),",
            "Some(x) => { (a, b) = (x, y) }",
            "change(|it| (it.a, it.b) = (1, 2));",
            "let (a, b) =\n    (x, y);",
            "let (a, b) = (\n    x,\n    y,\n);",
        ] {
            assert_eq!(reported_lines(text), [1], "{text}");
        }
    }

    #[test]
    fn a_tuple_that_comes_from_elsewhere_may_be_taken_apart() {
        for text in [
            "let (a, b) = split(x, y);",
            "let (a, b) = (0..4).partition(is_even);",
            "let (a, b) = (self.call)(x, y);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "let (Some(a), Some(b)) =\n    (x, y)\nelse { return };",
            "if let (Some(a), 0) = (x, y) {}",
            "let pair = (x, y);",
            "const PAIR: (u8, u8) = (1, 2);",
            "match pair { (a, b) => (b, a), }",
            "any(|it| (it.a, it.b) == (1, 2));",
        ] {
            assert!(reported_lines(text).is_empty(), "{text}");
        }
    }
}
