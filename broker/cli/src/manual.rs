//! `millrace manual`: writes the man pages, from the same definitions as `--help`.

use std::path::PathBuf;

use clap::{Arg, Args, Command};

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
    let (title, version) = (escaped(&name.to_uppercase()), env!("CARGO_PKG_VERSION"));
    let head = format!(".TH {title} 1 \"\" \"Millrace {version}\"\n.ad l\n.nh\n");
    let (name, about, usage) = (escaped(name), about(command), usage(command));
    format!("{head}.SH NAME\n{name} \\- {about}\n.SH SYNOPSIS\n{usage}\n.SH OPTIONS\n{}", options(command, true))
}

fn subcommands(parent: &Command) -> String {
    let section = |command: &Command| {
        let (name, about, usage) = (escaped(command.get_name()), about(command), usage(command));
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
    let short = argument.get_short().filter(|_| argument.get_long().is_some()).map(|letter| format!("-{letter}, "));
    format!(".TP\n\\fB{}\\fR\n{}\n", escaped(&format!("{}{argument}", short.unwrap_or_default())), escaped(&help))
}

/// Returns `text` as one line of roff. The leading `\&` keeps a dot or an apostrophe from starting a request.
fn escaped(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('\\', "\\e").replace('-', "\\-");
    if line.starts_with(['.', '\'']) { format!("\\&{line}") } else { line }
}
