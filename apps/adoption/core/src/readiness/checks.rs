//! Collects the conditions that one check finds unmet.

use std::collections::BTreeMap;
use std::fmt;

use super::condition::{Condition, Step};
use crate::error::{Error, Result, lines, some_of};

/// The effect of an unmet condition on a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It stops the step, until the operator acts.
    Stops,
    /// It stops the step, and may come to hold by itself.
    Delays,
    /// The operator has waived it.
    Waived,
    /// The step only names it.
    Noted,
}

/// A condition that does not hold, or could not be checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedCondition {
    /// The condition.
    pub condition: Condition,
    /// Its effect.
    pub effect: Effect,
    /// The first partitions, groups or keys for which it fails.
    pub details: String,
}

impl FailedCondition {
    /// Whether the step may not go on.
    #[must_use]
    pub const fn blocks(&self) -> bool {
        matches!(self.effect, Effect::Stops | Effect::Delays)
    }
}

impl fmt::Display for FailedCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { condition, details, .. } = self;
        write!(
            f,
            "[{}] {}: {}. {}.",
            condition.name(),
            condition.fault(),
            details.trim_end_matches('.'),
            condition.remedy()
        )?;
        if self.blocks() { write!(f, " `--waive {}` goes on without it.", condition.name()) } else { Ok(()) }
    }
}

/// The unmet conditions of one check, each with its cases and with the errors that kept it from being checked.
#[derive(Debug, Clone)]
pub(crate) struct CheckResults<'a> {
    step: Step,
    waived: &'a [Condition],
    found: BTreeMap<Condition, (Vec<String>, Vec<Error>)>,
}

impl<'a> CheckResults<'a> {
    pub(crate) const fn new(step: Step, waived: &'a [Condition]) -> Self {
        Self { step, waived, found: BTreeMap::new() }
    }

    /// An empty tally of the same check.
    pub(crate) const fn fresh(&self) -> Self {
        Self::new(self.step, self.waived)
    }

    pub(crate) fn add(&mut self, condition: Condition, cases: impl IntoIterator<Item = String>) {
        for case in cases {
            self.found.entry(condition).or_default().0.push(case);
        }
    }

    /// Notes that `errors` have kept `condition` from being met or checked.
    pub(crate) fn fail(&mut self, condition: Condition, errors: impl IntoIterator<Item = Error>) {
        for error in errors {
            self.found.entry(condition).or_default().1.push(error);
        }
    }

    /// The value of a read that `condition` needs.
    pub(crate) fn ok<T>(&mut self, condition: Condition, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.fail(condition, [error])).ok()
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (condition, (cases, errors)) in other.found {
            self.add(condition, cases);
            self.fail(condition, errors);
        }
    }

    pub(crate) fn forget(&mut self, condition: Condition) {
        self.found.remove(&condition);
    }

    pub(crate) fn errors(&self, condition: Condition) -> Vec<Error> {
        self.found.get(&condition).map(|(_, errors)| errors.clone()).unwrap_or_default()
    }

    pub(crate) fn has(&self, condition: Condition) -> bool {
        self.found.contains_key(&condition)
    }

    pub(crate) fn is_waived(&self, condition: Condition) -> bool {
        self.waived.contains(&condition)
    }

    /// Whether the step may go on.
    pub(crate) fn holds(&self) -> bool {
        self.effects().all(|effect| matches!(effect, Effect::Waived | Effect::Noted))
    }

    /// Whether waiting cannot help.
    pub(crate) fn needs_operator(&self) -> bool {
        self.effects().any(|effect| effect == Effect::Stops)
    }

    fn effects(&self) -> impl Iterator<Item = Effect> {
        let lasts = |error: &Error| match error {
            Error::Source(error) => !error.is_retriable(),
            Error::Here(_) => false,
            Error::Forbidden(..) | Error::Invalid(_) | Error::NoLink | Error::UnderWay | Error::Refused(_) => true,
        };
        self.found.iter().map(move |(condition, (cases, errors))| match condition {
            _ if !condition.stops(self.step) => Effect::Noted,
            _ if self.is_waived(*condition) => Effect::Waived,
            _ if (cases.is_empty() || condition.may_pass()) && !errors.iter().any(lasts) => Effect::Delays,
            _ => Effect::Stops,
        })
    }

    pub(crate) fn unmet(&self) -> Vec<FailedCondition> {
        let row = |((&condition, (cases, errors)), effect): ((_, &(Vec<String>, Vec<Error>)), _)| {
            let parts: Vec<String> =
                (!cases.is_empty()).then(|| some_of(cases)).into_iter().chain(lines(errors)).collect();
            FailedCondition { condition, effect, details: parts.join("; ") }
        };
        self.found.iter().zip(self.effects()).map(row).collect()
    }

    /// Returns the conditions that the step has to name, or refuses it with those that stop it.
    pub(crate) fn conclude(&self) -> Result<Vec<FailedCondition>> {
        let unmet = self.unmet();
        let blocking: Vec<String> = unmet.iter().filter(|one| one.blocks()).map(FailedCondition::to_string).collect();
        if blocking.is_empty() { Ok(unmet) } else { Err(Error::Refused(blocking)) }
    }
}
