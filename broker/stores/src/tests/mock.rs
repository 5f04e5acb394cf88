//! An HTTP server on the loopback interface that plays prepared responses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use parking_lot::Mutex;

pub(super) struct Mock {
    /// The host and the port.
    pub(super) address: String,
    /// Each request with its body, and the number of its connection.
    seen: Arc<Mutex<Vec<(usize, String)>>>,
}

pub(super) fn response(status: u16, body: &str) -> String {
    let headers = "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
    format!("HTTP/1.1 {status} X\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// Like [`response`], but the mock leaves the request's body unread and closes the connection.
pub(super) fn early(status: u16, body: &str) -> String {
    response(status, body).replacen(" X\r\n", " Early\r\nconnection: close\r\n", 1)
}

impl Mock {
    /// Answers one request with each response, and no later one. It serves one connection at a time.
    pub(super) fn new(responses: impl Into<Vec<String>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { address: listener.local_addr().unwrap().to_string(), seen: Arc::default() };
        let seen = Arc::clone(&mock.seen);
        let mut responses = responses.into().into_iter();
        std::thread::spawn(move || {
            for (number, socket) in listener.incoming().enumerate() {
                let mut socket = BufReader::new(socket.unwrap());
                while let Some(request) = read(&mut socket, responses.as_slice().first().map(String::as_str)) {
                    seen.lock().push((number, request));
                    let response = responses.next().unwrap_or_default();
                    if socket.get_mut().write_all(response.as_bytes()).is_err() || response.contains(": close") {
                        break;
                    }
                }
            }
        });
        mock
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn requests(&self) -> Vec<String> {
        self.seen.lock().iter().map(|(_, request)| request.clone()).collect()
    }

    pub(super) fn connections(&self) -> usize {
        self.seen.lock().last().map_or(0, |(number, _)| number + 1)
    }
}

fn read(socket: &mut impl BufRead, response: Option<&str>) -> Option<String> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        socket.read_line(&mut request).ok().filter(|len| *len > 0)?;
    }
    if response.is_some_and(|response| response.contains(" Early\r\n")) {
        return Some(request);
    }
    let len = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    socket.take(len.unwrap_or(0)).read_to_string(&mut request).ok()?;
    Some(request)
}
