//! The subschemas of a JSON Schema in a flat table, with the keywords of all drafts in their newest spelling.

use std::collections::BTreeMap;

use serde_json::Value;

/// An index into [`Model::nodes`].
pub(super) type NodeId = usize;

/// The kinds of values, as bits. The type `number` is `INTEGER | FRACTION`.
pub(super) type Kinds = u8;
pub(super) const NULL: Kinds = 1;
pub(super) const BOOLEAN: Kinds = 2;
pub(super) const INTEGER: Kinds = 4;
pub(super) const FRACTION: Kinds = 8;
pub(super) const STRING: Kinds = 16;
pub(super) const ARRAY: Kinds = 32;
pub(super) const OBJECT: Kinds = 64;
pub(super) const ANY: Kinds = 127;

pub(super) const KINDS: [(Kinds, &str); 7] = [
    (NULL, "null"),
    (BOOLEAN, "a boolean"),
    (INTEGER, "an integer"),
    (FRACTION, "a number with a fraction"),
    (STRING, "a string"),
    (ARRAY, "an array"),
    (OBJECT, "an object"),
];

#[derive(Debug)]
pub(in crate::format) struct Model {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
}

/// One subschema, without its annotations.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) path: String,
    pub(super) kinds: Kinds,
    /// The values of `enum` and `const`, by their text.
    pub(super) values: Option<BTreeMap<String, Value>>,
    /// The keywords that restrict values and contain no schema.
    pub(super) plain: BTreeMap<&'static str, Value>,
    /// The keywords that contain schemas. Names are sorted, and empty for a list or a single schema.
    pub(super) children: BTreeMap<&'static str, Vec<(String, NodeId)>>,
    pub(super) has_default: bool,
    /// A text that is equal for nodes that differ at most within their children.
    pub(super) shape: String,
}

impl Node {
    pub(super) fn accepts_all(&self) -> bool {
        self.kinds == ANY && self.values.is_none() && self.plain.is_empty() && self.children.is_empty()
    }

    pub(super) fn list(&self, keyword: &str) -> &[(String, NodeId)] {
        self.children.get(keyword).map_or(&[], Vec::as_slice)
    }

    pub(super) fn child(&self, keyword: &str) -> Option<NodeId> {
        self.list(keyword).first().map(|(_, id)| *id)
    }

    pub(super) fn named(&self, keyword: &str, name: &str) -> Option<NodeId> {
        let list = self.list(keyword);
        list.binary_search_by(|(own, _)| own.as_str().cmp(name)).ok().map(|index| list[index].1)
    }

    /// The schemas that apply to the same value as this one.
    pub(super) fn conjuncts(&self) -> impl Iterator<Item = NodeId> {
        self.list("$ref").iter().chain(self.list("allOf")).map(|(_, id)| *id)
    }

    pub(super) fn number(&self, keyword: &str) -> Option<f64> {
        self.plain.get(keyword)?.as_f64()
    }

    pub(super) fn seal(&mut self) {
        let names = |list: &[(String, NodeId)]| list.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>();
        let children: Vec<_> = self.children.iter().map(|(keyword, list)| (keyword, names(list))).collect();
        let values = self.values.as_ref().map(|values| values.keys().collect::<Vec<_>>());
        self.shape = serde_json::to_string(&(self.kinds, values, &self.plain, children)).unwrap_or_default();
    }
}

/// A part of the values that the writer allows: those of one kind, under one branch of each `anyOf` and `oneOf`.
#[derive(Clone)]
pub(super) struct Case<'a> {
    /// The writer's subschemas, which all apply.
    pub(super) nodes: Vec<(NodeId, &'a Node)>,
    pub(super) kind: Kinds,
    /// The only value, with its text, if the writer lists its values.
    pub(super) value: Option<(&'a str, &'a Value)>,
    /// Whether the values may match several branches of the writer's `anyOf`.
    pub(super) may_overlap: bool,
}

impl<'a> Case<'a> {
    /// All values of some kinds.
    pub(super) fn of(kind: Kinds) -> Self {
        Self { nodes: Vec::new(), kind, value: None, may_overlap: false }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &'a Node> {
        self.nodes.iter().map(|(_, node)| *node)
    }

    pub(super) fn children(&self, keyword: &str) -> Vec<NodeId> {
        self.all().filter_map(|node| node.child(keyword)).collect()
    }

    pub(super) fn named(&self, keyword: &str, name: &str) -> Vec<NodeId> {
        self.all().filter_map(|node| node.named(keyword, name)).collect()
    }
}

pub(super) fn kind_of(value: &Value) -> Kinds {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => INTEGER,
        Value::Number(_) => FRACTION,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}
