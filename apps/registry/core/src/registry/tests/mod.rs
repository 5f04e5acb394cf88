//! Tests of the registry on a modelled log.

mod access;
mod contexts;
mod contracts;
mod imported;
mod log;
mod losses;
mod races;
mod requests;
mod sharing;

use millrace_types::acl::Operation;
use serde_json::{Value, json};

use self::log::Log;
use super::{Access, Change, Code, DeletedFilter, Draft, Query, Reference, Registry, RegistryError, Selector};

type Outcome = Result<Value, RegistryError>;

fn everything(_: Operation, _: Option<&str>) -> bool {
    true
}

/// One registry, whose changes are committed at once.
#[derive(Default)]
struct Fixture {
    registry: Registry,
    log: Log,
}

impl Fixture {
    fn change_as(&mut self, access: Access<'_>, change: &Change) -> Outcome {
        self.log.follow(&mut self.registry);
        let plan = self.registry.view().plan(change, access)?;
        assert_eq!(plan.at, self.log.end());
        self.log.append(plan.records);
        self.log.commit();
        Ok(plan.answer)
    }

    fn change(&mut self, change: &Change) -> Outcome {
        self.change_as(&everything, change)
    }

    fn read_as(&mut self, access: Access<'_>, query: &Query) -> Outcome {
        self.log.follow(&mut self.registry);
        self.registry.view().read(query, Default::default(), access)
    }

    fn read(&mut self, query: &Query) -> Outcome {
        self.read_as(&everything, query)
    }

    fn register(&mut self, subject: &str, draft: Draft) -> Outcome {
        self.change(&Change::Register(subject.to_owned(), draft))
    }

    /// Appends versions as another registry has written them.
    fn copy(&mut self, versions: impl IntoIterator<Item = Value>) {
        let record = |value: Value| {
            let key =
                json!({"keytype": "SCHEMA", "subject": value["subject"], "version": value["version"], "magic": 1});
            super::Record { key: key.to_string().into(), value: Some(value.to_string().into()) }
        };
        self.log.append(versions.into_iter().map(record).collect());
        self.log.commit();
        self.log.follow(&mut self.registry);
    }

    fn set(&mut self, scope: &str, settings: Value) -> Outcome {
        let settings = super::read_settings(serde_json::from_value(settings).unwrap())?;
        self.change(&Change::Settings(super::scope(scope)?, settings))
    }

    /// Compacts the log as far as it goes, and replaces the registry.
    fn restart(&mut self) {
        self.log.compact(self.log.end(), true);
        self.registry = Registry::default();
    }
}

/// An Avro record with fields of the type `int`. A field whose name ends with `?` has a default.
fn record(fields: &str) -> Draft {
    let field = |name: &str| match name.strip_suffix('?') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields: Vec<_> = fields.split_whitespace().map(field).collect();
    Draft { schema: Some(json!({"type": "record", "name": "R", "fields": fields}).to_string()), ..Draft::default() }
}

/// An Avro record with a field of the type that [`record`] defines, from a version of `subject`.
fn referring(subject: &str, version: i32) -> Draft {
    let schema = json!({"type": "record", "name": "Outer", "fields": [{"name": "inner", "type": "R"}]});
    let reference = Reference { name: "R".to_owned(), subject: subject.to_owned(), version };
    Draft { schema: Some(schema.to_string()), references: Some(vec![reference]), ..Draft::default() }
}

fn delete(subject: &str, version: Option<i32>, is_permanent: bool) -> Change {
    Change::Delete { subject: subject.to_owned(), version: version.map(Selector::Number), is_permanent }
}

fn version(subject: &str, number: i32) -> Query {
    Query::Version(subject.to_owned(), Selector::Number(number), DeletedFilter::Without)
}

fn subjects(deleted: DeletedFilter) -> Query {
    Query::Subjects(String::new(), deleted)
}

fn placed(id: i32, version: i32) -> Outcome {
    Ok(json!({"id": id, "version": version}))
}

#[track_caller]
fn code(outcome: Outcome) -> Code {
    match outcome {
        Err(RegistryError::Refused(code, _)) => code,
        other => panic!("not refused: {other:?}"),
    }
}
