//! Behaviour that is particular to S3, Azure or HDFS. Every address is that of a mock.

use millrace_tier::{Failure, Outcome, Request, Response};

use super::mock::{Mock, early, response};
use super::network::{KEYS, options};
use super::{get, put};
use crate::open::open_in;
use crate::{Credentials, StoreOptions};

const S3: (&str, &str) = ("s3://bucket", KEYS);
const AZURE: (&str, &str) = ("az://account/box", "sas_token=sig=hush");

/// The outcome of `request` at a service that gives `answer`.
fn outcome(service: (&str, &str), answer: String, request: &Request) -> Outcome {
    let (url, keys) = service;
    let (_file, options) = options(url, &Mock::new([answer]), keys);
    open_in(&options, &|_| None).unwrap().call(request)
}

fn xml(code: &str) -> String {
    format!("<Error><Code>{code}</Code></Error>")
}

fn exception(name: &str, message: &str) -> String {
    format!(r#"{{"RemoteException":{{"exception":"{name}","message":"{message}"}}}}"#)
}

fn redirect(datanode: &Mock) -> String {
    format!("HTTP/1.1 307 X\r\nlocation: {}/a\r\ncontent-length: 0\r\n\r\n", datanode.url())
}

/// A put that exceeds the buffers of both sockets.
fn large_put() -> Request {
    Request::Put("a".to_owned(), vec![vec![0_u8; 16 << 20].into()])
}

#[test]
fn an_early_refusal_of_a_put_names_its_code() {
    for service in [S3, AZURE] {
        let error = outcome(service, early(403, &xml("QuotaExceeded")), &large_put()).unwrap_err();
        assert!(error.failure == Failure::Refused && error.cause.contains("403, QuotaExceeded"), "{error}");
    }
    let datanode = Mock::new([early(403, &exception("DSQuotaExceededException", ""))]);
    let namenode = Mock::new([redirect(&datanode), response(200, "")]);
    let (_file, options) = options(&format!("webhdfs://{}/root", namenode.address), &namenode, "delegation=hush");
    let error = open_in(&options, &|_| None).unwrap().call(&large_put()).unwrap_err();
    assert!(error.cause.contains("403, DSQuotaExceededException"), "{error}");
}

#[test]
fn an_early_success_does_not_confirm_a_put() {
    let error = outcome(S3, early(200, ""), &large_put()).unwrap_err();
    assert!(error.failure == Failure::Unavailable && error.cause.contains("before the whole request"), "{error}");
}

#[test]
fn an_archived_object_is_named_as_archived() {
    for (service, status, code) in
        [(S3, 403, "InvalidObjectState"), (AZURE, 409, "BlobArchived"), (AZURE, 409, "BlobBeingRehydrated")]
    {
        let error = outcome(service, response(status, &xml(code)), &get("a")).unwrap_err();
        assert_eq!(error.failure, Failure::Refused, "{error}");
        assert!(error.cause.starts_with("the object is archived; move it") && error.cause.contains(code), "{error}");
    }
}

#[test]
fn a_deletion_in_azure_has_the_outcome_of_its_part_of_the_batch() {
    let delete = |status: u16, header: &str| {
        let body = format!("--b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {status} X\r\n{header}\r\n\r\n--b--\r\n");
        let answer = response(202, &body).replacen("\r\n", "\r\ncontent-type: multipart/mixed; boundary=b\r\n", 1);
        outcome(AZURE, answer, &Request::Delete("a".to_owned()))
    };
    assert_eq!(delete(202, "x-ms-request-id: 1"), Ok(Response::Done));
    assert_eq!(delete(404, "x-ms-request-id: 1"), Ok(Response::Done));
    assert_eq!(delete(404, "x-ms-error-code: BlobNotFound"), Ok(Response::Done));
    for (status, code, failure) in [
        (403, "AuthorizationPermissionMismatch", Failure::Refused),
        (404, "ContainerNotFound", Failure::Refused),
        (409, "BlobImmutableDueToPolicy", Failure::Refused),
        (503, "ServerBusy", Failure::Unavailable),
    ] {
        let error = delete(status, &format!("x-ms-error-code: {code}")).unwrap_err();
        assert!(error.failure == failure && error.cause.contains(code), "{error}");
    }
}

#[test]
fn hdfs_avoids_a_failed_datanode_while_there_is_another() {
    let broken = Mock::new(["HTTP/1.1 200 OK\r\nconnection: close\r\n".to_owned()]);
    let datanode = Mock::new(vec![response(200, "bytes"); 3]);
    let namenode = Mock::new([
        redirect(&broken),
        response(200, ""),
        redirect(&datanode),
        response(403, &exception("IOException", "No active nodes contain this block")),
        redirect(&datanode),
        redirect(&datanode),
    ]);
    let (_file, options) = options(&format!("webhdfs://{}/root", namenode.address), &namenode, "delegation=hush");
    let store = open_in(&options, &|_| None).unwrap();
    assert_eq!(store.call(&put("a")).unwrap_err().failure, Failure::Unavailable);
    for _ in 0..3 {
        assert_eq!(store.call(&Request::Get("a".to_owned(), Some(0..5))), Ok(Response::Bytes("bytes".into())));
    }
    let excludes: Vec<_> = namenode.requests().iter().map(|it| it.contains("&excludedatanodes=127.0.0.1 ")).collect();
    assert_eq!(excludes, [false, false, true, true, false, false]);
}

#[test]
fn hdfs_uses_a_token_that_it_cannot_renew_and_names_its_expiry() {
    let datanode = Mock::new([response(200, "bytes")]);
    let secured = exception("IOException", "Delegation Token can be renewed only with kerberos or web authentication");
    let namenode = Mock::new([
        response(403, &secured),
        redirect(&datanode),
        response(403, &exception("InvalidToken", "token hush is expired")),
        response(403, &exception("SecurityException", "SecretManager$InvalidToken: token hush is expired")),
        response(403, &secured),
    ]);
    let (_file, options) = options(&format!("webhdfs://me@{}/root", namenode.address), &namenode, "delegation=hush");
    let store = open_in(&options, &|_| None).unwrap();
    assert_eq!(store.call(&Request::Get("a".to_owned(), Some(0..5))), Ok(Response::Bytes("bytes".into())));
    for words in ["renew the token outside", "renew the token outside", "demands Kerberos"] {
        let error = store.call(&Request::Delete("a".to_owned())).unwrap_err();
        assert_eq!(error.failure, Failure::Refused, "{error}");
        assert!(error.cause.contains(words) && !error.cause.contains("hush"), "{error}");
    }
    assert_eq!(namenode.requests().iter().filter(|it| it.contains("RENEWDELEGATIONTOKEN")).count(), 1);
}

#[test]
fn a_region_in_china_needs_its_endpoints() {
    let (_file, options) = options("s3://bucket", &Mock::new([response(200, "")]), KEYS);
    let options = StoreOptions { region: Some("cn-north-1".to_owned()), ..options };
    assert_eq!(open_in(&options, &|_| None).unwrap().call(&put("a")), Ok(Response::Done));
    // Opening a store makes no request.
    let refusal = |options: &StoreOptions| open_in(options, &|_| None).err().unwrap().to_string();
    assert!(refusal(&StoreOptions { endpoint: None, ..options.clone() }).contains("remote.store.endpoint"));
    assert!(
        refusal(&StoreOptions { credentials: Credentials::WebIdentity, ..options }).contains("AWS_ENDPOINT_URL_STS")
    );
}
