//! The checks after a command of the operator.
//!
//! I56: a command that reports success has left nothing behind that it did not name. A fence locks no reader out, opens
//! no topic, and stands from the promotion that reports it until a `return`.

use millrace_fake::TopicAcl;
use millrace_mirror::job::Progress;
use millrace_mirror::readiness::{Condition, FailedCondition};
use millrace_types::{Offset, TransactionOutcome};

use crate::coverage::Case;
use crate::ledger::{Entry, Kind};
use crate::observed::Part;
use crate::options::{PAYMENTS, TABLE};
use crate::queue::Micros;
use crate::world::World;

/// A command that has reported success.
pub(super) struct Told {
    pub(super) command: &'static str,
    pub(super) began: Before,
    pub(super) unmet: Vec<FailedCondition>,
}

/// The state at the start of a command.
pub(super) struct Before {
    at: Micros,
    has_gap: bool,
    /// Our end of each partition.
    ends: Vec<(Part, Offset)>,
}

impl Told {
    fn names(&self, condition: Condition) -> bool {
        self.unmet.iter().any(|one| one.condition == condition)
    }
}

impl World {
    pub(super) fn before_command(&self) -> Before {
        let has_gap = |image: &millrace_metadata::Image| {
            image.topics().any(|topic| topic.adopted.iter().any(|it| it.gaps.values().any(|gaps| !gaps.is_empty())))
        };
        Before {
            at: self.micros(),
            has_gap: self.newest.as_deref().is_some_and(has_gap),
            ends: self.adoption.mirrors.iter().map(|(part, mirror)| (part.clone(), mirror.ledger.end)).collect(),
        }
    }

    fn require(&mut self, told: &Told, fault: Option<String>) {
        if let Some(fault) = fault {
            self.history.violated("told", format!("{} succeeds with {:?}, but {fault}", told.command, told.unmet));
        }
    }

    /// The partitions whose source has lost nothing, and still exists.
    fn intact(&self) -> impl Iterator<Item = &Part> {
        let source = &self.adoption.source;
        let is_intact =
            |part: &&Part| source.script.stop(part).is_none() && source.ledger(part).is_some_and(|it| it.losses == 0);
        self.adoption.mirrors.keys().filter(is_intact)
    }

    /// Describes a record that the source had before `told` began, and that has neither arrived nor returned.
    fn uncopied(&self, told: &Told, only_promoted: bool) -> Option<String> {
        self.intact().find_map(|part| {
            let mirror = &self.adoption.mirrors[part];
            let source = self.adoption.source.ledger(part)?;
            let topic = self.newest.as_deref()?.topic(&part.topic)?;
            let is_watched = topic.adopted.as_ref()?.returned.is_empty() && (mirror.cut.is_some() || !only_promoted);
            let later = source.entries.range(mirror.cut.unwrap_or(mirror.ledger.end).max(source.start)..);
            let mut later =
                later.filter(|(_, entry)| is_watched && entry.since < told.began.at && !entry.batch.records.is_empty());
            // Compaction removes aborted records.
            let is_gone = |entry: &Entry| part.topic == TABLE && entry.outcome == Some(TransactionOutcome::Abort);
            let (offset, _) = later
                .find(|(_, entry)| entry.batch.kind != Kind::Marker(TransactionOutcome::Abort) && !is_gone(entry))?;
            Some(format!("{part} lacks offset {offset}"))
        })
    }

    fn check_records(&mut self, told: &Told) {
        self.require(
            told,
            (told.began.has_gap && !told.names(Condition::Gaps)).then(|| "a mirror has a gap".to_owned()),
        );
        let is_named = [Condition::Behind, Condition::Stopped, Condition::Stray].into_iter().any(|one| told.names(one));
        self.require(told, self.uncopied(told, false).filter(|_| !is_named));
    }

    pub(super) fn check_waited(&mut self, told: &Told) {
        // The command says nothing about topics that a promotion has taken meanwhile.
        if !self.is_promoted() {
            self.history.coverage.count(Case::Waited, true);
            self.check_records(told);
            let old = self.intact().find(|part| self.lacks_offset(part, told.began.at));
            self.require(told, old.map(|part| format!("a group has an old offset in {part}")));
        }
    }

    pub(super) fn check_verified(&mut self, told: &Told, steps: &[Progress]) {
        let differences =
            || steps.iter().filter_map(|step| if let Progress::Difference(text) = step { Some(text) } else { None });
        // The script does not tell its aborted transactions, which decide the last values. Stray writes change these.
        let knows_values = self.adoption.source.cluster.is_some() && !told.names(Condition::Stray);
        let is_sure = |part: &&Part| !self.may_stop(part) && (part.topic != TABLE || knows_values);
        let wrong = self
            .intact()
            .filter(is_sure)
            .find_map(|part| differences().find(|text| text.starts_with(&format!("{part}:"))));
        self.require(told, wrong.map(|text| format!("this is no difference: {text}")));
        if differences().next().is_none() {
            self.history.coverage.count(Case::Verified, true);
            self.check_records(told);
        }
    }

    pub(super) fn check_promoted(&mut self, told: &Told, has_fenced: bool) {
        self.require(
            told,
            (told.began.has_gap && !told.names(Condition::Gaps)).then(|| "a mirror has a gap".to_owned()),
        );
        self.history.coverage.count(Case::FencedSource, has_fenced);
        self.adoption.is_fenced |= has_fenced;
        self.watch_fence();
    }

    /// Checks a refused promotion that has run alone, and has not spoken of its fence.
    pub(super) fn check_unfenced(&mut self) {
        if let Some(acl) = self.adoption.source.script.kafka.acls.first() {
            self.history.violated("told", format!("a refused promotion leaves {acl:?}"));
        }
    }

    pub(super) fn check_returned(&mut self, told: &Told) {
        let acl = self.adoption.source.script.kafka.acls.first();
        self.require(told, acl.map(|acl| format!("the source still has {acl:?}")));
        let mut faults = Vec::new();
        for (part, end) in told.began.ends.iter().filter(|(part, _)| self.intact().any(|intact| intact == part)) {
            let (mirror, Some(source)) = (&self.adoption.mirrors[part], self.adoption.source.ledger(part)) else {
                continue;
            };
            let own = mirror
                .ledger
                .entries
                .range(mirror.cut.unwrap_or(*end).min(*end)..*end)
                .filter(|(_, one)| one.batch.kind == Kind::Plain);
            for record in own.flat_map(|(_, entry)| &entry.batch.records) {
                let theirs = source.entries.values().flat_map(|entry| &entry.batch.records);
                faults.push((part.clone(), record.offset, theirs.filter(|other| other.value == record.value).count()));
            }
        }
        self.history.coverage.count(Case::Returned, !faults.is_empty());
        let fault = faults.into_iter().find(|(_, _, copies)| *copies != 1);
        self.require(
            told,
            fault.map(|(part, at, copies)| format!("the source has offset {at} of {part} {copies} times")),
        );
    }

    pub(super) fn check_ended(&mut self, told: &Told) {
        self.history.coverage.count(Case::EndedWithStrays, told.names(Condition::Stray));
        let is_named = told.names(Condition::Stray) || told.names(Condition::Source);
        self.require(told, self.uncopied(told, true).filter(|_| !is_named));
        let acl = self.adoption.source.script.kafka.acls.first().filter(|_| !told.names(Condition::LeftBehind));
        self.require(told, acl.map(|acl| format!("the source still has {acl:?}")));
    }

    /// Checks the script's ACLs after each request.
    pub(super) fn watch_fence(&mut self) {
        let kafka = &self.adoption.source.script.kafka;
        let fault = [TABLE, PAYMENTS].into_iter().find_map(|name| {
            let has = |acl| kafka.acls.contains(&(name.to_owned(), acl));
            let faults = [
                (kafka.is_hidden(name), "the fence locks out the readers of"),
                (has(TopicAcl::AllowAll) && !kafka.allows_everyone, "the fence opens"),
                (self.adoption.is_fenced && !has(TopicAcl::DenyWrite), "no fence stands around the promoted"),
            ];
            faults.into_iter().find_map(|(is_so, text)| is_so.then(|| format!("{text} {name}")))
        });
        fault.into_iter().for_each(|text| self.history.violated("fence", text));
    }
}
