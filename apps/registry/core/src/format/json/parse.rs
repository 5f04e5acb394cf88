//! Checks that a JSON Schema is well-formed, and reads it into the table of nodes.
//!
//! The recursion follows only the nesting of the text. Each `$ref` is resolved afterwards, in a loop.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Map, Value};

use super::document::Document;
use super::keywords::{self, Check, Draft, Form};
use super::model::{ANY, Model, Node, NodeId};
use super::uri;
use crate::format::error::{SchemaError, shorten};
use crate::format::limits::{Budget, DEFINITIONS, NAME_BYTES, TOTAL_BYTES};

type Parsed<T> = Result<T, SchemaError>;

/// Returns the nodes of a schema, and those of its references that it reaches.
pub(in crate::format) fn link<'a>(own: &'a Document, references: &[(&str, &'a Document)]) -> Parsed<Model> {
    let mut parser = Parser {
        nodes: Vec::new(),
        by_address: BTreeMap::new(),
        resources: BTreeMap::new(),
        outer: BTreeMap::new(),
        links: Vec::new(),
        copied: Budget::new(TOTAL_BYTES),
    };
    let root = parser.document("", &own.json).and_then(|scope| parser.node(&own.json, &scope, "#"))?;
    // The first resource of a name counts, and the last reference is the closest one.
    for (name, document) in references.iter().rev() {
        let scope = parser.document(name, &document.json).map_err(|error| error.in_reference(name))?;
        if document.has_inner_names {
            parser.node(&document.json, &scope, &format!("{name}#")).map_err(|error| error.in_reference(name))?;
        }
    }
    while let Some(link) = parser.links.pop() {
        let target = parser.resolve(&link)?;
        parser.nodes[link.from].children.insert(link.keyword, vec![(String::new(), target)]);
    }
    parser.nodes.iter_mut().for_each(Node::seal);
    Ok(Model { nodes: parser.nodes, root })
}

/// The resource that encloses a subschema: a document, or a subschema with an `$id`.
#[derive(Clone)]
struct Scope<'a> {
    json: &'a Value,
    base: Rc<str>,
    draft: Draft,
}

struct Link<'a> {
    from: NodeId,
    keyword: &'static str,
    target: &'a str,
    scope: Scope<'a>,
}

struct Parser<'a> {
    nodes: Vec<Node>,
    by_address: BTreeMap<*const Value, NodeId>,
    /// Resources by their URI, and anchors by the URI with the fragment.
    resources: BTreeMap<String, Scope<'a>>,
    /// The scope around the root of each document.
    outer: BTreeMap<*const Value, Scope<'a>>,
    links: Vec<Link<'a>>,
    /// A `$ref` can point into the value of an `enum`, so the copies of such values can exceed the text.
    copied: Budget,
}

impl<'a> Parser<'a> {
    /// Registers the names of a document's root, and returns the scope around it.
    fn document(&mut self, name: &str, json: &'a Value) -> Parsed<Scope<'a>> {
        NAME_BYTES.check(name.len())?;
        let scope = Scope { json, base: uri::join("", uri::split(name).0).into(), draft: Draft::Unstated };
        let entered = self.enter(json, &scope, name)?;
        self.resources.entry(scope.base.to_string()).or_insert(entered);
        self.outer.insert(json, scope.clone());
        Ok(scope)
    }

    /// Applies `$schema` and `$id`, and registers the names of the subschema.
    fn enter(&mut self, json: &'a Value, outer: &Scope<'a>, path: &str) -> Parsed<Scope<'a>> {
        let text = |keyword: &str| json.get(keyword).and_then(Value::as_str);
        let mut scope = outer.clone();
        if let Some(draft) = text("$schema") {
            let old = || SchemaError::invalid(format!("{path}: {draft} is older than draft 4"));
            scope.draft = Draft::from_uri(draft).ok_or_else(old)?;
        }
        let old_id = text("id").filter(|_| scope.draft == Draft::Four);
        let (address, fragment) = uri::split(text("$id").or(old_id).unwrap_or_default());
        if !address.is_empty() {
            let base = uri::join(&scope.base, address);
            NAME_BYTES.check(base.len())?;
            scope = Scope { json, base: base.as_str().into(), draft: scope.draft };
            self.resources.entry(base).or_insert_with(|| scope.clone());
        }
        let anchors = [Some(fragment), text("$anchor"), text("$dynamicAnchor")].into_iter().flatten();
        for anchor in anchors.filter(|anchor| !anchor.is_empty() && !anchor.starts_with('/')) {
            self.resources.entry(format!("{}#{anchor}", scope.base)).or_insert_with(|| Scope { json, ..scope.clone() });
        }
        Ok(scope)
    }

    fn node(&mut self, json: &'a Value, outer: &Scope<'a>, path: &str) -> Parsed<NodeId> {
        let id = self.nodes.len();
        let known = *self.by_address.entry(std::ptr::from_ref(json)).or_insert(id);
        if known != id {
            return Ok(known);
        }
        DEFINITIONS.check(id + 1)?;
        let kinds = if *json == Value::Bool(false) { 0 } else { ANY };
        self.nodes.push(Node { path: shorten(path), kinds, ..Node::default() });
        match json {
            Value::Bool(_) => {}
            Value::Object(object) => {
                let scope = self.enter(json, outer, path)?;
                self.object(id, object, &scope)?;
            }
            _ => return Err(expected(path, "a schema, which is an object or a boolean", json)),
        }
        Ok(id)
    }

    fn object(&mut self, id: NodeId, object: &'a Map<String, Value>, scope: &Scope<'a>) -> Parsed<()> {
        for (written, value) in object {
            if let Some((keyword, form)) = keywords::form(written, object, scope.draft) {
                let path = format!("{}/{written}", self.nodes[id].path);
                self.keyword(id, keyword, form, value, scope, &path)?;
            }
        }
        let listed = ["enum", "const"].into_iter().filter_map(|keyword| object.get(keyword));
        self.copied.spend(listed.map(|value| value.to_string().len()).sum())?;
        let node = &mut self.nodes[id];
        node.has_default = object.contains_key("default");
        if object.contains_key("$ref") && scope.draft.ignores_siblings_of_ref() {
            node.plain.clear();
            node.children.clear();
        } else {
            keywords::restrict(node, object);
        }
        Ok(())
    }

    fn keyword(
        &mut self,
        id: NodeId,
        keyword: &'static str,
        form: Form,
        value: &'a Value,
        scope: &Scope<'a>,
        path: &str,
    ) -> Parsed<()> {
        let mut children = Vec::new();
        match (form, value) {
            (Form::Plain(check) | Form::Other(check), _) => {
                check.apply(value).map_err(|valid| expected(path, valid, value))?;
                if form == Form::Plain(check) {
                    self.nodes[id].plain.insert(keyword, value.clone());
                }
            }
            (Form::Reference, Value::String(target)) => {
                self.links.push(Link { from: id, keyword, target, scope: scope.clone() });
            }
            (Form::Schema, _) => children.push((String::new(), self.node(value, scope, path)?)),
            (Form::Schemas, Value::Array(schemas)) if !schemas.is_empty() || keyword == "prefixItems" => {
                for (index, schema) in schemas.iter().enumerate() {
                    children.push((String::new(), self.node(schema, scope, &format!("{path}/{index}"))?));
                }
            }
            (Form::NamedSchemas | Form::Definitions | Form::Dependencies, Value::Object(members)) => {
                for (name, member) in members {
                    let path = format!("{path}/{name}");
                    if form == Form::Dependencies && member.is_array() {
                        Check::Names.apply(member).map_err(|valid| expected(&path, valid, member))?;
                        self.nodes[id].plain.entry("dependentRequired").or_default()[name] = member.clone();
                    } else {
                        children.push((name.clone(), self.node(member, scope, &path)?));
                    }
                }
            }
            (Form::Reference, _) => return Err(expected(path, "a string", value)),
            (Form::Schemas, _) => return Err(expected(path, "an array of one or more schemas", value)),
            _ => return Err(expected(path, "an object of schemas", value)),
        }
        if form != Form::Definitions && !children.is_empty() {
            children.sort_by(|(first, _), (second, _)| first.cmp(second));
            self.nodes[id].children.insert(keyword, children);
        }
        Ok(())
    }

    fn resolve(&mut self, link: &Link<'a>) -> Parsed<NodeId> {
        let (address, fragment) = uri::split(link.target);
        let fragment = uri::unescape(fragment);
        // The name of a reference is often the relative URI as it is written, also in a schema with an `$id`.
        let resource = match address {
            "" => Some(&link.scope),
            _ => [&*link.scope.base, ""].iter().find_map(|base| self.resources.get(&uri::join(base, address))),
        };
        let found = resource.and_then(|resource| {
            let json = match fragment.chars().next() {
                None | Some('/') => resource.json.pointer(&fragment)?,
                Some(_) => self.resources.get(&format!("{}#{fragment}", resource.base))?.json,
            };
            Some((json, resource.clone()))
        });
        let Some((json, scope)) = found else {
            let path = &self.nodes[link.from].path;
            let target = link.target;
            return Err(SchemaError::invalid(format!("{path}: {target:?} is neither in the schema nor referenced")));
        };
        // The root's `$id` is applied already, and a relative one must not be applied twice.
        let scope = if std::ptr::eq(json, scope.json) {
            self.outer.get(&std::ptr::from_ref(json)).cloned().unwrap_or(scope)
        } else {
            scope
        };
        let path = if link.target.contains('#') { link.target.to_owned() } else { format!("{}#", link.target) };
        self.node(json, &scope, &path)
    }
}

fn expected(path: &str, valid: &str, found: &Value) -> SchemaError {
    SchemaError::invalid(format!("{path}: expected {valid}, found {found}"))
}
