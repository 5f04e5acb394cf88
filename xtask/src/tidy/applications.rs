//! Few files of the log name an application, so that a reader can learn the log without the applications.
//!
//! A file counts if its code, literals or comments have a phrase of [`APPLICATIONS`]. Tests do not count, nor do the
//! files that exist only for applications, the stored records and the settings.

use super::source::Source;
use super::{Project, Violation};

/// The most files that may name an application.
const MAX_FILES: usize = 40;

/// The crates of the log.
const LOG: &[&str] = &["storage/src/", "core/replica/src/", "core/node/src/", "core/metadata/src/"];

/// Each application with the phrases that name it, in the form of [`words`]. `*` stands for the rest of a word.
///
/// "queue", "key", "lock", "restore" and "undo" have common meanings too, so they count only as part of a phrase.
const APPLICATIONS: [(&str, &[&str]); 5] = [
    ("adoption", &["adoption*", "adopted", "mirror", "mirrors", "mirrored", "source cluster"]),
    (
        "backup",
        &[
            "backup*",
            "back up all",
            "backs up",
            "backed up",
            "restore point*",
            "restore topic",
            "a restore",
            "the restore",
            "copies and restores",
            "tiered or restored",
            "restored below",
            "restored cluster",
            "restored folder",
            "restored in",
            "restored log",
            "restored records",
            "restored topic*",
            "topic is restored",
            "topic was restored",
            "an undo",
            "undos",
            "feature undo",
            "running undo",
            "undo ended",
        ],
    ),
    (
        "queues",
        &[
            "is queue",
            "of a queue",
            "is a queue",
            "of queues",
            "ask queue",
            "queue question",
            "queue answered",
            "queue config",
            "queue offer",
            "queue stats",
            "queue refusal",
            "queue guard",
            "queue tag",
            "job batches",
            "dead letter*",
            "redriv*",
            "stakes",
            "settings is scheduled",
            "policy is scheduled",
            "scheduled topic",
            "unfinished jobs",
            "delayed jobs",
            "queues q",
            "feature queues",
            "caller queues",
            "self queues",
            "apps queues",
        ],
    ),
    ("keys", &["conditional*", "key index", "key value store*", "keyed batch", "kind keys", "apps keys"]),
    ("registry", &["registry", "schema*"]),
];

/// Phrases that contain one of those, but mean something else: Kafka's tool, an operator's copy of a directory, and
/// the state that a start reads.
const OTHER_MEANINGS: &[&str] =
    &[" mirror maker ", " backup was copied ", " counts as restored ", " state restored log "];

/// The files that exist only for applications, besides each module with the name `apps`.
const OWN: &[&str] = &[
    "core/metadata/src/adoption/",
    "core/node/src/policy/adoption.rs",
    "core/node/src/policy/backup.rs",
    "core/node/src/policy/keys.rs",
    "core/node/src/policy/queues.rs",
    "core/node/src/policy/registry.rs",
    "core/node/src/transaction/promotions.rs",
    "core/replica/src/tasks/adoption/",
    "core/replica/src/tasks/keys/",
    "core/replica/src/tasks/queues/",
    "core/replica/src/tasks/restore_points/",
    "core/replica/src/tasks/tiering/anchor.rs",
];

/// The stored records and the settings. They belong to the log, so that every build reads every format.
const STORED: &[&str] = &[
    "core/metadata/src/command.rs",
    "core/metadata/src/config/",
    "core/metadata/src/entry.rs",
    "core/metadata/src/entry/",
    "core/metadata/src/feature.rs",
    "core/metadata/src/membership/",
    "core/metadata/src/outcome.rs",
    "core/metadata/src/record.rs",
    "core/metadata/src/tiering.rs",
    "core/node/src/settings.rs",
    "core/replica/src/settings.rs",
    "storage/src/config.rs",
    "storage/src/wal/record.rs",
];

/// Reports the files that name an application, if there are too many.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    too_many(&project.sources).into_iter().collect()
}

fn too_many(sources: &[Source]) -> Option<Violation> {
    let files: Vec<String> = sources.iter().filter(|source| is_general(source)).filter_map(first_mention).collect();
    if files.len() <= MAX_FILES {
        return None;
    }
    Some(Violation {
        check: "applications",
        subject: "ARCHITECTURE.md".to_owned(),
        line: 0,
        message: format!(
            "{} files of the log name an application, and at most {MAX_FILES} may: move that code into a module \
             `apps`, a topic's policy or a replica's task\n    {}",
            files.len(),
            files.join("\n    ")
        ),
    })
}

/// Whether a reader of the log needs the file. A crate's list of mutations serves only its tests.
fn is_general(source: &Source) -> bool {
    let path = &source.path;
    let is_own = source.is_below(OWN) || path.contains("/apps/") || path.ends_with("/apps.rs");
    source.is_below(LOG) && !is_own && !source.is_below(STORED) && !path.ends_with("/src/mutation.rs")
}

/// Returns the first place at which the product code of `source` names an application, with that application.
fn first_mention(source: &Source) -> Option<String> {
    let mut product = source.lines.iter().enumerate().filter(|(index, _)| !source.is_test_line(*index));
    product.find_map(|(index, line)| Some(format!("{}:{}: {}", source.path, index + 1, named_in(line)?)))
}

fn named_in(line: &str) -> Option<&'static str> {
    let text = OTHER_MEANINGS.iter().fold(words(line), |text, phrase| text.replace(phrase, " "));
    let found = APPLICATIONS.iter().find(|(_, phrases)| phrases.iter().any(|phrase| has_phrase(&text, phrase)));
    found.map(|(application, _)| *application)
}

fn has_phrase(text: &str, phrase: &str) -> bool {
    let start = phrase.trim_end_matches('*');
    let is_whole_word = start.len() == phrase.len();
    text.match_indices(start)
        .any(|(at, _)| text[..at].ends_with(' ') && (!is_whole_word || text[at + start.len()..].starts_with(' ')))
}

/// Returns the words of `line` in lower case, each between spaces. So `RestorePoint`, `restore_point` and "restore
/// point" are the same phrase. A comma counts as a word, since no phrase goes on behind one.
fn words(line: &str) -> String {
    let mut text = String::from(" ");
    let mut follows_lower_case = false;
    for c in line.chars() {
        let ends_word = !c.is_ascii_alphabetic() || (c.is_ascii_uppercase() && follows_lower_case);
        if ends_word && !text.ends_with(' ') {
            text.push(' ');
        }
        if c.is_ascii_alphabetic() {
            text.push(c.to_ascii_lowercase());
        } else if c == ',' {
            text.push_str(", ");
        }
        follows_lower_case = c.is_ascii_lowercase();
    }
    text.push(' ');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_literals_and_comments_name_an_application() {
        for (line, application) in [
            ("if topic.is_mirror() {", "adoption"),
            ("/// Restore points are ordered by it.", "backup"),
            ("AppInput::QueueAnswered(token, answer) => {", "queues"),
            ("use crate::config::CONDITIONAL_APPEND_ENABLE;", "keys"),
            ("// A restored log knows only its markers.", "backup"),
            ("//! - A read of a key-value store.", "keys"),
            ("let name = \"_schemas\";", "registry"),
        ] {
            assert_eq!(named_in(line), Some(application), "{line}");
        }
    }

    #[test]
    fn other_meanings_of_the_words_do_not_count() {
        for line in [
            "/// Queues a job, which a crash can undo.",
            "/// Whether the data directory is restored.",
            "run_jobs(&queue, &stats)",
            "//! Tools such as `MirrorMaker` expect it.",
            "// It is sent unconditionally, even after mistakes.",
        ] {
            assert_eq!(named_in(line), None, "{line}");
        }
    }

    #[test]
    fn only_the_general_files_of_the_log_count() {
        assert!(is_general(&Source::new("core/node/src/policy/mod.rs", "")));
        for path in [
            "broker/src/start.rs",
            "core/node/src/api/apps/keys.rs",
            "core/node/src/tiers/apps.rs",
            "core/replica/src/tasks/keys/index.rs",
            "core/metadata/src/config/topic_keys.rs",
            "storage/src/mutation.rs",
        ] {
            assert!(!is_general(&Source::new(path, "")), "{path}");
        }
    }

    #[test]
    fn tests_do_not_count() {
        let inline = Source::new("storage/src/a.rs", "#[cfg(test)]\nmod tests {\n    // A mirror.\n}\n");
        assert_eq!(first_mention(&inline), None);
        assert_eq!(first_mention(&Source::new("storage/src/a/tests.rs", "// A mirror.")), None);
    }

    #[test]
    fn one_file_too_many_is_a_fault_that_lists_all() {
        let file = |number| Source::new(&format!("storage/src/a{number}.rs"), "\n// A mirror.\n// A schema.");
        let sources: Vec<Source> = (0..=MAX_FILES).map(file).collect();
        assert_eq!(too_many(&sources[1..]), None);
        let message = too_many(&sources).unwrap().message;
        assert!(message.contains("storage/src/a0.rs:2: adoption"), "{message}");
        assert_eq!(message.lines().skip(1).count(), sources.len());
    }
}
