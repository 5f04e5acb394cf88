//! `ApiVersions` (key 18): returns the supported APIs, and receives the client's software name (KIP-35, KIP-511).
//! From version 5 on, a client can name the cluster and the broker that it expects at this address (KIP-1242).

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use millrace_metadata::Image;
use millrace_types::{BrokerId, ErrorCode};

use super::{APIS, Api, Context, Step, apps, features};
use crate::connection_state::Library;
use crate::wire::{self, WireError};

/// The API `ApiVersions`.
pub(super) const API: Api = Api { key: ApiKey::ApiVersions, min: 0, advertised_min: 0, max: 5, handle };

/// The first version with the client's software name.
const NAMED_FROM: i16 = 3;

/// The node id of a request that expects no particular broker.
const NO_NODE: i32 = -1;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    if cx.version < API.min || cx.version > API.max {
        return unsupported();
    }
    let request: ApiVersionsRequest = wire::decode(body, cx.version)?;
    if cx.version >= NAMED_FROM {
        let name = &request.client_software_name[..];
        let version = &request.client_software_version[..];
        if !is_software(name) || !is_software(version) {
            return cx.reply(&response(ErrorCode::InvalidRequest, Vec::new()));
        }
        cx.connection.library = match name {
            "millrace-client" => Library::Millrace,
            "apache-kafka-java" => Library::Java,
            _ => Library::Other,
        };
        let connection = cx.connection.id.0;
        let client_id = cx.client_id;
        tracing::debug!(connection, client_id, software = name, version, "client reported its software");
    }
    let image = cx.directory.image();
    if let Err(error) = check_route(&request, &image, cx.settings.broker_id) {
        return cx.reply(&response(error, Vec::new()));
    }
    cx.reply(&features::tell(response(ErrorCode::None, APIS.iter().map(range).collect()), cx.version, &image))
}

/// Checks that the client has reached the broker that it expects. `REBOOTSTRAP_REQUIRED` makes the client forget its
/// metadata and return to its bootstrap addresses.
fn check_route(request: &ApiVersionsRequest, image: &Image, broker: BrokerId) -> Result<(), ErrorCode> {
    let (cluster, node) = match (request.cluster_id.as_deref(), request.node_id) {
        (None, NO_NODE) => return Ok(()),
        (None, _) | (Some(_), NO_NODE) => return Err(ErrorCode::InvalidRequest),
        (Some(cluster), node) => (cluster, BrokerId(node)),
    };
    let is_right = match image.cluster_id() {
        // A broker without metadata does not know its cluster yet.
        "" => node == broker,
        own if own == cluster => node == broker,
        _ => apps::takes_clients_of(image, cluster),
    };
    if is_right { Ok(()) } else { Err(ErrorCode::RebootstrapRequired) }
}

/// Answers a client whose `ApiVersions` version is too new. The response lists the supported versions of this API. It
/// is encoded as version 0, which every client can read.
fn unsupported() -> Result<Step, WireError> {
    let response = response(ErrorCode::UnsupportedVersion, vec![range(&API)]);
    Ok(Step::Reply(wire::encode_body(&response, 0)?))
}

fn range(api: &Api) -> ApiVersion {
    ApiVersion::default().with_api_key(api.key as i16).with_min_version(api.advertised_min).with_max_version(api.max)
}

fn response(error: ErrorCode, api_keys: Vec<ApiVersion>) -> ApiVersionsResponse {
    ApiVersionsResponse::default().with_error_code(error.code()).with_api_keys(api_keys)
}

/// Whether `text` matches `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`, as KIP-511 requires.
fn is_software(text: &str) -> bool {
    let bytes = text.as_bytes();
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    ends(bytes.first())
        && ends(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::admin::{Admin, text};

    fn greet(admin: &mut Admin, cluster: Option<&str>, node: i32) -> ErrorCode {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("c"))
            .with_client_software_version(text("1"))
            .with_cluster_id(cluster.map(text))
            .with_node_id(node);
        let response = admin.request(5, &request);
        assert_eq!(response.api_keys.is_empty(), response.error_code != 0);
        ErrorCode::from_code(response.error_code)
    }

    #[test]
    fn a_client_that_expects_another_broker_is_sent_to_its_bootstrap_addresses() {
        let mut admin = Admin::new(&[]);
        let image = admin.image();
        let own = Some(image.cluster_id());
        for (cluster, node, expected) in [
            (None, NO_NODE, ErrorCode::None),
            (own, 1, ErrorCode::None),
            (own, 2, ErrorCode::RebootstrapRequired),
            (Some("other"), 1, ErrorCode::RebootstrapRequired),
            (own, NO_NODE, ErrorCode::InvalidRequest),
            (None, 1, ErrorCode::InvalidRequest),
        ] {
            assert_eq!(greet(&mut admin, cluster, node), expected, "{cluster:?} {node}");
        }
    }

    #[test]
    fn a_client_of_the_source_is_served_whichever_broker_it_expects() {
        let mut admin = Admin::new(&[]);
        admin.world.finalize();
        let topic = admin.world.topic("t", 1, &[]);
        assert_eq!(greet(&mut admin, Some("source"), 7), ErrorCode::RebootstrapRequired);
        admin.world.adopt(topic);
        assert_eq!(greet(&mut admin, Some("source"), 7), ErrorCode::None);
        assert_eq!(greet(&mut admin, Some("other"), 1), ErrorCode::RebootstrapRequired);
    }

    #[test]
    fn software_names_are_checked() {
        for good in ["a", "apache-kafka-java", "4.1.0", "librdkafka", "v1.2-rc.3", &"x".repeat(129)] {
            assert!(is_software(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "a\u{e9}", "."] {
            assert!(!is_software(bad), "{bad}");
        }
    }

    #[test]
    fn the_table_is_in_order_and_within_the_codec() {
        assert!(APIS.is_sorted_by(|a, b| (a.key as i16) < (b.key as i16)), "lookup is by binary search");
        for api in APIS {
            let known = api.key.valid_versions();
            assert!(api.max <= known.max, "{:?} advertises a version the codec does not know", api.key);
            let by_hand = matches!(api.key, ApiKey::Produce | ApiKey::OffsetCommit);
            assert!(api.min >= known.min || by_hand, "{:?}", api.key);
            assert!(api.advertised_min <= api.max && api.min <= api.advertised_min, "{:?}", api.key);
        }
    }
}
