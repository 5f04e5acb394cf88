//! The reasons for which a schema or a record is refused.

/// A schema cannot be parsed, or a record cannot be decoded or encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The text is no valid schema of its format.
    #[error("{0}")]
    Invalid(String),
    /// The schema or the record exceeds a limit.
    #[error("the limit of {limit} {unit} is exceeded")]
    Limit {
        /// The largest amount that is accepted.
        limit: usize,
        /// The thing that is counted.
        unit: &'static str,
    },
    /// A referenced schema is refused.
    #[error("in the reference {name}: {error}")]
    Reference {
        /// The name of the reference.
        name: String,
        /// The reason.
        error: Box<SchemaError>,
    },
    /// The record was not written with this schema.
    #[error("the record does not match its schema: {0}")]
    Record(String),
    /// The JSON of a new record does not fit the schema.
    #[error("{}{cause}", if path.is_empty() { String::new() } else { format!("field {}: ", path.trim_start_matches('.')) })]
    Field {
        /// The place in the JSON, such as `.lines[2].price`; empty for the whole value.
        path: String,
        /// The fault at that place.
        cause: String,
    },
}

impl SchemaError {
    pub(super) fn invalid(cause: impl AsRef<str>) -> Self {
        Self::Invalid(shorten(cause.as_ref()))
    }

    pub(super) fn record(cause: impl AsRef<str>) -> Self {
        Self::Record(shorten(cause.as_ref()))
    }

    pub(super) fn field(cause: impl AsRef<str>) -> Self {
        Self::Field { path: String::new(), cause: shorten(cause.as_ref()) }
    }

    /// Places the fault of a value in the member `name` of an object.
    pub(super) fn in_member(self, name: &str) -> Self {
        self.below(format_args!(".{name}"))
    }

    /// Places the fault of a value in an item of an array.
    pub(super) fn in_item(self, index: usize) -> Self {
        self.below(format_args!("[{index}]"))
    }

    fn below(self, step: std::fmt::Arguments<'_>) -> Self {
        match self {
            Self::Field { path, cause } => Self::Field { path: shorten(&format!("{step}{path}")), cause },
            Self::Record(cause) if !cause.contains(", in the field ") => {
                Self::Record(format!("{cause}, in the field {}", shorten(step.to_string().trim_start_matches('.'))))
            }
            other => other,
        }
    }

    /// The length of the place of a value's fault. Of several choices, the one that got furthest is the likely one.
    pub(super) fn reach(&self) -> Option<usize> {
        if let Self::Field { path, .. } = self { Some(path.matches(['.', '[']).count()) } else { None }
    }

    /// Names the innermost reference only, so that a long chain gives a short message.
    pub(super) fn in_reference(self, name: &str) -> Self {
        match self {
            Self::Reference { .. } => self,
            error => Self::Reference { name: shorten(name), error: Box::new(error) },
        }
    }
}

/// Drops the middle of a long text. Messages and paths quote the input, which can be large.
pub(super) fn shorten(text: &str) -> String {
    const KEPT: usize = 160;
    if text.len() <= 2 * KEPT + 3 {
        return text.to_owned();
    }
    format!("{}...{}", &text[..text.floor_char_boundary(KEPT)], &text[text.ceil_char_boundary(text.len() - KEPT)..])
}
