//! `registered`: all brokers' registries answer like one.
//!
//! - An id names one schema, a schema has one id, and a version of a subject names one schema.
//! - A subject has a schema once, however often its registration was repeated.
//! - A listing has each version that was acknowledged or listed before it was asked for.

use std::collections::{BTreeMap, BTreeSet};

use crate::observed::{Value, Violation};

/// A version in a listing. Each schema is made from a value that is unique in the run.
#[derive(Debug, Clone)]
pub struct Version {
    /// The subject.
    pub subject: String,
    /// The number of the version.
    pub number: i64,
    /// The id of the schema.
    pub id: i64,
    /// The schema.
    pub schema: Value,
}

/// Subjects with their schemas.
pub type Registrations = BTreeSet<(String, Value)>;

/// The answers that users of the registry have got.
#[derive(Debug, Clone, Default)]
pub struct Registered {
    /// The registrations that have been acknowledged or listed.
    pub known: Registrations,
    /// The schema of each id.
    pub by_id: BTreeMap<i64, Value>,
    ids: BTreeMap<Value, i64>,
    by_version: BTreeMap<(String, i64), Value>,
}

fn violation(text: String) -> Result<(), Violation> {
    Err(Violation { invariant: "registered", text })
}

impl Registered {
    /// Notes an answer that gives `id` to `schema` in `subject`.
    ///
    /// # Errors
    /// The id or the schema had another partner.
    pub fn check_id(&mut self, subject: &str, schema: Value, id: i64) -> Result<(), Violation> {
        self.known.insert((subject.to_owned(), schema));
        let first_schema = *self.by_id.entry(id).or_insert(schema);
        let first_id = *self.ids.entry(schema).or_insert(id);
        if first_schema != schema {
            return violation(format!("the id {id} of schema {first_schema} is given to schema {schema}"));
        }
        if first_id != id {
            return violation(format!("schema {schema} has the ids {first_id} and {id}"));
        }
        Ok(())
    }

    /// Notes a listing of all versions, which was asked for when `expected` was known.
    ///
    /// # Errors
    /// The listing contradicts an earlier answer.
    pub fn check_listing(&mut self, listing: &[Version], expected: &Registrations) -> Result<(), Violation> {
        let mut listed = Registrations::new();
        for Version { subject, number, id, schema } in listing {
            self.check_id(subject, *schema, *id)?;
            let first = *self.by_version.entry((subject.clone(), *number)).or_insert(*schema);
            if first != *schema {
                return violation(format!("version {number} of {subject} was schema {first}, and is now {schema}"));
            }
            if !listed.insert((subject.clone(), *schema)) {
                return violation(format!("{subject} has schema {schema} twice"));
            }
        }
        match expected.difference(&listed).next() {
            Some((subject, schema)) => violation(format!("a listing lacks schema {schema} of {subject}")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(number: i64, id: i64, schema: Value) -> Version {
        Version { subject: "s".to_owned(), number, id, schema }
    }

    #[test]
    fn each_contradiction_is_reported() {
        let mut registered = Registered::default();
        assert_eq!(registered.check_listing(&[version(1, 10, 7)], &Registrations::new()), Ok(()));
        let expected = registered.known.clone();
        assert_eq!(registered.clone().check_listing(&[version(1, 10, 7), version(2, 11, 8)], &expected), Ok(()));
        for (listing, text) in [
            (vec![version(1, 10, 7), version(2, 10, 8)], "the id 10 of schema 7 is given to schema 8"),
            (vec![version(1, 11, 7)], "schema 7 has the ids 10 and 11"),
            (vec![version(1, 11, 8)], "version 1 of s was schema 7, and is now 8"),
            (vec![version(1, 10, 7), version(2, 10, 7)], "s has schema 7 twice"),
            (vec![version(2, 11, 8)], "a listing lacks schema 7 of s"),
        ] {
            assert_eq!(registered.clone().check_listing(&listing, &expected).unwrap_err().text, text);
        }
    }
}
