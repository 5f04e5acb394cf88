//! The keys by which a broker follows another cluster.

use super::broker_keys::{dynamic, key, long};
use super::key::{Kind, Unit, Valid, optional};
use super::typed::keys;

keys! {
    /// The keys of adoption, sorted by name.
    ADOPTION_KEYS: BrokerKey;

    ADOPT_BYTES_PER_SECOND: Option<i64> = dynamic("adopt.bytes.per.second", Kind::Long(optional(1, i64::MAX)),
        "Rate at which each broker may fetch records from the source of `millrace adopt`; unset for no limit.")
        .unit(Unit::Bytes);
    ADOPT_CLIENT_PROPERTIES: Option<String> = key("adopt.client.properties", Kind::Text(None, Valid::Any),
        "A Java or librdkafka properties file with the TLS settings and the login for the source; a change of the file \
         needs no restart. If unset, 'adopt.properties' in the data directory is used if it exists. If the file has \
         bootstrap.servers, it serves only a link with these addresses.");
    ADOPT_DELETE_DELAY_MS: i64 = key("adopt.delete.delay.ms", long(0, 3_600_000),
        "How long a mirror keeps the records that retention or DeleteRecords has removed at the source, while the \
         disks have room.").unit(Unit::Millis);
}
