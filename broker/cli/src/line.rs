//! Reads the command line. It adds to clap a help that is grouped by task, shared flags before the command, and advice
//! for kcat's habits.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, Command, Error, FromArgMatches};

use crate::admin::AdminFlags;
use crate::app::{Apps, Invocation, Task};
use crate::commands;
use crate::consume::NOT_KCAT;
use crate::serve::ServeArgs;

const REMARKS: &str = "Without a command, millrace runs `serve`. `millrace help COMMAND` lists the flags of a command.\n\
    Shared flags, such as --bootstrap and --json, may stand before or after the command.";

/// A parsed command line.
#[derive(Debug)]
pub struct Cli {
    /// The command; `serve` by default.
    pub(crate) command: Option<Chosen>,
    /// Flags of `serve`, for a call without a command.
    pub(crate) serve: ServeArgs,
}

#[derive(Debug)]
pub(crate) enum Chosen {
    OfLog(Box<crate::Command>),
    OfApp(Box<dyn Invocation>),
}

/// Parses `words`, of which the first is the program's name.
///
/// # Errors
/// The line is wrong, or it asks for the help or for `version`.
pub fn parse(version: &'static str, apps: Apps, words: impl IntoIterator<Item = OsString>) -> Result<Cli, Error> {
    let added = commands::of_apps(apps);
    let program = with_tasks(commands::listed(&added), version);
    let mut words: Vec<OsString> = words.into_iter().collect();
    if let Some(arguments) = words.get_mut(1..) {
        move_shared_flags(&program, arguments);
    }
    let matches = program.try_get_matches_from(&words).map_err(|error| with_advice(error, &words))?;
    let command = match added.iter().find_map(|command| command.read(&matches)) {
        Some(invocation) => Some(Chosen::OfApp(invocation?)),
        None if matches.subcommand().is_none() => None,
        None => Some(Chosen::OfLog(Box::new(crate::Command::from_arg_matches(&matches)?))),
    };
    let serve = ServeArgs::from_arg_matches(&matches)?;
    crate::suggested::remember(move || commands::program(apps), matches);
    Ok(Cli { command, serve })
}

/// clap has only one heading for commands, so the others are put into the list that it renders.
fn with_tasks(listed: Vec<(Task, Command)>, version: &'static str) -> Command {
    let mut firsts: Vec<_> = listed.iter().map(|(task, one)| (task.heading(), one.get_name().to_owned())).collect();
    firsts.dedup_by_key(|(title, _)| *title);
    let program = commands::with_commands(listed.into_iter().map(|(_, command)| command)).version(version);
    let mut list = program.clone().help_template("{name}\n{subcommands}").render_help().to_string();
    list.drain(..program.get_name().len());
    let style = program.get_styles().get_header();
    let heading = |title: &str| format!("\n\n{style}{title}:{style:#}\n");
    for (title, first) in firsts {
        list = list.replacen(&format!("\n  {first} "), &format!("{}  {first} ", heading(title)), 1);
    }
    let head = "{about}\n\n{usage-heading} {usage}";
    let template = format!("{head}{}{}{{options}}{{after-help}}", list.trim_end(), heading("Options"));
    program.help_template(template).after_help(REMARKS)
}

/// Moves the shared flags at the beginning of `words` behind the command and its subcommand.
///
/// They cannot be flags of the program itself: `serve` has another `--admin`, and many commands reach no cluster.
fn move_shared_flags(program: &Command, words: &mut [OsString]) {
    let shared = AdminFlags::augment_args(Command::new("shared"));
    let length_at = |at: usize| {
        let word = words.get(at)?.to_string_lossy();
        let name = word.strip_prefix("--")?.split('=').next()?;
        let mut flags = shared.get_arguments();
        let flag = flags.find(|flag| flag.get_long_and_visible_aliases().is_some_and(|names| names.contains(&name)))?;
        Some(1 + usize::from(flag.get_action().takes_values() && !word.contains('=')))
    };
    let mut flags = 0;
    while let Some(length) = length_at(flags) {
        flags += length;
    }
    // A misspelled command counts too, so that the error is about it and not about the flags.
    let Some(name) = words.get(flags).filter(|word| !is_flag(word)) else { return };
    let mut command = program.find_subcommand(name);
    let mut end = flags + 1;
    while let Some(inner) = command.zip(words.get(end)).and_then(|(outer, word)| outer.find_subcommand(word)) {
        command = Some(inner);
        end += 1;
    }
    words[..end].rotate_left(flags);
}

fn is_flag(word: &OsString) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}

/// Replaces clap's tips if the line names a broker as kcat does. Its host then looks like a topic or a stray word.
fn with_advice(mut error: Error, words: &[OsString]) -> Error {
    let has_host = words.windows(2).any(|pair| pair[0] == "-b" && !is_flag(&pair[1]));
    let is_long = error.get(ContextKind::InvalidArg).is_some_and(|word| word.to_string().starts_with("--"));
    if has_host && !is_long && error.kind() == ErrorKind::UnknownArgument {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![NOT_KCAT.into()]));
    }
    error
}
