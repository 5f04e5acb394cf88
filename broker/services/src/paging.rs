//! The query parameters that filter, sort and page a list.
//!
//! A figure that is unknown is `null`, and sorts last.

use std::cmp::Ordering;

use serde::Deserialize;
use utoipa::IntoParams;

use crate::error::ServiceError;

/// The most rows of one page.
const LIMIT_MAX: usize = 1_000;

/// The part of a list that a request asks for. Without parameters it is the whole list.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Paging {
    /// Only rows whose name contains this text, in any letter case.
    q: Option<String>,
    /// The field to sort by. With `-` before it, the order descends.
    sort: Option<String>,
    /// The number of rows to skip.
    offset: Option<usize>,
    /// The most rows, up to 1,000.
    #[param(maximum = 1000)]
    limit: Option<usize>,
}

/// The field by which a list is sorted, and the direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    /// The field by which the rows are sorted.
    pub field: &'static str,
    pub(crate) descends: bool,
}

impl Paging {
    /// Sets the `limit` of a request that has none.
    pub fn with_default_limit(self, limit: usize) -> Self {
        Self { limit: self.limit.or(Some(limit)), ..self }
    }

    /// Whether the row with this name passes `q`.
    pub fn matches(&self, name: &str) -> bool {
        self.q.as_deref().is_none_or(|text| name.to_lowercase().contains(&text.trim().to_lowercase()))
    }

    /// Returns the order that `sort` names among `fields`. The first field is the default.
    pub fn order(&self, fields: &[&'static str]) -> Result<Order, ServiceError> {
        let text = self.sort.as_deref().unwrap_or_default().trim();
        let name = text.strip_prefix('-').unwrap_or(text);
        let field = fields.iter().copied().find(|field| text.is_empty() || field.eq_ignore_ascii_case(name));
        let unknown = || ServiceError::bad(&format!("cannot sort by `{text}`; the fields are {}", fields.join(", ")));
        Ok(Order { field: field.ok_or_else(unknown)?, descends: name.len() < text.len() })
    }

    /// Cuts the page out of the sorted `rows`.
    pub fn page<T>(&self, rows: Vec<T>) -> Result<Vec<T>, ServiceError> {
        if self.limit.is_some_and(|limit| limit > LIMIT_MAX) {
            return Err(ServiceError::bad(&format!("`limit` is at most {LIMIT_MAX}; use `offset` for the next rows")));
        }
        Ok(rows.into_iter().skip(self.offset.unwrap_or(0)).take(self.limit.unwrap_or(usize::MAX)).collect())
    }
}

impl Order {
    /// Compares the values of two rows. An unknown value comes last in either direction.
    pub fn compare<T: PartialOrd>(self, a: Option<T>, b: Option<T>) -> Ordering {
        // NaN counts as unknown, since sorting needs a total order.
        let known = |value: Option<T>| value.filter(|value| value.partial_cmp(value).is_some());
        match (known(a), known(b)) {
            (Some(a), Some(b)) if self.descends => b.partial_cmp(&a).unwrap_or(Ordering::Equal),
            (Some(a), Some(b)) => a.partial_cmp(&b).unwrap_or(Ordering::Equal),
            (a, b) => a.is_none().cmp(&b.is_none()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn names(query: &str) -> Result<Vec<&'static str>, String> {
        let value = |text: &str| text.parse::<u64>().map_or_else(|_| text.into(), Value::from);
        let pairs = query.split('&').filter_map(|pair| pair.split_once('=')).map(|(name, text)| (name, value(text)));
        let paging: Paging = serde_json::from_value(pairs.collect()).map_err(|error| error.to_string())?;
        let mut rows = vec![("Ab", None), ("ba", Some(2.0)), ("bb", Some(1.0)), ("ca", Some(f64::NAN))];
        rows.retain(|row| paging.matches(row.0));
        let order = paging.order(&["name", "lag"]).map_err(|error| error.to_string())?;
        rows.sort_by(
            |a, b| if order.field == "lag" { order.compare(a.1, b.1) } else { order.compare(Some(a.0), Some(b.0)) },
        );
        Ok(paging.page(rows).map_err(|error| error.to_string())?.into_iter().map(|row| row.0).collect())
    }

    #[test]
    fn rows_are_filtered_sorted_and_cut() {
        assert_eq!(names("").unwrap(), ["Ab", "ba", "bb", "ca"]);
        assert_eq!(names("q=A&sort=-Name&other=1").unwrap(), ["ca", "ba", "Ab"]);
        assert_eq!(names("sort=lag").unwrap(), ["bb", "ba", "Ab", "ca"]);
        assert_eq!(names("sort=-lag&offset=1&limit=2").unwrap(), ["bb", "Ab"]);
        assert!(names("offset=9").unwrap().is_empty());
        assert!(names("sort=size").unwrap_err().contains("the fields are name, lag"));
        assert!(names("limit=1001").unwrap_err().contains("at most 1000"));
    }
}
