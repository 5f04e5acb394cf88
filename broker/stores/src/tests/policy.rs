//! Retries, time-outs by progress and rates. Every address is that of a mock.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::{Duration, Instant};

use millrace_tier::{Failure, Request, Response};

use super::mock::{Mock, response};
use super::network::{KEYS, options};
use super::{get, list, put};
use crate::{StoreOptions, open};

const ERROR: &str = "<Error><Code>InternalError</Code></Error>";

#[test]
fn a_call_is_repeated_while_the_store_is_unavailable_and_not_after_a_refusal() {
    let mock = Mock::new([response(503, ""), response(500, ERROR), response(200, "bytes"), response(403, "")]);
    let (_file, options) = options("s3://bucket", &mock, KEYS);
    let store = open(&StoreOptions { retry_timeout: Duration::from_mins(1), ..options }).unwrap();
    assert_eq!(store.call(&get("a")), Ok(Response::Bytes("bytes".into())));
    assert_eq!(store.call(&get("a")).unwrap_err().failure, Failure::Refused);
    assert_eq!(mock.requests().len(), 4);
}

#[test]
fn a_store_that_throttles_from_the_first_call_gets_the_whole_timeout() {
    let mock = Mock::new([vec![response(503, ""); 5], vec![response(200, "")]].concat());
    let (_file, options) = options("s3://bucket", &mock, KEYS);
    open(&StoreOptions { retry_timeout: Duration::from_mins(1), ..options }).unwrap().call(&put("a")).unwrap();
}

#[test]
fn status_200_with_an_error_or_half_a_listing_is_a_failure() {
    let truncated = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    for (request, body, words) in [
        (list(""), ERROR, "status 200, InternalError"),
        (list(""), "", "incomplete"),
        (list(""), "<html>Please log in</html>", "incomplete"),
        (list(""), "<ListBucketResult>", "incomplete"),
        (list(""), truncated, "incomplete"),
        (put("a"), ERROR, "InternalError"),
        (Request::Delete("a".into()), ERROR, "InternalError"),
    ] {
        let (_file, options) = options("s3://bucket", &Mock::new([response(200, body)]), KEYS);
        let error = open(&options).unwrap().call(&request).unwrap_err();
        assert!(error.failure == Failure::Unavailable && error.cause.contains(words), "{request} {body}: {error}");
    }
}

#[test]
fn a_slow_transfer_outlasts_the_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    let server = std::thread::spawn(move || {
        let mut socket = listener.accept().unwrap().0;
        let whole = response(200, &"x".repeat(20));
        let (head, body) = whole.as_bytes().split_at(whole.len() - 20);
        assert!(socket.read(&mut [0; 4_096]).unwrap() > 0);
        socket.write_all(head).unwrap();
        for byte in body {
            crate::progress::sleep(TIMEOUT / 10);
            socket.write_all(&[*byte]).unwrap();
        }
    });
    let (_file, options) = options("s3://bucket", &Mock::new([]), KEYS);
    let store = open(&StoreOptions { endpoint, timeout: TIMEOUT, ..options }).unwrap();
    assert_eq!(store.call(&get("a")), Ok(Response::Bytes("x".repeat(20).into())));
    server.join().unwrap();
}

#[test]
fn a_rate_slows_calls_down_and_fails_none() {
    let body = "x".repeat(200_000);
    let dir = tempfile::tempdir().unwrap();
    let mock = Mock::new([response(200, ""), response(200, ""), response(200, &body), response(200, &body)]);
    let (_file, bucket) = options("s3://bucket", &mock, KEYS);
    for options in [bucket, StoreOptions::new(dir.path().to_str().unwrap())] {
        let rate = Some(1_000_000);
        let store = open(&StoreOptions { upload_rate: rate, download_rate: rate, ..options }).unwrap();
        for request in [Request::Put("a".into(), vec![body.clone().into()]), get("a")] {
            let began = Instant::now();
            (0..2).for_each(|_| drop(store.call(&request).unwrap()));
            assert!(began.elapsed() >= Duration::from_millis(200), "{request} has passed its rate");
        }
    }
}
