//! Completes the commands that a message suggests, so that they reach the same cluster or store as this command.
//!
//! Brokers word most of these messages, and know neither the address nor the login that the user has given. Variables
//! of the environment need no repetition, and no flag holds a secret.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use millrace_types::shell::{fill, rewrite, word};

/// The shared flags that choose the cluster. The others concern one command only.
const ADDRESSES: [&str; 2] = ["bootstrap", "admin"];

/// The headings of the help whose flags are all repeated.
const HEADINGS: [&str; 2] = ["Security", "Store"];

/// The placeholders that an argument of this command fills, if it has exactly one value.
const OPERANDS: [(&str, &str); 5] =
    [("TOPIC", "topic"), ("TOPIC", "topics"), ("GROUP", "group"), ("GROUP", "groups"), ("URL", "url")];

/// The command line of this process.
struct Line {
    program: Box<dyn Fn() -> Command + Send + Sync>,
    matches: ArgMatches,
}

type Lookup = Box<dyn Fn() -> Option<String> + Send + Sync>;

static LINE: OnceLock<Line> = OnceLock::new();
static LOOKUP: OnceLock<Lookup> = OnceLock::new();

pub(super) fn remember(program: impl Fn() -> Command + Send + Sync + 'static, matches: ArgMatches) {
    LINE.get_or_init(|| Line { program: Box::new(program), matches });
}

/// Keeps a way to learn a Kafka address of the cluster, for a suggested command that takes no `--admin`.
pub(super) fn remember_lookup(lookup: impl Fn() -> Option<String> + Send + Sync + 'static) {
    LOOKUP.get_or_init(|| Box::new(lookup));
}

/// Fills in a `hint` that concerns the topic, group or store which this command names.
///
/// A broker's message must not pass through here: its placeholder may stand for another topic.
pub fn about_operands(hint: &str) -> String {
    let Some(mut matches) = LINE.get().map(|line| &line.matches) else { return hint.to_owned() };
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let operand = |(placeholder, id)| match values(matches, id)?[..] {
        [only] => Some((placeholder, only)),
        _ => None,
    };
    fill(hint, &OPERANDS.into_iter().filter_map(operand).collect::<Vec<_>>())
}

/// Returns `message` with this command's flags in the commands that it suggests.
pub(super) fn complete(message: String) -> String {
    let Some(line) = LINE.get().filter(|_| message.contains('`')) else { return message };
    let mut program = (line.program)();
    program.build();
    let mut own = &program;
    let mut matches = &line.matches;
    while let Some((name, inner)) = matches.subcommand() {
        own = own.find_subcommand(name).unwrap_or(own);
        matches = inner;
    }
    let given: Vec<_> =
        own.get_arguments().filter_map(|arg| Some((arg, values(matches, arg.get_id().as_str())?))).collect();
    // A report can repeat one command a thousand times.
    let mut known = BTreeMap::new();
    rewrite(&message, |words| {
        let flags = known.entry(words.clone()).or_insert_with(|| {
            if is_only_named(&program, words) { Vec::new() } else { flags_for(&program, words, &given) }
        });
        let end = words.iter().position(|one| one == "--").unwrap_or(words.len());
        words.splice(end..end, flags.iter().cloned());
    })
}

/// Returns the values that the command line has for the argument `id`.
fn values<'a>(matches: &'a ArgMatches, id: &str) -> Option<Vec<&'a str>> {
    let values = matches.try_get_raw(id).ok()??;
    (matches.value_source(id)? == ValueSource::CommandLine).then(|| values.filter_map(|one| one.to_str()).collect())
}

/// Whether the message only names a command, and leaves its arguments to the reader.
fn is_only_named(program: &Command, words: &[String]) -> bool {
    let line = std::iter::once(program.get_name()).chain(words.iter().map(String::as_str));
    program.clone().try_get_matches_from(line).is_err_and(|error| error.kind() != ErrorKind::ValueValidation)
}

/// Returns those of the `given` flags that the command `words` takes in the same sense, and lacks.
fn flags_for(program: &Command, words: &[String], given: &[(&Arg, Vec<&str>)]) -> Vec<String> {
    let mut target = program;
    let mut names = words.iter();
    while let Some(inner) = names.next().and_then(|name| target.find_subcommand(name)) {
        target = inner;
    }
    let takes = |id: &str, like: &Arg| {
        let same = target.get_arguments().find(|one| one.get_id() == id)?;
        let flag = format!("--{}", same.get_long()?);
        (same.get_help_heading()? == like.get_help_heading()? && !words.contains(&flag)).then_some(flag)
    };
    let has_bootstrap = given.iter().any(|(arg, _)| arg.get_id() == "bootstrap");
    let mut flags = Vec::new();
    for (arg, values) in given {
        let id = arg.get_id().as_str();
        if !ADDRESSES.contains(&id) && !arg.get_help_heading().is_some_and(|heading| HEADINGS.contains(&heading)) {
            continue;
        }
        match takes(id, arg) {
            Some(flag) if !arg.get_action().takes_values() => flags.push(flag),
            Some(flag) if arg.get_value_delimiter().is_some() => flags.push(with_value(&flag, &values.join(","))),
            Some(flag) => flags.extend(values.iter().map(|value| with_value(&flag, value))),
            None if id == "admin" && !has_bootstrap => {
                flags.extend(takes("bootstrap", arg).map(|flag| with_value(&flag, bootstrap())));
            }
            None => {}
        }
    }
    flags
}

fn with_value(flag: &str, value: &str) -> String {
    format!("{flag}{}{}", if value.starts_with('-') { '=' } else { ' ' }, word(value))
}

/// Without an address, the command would reach whichever cluster runs on this machine.
fn bootstrap() -> &'static str {
    static FOUND: OnceLock<Option<String>> = OnceLock::new();
    FOUND.get_or_init(|| LOOKUP.get()?()).as_deref().unwrap_or("HOST:PORT")
}
