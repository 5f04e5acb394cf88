//! Compares `printed.txt` with the sources, and with what the scenes have done.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::SCENES;
use super::operator::is_placeholder;

/// The folders with the product's code.
const SOURCES: [&str; 6] = ["apps", "broker", "client/src", "core", "protocol", "storage"];

/// The sections of the list that are no scene.
const SAME: &str = "same command";
const NAMED: &str = "only named";
const OTHERS: [&str; 5] = [SAME, NAMED, "other tests", "not run", "no command"];

/// A line of the list: a file and a command that it prints, or `cause` and a kind.
struct Row {
    section: &'static str,
    place: &'static str,
    text: &'static str,
}

fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut section = "";
    for line in include_str!("printed.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']');
            assert!(SCENES.contains(&section) || OTHERS.contains(&section), "there is no scene {section}");
        } else {
            let (place, text) = line.split_once(' ').expect(line);
            rows.push(Row { section, place, text });
        }
    }
    rows
}

/// The words of a command that are the same in every message, and the keys of its settings.
fn fixed_words(command: &str) -> impl Iterator<Item = &str> {
    let words = command.split(' ').filter_map(|word| word.split(['=', '{', '$']).next());
    words.filter(|word| !word.is_empty() && !is_placeholder(word))
}

fn is_instance(line: &str, command: &str) -> bool {
    fixed_words(command).all(|word| line.split([' ', '=']).any(|one| one == word))
}

pub(super) fn assert_done(scene: &str, done: &[String]) {
    for Row { place, text, .. } in rows().iter().filter(|row| row.section == scene) {
        let command = if *place == "cause" { format!("cause {text}") } else { (*text).to_owned() };
        assert!(done.iter().any(|line| is_instance(line, &command)), "{scene} leaves out `{text}` of {place}");
    }
}

/// Reads a line as the binary does. Returns the name of clap's error.
fn parse(line: &str) -> Result<(), String> {
    let words = ["millrace"].into_iter().chain(line.split(' ')).map(OsString::from);
    millrace_cli::parse("1", millrace_broker::apps::commands(), words)
        .map(drop)
        .map_err(|error| format!("{:?}", error.kind()))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_owned()
}

fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    for path in std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        if name.ends_with("tests") || ["testing", "vendor", "Cargo"].contains(&name.as_str()) {
            continue;
        }
        if path.is_dir() {
            files(&path, found);
        } else if path.extension().is_some_and(|kind| kind == "rs" || kind == "js" || kind == "toml") {
            found.push(path);
        }
    }
}

/// Returns the commands in the strings of a source file. Blocks of examples have their own tests.
fn commands(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let is_comment = |line: &&str| ["//", "/*", "* ", "# "].iter().any(|start| line.trim_start().starts_with(start));
    let mut text = String::new();
    for line in code.lines().filter(|line| !is_comment(line)) {
        text = match text.strip_suffix('\\') {
            Some(continued) => continued.to_owned() + line.trim_start(),
            None => text + "\n" + line,
        };
    }
    let command = |(at, name): (usize, &str)| {
        let before = &text[..at];
        let after = &text[at + name.len()..];
        if before.ends_with('`') {
            return after.split('`').next().filter(|line| line.starts_with(char::is_alphabetic)).map(str::to_owned);
        }
        // Without backticks, a command ends with the last word that names one.
        let words: Vec<&str> = after.split(|c: char| !c.is_ascii_lowercase() && c != '-').take(2).collect();
        let is_command = |line: &String| parse(&format!("help {line}")).is_err_and(|error| error == "DisplayHelp");
        let is_prose = before.ends_with([' ', '\'', '(']) && !before.ends_with("  ");
        is_prose.then(|| [words.join(" "), words[0].to_owned()].into_iter().find(is_command))?
    };
    text.match_indices("millrace ").filter_map(command).collect()
}

/// Returns the kinds that the documentation of `Cause` lists.
fn causes() -> Vec<String> {
    let source = std::fs::read_to_string(root().join("broker/services/src/verdict/causes.rs")).expect("it is there");
    let comment = source.split("pub kind: String").next().and_then(|text| text.rsplit("pub status: Status").next());
    comment.expect("a comment").split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn the_list_has_every_printed_command_and_every_cause() {
    let root = root();
    let mut paths = Vec::new();
    SOURCES.iter().for_each(|folder| files(&root.join(folder), &mut paths));
    let mut surplus: BTreeMap<String, i32> = causes().into_iter().map(|kind| (format!("cause {kind}"), 1)).collect();
    for path in paths {
        let place = path.strip_prefix(&root).expect("below").display().to_string();
        for command in commands(&std::fs::read_to_string(&path).expect("text")) {
            *surplus.entry(format!("{place} {command}")).or_default() += 1;
        }
    }
    for Row { place, text, .. } in rows() {
        *surplus.entry(format!("{place} {text}")).or_default() -= 1;
    }
    let lines = surplus.iter().filter(|(_, count)| **count != 0).map(|(row, count)| format!("\n{count:+} {row}"));
    let lines: String = lines.collect();
    assert!(lines.is_empty(), "run each new command in a scene, and change these rows of printed.txt:{lines}");
}

#[test]
fn every_printed_command_parses() {
    let value = |word: &str| match word.split_once('{') {
        _ if word == "COMMAND" => "serve".to_owned(),
        _ if word.starts_with("{time}") => "1h".to_owned(),
        Some(_) if word.contains('=') => "key=1".to_owned(),
        Some(_) => "1".to_owned(),
        None if is_placeholder(word) => "1".to_owned(),
        None => word.to_owned(),
    };
    let mut faults = Vec::new();
    for Row { section, place, text } in rows().iter().filter(|row| row.place != "cause") {
        let line = text.split(' ').map(value).collect::<Vec<_>>().join(" ").replace("--set 1", "--set key=1");
        let lacks = ["MissingRequiredArgument", "DisplayHelpOnMissingArgumentOrSubcommand", "InvalidValue"];
        let is_right = |error: &String| error == "DisplayHelp" || (*section == NAMED && lacks.contains(&&**error));
        faults.extend(parse(&line).err().filter(|error| !is_right(error)).map(|error| (*place, *text, error)));
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_scene_runs_each_repeated_command() {
    let rows = rows();
    let is_run = |text: &str| rows.iter().any(|row| SCENES.contains(&row.section) && is_instance(row.text, text));
    let missing = rows.iter().filter(|row| row.section == SAME && !is_run(row.text));
    assert_eq!(Vec::from_iter(missing.map(|row| row.text)), [""; 0]);
}
