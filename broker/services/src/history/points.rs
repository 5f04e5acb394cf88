//! The question by which brokers ask each other for the points of a series.
//!
//! The answer is not filtered. The asking broker applies the ACLs of its user, since only it has all samples.

use std::ops::RangeInclusive;

use bytes::Bytes;
use millrace_types::BrokerId;
use serde::{Deserialize, Serialize};

use super::series::{Slot, Span};
use super::state::History;
use super::tables::{Subject, Tables};
use crate::caller::{Caller, Question};
use crate::error::ServiceError;
use crate::lag::coordinators::TIMEOUT;
use crate::questions::{from_json, to_json};

const KIND: &str = "history";

/// For each step, the value of each column. The list is empty if the broker does not have the series.
pub(super) type Points = Vec<Vec<Option<f64>>>;

/// A part of one series.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SeriesQuery {
    pub(super) subject: Subject,
    pub(super) key: String,
    pub(super) span: Span,
    pub(super) steps: RangeInclusive<Slot>,
}

impl SeriesQuery {
    pub(super) fn read(&self, tables: &Tables) -> Points {
        let Some(series) = tables.of(self.subject).get(&self.key) else { return Points::new() };
        let values =
            |step| (0..self.subject.columns().len()).map(|column| series.get(column, self.span, step)).collect();
        self.steps.clone().take(self.span.steps() as usize).map(values).collect()
    }

    pub(super) async fn ask(&self, caller: &Caller, broker: BrokerId) -> Result<Points, ServiceError> {
        from_json(&caller.question_within(broker, KIND, to_json(self), TIMEOUT).await?)
    }
}

pub(super) fn question() -> Question {
    Question::describing(KIND, answer)
}

async fn answer(caller: Caller, body: Bytes) -> Result<Bytes, ServiceError> {
    let points = from_json::<SeriesQuery>(&body)?.read(&caller.state::<History>().tables.lock());
    Ok(to_json(&points))
}
