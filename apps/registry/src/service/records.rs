//! Gives the routes for records their schemas.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_metadata::Topic;
use millrace_schemas::format::{Encoder, Schema};
use millrace_schemas::registry::Choice;
use millrace_services::app::{EncoderOutcome, Schemas};
use millrace_services::caller::Caller;
use millrace_services::schemas::{Decode, Encode, Found, Name, NotFound, SchemaChoice, SchemaFinder};
use millrace_types::schema::Part;

use super::lookup::Lookup;
use super::{query, validate};

/// The schemas of this broker's registry.
pub(crate) struct RecordSchemas;

impl Schemas for RecordSchemas {
    fn finder<'a>(&self, caller: &'a Caller, topic: &'a str) -> Option<Box<dyn SchemaFinder + 'a>> {
        Some(Box::new(Lookup::new(caller, topic)?))
    }

    fn encoder<'a>(
        &self,
        caller: &'a Caller,
        topic: &'a str,
        part: Part,
        choice: SchemaChoice,
    ) -> LocalBoxFuture<'a, EncoderOutcome> {
        Box::pin(async move {
            let found = query::encoder(caller, topic, part, without_strategy(choice)).await;
            found.map(encoding).map_err(|refusal| (refusal.status(), refusal.to_string()))
        })
    }

    fn obstacle<'a>(&self, caller: &'a Caller, topic: &'a Topic) -> LocalBoxFuture<'a, Option<(String, String)>> {
        Box::pin(validate::obstacle(caller, topic))
    }
}

impl SchemaFinder for Lookup<'_> {
    fn find(&mut self, name: Name) -> LocalBoxFuture<'_, Result<Found, NotFound>> {
        Box::pin(async move { self.schema(name).await.map(|(id, schema)| (id, decoding(schema))) })
    }
}

/// Converts a user's choice. The strategy is a setting of the topic.
pub(crate) fn without_strategy(choice: SchemaChoice) -> Choice {
    let SchemaChoice { subject, version, id, message, avro_json } = choice;
    Choice { subject, version, id, message, strategy: None, is_avro_json: avro_json }
}

pub(crate) fn decoding(schema: Arc<Schema>) -> Arc<dyn Decode> {
    Arc::new(Decoding(schema))
}

pub(crate) fn encoding(encoder: Encoder) -> Box<dyn Encode> {
    Box::new(Encoding(encoder))
}

#[derive(Debug)]
struct Decoding(Arc<Schema>);

impl Decode for Decoding {
    fn format(&self) -> &'static str {
        self.0.format().name()
    }

    fn decode(&self, payload: &[u8]) -> Result<String, String> {
        self.0.decode(payload).map_err(|error| error.to_string())
    }
}

struct Encoding(Encoder);

impl Encode for Encoding {
    fn encode_text(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        self.0.encode_text(text).map_err(|error| error.to_string())
    }

    fn encode_member(&self, json: &str) -> Result<Vec<u8>, String> {
        self.0.encode_member(json).map_err(|error| error.to_string())
    }
}
