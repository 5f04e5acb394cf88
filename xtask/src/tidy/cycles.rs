//! Checks that the top-level modules of a crate do not import each other in a cycle. Test code is exempt.
//!
//! Any path that starts at the crate root counts as an import, whether in a `use` or inline. Using a name that the
//! crate root re-exports counts as importing the module that the name comes from.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::source::Source;
use super::{Project, Violation};

/// Reports each crate whose modules import each other in a cycle.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    let mut crates: BTreeMap<&str, Vec<&Source>> = BTreeMap::new();
    for source in &project.sources {
        if let Some((folder, _)) = source.path.split_once("/src/").filter(|_| !source.is_test) {
            crates.entry(folder).or_default().push(source);
        }
    }
    crates.into_iter().filter_map(|(folder, sources)| violation(folder, &imports(folder, &sources))).collect()
}

/// The imports of a crate: `imports[a][b]` lists the `file:line` locations at which module `a` imports module `b`.
type Imports = BTreeMap<String, BTreeMap<String, Vec<String>>>;

fn violation(folder: &str, imports: &Imports) -> Option<Violation> {
    let cycles: Vec<Vec<&str>> = imports.keys().filter_map(|module| shortest_cycle(imports, module)).collect();
    let shortest = cycles.iter().min_by_key(|cycle| cycle.len())?;
    let pairs = shortest.iter().zip(shortest.iter().cycle().skip(1));
    // The edge of the cycle with the fewest imports is usually the one to remove.
    let (from, to, places) = pairs
        .filter_map(|(from, to)| Some((from, to, imports.get(*from)?.get(*to)?)))
        .min_by_key(|pair| pair.2.len())?;
    let message = format!(
        "{} modules import each other in cycles, one is {} -> {}: `{from}` imports `{to}` at {}; move what both need to \
         the module below",
        cycles.len(),
        shortest.join(" -> "),
        shortest.first()?,
        places.join(", "),
    );
    Some(Violation { check: "cycle", subject: format!("{folder}/src"), line: 0, message })
}

/// Returns the shortest import cycle through the module `start`.
fn shortest_cycle<'a>(imports: &'a Imports, start: &'a str) -> Option<Vec<&'a str>> {
    let mut importers: BTreeMap<&str, &str> = BTreeMap::new();
    let mut waiting = VecDeque::from([start]);
    while let Some(module) = waiting.pop_front() {
        for imported in imports.get(module).into_iter().flat_map(BTreeMap::keys) {
            if imported == start {
                let mut cycle = vec![module];
                while let Some(importer) = cycle.last().and_then(|last| importers.get(last)) {
                    cycle.push(importer);
                }
                cycle.reverse();
                return Some(cycle);
            }
            if !importers.contains_key(imported.as_str()) {
                importers.insert(imported, module);
                waiting.push_back(imported);
            }
        }
    }
    None
}

fn imports(folder: &str, sources: &[&Source]) -> Imports {
    let files: Vec<(Vec<&str>, &Source)> =
        sources.iter().filter_map(|s| Some((module(folder, &s.path)?, *s))).collect();
    let modules: BTreeSet<&str> = files.iter().filter_map(|(path, _)| path.first().copied()).collect();
    let roots = files.iter().filter(|(path, _)| path.is_empty());
    let reexports: BTreeMap<String, String> = roots.flat_map(|(_, source)| reexports(&tokens(source))).collect();
    let mut found = Imports::new();
    for (path, source) in &files {
        let Some(importer) = path.first() else { continue };
        for (line, name) in names_from_root(&tokens(source), path.len()) {
            let imported = reexports.get(&name).map_or(name.as_str(), String::as_str);
            if imported != *importer && modules.contains(imported) {
                let places = found.entry((*importer).to_owned()).or_default().entry(imported.to_owned()).or_default();
                places.push(format!("{}:{line}", source.path));
            }
        }
    }
    found
}

/// Converts a file path in the crate `folder` to its module path: `src/a/b.rs` gives `["a", "b"]`, and the crate root
/// an empty list. Returns `None` for files outside `src/`.
fn module<'a>(folder: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let path = path.strip_prefix(folder)?.strip_prefix("/src/")?.strip_suffix(".rs")?;
    let mut parts: Vec<&str> = path.split('/').collect();
    if matches!(parts.last(), Some(&("lib" | "main" | "mod"))) {
        parts.pop();
    }
    Some(parts)
}

/// A word, `::` or another character, with its 1-based line number.
type Token = (usize, String);

/// Returns the tokens of a file, without its test code.
fn tokens(source: &Source) -> Vec<Token> {
    let mut found: Vec<Token> = Vec::new();
    for (index, line) in source.code.iter().enumerate().filter(|(index, _)| !source.is_test_line(*index)) {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let mut rest = line.trim_start();
        while let Some(first) = rest.chars().next() {
            let length = if is_word(first) {
                rest.find(|c| !is_word(c)).unwrap_or(rest.len())
            } else if rest.starts_with("::") {
                2
            } else {
                first.len_utf8()
            };
            let (token, behind) = rest.split_at(length);
            found.push((index + 1, token.to_owned()));
            rest = behind.trim_start();
        }
    }
    found
}

/// Returns each name that a `use` in the crate root imports, with the module that it comes from.
fn reexports(tokens: &[Token]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for item in tokens.split(|(_, token)| token == ";") {
        let path = item.iter().map(|(_, token)| token.as_str()).skip_while(|token| *token != "use").skip(1);
        let path: Vec<&str> = path.skip_while(|token| matches!(*token, "crate" | "self" | "::")).collect();
        let ends = path.iter().zip(path.iter().skip(1).chain([&";"]));
        for (name, _) in ends.filter(|(_, next)| matches!(**next, "," | "}" | ";")) {
            found.extend(path.first().map(|module| ((*name).to_owned(), (*module).to_owned())));
        }
    }
    found
}

/// Returns the top-level names that a module refers to, such as `a` in `crate::a::b`. `depth` is the module's nesting
/// level; a path with that many `super::` counts like one with `crate::`.
fn names_from_root(tokens: &[Token], depth: usize) -> Vec<Token> {
    let mut found = Vec::new();
    let mut supers = 0;
    for (at, (_, token)) in tokens.iter().enumerate() {
        match token.as_str() {
            "super" => supers += 1,
            "::" if supers > 0 => {}
            "crate" => supers = depth,
            _ => supers = 0,
        }
        let is_path = tokens.get(at + 1).is_some_and(|(_, next)| next == "::");
        let goes_on = tokens.get(at + 2).is_some_and(|(_, next)| next == "super");
        if supers == depth && token != "::" && is_path && !goes_on {
            found.extend(first_names(tokens.get(at + 2..).unwrap_or_default()));
        }
    }
    found
}

/// Returns the first segment of a path, or of each path in a `{...}` group.
fn first_names(tokens: &[Token]) -> Vec<Token> {
    if tokens.first().is_none_or(|(_, token)| token != "{") {
        return tokens.first().cloned().into_iter().collect();
    }
    let mut found = Vec::new();
    let mut braces = 0;
    for (previous, token) in tokens.iter().zip(tokens.iter().skip(1)) {
        match previous.1.as_str() {
            "{" => braces += 1,
            "}" => braces -= 1,
            _ => {}
        }
        if braces == 0 {
            break;
        }
        if braces == 1 && matches!(previous.1.as_str(), "{" | ",") && token.1 != "}" {
            found.push(token.clone());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Tree;

    fn faults(files: &[(&str, &str)]) -> Vec<Violation> {
        let sources = files.iter().map(|(path, text)| Source::new(path, text)).collect();
        check(&Project { tree: Tree::default(), sources, texts: Vec::new() })
    }

    #[test]
    fn a_cycle_is_named_with_the_rarest_import_in_it() {
        let found = faults(&[
            ("x/src/a/mod.rs", "use crate::b::{C, D};\n"),
            ("x/src/a/deep.rs", "use crate::b::C;\n"),
            ("x/src/b.rs", "fn f() {\n    crate::a::g();\n}\n"),
            ("x/src/c.rs", "use crate::a::A;\nuse crate::b::C;\n"),
        ]);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].subject, "x/src");
        assert!(found[0].message.contains("a -> b -> a: `b` imports `a` at x/src/b.rs:2;"), "{}", found[0].message);
    }

    #[test]
    fn a_cycle_may_have_any_length() {
        let files = [
            ("x/src/a.rs", "use crate::b::B;"),
            ("x/src/b.rs", "use crate::{c::C, d::{e, a}};"),
            ("x/src/c.rs", "use crate::d;"),
            ("x/src/d.rs", ""),
        ];
        assert_eq!(faults(&files), []);
        let closed = [&files[..3], &[("x/src/d.rs", "type A = crate::a::A;")]].concat();
        assert!(
            faults(&closed)[0].message.starts_with("4 modules import each other in cycles, one is a -> b -> d -> a:")
        );
    }

    #[test]
    fn every_way_to_the_root_counts() {
        let into_a = |path, text| faults(&[("x/src/a.rs", "use crate::b::B;"), (path, text)]).len();
        assert_eq!(into_a("x/src/b.rs", "use super::a::A;"), 1);
        assert_eq!(into_a("x/src/b/c.rs", "use super::super::a::A;"), 1);
        assert_eq!(into_a("x/src/b/c.rs", "use super::super::{c, a};"), 1);
        assert_eq!(into_a("x/src/b/c.rs", "use super::a::A;"), 0, "this is b::a");
        assert_eq!(into_a("x/src/b.rs", "use crate::{\n    d::{a, b},\n};"), 0, "this is d::a");
        assert_eq!(into_a("x/src/b.rs", "pub(crate) a: A, // crate::a"), 0);
    }

    #[test]
    fn a_reexport_of_the_root_hides_nothing() {
        let files =
            |root| [("x/src/lib.rs", root), ("x/src/a.rs", "use crate::b::B;"), ("x/src/b.rs", "use crate::A;")];
        assert_eq!(faults(&files("mod a;\npub use a::{A, C};\n")).len(), 1);
        assert_eq!(faults(&files("mod a;\npub use a::deep::{C as A};\n")).len(), 1);
        assert_eq!(faults(&files("mod a;\npub use a::C;\npub struct A;\n")), []);
    }

    #[test]
    fn tests_and_other_crates_are_left_out() {
        let tests = "#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}\n";
        assert_eq!(faults(&[("x/src/a.rs", "use crate::b::B;"), ("x/src/b.rs", tests)]), []);
        assert_eq!(faults(&[("x/src/a.rs", "use crate::b::B;"), ("x/src/b/tests.rs", "use crate::a::A;")]), []);
        assert_eq!(faults(&[("x/src/a.rs", "use crate::b::B;"), ("y/src/b.rs", "use crate::a::A;")]), []);
    }
}
