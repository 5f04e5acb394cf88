//! A user of the schema registry. Each of its requests goes to another broker.

use millrace_app_registry::service::{self, Refusal, ResponseFormat};
use millrace_schemas::registry::{Change, DeletedFilter, Draft, Listing, Query, ResponseOptions};
use millrace_services::error::StatusCode;
use millrace_support::SeededRng;
use serde_json::Value as Json;

use super::{request, within};
use crate::invariant::registered::Version;
use crate::observed::Value;
use crate::options::ServicesOptions;
use crate::world::Phase;
use crate::world::tasks::Handle;

const SUBJECTS: [&str; 2] = ["orders-value", "clicks-value"];
const EVERYTHING: (usize, usize) = (0, usize::MAX);

/// Works during the faults. Afterwards, a registration and a listing must succeed.
pub(super) async fn run(handle: Handle, own: ServicesOptions, mut rng: SeededRng) {
    while handle.with(|world| world.phase == Phase::Safety).await {
        match rng.below(10) {
            0..5 => {
                let registration = register(&handle, rng.pick(&SUBJECTS), draw_schema(&handle, &mut rng).await);
                if rng.chance(own.hang_up_percent) {
                    let longest = rng.pick(&[500, 5_000, 50_000]);
                    within(&handle, rng.between(1, longest), registration).await;
                } else {
                    registration.await;
                }
            }
            5..8 => _ = list(&handle).await,
            _ => _ = read_newest(&handle).await,
        }
        handle.pause(own.gap).await;
    }
    let schema = handle.with(|world| world.history.new_value()).await;
    while register(&handle, SUBJECTS[0], schema).await.and(list(&handle).await).is_none() {
        handle.pause(own.gap).await;
    }
}

/// Mostly returns a new schema, and else the newest registered one.
async fn draw_schema(handle: &Handle, rng: &mut SeededRng) -> Value {
    let repeats = rng.chance(20);
    let drawn = handle.with(move |world| match world.history.registered.by_id.last_key_value() {
        Some((_, schema)) if repeats => *schema,
        _ => world.history.new_value(),
    });
    drawn.await
}

/// All these schemas are compatible, since their only field has a default.
fn text_of(schema: Value) -> String {
    format!(r#"{{"type":"record","name":"r","fields":[{{"name":"f{schema}","type":"int","default":0}}]}}"#)
}

fn schema_in(answer: &Json) -> Option<Value> {
    let schema: Json = serde_json::from_str(answer["schema"].as_str()?).ok()?;
    schema["fields"][0]["name"].as_str()?.strip_prefix('f')?.parse().ok()
}

/// Returns the answer. A fault may keep the registry from answering, but must not make it blame the request.
fn answer_of(handle: &Handle, asked: String, outcome: Result<Json, Refusal>) -> Option<Json> {
    let shown = outcome.as_ref().map(|_| "an answer").map_err(Refusal::clone);
    handle.act(move |world| {
        world.trace.line(world.micros(), format_args!("registry: {asked} gets {shown:?}"));
        if let Some(refusal) = shown.err().filter(|refusal| refusal.status() < StatusCode::INTERNAL_SERVER_ERROR) {
            world.history.violated("registered", format!("{asked} is refused: {refusal}"));
        }
    });
    outcome.ok()
}

/// Reports an answer that lacks a field, or has another schema than the expected one.
fn reject<T>(handle: &Handle, answer: &Json) -> Option<T> {
    let text = format!("the registry answers {answer}");
    handle.act(move |world| world.history.violated("registered", text));
    None
}

async fn register(handle: &Handle, subject: &'static str, schema: Value) -> Option<()> {
    let change = Change::Register(subject.to_owned(), Draft { schema: Some(text_of(schema)), ..Draft::default() });
    let outcome = request(handle, async move |caller| service::change(&caller, &change).await).await?;
    let answer = answer_of(handle, format!("the registration of {schema} in {subject}"), outcome)?;
    let id = answer["id"].as_i64().or_else(|| reject(handle, &answer))?;
    handle.act(move |world| {
        world.history.acks += 1;
        let result = world.history.registered.check_id(subject, schema, id);
        world.history.check(result);
    });
    Some(())
}

async fn ask(handle: &Handle, query: Query) -> Option<Json> {
    let asked = format!("{query:?}");
    let format = ResponseFormat::Json { window: EVERYTHING, is_verbose: false };
    let job = async move |caller| service::answer(&caller, query, ResponseOptions::default(), format).await;
    let outcome = request(handle, job).await?;
    answer_of(handle, asked, outcome.map(|body| serde_json::from_slice(&body).unwrap_or_default()))
}

async fn list(handle: &Handle) -> Option<()> {
    let expected = handle.with(|world| world.history.registered.known.clone()).await;
    let listing = Listing {
        prefix: String::new(),
        deleted: DeletedFilter::Without,
        is_latest_only: false,
        rule_type: None,
        window: EVERYTHING,
    };
    let answer = ask(handle, Query::Schemas(listing)).await?;
    let version = |row: &Json| {
        let subject = row["subject"].as_str()?.to_owned();
        Some(Version { subject, number: row["version"].as_i64()?, id: row["id"].as_i64()?, schema: schema_in(row)? })
    };
    let versions: Option<Vec<Version>> = answer.as_array().and_then(|rows| rows.iter().map(version).collect());
    let versions = versions.or_else(|| reject(handle, &answer))?;
    handle.act(move |world| {
        world.history.reads += 1;
        let result = world.history.registered.check_listing(&versions, &expected);
        world.history.check(result);
    });
    Some(())
}

/// Asks for the newest id, as a consumer does that meets it in a record.
async fn read_newest(handle: &Handle) -> Option<()> {
    let newest = handle.with(|world| world.history.registered.by_id.last_key_value().map(|(id, it)| (*id, *it)));
    let (id, schema) = newest.await?;
    let answer = ask(handle, Query::Schema(i32::try_from(id).ok()?.into())).await?;
    if schema_in(&answer) == Some(schema) { Some(()) } else { reject(handle, &answer) }
}
