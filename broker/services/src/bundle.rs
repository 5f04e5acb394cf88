//! The support bundle: the state of the cluster in one document, without secrets and records.

use futures_util::future::{join, join_all};
use millrace_types::acl::{Operation, ResourceType};
use serde_json::{Value, json};

use crate::broker_details::{details, stats};
use crate::caller::Caller;
use crate::error::Reply;
use crate::sizes::sizes;
use crate::status::cluster_status;
use crate::verdict::judge;

/// Gathers the bundle. A broker that does not answer has `null` for its parts.
pub fn bundle(caller: &Caller) -> Reply<'_, Value> {
    Box::pin(async move {
        caller.require_on_cluster(Operation::DescribeConfigs)?;
        let image = caller.node.directory.image();
        let broker = async |id| {
            let (stats, details) = join(stats(caller, id), details(caller, id)).await;
            json!({"id": id, "figures": stats, "details": details})
        };
        let (brokers, sizes) = join(join_all(image.brokers().keys().copied().map(broker)), sizes(caller)).await;
        let visible =
            image.topics().filter(|topic| caller.may(Operation::DescribeConfigs, ResourceType::Topic, &topic.name));
        let topics = visible.map(|topic| {
            let replicas = topic.partitions.iter().map(|known| known.replicas.len()).min();
            json!({"name": &*topic.name, "partitions": topic.partitions.len(), "replicas": replicas, "configs": topic.overrides})
        });
        let mut bundle = json!({
            "time_ms": caller.host.now().wall,
            "status": cluster_status(caller.clone()).await,
            "health": judge(caller).await?,
            "brokers": brokers,
            "topics": topics.collect::<Vec<_>>(),
            "sizes": sizes,
        });
        hide_credentials(&mut bundle);
        Ok(bundle)
    })
}

/// Sensitive keys have no value here. A URL in any other value, or in the text of an error, can hold a secret too.
fn hide_credentials(value: &mut Value) {
    match value {
        Value::String(text) if text.contains("://") => {
            *text = text.split(' ').map(without_secrets).collect::<Vec<_>>().join(" ")
        }
        Value::Array(items) => items.iter_mut().for_each(hide_credentials),
        Value::Object(fields) => fields.values_mut().for_each(hide_credentials),
        _ => {}
    }
}

fn without_secrets(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    // This is either a password with a question mark, or a query with an at sign.
    if rest.split_once('?').is_some_and(|(_, query)| query.contains('@')) {
        return format!("{scheme}://[hidden]");
    }
    let (user, rest) = rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("[hidden]@", rest));
    let (rest, query) = rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?[hidden]"));
    format!("{scheme}://{user}{rest}{query}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_loses_its_login_and_its_query() {
        assert_eq!(without_secrets("https://host/b?user=me@realm&sig=secret"), "https://[hidden]");
        let mut value = json!({"a": ["get https://me:p@ss@host/b?sig=secret failed", "s3://bucket/x", "a@b?"]});
        hide_credentials(&mut value);
        assert_eq!(value, json!({"a": ["get https://[hidden]@host/b?[hidden] failed", "s3://bucket/x", "a@b?"]}));
    }
}
