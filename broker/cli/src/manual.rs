//! `millrace manual`: writes the man pages and the reference of the commands, from the same definitions as `--help`.

use std::path::PathBuf;

use clap::{Arg, Args, Command};

use crate::admin::AdminFlags;
use crate::security::SHARED;

/// Arguments of `manual`.
#[derive(Debug, Args)]
pub struct ManualArgs {
    /// The folder for the pages, which must exist.
    folder: PathBuf,
}

/// Writes a page for `program`, and one for each of its commands.
pub(super) fn run(args: &ManualArgs, program: Command) -> std::io::Result<()> {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    let write = |name: &str, text: String| std::fs::write(args.folder.join(format!("{name}.1")), text);
    let mut list = ".SH COMMANDS\n".to_owned();
    for command in commands(&program) {
        let name = format!("millrace-{}", command.get_name());
        list += &format!(".TP\n.BR {} (1)\n{}\n", escaped(&name), about(command));
        write(&name, page(&name, command) + &subcommands(command) + ".SH SEE ALSO\n.BR millrace (1)\n")?;
    }
    write("millrace", page("millrace", &program) + &list)
}

fn commands(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set())
}

fn page(name: &str, command: &Command) -> String {
    let title = escaped(&name.to_uppercase());
    let version = env!("CARGO_PKG_VERSION");
    let head = format!(".TH {title} 1 \"\" \"Millrace {version}\"\n.ad l\n.nh\n");
    let name = escaped(name);
    let about = about(command);
    let usage = usage(command);
    format!("{head}.SH NAME\n{name} \\- {about}\n.SH SYNOPSIS\n{usage}\n.SH OPTIONS\n{}", options(command, true))
}

fn subcommands(parent: &Command) -> String {
    let section = |command: &Command| {
        let name = escaped(command.get_name());
        let about = about(command);
        let usage = usage(command);
        format!(".SS {name}\n{usage}\n.PP\n{about}\n{}", options(command, false))
    };
    let sections: String = commands(parent).map(section).collect();
    if sections.is_empty() { sections } else { format!(".SH COMMANDS\n{sections}") }
}

fn about(command: &Command) -> String {
    escaped(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

fn usage(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    usage.trim_start_matches("Usage:").lines().map(escaped).collect::<Vec<_>>().join("\n.br\n")
}

/// Describes the arguments. A subcommand leaves out those that the top of its page has already.
fn options(command: &Command, is_top: bool) -> String {
    let is_shown = |one: &&Arg| !one.is_hide_set() && (is_top || !one.is_global_set() && one.get_id() != "help");
    let mut text: String = command.get_arguments().filter(is_shown).map(option).collect();
    if let Some(remarks) = command.get_after_long_help().or_else(|| command.get_after_help()) {
        let lines: Vec<String> = remarks.to_string().lines().map(escaped).collect();
        text += &format!(".PP\n{}\n", lines.join("\n.br\n"));
    }
    text
}

fn option(argument: &Arg) -> String {
    format!(".TP\n\\fB{}\\fR\n{}\n", escaped(&spelling(argument)), escaped(&meaning(argument)))
}

fn spelling(argument: &Arg) -> String {
    match (argument.get_short(), argument.get_long()) {
        (Some(letter), Some(_)) => format!("-{letter}, {argument}"),
        _ => argument.to_string(),
    }
}

fn meaning(argument: &Arg) -> String {
    let mut help =
        argument.get_long_help().or_else(|| argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let values = argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
    let defaults = argument.get_default_values().iter().map(|value| value.to_string_lossy().into_owned()).collect();
    let variable = Vec::from_iter(argument.get_env().map(|name| name.to_string_lossy().into_owned()));
    for (label, list) in [("possible values", values), ("default", defaults), ("env", variable)] {
        if argument.get_action().takes_values() && !list.is_empty() {
            help += &format!(" [{label}: {}]", list.join(", "));
        }
    }
    let letters = argument.get_visible_short_aliases().into_iter().flatten().map(|letter| format!("-{letter}"));
    let names = argument.get_visible_aliases().into_iter().flatten().map(|name| format!("--{name}"));
    let aliases: Vec<String> = letters.chain(names).collect();
    if aliases.is_empty() { help } else { format!("{help} [also: {}]", aliases.join(", ")) }
}

/// Returns all visible commands below `parent`, each with its words, such as `topic create`.
pub fn descendants(parent: &Command) -> Vec<(String, &Command)> {
    let mut all = Vec::new();
    for command in commands(parent) {
        let name = command.get_name();
        all.push((name.to_owned(), command));
        all.extend(descendants(command).into_iter().map(|(words, inner)| (format!("{name} {words}"), inner)));
    }
    all
}

/// Returns the reference as Markdown. The shared flags stand once, at its end.
pub(super) fn markdown(program: Command) -> String {
    let mut program = program.disable_help_subcommand(true).disable_help_flag(true);
    program.build();
    let is_shared = |one: &&Arg| matches!(one.get_help_heading(), Some(SHARED | "Security"));
    let mut text = String::new();
    for (words, command) in descendants(&program) {
        let is_top = !words.contains(' ');
        let about = prose(&command.get_about().map(ToString::to_string).unwrap_or_default());
        text += &format!("\n{} {words}\n\n{about}.", if is_top { "##" } else { "###" });
        text.extend(command.get_visible_aliases().map(|name| format!(" Also `{name}`.")));
        let shown = command.get_arguments().filter(|one| !one.is_hide_set() && (is_top || !one.is_global_set()));
        let (shared, own): (Vec<&Arg>, Vec<&Arg>) = shown.partition(is_shared);
        if !shared.is_empty() {
            let lacks_bootstrap = shared.iter().all(|one| one.get_id() != "bootstrap");
            let but = if lacks_bootstrap { " except `--bootstrap`" } else { "" };
            text += &format!(" It takes the [shared flags](#shared-flags){but}.");
        }
        text += &format!("\n{}", list(&own));
    }
    let mut shared = AdminFlags::augment_args(Command::new("shared")).disable_help_flag(true);
    shared.build();
    format!("{text}\n## Shared flags\n{}", list(&Vec::from_iter(shared.get_arguments())))
}

fn list(arguments: &[&Arg]) -> String {
    let item = |argument: &&Arg| format!("\n- `{}`: {}", spelling(argument), prose(&meaning(argument)));
    if arguments.is_empty() { String::new() } else { arguments.iter().map(item).collect::<String>() + "\n" }
}

/// Returns `text` as one line of Markdown. Only its spans of code stay markup.
fn prose(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let plain = |part: &str| part.replace('\\', "\\\\").replace('<', "\\<").replace('*', "\\*").replace("__", "\\_\\_");
    let parts = line.split('`').enumerate().map(|(at, part)| if at % 2 == 0 { plain(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

/// Returns `text` as one line of roff. The leading `\&` keeps a dot or an apostrophe from starting a request.
fn escaped(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('\\', "\\e").replace('-', "\\-");
    if line.starts_with(['.', '\'']) { format!("\\&{line}") } else { line }
}
