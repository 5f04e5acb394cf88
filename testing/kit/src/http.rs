//! Requests to a broker's HTTP interface, without TLS or a login.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Sends one request with a JSON body, and returns the status and the body. `timeout` limits each read and write.
pub fn request(
    stream: TcpStream,
    timeout: Duration,
    method: &str,
    path: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    status_and_body(&exchange(stream, timeout, method, path, body)?)
}

/// Like [`request`], for tests: it [validates](crate::openapi) the response, and panics at a mismatch.
pub fn checked_request(
    stream: TcpStream,
    timeout: Duration,
    method: &str,
    path: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    let response = exchange(stream, timeout, method, path, body)?;
    crate::openapi::check(method, path, &response);
    status_and_body(&response)
}

/// Like [`checked_request`], for a port with a `document` of its own.
pub fn request_against(
    document: &serde_json::Value,
    stream: TcpStream,
    method: &str,
    path: &str,
    body: &str,
) -> io::Result<(u16, String)> {
    let response = exchange(stream, crate::waiting::DEADLINE, method, path, body)?;
    crate::openapi::check_against(document, method, path, &response);
    status_and_body(&response)
}

fn exchange(mut stream: TcpStream, timeout: Duration, method: &str, path: &str, body: &str) -> io::Result<String> {
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let head = format!("{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close", stream.peer_addr()?);
    let text = format!("{head}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes())?;
    let mut response = Vec::new();
    // A server that rejects the body may close without reading all of it, which resets the connection.
    match stream.read_to_end(&mut response) {
        Err(error) if error.kind() != io::ErrorKind::ConnectionReset => return Err(error),
        _ => {}
    }
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn status_and_body(response: &str) -> io::Result<(u16, String)> {
    let parse = |(head, body): (&str, &str)| Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()));
    response
        .split_once("\r\n\r\n")
        .and_then(parse)
        .ok_or_else(|| io::Error::other(format!("no response: {response:?}")))
}

/// Returns the sum of a metric over all labels. `text` is the response of `/metrics`.
pub fn metric(text: &str, name: &str) -> f64 {
    let matches = |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
    text.lines().filter(matches).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels() {
        let text =
            "# TYPE a_total counter\na_total{cause=\"start\"} 2\na_total{cause=\"scrub\"} 3\na_total_bytes 50\nb 1\n";
        assert_eq!((metric(text, "a_total"), metric(text, "b"), metric(text, "c")), (5.0, 1.0, 0.0));
    }
}
