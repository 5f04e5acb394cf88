//! The limits of a body with records. They apply while it is read, since tiny values take many times their size.

use std::fmt;
use std::marker::PhantomData;

use millrace_pools::json_values;
use serde::de::{Error, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The most records of one request.
const RECORDS_MAX: usize = 10_000;

/// The most JSON values of a record that is read as a tree. A header takes three.
const VALUES_MAX: usize = 10_000;

/// Reads the list of records.
pub(super) fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    from.deserialize_seq(List(PhantomData))
}

/// Returns `document` if it may be read as a tree.
pub(super) fn checked(document: &[u8]) -> Result<&[u8], String> {
    let fits = json_values(document) <= VALUES_MAX;
    fits.then_some(document).ok_or_else(|| format!("a record has at most {VALUES_MAX} JSON values"))
}

struct List<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of records")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
        let mut all = Vec::new();
        while all.len() < RECORDS_MAX {
            let Some(item) = items.next_element()? else { return Ok(all) };
            all.push(item);
        }
        let mut count = RECORDS_MAX;
        while items.next_element::<IgnoredAny>()?.is_some() {
            count += 1;
        }
        if count > RECORDS_MAX {
            return Err(A::Error::custom(format!("a request has at most {RECORDS_MAX} records, not {count}")));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_and_values_are_accepted_up_to_their_limits() {
        let zeros = |count: usize| format!("[{}0]", "0,".repeat(count - 1));
        let read = |count| list::<_, u8>(&mut serde_json::Deserializer::from_str(&zeros(count)));
        assert_eq!(read(RECORDS_MAX).unwrap().len(), RECORDS_MAX);
        assert!(read(RECORDS_MAX + 1).unwrap_err().to_string().contains("records, not 10001"));
        assert!(checked(zeros(VALUES_MAX - 1).as_bytes()).is_ok() && checked(zeros(VALUES_MAX).as_bytes()).is_err());
    }
}
