//! One call to a store: its outcome goes to the checkers, and as a line to the history for
//! `testing/checks/linearizable/`.

use millrace_client::ClientError;
use millrace_client::core::kv::Reply;
use millrace_protocol::conditional::{ABSENT, Condition};
use millrace_types::Offset;

use crate::broker::Clock;
use crate::coverage::Case;
use crate::invariant::{answered, watched};
use crate::ledger::Change;
use crate::queue::Micros;
use crate::workload::{Context, decode};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Get,
    List,
    Put,
    Delete,
    Acquire,
    Renew,
    Release,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) process: u64,
    pub(super) kind: Kind,
    /// The record that the call writes. A read has only the key.
    pub(super) change: Change,
    pub(super) called: Micros,
    /// The committed end at that time.
    pub(super) begun: Offset,
    /// The last deletion that a watch had missed at that time.
    pub(super) missed: Option<watched::Missed>,
}

impl Call {
    /// Checks a reply to a client with `clock`.
    pub(super) fn done(&self, cx: &mut Context<'_>, reply: &Reply, clock: Clock) {
        let missed = self.missed.filter(|it| it.source == super::source(cx)).map_or(0, |it| it.offset);
        let keys = &mut cx.history.keys;
        let key = self.change.key;
        let (result, fields) = match reply {
            Reply::Page(page) => {
                cx.history.reads += 1;
                let read = answered::check_read(&keys.log, self.begun, (self.kind == Kind::Get).then_some(key), page);
                let entry = page.entries.iter().find(|entry| entry.key == key[..]);
                let fields = field("revision", Some(entry.map_or(ABSENT, |entry| entry.revision)))
                    + &field("value", entry.and_then(|entry| decode(&entry.value)))
                    + &field("token", entry.and_then(|entry| Some(entry.lease?.token)));
                (read.and_then(|()| watched::check_told(missed, page)), fields)
            }
            Reply::Written(revision) => {
                cx.history.acks += 1;
                cx.history.coverage.count(Case::FencedWrite, key[1] > 0 && self.change.fence.is_some());
                let revision = Some(*revision);
                (answered::check_done(&keys.log, self.begun, &self.change, revision), field("revision", revision))
            }
            Reply::Granted(grant) => {
                let revision = (self.kind == Kind::Acquire).then_some(grant.token);
                cx.history.acks += 1;
                cx.history.coverage.count(if revision.is_some() { Case::Grant } else { Case::Renewal }, true);
                let until = clock.moment(grant.held_until());
                let held = keys.leases.believe(key, grant.token, cx.now.instant.as_micros(), until);
                let done = answered::check_done(&keys.log, self.begun, &self.change, revision);
                (done.and(held), field("revision", revision) + &field("until", Some(until)))
            }
        };
        cx.history.check(result);
        self.export(cx, "ok", &fields);
    }

    /// Checks a failure. Without an `error`, the client was killed.
    pub(super) fn failed(&self, cx: &mut Context<'_>, error: Option<&ClientError>) {
        if matches!(self.kind, Kind::Get | Kind::List) {
            return;
        }
        let Some(error) = error.filter(|error| !error.possibly_written()) else {
            cx.history.coverage.count(Case::Unknown, true);
            return self.export(cx, "info", "");
        };
        cx.history.keys.refused.extend(self.change.value.clone().filter(|_| self.kind != Kind::Renew));
        let Some(unmet) = error.unmet() else { return };
        cx.history.check(answered::check_refusal(&cx.history.keys.log, self.begun, &self.change, unmet));
        let case = if unmet.condition == Condition::Fence { Case::OldToken } else { Case::Conflict };
        cx.history.coverage.count(case, true);
        // The outside model has no log end.
        if unmet.condition != Condition::Offset {
            self.export(cx, "fail", &format!(r#","unmet":"{:?}","revision":{}"#, unmet.condition, unmet.found));
        }
    }

    fn export(&self, cx: &mut Context<'_>, phase: &str, outcome: &str) {
        let Self { process, called, change: Change { key: [group, key], value, expected, fence, .. }, .. } = self;
        let kind = format!("{:?}", if self.kind == Kind::List { Kind::Get } else { self.kind }).to_lowercase();
        let at = cx.now.instant.as_micros();
        cx.history.keys.lines.extend([
            format!(r#"{{"process":{process},"called":{called},"at":{at},"phase":"{phase}","op":"key""#),
            format!(r#","kind":"{kind}","group":{group},"key":{key}"#),
            field("value", value.as_deref().and_then(decode)),
            field("expected", *expected),
            field("fence", *fence),
            format!("{outcome}}}\n"),
        ]);
    }
}

fn field(name: &str, number: Option<impl std::fmt::Display>) -> String {
    number.map(|number| format!(r#","{name}":{number}"#)).unwrap_or_default()
}
