//! The history file format: one line of JSON for each request or response of a client process, with its time.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};

use serde::{Deserialize, Serialize};

/// A partition as `topic-partition`.
pub(crate) type Key = String;

/// One line of a history. An operation starts with [`Phase::Invoke`], and the following events of the same process
/// complete it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// Number of the process. A process has one operation at a time.
    pub(crate) process: u32,
    /// Time in nanoseconds of a monotonic clock that all processes share.
    pub(crate) at: u64,
    /// State of the operation.
    pub(crate) phase: Phase,
    /// The operation.
    #[serde(flatten)]
    pub(crate) op: Op,
    /// The reason for a failure or an unknown outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

/// State of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Phase {
    /// The operation starts.
    Invoke,
    /// The operation has succeeded.
    Ok,
    /// The operation has failed and has no effect.
    Fail,
    /// The operation's outcome is unknown: it may have taken effect, or may do so later.
    Info,
}

/// An operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case")]
pub(crate) enum Op {
    /// A producer sends records, listed in sending order. One `Invoke` event lists all records, and each record's
    /// outcome follows as a separate event.
    Send {
        /// The records.
        sends: Vec<Sent>,
    },
    /// A consumer gets records.
    Poll {
        /// Offsets and values by partition, in the order of delivery.
        #[serde(default)]
        polls: BTreeMap<Key, Vec<(i64, u64)>>,
    },
    /// A request for the end offsets of partitions.
    Ends {
        /// The high watermark of each partition; empty before the response.
        #[serde(default)]
        ends: BTreeMap<Key, i64>,
    },
    /// A consumer is assigned these partitions, and no others.
    Assign {
        /// The partitions.
        keys: Vec<Key>,
        /// Whether the consumer seeks to the start of all assigned partitions. If `false`, it keeps its position in the
        /// partitions that were already assigned.
        from_start: bool,
    },
    /// A consumer joins a group.
    Subscribe {
        /// The group.
        group: String,
    },
    /// A rebalance has assigned these partitions to a member of a group.
    Rebalance {
        /// The partitions.
        keys: Vec<Key>,
    },
    /// A member of a group commits offsets.
    Commit {
        /// The group.
        group: String,
        /// The next offset to read, by partition.
        offsets: BTreeMap<Key, i64>,
    },
    /// A request for the committed offsets of a group.
    Committed {
        /// The group.
        group: String,
        /// Committed offsets by partition; empty before the response.
        #[serde(default)]
        offsets: BTreeMap<Key, i64>,
    },
    /// A simulated client crash: the process has dropped its producer and consumer without closing them, and has
    /// created new ones.
    Crash,
    /// An injected fault. The `Invoke` event marks its start, `Ok` marks its end, and `Info` events add details.
    Fault {
        /// Description of the fault.
        what: String,
    },
    /// The final reads after all faults. They succeed if each new consumer has reached the end of every partition.
    Drain,
    /// A call to a key-value store. It has one event, at its end.
    Key(KeyCall),
}

/// A call to a key-value store with its outcome, as `testing/checks/linearizable/` reads it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyCall {
    pub(crate) kind: KeyKind,
    /// The time at which the call began.
    pub(crate) called: u64,
    pub(crate) group: u64,
    /// The key within its group. Key 0 is the lock.
    pub(crate) key: u64,
    /// The value that was written or read.
    pub(crate) value: Option<u64>,
    /// The revision that the key must have.
    pub(crate) expected: Option<i64>,
    /// The token that the lock must have.
    pub(crate) fence: Option<i64>,
    /// The condition that has failed.
    pub(crate) unmet: Option<String>,
    /// The revision that was written or read, or the number that the failed condition has found.
    pub(crate) revision: Option<i64>,
    /// The token that was read.
    pub(crate) token: Option<i64>,
    /// The time until which the holder believes in its lease.
    pub(crate) until: Option<u64>,
}

/// A kind of call to a key-value store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum KeyKind {
    #[default]
    Get,
    Put,
    Delete,
    Acquire,
    Renew,
    Release,
}

/// One record of a send operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sent {
    /// The record's partition.
    pub(crate) key: Key,
    /// The record's value, which no other record has.
    pub(crate) value: u64,
    /// The record's offset, once acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) offset: Option<i64>,
}

/// Writes one event as a line of JSON.
///
/// # Errors
/// Writing fails.
pub(crate) fn write(event: &Event, to: &mut impl Write) -> std::io::Result<()> {
    serde_json::to_writer(&mut *to, event)?;
    to.write_all(b"\n")
}

/// Reads all events of a history, and sorts them by time.
///
/// # Errors
/// Reading fails, or a line is not a valid event. The error contains the line number.
pub(crate) fn read(from: impl BufRead) -> std::io::Result<Vec<Event>> {
    let mut events = Vec::new();
    for (number, line) in (1..).zip(from.lines()) {
        let event: Event = serde_json::from_str(&line?).map_err(|error| {
            let text = format!("line {number}: {error}");
            std::io::Error::new(std::io::ErrorKind::InvalidData, text)
        })?;
        events.push(event);
    }
    // Lines can be out of order if concurrent writers read the clock in one order and write in another. The sort is
    // stable, so events with the same time keep their order.
    events.sort_by_key(|event| event.at);
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events() -> Vec<Event> {
        let key = || "t-0".to_owned();
        let sent = |offset| Op::Send { sends: vec![Sent { key: key(), value: 7, offset }] };
        let ops = [
            (Phase::Invoke, sent(None)),
            (Phase::Ok, sent(Some(3))),
            (Phase::Ok, Op::Poll { polls: BTreeMap::from([(key(), vec![(3, 7), (4, 8)])]) }),
            (Phase::Ok, Op::Ends { ends: BTreeMap::from([(key(), 5)]) }),
            (Phase::Ok, Op::Assign { keys: vec![key()], from_start: true }),
            (Phase::Ok, Op::Subscribe { group: "g".to_owned() }),
            (Phase::Ok, Op::Rebalance { keys: vec![key()] }),
            (Phase::Info, Op::Commit { group: "g".to_owned(), offsets: BTreeMap::from([(key(), 5)]) }),
            (Phase::Invoke, Op::Committed { group: "g".to_owned(), offsets: BTreeMap::new() }),
            (Phase::Ok, Op::Crash),
            (Phase::Invoke, Op::Fault { what: "kill 1".to_owned() }),
            (Phase::Ok, Op::Drain),
        ];
        let event = |(at, (phase, op))| Event { process: 2, at, phase, op, error: None };
        (0..).zip(ops).map(event).collect()
    }

    #[test]
    fn written_events_are_read_back() {
        let mut text = Vec::new();
        for event in events().iter().rev() {
            write(event, &mut text).unwrap();
        }
        assert_eq!(read(text.as_slice()).unwrap(), events(), "in the order of time");
        let first = String::from_utf8(text).unwrap().lines().last().unwrap().to_owned();
        assert_eq!(first, r#"{"process":2,"at":0,"phase":"invoke","op":"send","sends":[{"key":"t-0","value":7}]}"#);
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number() {
        let error = read("\n".as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("line 1: "), "{error}");
    }
}
