//! Checks that the repository paths mentioned in Markdown documents exist.
//!
//! The check covers link targets, and words in backticks outside code blocks. A word counts as a path of the project if
//! its first part is a folder of the project, or if it is the bare name of a `.rs` or `.md` file. `{a,b}` and `*` are
//! expanded. The `#anchor` of a link to a Markdown document must name one of its headings.
//!
//! Code, scripts and configuration files are checked only for the pages below `docs/` that they name.

use super::{Project, Violation};
use crate::tree::Tree;

/// Reports paths and anchors that do not exist.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    let mut found = check_code(project);
    for (document, text) in project.texts.iter().filter(|(path, _)| path.ends_with(".md")) {
        for (line, word, is_link) in candidates(text) {
            let (paths, anchor) = word.split_once('#').filter(|_| is_link).unwrap_or((word.as_str(), ""));
            let has_files = expand(paths).iter().all(|path| exists(&project.tree, document, path, is_link));
            if !has_files || !has_anchor(project, document, paths, anchor) {
                found.push(violation(document, line, &word));
            }
        }
    }
    found
}

fn check_code(project: &Project) -> Vec<Violation> {
    let mut found = Vec::new();
    for source in &project.sources {
        // The tests of xtask invent their pages.
        let has_invented_pages = source.is_below(&["xtask/"]);
        for (index, line) in source.lines.iter().enumerate() {
            if !(has_invented_pages && source.is_test_line(index)) {
                found.extend(missing_pages(project, line).map(|page| violation(&source.path, index + 1, page)));
            }
        }
    }
    for (file, text) in project.texts.iter().filter(|(path, _)| !path.ends_with(".md")) {
        for (index, line) in text.lines().enumerate() {
            found.extend(missing_pages(project, line).map(|page| violation(file, index + 1, page)));
        }
    }
    found
}

/// Returns the pages below `docs/` that a line of code names, if they or their anchors do not exist.
fn missing_pages<'a>(project: &'a Project, line: &'a str) -> impl Iterator<Item = &'a str> {
    let words = line.split(|c: char| !c.is_alphanumeric() && !"_-./#".contains(c));
    let pages = words.filter_map(|word| word.trim_end_matches('.').get(word.find("docs/")?..));
    pages.filter(move |page| {
        let (path, anchor) = page.split_once('#').unwrap_or((*page, ""));
        path.ends_with(".md") && !(project.tree.contains(path) && has_anchor(project, path, "", anchor))
    })
}

fn violation(file: &str, line: usize, word: &str) -> Violation {
    let message = format!("`{word}` does not exist");
    Violation { check: "paths", subject: file.to_owned(), line, message }
}

/// Returns the lines outside code blocks, each with its 0-based number.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_block = false;
    text.lines().enumerate().filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        !is_fence && !in_block && !line.starts_with("    ")
    })
}

/// Whether the link `path#anchor` in `document` finds its heading. Only Markdown documents are checked.
fn has_anchor(project: &Project, document: &str, path: &str, anchor: &str) -> bool {
    if anchor.is_empty() {
        return true;
    }
    let target = if path.is_empty() { document.to_owned() } else { join(document, &format!("../{path}")) };
    let text = project.text(&target).filter(|_| target.ends_with(".md"));
    text.is_none_or(|text| anchors(text).iter().any(|one| one == anchor))
}

/// Returns the anchors of the headings, as GitHub forms them. A repeated heading gets a number.
fn anchors(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for title in prose(text).filter_map(|(_, line)| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')) {
        let mut plain = title.trim().to_lowercase().replace(' ', "-");
        plain.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let mut anchor = plain.clone();
        let mut repeats = 0;
        while found.contains(&anchor) {
            repeats += 1;
            anchor = format!("{plain}-{repeats}");
        }
        found.push(anchor);
    }
    found
}

/// Returns words that may be paths: the 1-based line number, the word, and whether it is the target of a link.
fn candidates(text: &str) -> Vec<(usize, String, bool)> {
    let mut found = Vec::new();
    for (index, line) in prose(text) {
        let quoted = line.split('`').skip(1).step_by(2);
        found.extend(quoted.map(|word| (index + 1, word.to_owned(), false)));
        let targets = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let inside = targets.filter(|target| !target.is_empty() && !target.contains(':'));
        found.extend(inside.map(|target| (index + 1, target.to_owned(), true)));
    }
    found
}

/// Expands `a/{b,c}` into `a/b` and `a/c`.
fn expand(word: &str) -> Vec<String> {
    let Some((head, rest)) = word.split_once('{') else { return vec![word.to_owned()] };
    let Some((inside, tail)) = rest.split_once('}') else { return vec![word.to_owned()] };
    inside.split(',').flat_map(|part| expand(&format!("{head}{}{tail}", part.trim()))).collect()
}

/// Whether `word` in `document` is acceptable: it names an existing path, or is not a project path at all. `is_link`
/// means that it is a link target, and so relative to the document.
fn exists(tree: &Tree, document: &str, word: &str, is_link: bool) -> bool {
    if is_link {
        return matches(tree, &join(document.rsplit_once('/').map_or("", |(folder, _)| folder), word));
    }
    let is_pathlike = |c: char| c.is_ascii_alphanumeric() || "_-./*".contains(c);
    if word.is_empty() || word.starts_with('/') || !word.chars().all(is_pathlike) {
        return true;
    }
    match word.split_once('/') {
        Some((first, _)) if tree.is_dir(first) => matches(tree, word),
        Some(_) => true,
        None if word.ends_with(".rs") || word.ends_with(".md") => {
            tree.files.keys().any(|path| path.rsplit('/').next() == Some(word))
        }
        None => true,
    }
}

/// Whether any file or folder matches `path`. Each path component may contain one `*` wildcard.
fn matches(tree: &Tree, path: &str) -> bool {
    let path = path.trim_end_matches('/');
    if !path.contains('*') {
        return path.is_empty() || tree.contains(path);
    }
    let parts: Vec<&str> = path.split('/').collect();
    tree.files.keys().any(|file| {
        let found: Vec<&str> = file.split('/').collect();
        found.len() >= parts.len() && parts.iter().zip(&found).all(|(pattern, part)| fits(pattern, part))
    })
}

fn fits(pattern: &str, part: &str) -> bool {
    match pattern.split_once('*') {
        Some((head, tail)) => part.len() >= head.len() + tail.len() && part.starts_with(head) && part.ends_with(tail),
        None => pattern == part,
    }
}

/// Joins `folder` and `word`, with `.` and `..` resolved.
pub(super) fn join(folder: &str, word: &str) -> String {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in word.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::source::Source;

    fn faults(text: &str) -> Vec<String> {
        let files = ["core/node/src/lib.rs", "docs/adr/0001-a.md", "docs/README.md", "README.md"];
        let tree = Tree { files: files.iter().map(|path| ((*path).to_owned(), 1)).collect() };
        let texts =
            vec![("docs/README.md".to_owned(), text.to_owned()), ("README.md".to_owned(), "# Start".to_owned())];
        check(&Project { tree, sources: Vec::new(), texts }).into_iter().map(|violation| violation.message).collect()
    }

    #[test]
    fn paths_in_documents_must_exist() {
        assert_eq!(
            faults("see `core/node/src/lib.rs`, `core/node/`, `docs/adr/*.md` and `lib.rs`"),
            Vec::<String>::new()
        );
        assert_eq!(faults("see `core/node/src/gone.rs`"), ["`core/node/src/gone.rs` does not exist"]);
        assert_eq!(faults("`core/node/src/{lib,gone}.rs`"), ["`core/node/src/{lib,gone}.rs` does not exist"]);
        assert_eq!(faults("`gone.rs`"), ["`gone.rs` does not exist"]);
    }

    #[test]
    fn links_are_relative_to_the_document() {
        assert_eq!(faults("[a](adr/0001-a.md#x) [b](../README.md) [c](https://example.org/x)"), Vec::<String>::new());
        assert_eq!(faults("[a](0001-a.md)"), ["`0001-a.md` does not exist"]);
    }

    #[test]
    fn an_anchor_must_name_a_heading() {
        let page = "# The `a.b` key\n## Limits\n## Limits\n```\n# comment\n```\n";
        for link in ["#the-ab-key", "#limits", "README.md#limits-1", "../README.md#start"] {
            assert_eq!(faults(&format!("{page}[a]({link})")), Vec::<String>::new());
        }
        for link in ["#start", "#comment", "#limits-2", "../README.md#limits"] {
            assert_eq!(faults(&format!("{page}[a]({link})")), [format!("`{link}` does not exist")]);
        }
    }

    #[test]
    fn pages_that_code_names_must_exist() {
        let tree = Tree { files: [("docs/a.md".to_owned(), 1)].into() };
        let sources = vec![Source::new("x/src/a.rs", "//! See `docs/a.md#start` and docs/gone.md.")];
        let texts = vec![
            ("docs/a.md".to_owned(), "# Start".to_owned()),
            ("x/a.py".to_owned(), "# ../docs/a.md, docs/*.md, docs/a.md#end".to_owned()),
        ];
        let found: Vec<String> = check(&Project { tree, sources, texts }).into_iter().map(|one| one.message).collect();
        assert_eq!(found, ["`docs/gone.md` does not exist", "`docs/a.md#end` does not exist"]);
    }

    #[test]
    fn other_words_and_code_blocks_are_ignored() {
        assert_eq!(faults("`segment.bytes` `application/json` `a b/c` `/metrics`"), Vec::<String>::new());
        assert_eq!(faults("```\n`core/node/src/gone.rs`\n```\n"), Vec::<String>::new());
    }
}
