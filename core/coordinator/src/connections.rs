//! Recognizes a producer's delayed request by its connection.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::Producer;

/// The serial number of the newest connection that each producer has used, with the producer's id and epoch.
pub(crate) type Connections<K> = BTreeMap<K, (Producer, u64)>;

/// Whether the producer has used a newer connection than `connection`. If not, notes `connection` as its newest.
///
/// Without KIP-890, a delayed request looks like one of the next transaction. A client repeats a request on a new
/// connection, so only the connection tells the two apart (transactions T9).
#[mutation(ServeOlderConnections => false)]
pub(crate) fn is_superseded<K: Ord>(known: &mut Connections<K>, key: K, producer: Producer, connection: u64) -> bool {
    let newest = known.entry(key).or_insert((producer, connection));
    let is_superseded = newest.0 == producer && newest.1 > connection;
    if !is_superseded {
        *newest = (producer, connection);
    }
    is_superseded
}
