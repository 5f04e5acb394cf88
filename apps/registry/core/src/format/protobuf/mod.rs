//! Protocol Buffers.
//!
//! `protox` parses text, and `model` keeps the little that records and comparisons need. `prost-reflect` validates a
//! file and reads its options, but cannot share an import among files, so its result is only printed. Both libraries
//! trust their input: `scan` and `guard` refuse all that would make them panic, overflow the stack, or multiply memory.
//!
//! A schema is `proto2` or `proto3`, as text or as a `FileDescriptorProto` in base64. Editions are refused.
//! `google/protobuf/*`, `google/type/*`, `confluent/meta.proto` and `confluent/type/{decimal,variant}.proto` are built
//! in. A schema's reference can replace any of these files except `google/protobuf/*`.
//!
//! - An undefined or mistyped option is accepted, as by Confluent. It counts when two schemas are tested for equality,
//!   but the schema's descriptor lacks it.
//! - Confluent's own options (`confluent.*_meta`) may use the loose syntax that Confluent accepts: lists, trailing
//!   commas, words without quotes, `params` as a plain map, and the same option twice. In the schema's descriptor,
//!   repeated options are merged into one, and members that `confluent.Meta` lacks are left out. Such an option on the
//!   wrong kind of definition, such as a field's option on a message, is refused.
//! - A stored or imported file is accepted even if it is invalid, as long as the type of each field is defined. The
//!   descriptor of an invalid file has no options. If the file has Confluent's own options, a request for its
//!   descriptor is refused, since clients' rules that mask or encrypt fields depend on the tags in those options.
//!
//! After an update of a Protobuf crate, test more randomly edited schemas:
//!
//! ```text
//! MILLRACE_SCHEMA_SEEDS=0..20000 cargo test -p millrace-schemas edited_schemas
//! ```

mod built_in;
mod compatibility;
mod decode;
mod describe;
mod encode;
mod foreign;
mod guard;
mod link;
mod meta;
mod model;
mod options;
mod print;
mod read;
mod resolve;
mod scan;
mod stubs;
mod wire;

pub(super) use compatibility::compare;
pub(super) use decode::decode;
pub(super) use describe::Described;
pub(super) use encode::{choose, encode};
pub(super) use link::{Model, Referenced, is_well_known, parse};
pub(super) use model::File;
pub(super) use read::{is_base64, uses_meta};
