//! The metrics of TLS between brokers.

super::rows! {
    PEER_PLAIN_CONNECTIONS = "millrace_peer_plain_connections", Gauge, Count, "",
        "Open connections of sessions with other brokers that do not use TLS.";
    PEER_UNIDENTIFIED = "millrace_peer_unidentified_connections", Gauge, Count, "",
        "Connections to the peer port that have not finished their handshake and first frame; at most 128.";
}
