//! The parameters of a search, a tail or a timeline.

use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::cursor::{Cursor, Order};
use crate::error::ServiceError;
use crate::records::form::{Filter, Start};
use crate::records::topic::Topic;

/// The most records of one answer of a search.
const LIMIT_MAX: usize = 500;

/// The most parameters. Each condition costs a pass over every record.
const PARAMETERS_MAX: usize = 64;

/// The parameters of a request.
#[derive(Debug, Default)]
pub(crate) struct Query {
    /// Empty for all partitions.
    pub(crate) partitions: Vec<RangeInclusive<i32>>,
    pub(crate) from: Option<Start>,
    pub(crate) to: Option<Start>,
    pub(crate) order: Option<Order>,
    pub(crate) limit: Option<usize>,
    pub(crate) cursor: Option<String>,
    pub(crate) is_committed: bool,
    pub(crate) filter: Filter,
}

impl Query {
    /// Reads the parameters that the HTTP interface has admitted for a route.
    pub(crate) fn of(pairs: &[(String, String)], now: i64) -> Result<Self, ServiceError> {
        if pairs.len() > PARAMETERS_MAX {
            return Err(ServiceError::bad(&format!("a request has at most {PARAMETERS_MAX} parameters")));
        }
        let mut query = Self::default();
        for (name, value) in pairs {
            // A form sends its empty fields too. Only a key can really be empty.
            if !value.is_empty() || name == "key" {
                query.set(name, value, now).map_err(|reason| ServiceError::bad(&format!("{name}: {reason}")))?;
            }
        }
        Ok(query)
    }

    fn set(&mut self, name: &str, value: &str, now: i64) -> Result<(), String> {
        let word = value.trim().to_ascii_lowercase().replace('-', "_");
        match (name, word.as_str()) {
            ("partition", _) => {
                let ranges = value.split(',').map(partitions).collect::<Option<Vec<_>>>();
                self.partitions.extend(ranges.ok_or_else(|| format!("{value:?} is no list such as 0,2,5-9"))?);
            }
            ("from", _) => once(&mut self.from, Start::parse(value, now)?)?,
            ("to", _) => once(&mut self.to, Start::parse_end(value, now)?)?,
            ("order", "oldest") => once(&mut self.order, Order::Oldest)?,
            ("order", "newest") => once(&mut self.order, Order::Newest)?,
            ("order", _) => return Err(format!("{value:?} is neither oldest nor newest")),
            ("limit", _) => {
                let limit = word.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
                once(&mut self.limit, limit.ok_or_else(|| format!("{value:?} is no number from 1 to {LIMIT_MAX}"))?)?;
            }
            ("cursor", _) => once(&mut self.cursor, value.to_owned())?,
            ("isolation", "read_committed" | "committed") => self.is_committed = true,
            ("isolation", "read_uncommitted" | "uncommitted") => self.is_committed = false,
            ("isolation", _) => return Err(format!("{value:?} is neither read_committed nor read_uncommitted")),
            ("key", _) => once(&mut self.filter.key, value.into())?,
            ("key_base64", _) => {
                // A `+` that is not escaped arrives as a space.
                let key = BASE64_STANDARD.decode(value.replace(' ', "+"));
                once(&mut self.filter.key, key.map_err(|_| format!("{value:?} is not Base64"))?)?;
            }
            ("header", _) => self.filter.headers.push(value.parse()?),
            ("contains", _) => self.filter.contains.push(value.into()),
            ("field", _) => self.filter.fields.push(value.parse()?),
            _ => return Err("is unknown".to_owned()),
        }
        Ok(())
    }

    /// Returns the partitions that the request names, in order.
    pub(crate) fn partitions_of(&self, topic: &Topic) -> Result<Vec<i32>, ServiceError> {
        let count = topic.partitions()?;
        self.partitions.iter().try_for_each(|range| topic.check_partition(*range.end()))?;
        let is_named =
            |number: &i32| self.partitions.is_empty() || self.partitions.iter().any(|it| it.contains(number));
        Ok((0..count).filter(is_named).collect())
    }

    /// Returns the request's cursor, or a new one in which no range is known yet. `order` is `None` for a tail.
    pub(crate) fn cursor_in(&self, topic: &Topic, order: Option<Order>) -> Result<Cursor, ServiceError> {
        let Some(text) = &self.cursor else {
            let unread = self.partitions_of(topic)?.into_iter().map(|partition| (partition, None)).collect();
            return Ok(Cursor { topic: topic.id, order, unread });
        };
        let cursor = Cursor::parse(text).ok_or_else(|| ServiceError::bad(&"the cursor is incomplete or changed"))?;
        if cursor.topic != topic.id {
            return Err(ServiceError::bad(&format!(
                "the cursor belongs to another topic, or to one with the name {} that was deleted; begin again",
                topic.name
            )));
        }
        if cursor.order.is_some() != order.is_some() || self.order.is_some_and(|order| Some(order) != cursor.order) {
            return Err(ServiceError::bad(&"the cursor belongs to another route or another order"));
        }
        cursor.unread.keys().next_back().map_or(Ok(()), |last| topic.check_partition(*last))?;
        Ok(cursor)
    }
}

fn once<T>(place: &mut Option<T>, value: T) -> Result<(), String> {
    place.replace(value).map_or(Ok(()), |_| Err("is given twice".to_owned()))
}

fn partitions(text: &str) -> Option<RangeInclusive<i32>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|range: &RangeInclusive<i32>| !range.is_empty())
}
