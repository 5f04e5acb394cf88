//! Tests of the three formats through their public interface. Test threads have a stack of 2 MiB.

mod avro;
mod encoding;
mod helpers;
mod json;
mod limits;
mod mutation;
mod protobuf;
