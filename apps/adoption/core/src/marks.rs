//! Changes the headers of dead letters for a return.

use millrace_protocol::RawRecord;

/// The beginning of the names of a dead letter's own headers.
const HEADERS: &str = "__dlq.errors.";

/// The name that a header of `record` has at the source. A dead letter without a copy has only the offset of its job,
/// where the source may have another record. So no redrive may find that header.
pub(crate) fn returned_name<'a>(record: &RawRecord<'_>, name: &'a [u8]) -> &'a [u8] {
    if record.key.is_some() || record.value.is_some() || name != b"__dlq.errors.offset" {
        return name;
    }
    let mut headers = record.headers().into_iter().flatten().flatten();
    if headers.all(|(other, _)| other.unwrap_or_default().starts_with(HEADERS.as_bytes())) {
        return b"__dlq.errors.returned.offset";
    }
    name
}
