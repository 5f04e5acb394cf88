//! A schema that another schema refers to.

/// The text of a referenced schema, in the format of the schema that refers to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The name of the reference: an Avro type, the path of a Protobuf import, or the URI in a `$ref`.
    pub name: String,
    /// The schema.
    pub text: String,
}
