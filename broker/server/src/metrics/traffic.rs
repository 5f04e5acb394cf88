//! The metrics of the clients' work: records in and out, errors, lag, and the age of transactions.

super::rows! {
    GROUP_LAG_RECORDS = "millrace_group_lag_records", Gauge, Count, "group",
        "Records that a group of this coordinator has not read, for a thousand groups: each owner's furthest behind. Absent while unknown.";
    GROUP_LAG_SECONDS = "millrace_group_lag_seconds", Gauge, Seconds, "group",
        "Age of the oldest record at which a group of this coordinator stands, for the same groups. Absent while unknown.";
    RECEIVED_RECORDS = "millrace_received_records_total", Counter, Count, "",
        "Records that producers have written to this broker, without internal topics.";
    REQUEST_ERRORS = "millrace_request_errors_total", Counter, Count, "api, error",
        "Responses with an error, by the first error code in them. Some are normal, such as MEMBER_ID_REQUIRED, and INVALID_RECORD for a failed condition.";
    SENT_RECORDS = "millrace_sent_records_total", Counter, Count, "",
        "Records that consumers have fetched from this broker, without internal topics. Transaction markers count as records.";
    TOPIC_RECEIVED_BYTES = "millrace_topic_received_bytes_total", Counter, Bytes, "topic",
        "Bytes of record batches that were written to a topic through this broker, for the thousand busiest topics.";
    TOPIC_RECEIVED_RECORDS = "millrace_topic_received_records_total", Counter, Count, "topic",
        "Records that were written to a topic through this broker, for the thousand busiest topics.";
    TOPIC_SENT_BYTES = "millrace_topic_sent_bytes_total", Counter, Bytes, "topic",
        "Bytes of record batches that consumers have fetched from a topic on this broker, for the thousand busiest topics.";
    TOPIC_SENT_RECORDS = "millrace_topic_sent_records_total", Counter, Count, "topic",
        "Records that consumers have fetched from a topic on this broker, for the thousand busiest topics.";
    TRANSACTION_OLDEST_AGE = "millrace_transaction_oldest_age_seconds", Gauge, Seconds, "",
        "Age of the oldest incomplete transaction that this broker coordinates; 0 if there is none.";
}
