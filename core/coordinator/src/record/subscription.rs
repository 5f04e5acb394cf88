//! The topics to which a member of the `consumer` protocol subscribes.

use super::FormatError;
use super::reader::Reader;

/// The smallest encoded size of a topic name: an empty name takes only its 2-byte length prefix.
const TOPIC_MIN_BYTES: usize = 2;

/// Calls `visit` for each topic of a `ConsumerProtocolSubscription`.
///
/// Reads only the fields with which every version begins: `version: int16, topics: [string]`.
///
/// # Errors
/// When the bytes do not begin with these fields. `visit` may have been called for some topics before.
pub fn visit_topics(metadata: &[u8], mut visit: impl FnMut(&str)) -> Result<(), FormatError> {
    let mut reader = Reader::new(metadata);
    let version = reader.int16("version")?;
    if version < 0 {
        return Err(FormatError::UnknownVersion { schema: "ConsumerProtocolSubscription", version });
    }
    for _ in 0..reader.count(TOPIC_MIN_BYTES, "topics")? {
        visit(reader.string("topic")?);
    }
    Ok(())
}
