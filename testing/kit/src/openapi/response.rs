//! Finds the declaration of a response in an OpenAPI document, and compares the two.

use serde_json::{Value, json};

use super::schema;

/// The headers for HTTP itself, browsers and proxies, which no operation declares.
const GENERAL: &str = "allow cache-control connection content-length content-security-policy content-type \
    cross-origin-resource-policy date referrer-policy transfer-encoding x-accel-buffering x-content-type-options \
    x-frame-options millrace-ignored-parameters";

/// Returns the mismatches of a response. A connection that has ended within the head has none.
pub(super) fn mismatches(document: &Value, method: &str, target: &str, response: &str) -> Vec<String> {
    let Some((head, body)) = response.split_once("\r\n\r\n") else { return Vec::new() };
    let head = head.to_ascii_lowercase();
    let status = head.split(' ').nth(1).unwrap_or_default();
    let headers: Vec<_> = head.lines().skip(1).filter_map(|line| line.split_once(": ")).collect();
    let header = |name: &str| headers.iter().find(|pair| pair.0 == name).map(|pair| pair.1);
    let media = header("content-type").and_then(|text| text.split(';').next()).unwrap_or_default();
    // The HTTP library refuses an invalid request before any route sees it.
    if media.is_empty() && ["400", "408", "431"].contains(&status) {
        return Vec::new();
    }
    let is_registry = media.contains("schemaregistry");
    let error = format!("#/components/schemas/{}", if is_registry { "ConfluentError" } else { "ErrorBody" });
    let no_route = json!({"responses": {"default": {"content": {media: {"schema": {"$ref": error}}}}}});
    let (template, operation) = operation(document, method, &path(target, is_registry)).unwrap_or((target, &no_route));
    let at = format!("{method} {template} {status}:");
    let responses = &operation["responses"];
    let default = responses.get("default").filter(|_| status.starts_with(['4', '5']));
    let Some(declared) = responses.get(status).or(default) else {
        return vec![format!("{at} the status is not declared")];
    };
    let own = declared["headers"].as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    let known: Vec<&str> = own.chain(GENERAL.split(' ')).collect();
    let unknown = headers.iter().filter(|pair| !known.iter().any(|name| name.eq_ignore_ascii_case(pair.0)));
    let mut found: Vec<_> = unknown.map(|pair| format!("{at} the header {} is not declared", pair.0)).collect();
    let is_cut = header("content-length").and_then(|text| text.parse::<usize>().ok()) > Some(body.len());
    if let Some(content) = declared["content"].get(media) {
        if media.ends_with("json") && method != "HEAD" && !is_cut {
            found.extend(schema::mismatches(document, &content["schema"], &parse(body), &format!("{at} body")));
        }
    } else if !media.is_empty() || declared["content"].is_object() {
        found.push(format!("{at} the media type {media:?} is not declared"));
    }
    found
}

/// Returns the mismatches of a server-sent event.
pub(super) fn event_mismatches(document: &Value, target: &str, name: &str, data: &str) -> Vec<String> {
    let (template, operation) = operation(document, "GET", &path(target, false)).expect("the stream is declared");
    let declared = &operation["responses"]["200"]["content"]["text/event-stream"]["x-events"][name];
    schema::mismatches(document, declared, &parse(data), &format!("GET {template}: event {name}"))
}

/// Text that is no JSON counts as a string, since the registry sends Protobuf under a media type of JSON.
fn parse(body: &str) -> Value {
    serde_json::from_str(body).unwrap_or_else(|_| body.into())
}

/// Returns the path that the router sees. The registry also answers without its prefix, and below a context.
fn path(target: &str, is_registry: bool) -> String {
    let path = target.split('?').next().unwrap_or_default();
    if !is_registry {
        return path.to_owned();
    }
    let path = path.trim_start_matches("/registry").trim_end_matches('/');
    let in_context = path.strip_prefix("/contexts/").and_then(|rest| rest.get(rest.find('/')?..));
    format!("/registry{}", in_context.unwrap_or(path))
}

fn operation<'a>(document: &'a Value, method: &str, path: &str) -> Option<(&'a str, &'a Value)> {
    let method = method.replace("HEAD", "GET").to_ascii_lowercase();
    let mut fitting = document["paths"].as_object()?.iter().filter(|(template, _)| fits(template, path));
    fitting.find_map(|(template, item)| Some((template.as_str(), item.get(&method)?)))
}

/// A key may follow a slash at the end, and a letter may be escaped.
fn fits(template: &str, path: &str) -> bool {
    let unescape = |part: &str| {
        let letters = ('a'..='z').filter(|_| part.contains('%'));
        letters
            .fold(part.to_ascii_lowercase(), |text, it| text.replace(&format!("%{:x}", u32::from(it)), &it.to_string()))
    };
    let template = template.replace("/keys/", "/keys/{key}").replace("/locks/", "/locks/{key}");
    let mut template = template.split('/');
    let mut path = path.split('/');
    loop {
        match (template.next(), path.next()) {
            (None, None) | (Some("{key}"), Some(_)) => return true,
            (Some(wanted), Some(part)) if wanted.starts_with('{') || wanted == unescape(part) => {}
            _ => return false,
        }
    }
}
