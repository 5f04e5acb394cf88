//! Words the advice in an error for HTTP. The services name the flags of the command line, which shows the same errors.

use actix_web::body::to_bytes;
use actix_web::dev::ServiceResponse;
use actix_web::http::header::CONTENT_TYPE;
use serde_json::Value;

/// The flags whose fields have another name.
const RENAMED: [(&str, &str); 2] = [("as", "new_name"), ("config", "configs")];

/// Replaces each flag in the message of an error with the field or parameter of the route that it stands for.
pub(super) async fn name_fields(response: ServiceResponse, fields: &[String]) -> ServiceResponse {
    if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return response;
    }
    let (request, response) = response.into_parts();
    let (head, body) = response.into_parts();
    let mut body = to_bytes(body).await.unwrap_or_default();
    if body.windows(2).any(|pair| pair == b"--")
        && let Ok(mut error) = serde_json::from_slice::<Value>(&body)
        && let Some(Value::String(message)) = error.get_mut("message")
    {
        *message = reworded(message, fields, request.path());
        body = error.to_string().into();
    }
    ServiceResponse::new(request, head.set_body(body).map_into_boxed_body())
}

/// A whole command between backticks keeps its flags. A word of the `path` is the user's name for something.
fn reworded(message: &str, fields: &[String], path: &str) -> String {
    let field = |word: &str| {
        let flag = word.trim_end_matches(|letter: char| !letter.is_ascii_alphanumeric());
        let name = flag.strip_prefix("--")?;
        let name = RENAMED.iter().find(|(from, _)| *from == name).map_or(name, |(_, to)| to).replace('-', "_");
        (fields.contains(&name) && !path.contains(flag)).then(|| format!("`{name}`{}", &word[flag.len()..]))
    };
    let prose = |text: &str| -> String {
        text.split_inclusive([' ', '\n']).map(|word| field(word).unwrap_or_else(|| word.to_owned())).collect()
    };
    let parts =
        message.split('`').enumerate().map(|(at, part)| if at % 2 == 0 { prose(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flags_of_the_routes_own_fields_are_replaced() {
        let fields = ["accept_loss", "new_name", "force"].map(str::to_owned);
        for (message, expected) in [
            ("Choose a name with --as, or add --accept-loss.", "Choose a name with `new_name`, or add `accept_loss`."),
            ("start it with --broker-id 2", "start it with --broker-id 2"),
            ("`millrace x --accept-loss` or --accept-loss", "`millrace x --accept-loss` or `accept_loss`"),
            ("the topic --force exists", "the topic --force exists"),
        ] {
            assert_eq!(reworded(message, &fields, "/api/v1/topics/--force"), expected);
        }
    }
}
