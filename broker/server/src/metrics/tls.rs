//! The metrics of TLS listeners, and of connections that are not authenticated yet.

super::rows! {
    JWKS_FAILING = "millrace_jwks_failing", Gauge, Count, "listener",
        "1 while the last read of the keys for OAUTHBEARER tokens has failed, so that withdrawn keys may still work.";
    TLS_CERTIFICATE_EXPIRY = "millrace_tls_certificate_expiry_timestamp_seconds", Gauge, Seconds, "listener, store",
        "The time at which the first certificate of a listener's keystores or truststore expires, since 1970. The label also has the values peer, jwks:LISTENER, remote-store and adoption.";
    TLS_HANDSHAKES_FAILED = "millrace_tls_handshakes_failed_total", Counter, Count, "listener, reason",
        "TLS handshakes that have failed. A client that closes its connection without a byte is not counted.";
    TLS_HANDSHAKES = "millrace_tls_handshakes_total", Counter, Count, "listener",
        "TLS handshakes that have succeeded.";
    TLS_RELOAD_FAILED = "millrace_tls_reload_failed", Gauge, Count, "listener",
        "1 while a changed keystore or truststore cannot be used, so that its previous content stays in use.";
    UNAUTHENTICATED_BYTES = "millrace_unauthenticated_bytes", Gauge, Bytes, "",
        "Buffers of the connections that have not finished their TLS handshake and login; at most 64 MiB.";
    UNAUTHENTICATED_CLOSED = "millrace_unauthenticated_closed_total", Counter, Count, "limit",
        "Connections closed before the end of their TLS handshake and login, by the limit that they have reached.";
    UNAUTHENTICATED_CONNECTIONS = "millrace_unauthenticated_connections", Gauge, Count, "",
        "Connections that have not finished their TLS handshake and login (max.unauthenticated.connections).";
}
