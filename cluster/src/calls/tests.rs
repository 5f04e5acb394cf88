//! Tests of routed calls.
