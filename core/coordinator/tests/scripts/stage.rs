//! A shard with its clock and its log.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::{CheckpointCursor, GroupConfig, GroupShard, Outcome, Record};
use millrace_types::{Instant, Now};

use crate::command::{Words, request};
use crate::names::Names;
use crate::print;

/// The wall clock at the start of a script.
const WALL: i64 = 1_000_000;

/// The shard on which a script runs.
pub(crate) struct Stage {
    shard: GroupShard,
    config: GroupConfig,
    names: Names,
    log: Vec<Record>,
    millis: u64,
    next_token: u64,
    starts: u64,
}

impl Stage {
    pub(crate) fn new() -> Self {
        let config = GroupConfig { initial_rebalance_delay: Duration::ZERO, ..GroupConfig::default() };
        let mut stage = Self {
            shard: GroupShard::new(config.clone(), 1),
            config,
            names: Names::default(),
            log: Vec::new(),
            millis: 0,
            next_token: 1,
            starts: 1,
        };
        stage.shard.loaded(stage.now(), &mut Outcome::default());
        stage
    }

    /// Runs a command and prints its outcome.
    pub(crate) fn run(&mut self, line: &str) -> String {
        let words = Words::new(line);
        let mut text = String::new();
        match line.split_whitespace().next() {
            Some("config") => {
                self.configure(&words);
                text.push_str(&self.restart());
            }
            Some("wait") => {
                let millis = words.plain().next().unwrap().parse::<u64>().unwrap();
                self.pass(self.millis + millis, &mut text);
            }
            Some("restart") => text.push_str(&self.restart()),
            Some("checkpoint") => text.push_str(&self.checkpoint()),
            Some("forget-topics") => {
                let mut out = Outcome::default();
                self.shard.forget_topics(self.now(), &words.plain().map(Arc::from).collect(), &mut out);
                self.show(out, 0, &mut text);
            }
            _ => {
                let request = request(line, &self.names).unwrap_or_else(|| panic!("no such command: {line}"));
                let token = self.next_token;
                self.next_token += 1;
                let mut out = Outcome::default();
                self.shard.handle(self.now(), token, request, &mut out);
                self.show(out, token, &mut text);
                // Without advancing the clock, fire any timer that the request has set with a delay of zero.
                self.pass(self.millis, &mut text);
            }
        }
        if text.is_empty() {
            text.push_str("ok\n");
        }
        text
    }

    fn now(&self) -> Now {
        let wall = WALL + i64::try_from(self.millis).unwrap();
        Now { instant: Instant::from_micros(self.millis * 1_000), wall }
    }

    fn configure(&mut self, words: &Words<'_>) {
        let millis =
            |key, old: Duration| words.get(key).map_or(old, |value| Duration::from_millis(value.parse().unwrap()));
        let size = |key, old: usize| words.get(key).map_or(old, |value| value.parse().unwrap());
        let old = self.config.clone();
        old.pools.stored.sized(size("stored-bytes", old.pools.stored.size()));
        old.pools.members.sized(size("member-bytes", old.pools.members.size()));
        self.config = GroupConfig {
            initial_rebalance_delay: millis("initial-delay", old.initial_rebalance_delay),
            offsets_retention: millis("retention", old.offsets_retention),
            offsets_retention_check_interval: millis("check-interval", old.offsets_retention_check_interval),
            max_group_size: size("max-size", old.max_group_size),
            max_record_bytes: size("max-record", old.max_record_bytes),
            offset_metadata_max_bytes: size("max-metadata", old.offset_metadata_max_bytes),
            ..old
        };
    }

    /// Advances the clock to `until` and handles each timer at its deadline.
    fn pass(&mut self, until: u64, text: &mut String) {
        loop {
            let due = self.shard.next_deadline().as_micros().div_ceil(1_000);
            if due > until {
                break;
            }
            self.millis = self.millis.max(due);
            let mut out = Outcome::default();
            self.shard.on_timer(self.now(), &mut out);
            if !out.is_empty() {
                writeln!(text, "at {}:", self.millis).unwrap();
            }
            self.show(out, 0, text);
        }
        self.millis = until;
    }

    /// Prints an outcome and appends its records to the log. `token` is the current request; replies to other requests
    /// are prefixed with their own token.
    fn show(&mut self, out: Outcome, token: u64, text: &mut String) {
        for record in &out.records {
            writeln!(text, "{}", print::record(record, &mut self.names)).unwrap();
        }
        self.log.extend(out.records);
        for (answered, response) in out.replies {
            let response = print::response(&response, &mut self.names);
            if answered == token { writeln!(text, "{response}") } else { writeln!(text, "to {answered}: {response}") }
                .unwrap();
        }
        if token != 0 && text.is_empty() {
            writeln!(text, "request {token} waits").unwrap();
        }
    }

    /// Simulates a restart: rebuilds the shard from the log and drops all waiting requests.
    fn restart(&mut self) -> String {
        self.starts += 1;
        self.shard = GroupShard::new(self.config.clone(), self.starts);
        for record in &self.log {
            self.shard.replay(&record.key, record.value.as_deref()).unwrap();
        }
        let mut text = format!("replayed {} records\n", self.log.len());
        let mut out = Outcome::default();
        self.shard.loaded(self.now(), &mut out);
        self.show(out, 0, &mut text);
        text
    }

    /// Replaces the log by the records of a checkpoint.
    fn checkpoint(&mut self) -> String {
        self.log.clear();
        let mut cursor = Some(CheckpointCursor::default());
        while let Some(at) = cursor {
            cursor = self.shard.checkpoint(&at, 1, &mut self.log);
        }
        let Self { log, names, .. } = self;
        log.iter().map(|record| print::record(record, names) + "\n").collect()
    }
}
