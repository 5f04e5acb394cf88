//! Tests of joining and founding.
