//! No line has the form `let (a, b) = (x, y);`. It packs unrelated statements, and hides their order and their locks.

use super::Violation;
use super::source::Source;

/// Reports each line that builds a tuple only to take it apart.
pub(crate) fn check(source: &Source) -> Vec<Violation> {
    let mut found = Vec::new();
    for (index, line) in source.code.iter().enumerate() {
        if is_packed(line.trim()) {
            found.push(Violation {
                check: "packed-tuples",
                subject: source.path.clone(),
                line: index + 1,
                message: "a tuple packs several statements: give each value a statement of its own".to_owned(),
            });
        }
    }
    found
}

fn is_packed(line: &str) -> bool {
    let statement = line.strip_prefix("let ").unwrap_or(line);
    let Some(value) = after_tuple(statement).and_then(|rest| rest.strip_prefix(" = ")) else { return false };
    after_tuple(value) == Some(";")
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

    #[test]
    fn packed_bindings_and_assignments_are_reported() {
        let text = "fn a() {\n    let (a, mut b) = (x(1, 2), [y, z]);\n    (self.a, b) = (1, 2);\n}";
        let lines: Vec<usize> = check(&Source::new("a.rs", text)).iter().map(|fault| fault.line).collect();
        assert_eq!(lines, [2, 3]);
    }

    #[test]
    fn a_tuple_that_comes_from_elsewhere_may_be_taken_apart() {
        for line in [
            "let (a, b) = split(x, y);",
            "let (a, b) = (0..4).partition(is_even);",
            "let (a, b) = (self.call)(x, y);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "let pair = (x, y);",
        ] {
            assert!(!is_packed(line), "{line}");
        }
    }
}
