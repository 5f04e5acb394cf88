//! Checks that the rule numbers in comments and documents resolve through the index in `docs/reference/rules.md`.
//!
//! A number is a capital letter and one or two digits. A page defines it in bold or in a heading. Text in backticks and
//! in code blocks is not read.

use std::collections::BTreeMap;

use super::doc_paths::join;
use super::source::Source;
use super::{Project, Violation};

const FOLDER: &str = "docs/reference";
const PAGE: &str = "docs/reference/rules.md";

/// Common words that have the form of a number: percentiles, the object store, and types of numbers.
const OTHER_WORDS: &[&str] = &["P50", "P90", "P95", "P99", "S3", "F32", "F64", "I64", "U8", "U16", "U32", "U64"];

/// The page of each number.
type Index = BTreeMap<String, String>;

/// Reports numbers that have no definition or several, and differences between the index and the pages.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    let mut found = Vec::new();
    let index = index(project.text(PAGE).unwrap_or_default(), &mut found);
    let mut undefined = index.clone();
    for (path, text) in project.texts.iter().filter(|(path, _)| path.ends_with(".md")) {
        for (line, prose) in prose(text) {
            for mention in mentions(&prose, &index) {
                let number = mention.number;
                let is_definition = prose.starts_with('#') || mention.is_bold;
                let message = match index.get(number) {
                    None => not_in_index(number),
                    Some(_) if !is_definition => continue,
                    Some(page) if page == path && undefined.remove(number).is_some() => continue,
                    Some(_) if !mention.is_bold && OTHER_WORDS.contains(&number) => continue,
                    Some(page) => format!("{number} is defined twice: the index has it in {page}"),
                };
                found.push(violation(path, line, message));
            }
        }
    }
    for source in &project.sources {
        for (line, comment) in comments(source) {
            let unknown = mentions(&comment, &index).into_iter().filter(|mention| !index.contains_key(mention.number));
            found.extend(unknown.map(|mention| violation(&source.path, line, not_in_index(mention.number))));
        }
    }
    found.extend(undefined.iter().map(|(number, page)| violation(PAGE, 0, format!("{page} does not define {number}"))));
    found
}

fn not_in_index(number: &str) -> String {
    format!("{number} is not in the index of {PAGE}; put it in backticks if it is no rule")
}

fn violation(path: &str, line: usize, message: String) -> Violation {
    Violation { check: "rules", subject: path.to_owned(), line, message }
}

/// Reads the rows of the index, such as `| R1 to R3, M15 | subject | [name](page.md) |`.
fn index(text: &str, found: &mut Vec<Violation>) -> Index {
    let mut index = Index::new();
    let section = text.lines().zip(1..).skip_while(|(row, _)| *row != "## Index").skip(1);
    for (row, line) in section.take_while(|(row, _)| !row.starts_with('#')) {
        let (Some(numbers), Some((_, link))) = (row.split('|').nth(1), row.rsplit_once("](")) else { continue };
        let page = join(FOLDER, link.split([')', '#']).next().unwrap_or_default());
        for range in numbers.split(',').map(str::trim) {
            let (first, last) = range.split_once(" to ").unwrap_or((range, range));
            let ends = parse(first).zip(parse(last)).filter(|(first, last)| first.0 == last.0 && first.1 <= last.1);
            let Some(((letter, first), (_, last))) = ends else {
                found.push(violation(PAGE, line, format!("`{range}` is no range of numbers")));
                continue;
            };
            for number in (first..=last).map(|digits| format!("{letter}{digits}")) {
                if index.insert(number.clone(), page.clone()).is_some() {
                    found.push(violation(PAGE, line, format!("the index has {number} twice")));
                }
            }
        }
    }
    index
}

/// Returns the letter and the value of a word that has the form of a number.
fn parse(word: &str) -> Option<(char, u8)> {
    let letter = word.chars().next().filter(char::is_ascii_uppercase)?;
    let digits = word.get(1..)?;
    if digits.len() > 2 || digits.starts_with(['0', '+']) {
        return None;
    }
    Some((letter, digits.parse().ok()?))
}

struct Mention<'a> {
    number: &'a str,
    is_bold: bool,
}

/// Returns the numbers in a line. A letter that the index lacks counts only after "rule" or "invariant".
fn mentions<'a>(line: &'a str, index: &Index) -> Vec<Mention<'a>> {
    let mut found = Vec::new();
    let mut previous = "";
    for word in line.split(|c: char| !c.is_alphanumeric() && !"_*-".contains(c)).filter(|word| !word.is_empty()) {
        let number = word.trim_matches('*');
        if let Some((letter, _)) = parse(number) {
            let is_announced = ["rule", "rules", "invariant"].iter().any(|name| name.eq_ignore_ascii_case(previous));
            let is_family = index.keys().any(|known| known.starts_with(letter)) && !OTHER_WORDS.contains(&number);
            if is_announced || is_family || index.contains_key(number) {
                found.push(Mention { number, is_bold: word.starts_with("**") });
            }
        }
        previous = word;
    }
    found
}

/// Returns the lines of a document outside code blocks, with their 1-based numbers.
fn prose(text: &str) -> Vec<(usize, String)> {
    let mut in_block = false;
    let lines = (1..).zip(text.lines()).filter(|(_, line)| {
        in_block ^= line.trim_start().starts_with("```");
        !in_block
    });
    lines.map(|(number, line)| (number, without_code(line))).collect()
}

/// Returns the line comments of a file, with their 1-based line numbers.
fn comments(source: &Source) -> impl Iterator<Item = (usize, String)> {
    (1..).zip(source.lines.iter().zip(&source.code)).filter_map(|(number, (line, code))| {
        let rest: String = line.chars().skip(code.trim_end().chars().count()).collect();
        rest.trim_start().starts_with("//").then(|| (number, without_code(&rest)))
    })
}

fn without_code(line: &str) -> String {
    line.split('`').step_by(2).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::{PAGE, Project, Source, check};
    use crate::tree::Tree;

    const ROW: &str = "| S1 to S2, P1 | things | [a.md](../a.md#rules) |";
    const RULES: &str = "**S1. One.** As S2 says.\n\n| **S2** | Two. |\n\n## Three (P1)\n";

    /// Returns the faults of a project with these rows in the index, this page `docs/a.md`, and this Rust file.
    fn faults(rows: &str, page: &str, code: &str) -> Vec<String> {
        let index =
            format!("# Rules\n\n## Index\n\n| numbers | subject | page |\n{rows}\n\n## Other\n\n| x | [a](a.md) |");
        let texts = vec![(PAGE.to_owned(), index), ("docs/a.md".to_owned(), page.to_owned())];
        let found = check(&Project { tree: Tree::default(), sources: vec![Source::new("x/src/a.rs", code)], texts });
        let short = |message: &str| message.split([';', ':']).next().unwrap().replace(PAGE, "rules");
        found.iter().map(|fault| format!("{}: {}", fault.line, short(&fault.message))).collect()
    }

    #[test]
    fn a_cited_number_must_be_in_the_index() {
        assert_eq!(faults(ROW, RULES, "//! See S1 and (S2, P1).\n"), Vec::<String>::new());
        assert_eq!(faults(ROW, RULES, "\nf(\"é\"); // S1 to S7.\n"), ["2: S7 is not in the index of rules"]);
        assert_eq!(faults(ROW, RULES, "/// Rule Q4 holds.\n"), ["1: Q4 is not in the index of rules"]);
        assert_eq!(faults(ROW, &format!("{RULES}See P2."), ""), ["6: P2 is not in the index of rules"]);
    }

    #[test]
    fn other_words_are_no_numbers() {
        let words = "S3, P256, P-256, X509, X25519, P99, V2, S0, UTF-8, ES256, MY_S7, EU-S7, `S7`";
        let page = format!("{RULES}{words}\n## On S3\n```\nS7\n```\n");
        assert_eq!(faults(ROW, &page, &format!("// {words}\nlet S7 = \"// S8\";\n")), Vec::<String>::new());
    }

    #[test]
    fn the_object_store_may_be_in_a_heading_although_a_rule_has_its_name() {
        let row = "| S3 | things | [a.md](../a.md) |";
        let rules = "**S3** Three.\n";
        assert_eq!(faults(row, &format!("{rules}## Backups on S3\n"), ""), Vec::<String>::new());
        assert_eq!(faults(row, &rules.repeat(2), ""), ["2: S3 is defined twice"]);
    }

    #[test]
    fn a_number_has_one_definition_on_the_page_of_the_index() {
        assert_eq!(faults(ROW, &format!("{RULES}## Again (S1)"), ""), ["6: S1 is defined twice"]);
        assert_eq!(faults(&format!("{ROW}\n**S2** Elsewhere."), RULES, ""), ["7: S2 is defined twice"]);
        assert_eq!(faults(ROW, &RULES.replace("**S2**", "S2"), ""), ["0: docs/a.md does not define S2"]);
    }

    #[test]
    fn the_index_has_each_number_once_and_only_ranges() {
        let with = |numbers: &str| faults(&format!("{ROW}\n| {numbers} | more | [a.md](../a.md) |"), RULES, "");
        assert_eq!(with("S2"), ["7: the index has S2 twice"]);
        assert_eq!(with("S2 to P1"), ["7: `S2 to P1` is no range of numbers"]);
    }
}
