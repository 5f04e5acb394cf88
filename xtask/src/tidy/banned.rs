//! Calls that are banned in some or all folders, each with its replacement.

use super::Violation;
use super::source::Source;

/// Folders that hold deterministic state machines (cores). They may use no clock, random source, thread, file or
/// socket.
const CORES: &[&str] = &[
    "protocol/",
    "core/",
    "apps/adoption/core/",
    "apps/backup/core/",
    "client/src/core/",
    "broker/services/",
    "apps/adoption/src/service/",
    "apps/backup/src/service/",
    "apps/queues/src/service/",
    "apps/registry/src/service/",
];
/// Paths whose code may read the clock: the code that drives the state machines, and the storage threads, which measure
/// disk latency.
///
/// A path that is also in `CORES` may not read the clock. All other code gets the time as an argument.
const CLOCKS: &[&str] = &[
    "broker/server/src/clock.rs",
    "storage/src/disk/real_file.rs",
    "storage/src/flusher/",
    "broker/stores/",
    "client/src/",
    "testing/kit/",
    "bench/",
    "testing/driver/",
    "testing/histories/",
    "testing/sim/src/main.rs",
    "xtask/",
];
/// Paths whose code may print to the terminal.
const TERMINALS: &[&str] = &[
    "protocol/types/src/mutation.rs",
    "broker/build.rs",
    "broker/src/main.rs",
    "broker/src/process.rs",
    "broker/cli/src/",
    "apps/adoption/src/commands/",
    "apps/backup/src/commands/",
    "apps/keys/src/commands/",
    "apps/queues/src/commands/",
    "apps/registry/src/commands/",
    "testing/kit/src/broker.rs",
    "bench/",
    "testing/driver/",
    "testing/histories/",
    "testing/sim/src/main.rs",
    "xtask/",
];
/// Folders whose code may call `thread::sleep`. That code waits for other processes, and polling is the only way to do
/// so.
const POLLS: &[&str] = &[
    "apps/backup/src/commands/backup.rs",
    "apps/backup/src/commands/restore/from_store.rs",
    "broker/stores/src/progress.rs",
    // Its subject is a handler that blocks.
    "client/tests/against_fake/trouble.rs",
    "testing/kit/src/waiting.rs",
    "bench/",
    "testing/driver/",
    "testing/histories/",
    "xtask/",
];

/// The files in which a ban applies.
enum Place {
    Everywhere,
    Except(&'static [&'static str]),
    Below(&'static [&'static str]),
}

struct Ban {
    token: &'static str,
    place: Place,
    in_tests: bool,
    instead: &'static str,
}

const fn ban(token: &'static str, place: Place, in_tests: bool, instead: &'static str) -> Ban {
    Ban { token, place, in_tests, instead }
}

const BANS: &[Ban] = &[
    ban(".do_send(", Place::Everywhere, false, "`try_send`, which respects the mailbox's bound"),
    ban(".notify(", Place::Everywhere, false, "`try_send` to the own address, which respects the mailbox's bound"),
    ban("unbounded(", Place::Everywhere, true, "a bounded channel"),
    ban("unbounded_channel", Place::Everywhere, true, "a bounded channel"),
    ban(
        "Instant::now",
        Place::Except(CLOCKS),
        false,
        "the `now` argument, or `broker/server/src/clock.rs` in the host",
    ),
    ban(
        "SystemTime::now",
        Place::Except(CLOCKS),
        false,
        "the `now` argument, or `broker/server/src/clock.rs` in the host",
    ),
    ban("Instant::now", Place::Below(CORES), true, "the `now` argument"),
    ban("SystemTime::now", Place::Below(CORES), true, "the `now` argument"),
    ban("thread::sleep", Place::Except(POLLS), true, "waiting for the event itself with a deadline"),
    ban("thread_rng", Place::Everywhere, true, "randomness from the host, in tests from a seed"),
    // The `rand` crate itself is allowed, because the gossip library foca needs a seeded generator from it. Only the
    // generators that the operating system seeds are banned.
    ban("rand::rng(", Place::Below(CORES), true, "randomness as an argument"),
    ban("rand::random", Place::Below(CORES), true, "randomness as an argument"),
    ban("make_rng", Place::Below(CORES), true, "randomness as an argument"),
    ban("SysRng", Place::Below(CORES), true, "randomness as an argument"),
    ban("ThreadRng", Place::Below(CORES), true, "randomness as an argument"),
    ban("Uuid::new_v4", Place::Below(CORES), true, "an id as an argument"),
    ban("std::thread", Place::Below(CORES), false, "an effect that the host carries out"),
    ban("std::fs", Place::Below(CORES), false, "an effect that the host carries out"),
    ban("std::env", Place::Below(CORES), false, "a setting from the host"),
    ban("TcpStream", Place::Below(CORES), false, "an effect that the host carries out"),
    ban("tokio::time", Place::Below(CORES), false, "the clock of the host"),
    ban("tokio::spawn", Place::Below(CORES), false, "a task of the host"),
    ban("tokio::task", Place::Below(CORES), false, "a task of the host"),
    ban("println!", Place::Except(TERMINALS), false, "`tracing`"),
    ban("print!", Place::Except(TERMINALS), false, "`tracing`"),
    ban("eprintln!", Place::Except(TERMINALS), false, "`tracing`"),
    ban("dbg!", Place::Everywhere, true, "an assertion or `tracing`"),
    ban("todo!", Place::Everywhere, true, "the code itself"),
    ban("unimplemented!", Place::Everywhere, true, "an error the caller can answer with"),
];

/// Reports each banned call.
pub(crate) fn check(source: &Source) -> Vec<Violation> {
    let bans: Vec<&Ban> = BANS.iter().filter(|ban| holds(&ban.place, source)).collect();
    let mut found = Vec::new();
    for (index, line) in source.code.iter().enumerate() {
        for ban in &bans {
            if (ban.in_tests || !source.is_test_line(index)) && contains_token(line, ban.token) {
                found.push(Violation {
                    check: "banned",
                    subject: format!("{}::{}", source.path, ban.token.trim_matches(['.', '('])),
                    line: index + 1,
                    message: format!("`{}` is banned here; instead: {}", ban.token, ban.instead),
                });
            }
        }
    }
    found
}

fn holds(place: &Place, source: &Source) -> bool {
    match place {
        Place::Everywhere => true,
        // Examples are exempt from these bans: they are standalone programs, which may print and read the clock.
        Place::Except(prefixes) => !source.is_below(prefixes) && !source.path.contains("/examples/"),
        Place::Below(prefixes) => source.is_below(prefixes),
    }
}

/// Whether `line` contains `token`, but not just as the end of a longer identifier.
fn contains_token(line: &str, token: &str) -> bool {
    line.match_indices(token).any(|(at, _)| {
        let before = line.get(..at).and_then(|text| text.chars().next_back());
        !token.starts_with(char::is_alphanumeric) || !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subjects(path: &str, text: &str) -> Vec<String> {
        check(&Source::new(path, text)).into_iter().map(|violation| violation.subject).collect()
    }

    #[test]
    fn calls_that_bypass_a_mailboxs_bound_are_banned() {
        assert_eq!(subjects("broker/server/src/a.rs", "addr.do_send(Stop);"), ["broker/server/src/a.rs::do_send"]);
        assert_eq!(
            subjects("broker/server/src/a.rs", "// addr.do_send(Stop);\nlet x = \".do_send(\";"),
            Vec::<String>::new()
        );
    }

    #[test]
    fn only_listed_files_read_the_clock() {
        assert_eq!(subjects("storage/src/a.rs", "let x = Instant::now();"), ["storage/src/a.rs::Instant::now"]);
        assert_eq!(subjects("client/src/core/a.rs", "Instant::now()"), ["client/src/core/a.rs::Instant::now"]);
        assert_eq!(subjects("client/src/net.rs", "Instant::now()"), Vec::<String>::new());
        assert_eq!(subjects("broker/server/src/clock.rs", "Instant::now()"), Vec::<String>::new());
        assert_eq!(subjects("broker/tests/a.rs", "Instant::now()"), Vec::<String>::new());
        assert_eq!(subjects("storage/examples/a.rs", "Instant::now()"), Vec::<String>::new());
    }

    #[test]
    fn some_bans_apply_to_tests() {
        let text = "#[cfg(test)]\nmod tests {\n    fn a() { thread::sleep(x); println!(); }\n}\n";
        assert_eq!(subjects("storage/src/a.rs", text), ["storage/src/a.rs::thread::sleep"]);
    }

    #[test]
    fn longer_names_are_not_banned() {
        assert_eq!(subjects("core/node/src/a.rs", "strand::x(); my_unbounded(); eprintln_x!()"), Vec::<String>::new());
        assert_eq!(subjects("core/node/src/a.rs", "bounded(4); unbounded(4);"), ["core/node/src/a.rs::unbounded"]);
    }
}
