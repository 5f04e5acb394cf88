//! Walks all commands, for the rules that the whole command line keeps.

use std::ffi::OsString;

use clap::{Arg, Command};
use millrace_broker::apps;
use millrace_cli::consume::NOT_KCAT;
use millrace_cli::{parse, program};

/// The headings of the help, each with the first of its commands.
const TASKS: [(&str, &str); 7] = [
    ("Run brokers", "serve"),
    ("Topics and records", "topic"),
    ("Queues, keys and locks", "queue"),
    ("Operate a cluster", "cluster"),
    ("Security", "secure"),
    ("Back up and recover", "backup"),
    ("Shell", "completion"),
];

fn read(line: &str) -> Result<String, String> {
    let words = ["millrace"].into_iter().chain(line.split_whitespace()).map(OsString::from);
    parse("1", apps::commands(), words).map(|cli| format!("{cli:?}")).map_err(|error| error.to_string())
}

/// Returns each visible command with its words, such as `topic create`.
fn commands() -> Vec<(String, Command)> {
    let mut whole = program(apps::commands()).disable_help_subcommand(true);
    whole.build();
    let all = millrace_cli::manual::descendants(&whole);
    assert!(all.len() > 90, "{}", all.len());
    all.into_iter().map(|(words, command)| (words, command.clone())).collect()
}

fn flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|one| one.get_long_and_visible_aliases().is_some_and(|names| names.contains(&name)))
}

#[test]
fn the_help_lists_the_commands_by_task_and_no_flag_of_serve() {
    let help = read("--help").unwrap_err();
    for (title, first) in TASKS {
        assert!(help.contains(&format!("\n\n{title}:\n  {first} ")), "{title}: {help}");
    }
    for (words, _) in commands().iter().filter(|(words, _)| !words.contains(' ')) {
        assert!(help.contains(&format!("\n  {words} ")), "{words}: {help}");
    }
    assert!(!help.contains("--listen") && read("serve --help").unwrap_err().contains("--listen"), "{help}");
    assert!(read("--listen :1 --admin :2").unwrap().contains("command: None"));
}

#[test]
fn every_help_is_wrapped_and_keeps_shared_flags_apart() {
    for (words, command) in commands() {
        let help = command.clone().term_width(100).render_help().to_string();
        let too_long = help.lines().find(|line| line.chars().count() > 100 && !line.starts_with("Usage:"));
        assert_eq!(too_long, None, "{words}");
        let Some(shared) = flag(&command, "client-config") else { continue };
        assert_eq!(shared.get_help_heading(), Some("Security"), "{words}");
        for shared in ["bootstrap", "json", "timeout"].into_iter().filter_map(|name| flag(&command, name)) {
            assert_eq!(shared.get_help_heading(), Some(millrace_cli::security::SHARED), "{words} {shared}");
        }
        let headings: Vec<&str> = help.lines().filter(|line| line.ends_with(':') && !line.starts_with(' ')).collect();
        let headings: Vec<_> = headings.into_iter().filter(|line| !line.starts_with("Example")).collect();
        assert!(headings.ends_with(&["Shared options:", "Security:"]), "{words}: {headings:?}");
    }
}

#[test]
fn every_command_has_the_same_spellings() {
    for (words, command) in commands() {
        let main_name = |name: &str| flag(&command, name).and_then(Arg::get_long);
        for name in ["plan", "validate-only"] {
            assert!(matches!(main_name(name), None | Some("dry-run")), "{words} --{name}");
        }
        if flag(&command, "yes").is_some_and(|yes| !yes.is_required_set()) {
            assert_eq!(main_name("dry-run"), Some("dry-run"), "{words}");
        }
        if flag(&command, "config").is_some_and(|config| config.to_string().contains("KEY=VALUE")) {
            assert_eq!(main_name("set"), Some("set"), "{words}");
        }
        if main_name("bootstrap").is_some() {
            assert_eq!(["bootstrap-server", "brokers"].map(main_name), [Some("bootstrap"); 2], "{words}");
        }
    }
    let created = read("topic create t --set a=1 --dry-run --bootstrap a:1");
    assert!(created.is_ok() && created == read("topic create t -c a=1 --validate-only --brokers a:1"), "{created:?}");
}

#[test]
fn a_preview_excludes_its_confirmation() {
    for line in [
        "acl delete --all --yes",
        "adopt recopy t --yes",
        "cluster force --survivors 1 --accept-loss",
        "queue purge q --yes",
        "remote clean store --yes",
        "repair --accept-loss",
    ] {
        assert!(read(line).is_ok(), "{line}");
        assert!(read(&format!("{line} --dry-run")).unwrap_err().contains("cannot be used with"), "{line}");
    }
}

#[test]
fn shared_flags_may_stand_before_every_command() {
    for (words, command) in commands() {
        for flags in ["--json", "--brokers a:1 --timeout=3 --tls", "--admin topic"] {
            let name = flags[2..].split(' ').next().unwrap();
            if flag(&command, name).is_some() {
                assert_eq!(read(&format!("{flags} {words}")), read(&format!("{words} {flags}")), "{flags} {words}");
            }
        }
    }
    assert!(read("--json topci list").unwrap_err().contains("topci"));
    assert!(read("--json serve").unwrap_err().contains("--json"));
    assert!(read("--bootstrap").is_err());
}

#[test]
fn a_broker_in_the_manner_of_kcat_gets_advice() {
    for line in [
        "consume t -b host:9092",
        "consume t -b host",
        "consume -b host:9092",
        "consume -b host:9092 t",
        "consume -b host -t t",
        "produce -b host:9092 t",
        "-b host:9092 topic list",
    ] {
        assert!(read(line).unwrap_err().contains(NOT_KCAT), "{line}");
    }
    assert!(read("consume -b t").is_ok());
    assert!(read("consume -b t --exit").unwrap_err().contains("--exit-at-end"));
}

#[test]
fn every_example_of_the_help_parses() {
    let mut count = 0;
    for (_, command) in commands() {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        for example in help.lines().filter_map(|line| line.trim_start().strip_prefix("millrace ")) {
            let own =
                [" > ", " < ", " && ", "(millrace"].iter().fold(example, |line, end| line.split(end).next().unwrap());
            assert_eq!(read(own).err(), None, "{example}");
            count += 1;
        }
    }
    assert!(count > 80, "{count}");
}
