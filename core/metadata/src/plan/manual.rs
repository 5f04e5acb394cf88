//! Checks replicas that the client has chosen.

use millrace_types::{BrokerId, ErrorCode};

use crate::image::Image;
use crate::outcome::ItemError;

/// Validates a partition's manually assigned replicas. They must be distinct, registered data brokers. If `factor` is
/// given, there must be exactly that many.
pub(super) fn check_replicas(image: &Image, replicas: &[BrokerId], factor: Option<usize>) -> Result<(), ItemError> {
    let error = |text: String| {
        Err(ItemError::new(ErrorCode::InvalidReplicaAssignment, format!("The manual partition assignment {text}")))
    };
    if replicas.is_empty() {
        return error("includes an empty replica list.".to_owned());
    }
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    for (at, id) in sorted.iter().enumerate() {
        let Some(broker) = image.broker(*id) else {
            return error(format!("includes broker {id}, but no such broker is registered."));
        };
        if !broker.holds_data() {
            return error(format!("includes broker {id}, which is a witness and holds no records."));
        }
        if image.membership().is_leaving(*id) {
            return error(format!("includes broker {id}, which is leaving the cluster."));
        }
        if at > 0 && sorted.get(at - 1) == Some(id) {
            return error(format!("includes the broker {id} more than once."));
        }
    }
    match factor {
        Some(factor) if factor != replicas.len() => error(format!(
            "includes a partition with {} replica(s), but this is not consistent with previous partitions, which have \
             {factor} replica(s).",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// The error for a replication factor above the number of brokers.
pub(super) fn too_few_brokers(factor: i16, image: &Image) -> ItemError {
    let brokers = image.data_brokers().count();
    // Use Kafka's message. If the count leaves out witness-only or leaving brokers, add words that say so.
    let kind = match image.staying_brokers().count() {
        staying if staying < image.brokers().len() => "broker(s) that hold data and are not leaving",
        staying if brokers < staying => "broker(s) that hold data",
        _ => "broker(s)",
    };
    let message = format!(
        "Unable to replicate the partition {factor} time(s): The target replication factor of {factor} cannot be \
         reached because only {brokers} {kind} are registered."
    );
    ItemError::new(ErrorCode::InvalidReplicationFactor, message)
}
