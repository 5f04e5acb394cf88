//! The metrics of the key indexes of topics with conditional appends.

use metrics::gauge;
use millrace_node::FrontState;
use millrace_types::TopicPartition;

super::rows! {
    BYTES = "millrace_key_index_bytes", Gauge, Bytes, "",
        "Memory for keys and values in this broker's replicas of topics with conditional.append.enable.";
    FULLEST = "millrace_key_index_fullest_ratio", Gauge, Count, "",
        "The greatest share of conditional.append.max.bytes that a replica of this broker uses. Near 1, new keys are refused.";
}

/// Copies the current figures into the metrics.
pub fn sample(front: &FrontState) {
    let image = front.directory.image();
    let mut bytes = 0.0;
    let mut fullest = 0.0_f64;
    for topic in image.topics() {
        let Some(limit @ 1..) = topic.settings.conditional_bytes else { continue };
        let hosted = |number| front.directory.partition(&TopicPartition::new(topic.id, number));
        for used in (0..topic.partition_count()).filter_map(hosted).map(|view| view.key_bytes() as f64) {
            bytes += used;
            fullest = fullest.max(used / limit as f64);
        }
    }
    gauge!(BYTES).set(bytes);
    gauge!(FULLEST).set(fullest);
}
