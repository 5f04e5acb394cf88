//! Credentials, errors and limits of the stores on the network. Every address is that of a mock.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use millrace_tier::{Failure, ListedObject, Request, Response};
use tempfile::NamedTempFile;

use super::mock::{Mock, response};
use super::{get, list, put};
use crate::cloud::{Account, Identity};
use crate::http_client::Protection;
use crate::web::StoreHttpClient;
use crate::{Credentials, StoreOptions, open};

pub(super) const KEYS: &str = "[default]\naws_access_key_id = first\naws_secret_access_key = hush\n";

pub(super) fn options(url: &str, mock: &Mock, keys: &str) -> (NamedTempFile, StoreOptions) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, keys).unwrap();
    let credentials = Credentials::Static(Some(file.path().to_owned()));
    (
        file,
        StoreOptions {
            credentials,
            endpoint: Some(mock.url()),
            retry_timeout: Duration::ZERO,
            ..StoreOptions::new(url)
        },
    )
}

#[test]
fn calls_share_a_connection_and_follow_the_file_of_credentials() {
    let mock = Mock::new([response(200, ""), response(200, "bytes"), response(204, "")]);
    let (file, options) = options("s3://bucket/pre/fix", &mock, KEYS);
    let store = open(&options).unwrap();
    assert_eq!(store.call(&put("a")), Ok(Response::Done));
    fs::write(&file, "").unwrap();
    assert!(store.call(&get("a")).unwrap_err().cause.contains("no line aws_access_key_id"));
    fs::write(&file, KEYS.replace("first", "other")).unwrap();
    assert_eq!(store.call(&get("a")), Ok(Response::Bytes("bytes".into())));
    assert_eq!(store.call(&Request::Delete("a".into())), Ok(Response::Done));
    let seen = mock.requests();
    assert!(seen[0].starts_with("PUT /bucket/pre/fix/a ") && seen[0].ends_with("\r\n\r\nbytes"), "{seen:?}");
    assert!(seen[0].contains("Credential=first/") && seen[1].contains("Credential=other/"), "{seen:?}");
    assert_eq!(mock.connections(), 1);
}

#[test]
fn bodies_of_all_sizes_arrive_whole_on_one_connection() {
    let bodies = [20_000, 200_000, 1].map(|times| "abc".repeat(times));
    let mock = Mock::new(bodies.each_ref().map(|body| response(200, body)));
    let (_file, options) = options("s3://bucket", &mock, KEYS);
    let store = open(&options).unwrap();
    assert!(bodies.into_iter().all(|body| store.call(&get("a")) == Ok(Response::Bytes(body.into()))));
    assert_eq!(mock.connections(), 1);
}

#[test]
fn an_error_names_its_cause_without_secrets() {
    let google = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
    for (url, keys) in [("s3://bucket", KEYS), ("gs://bucket", google), ("az://account/box", "sas_token=sig=hush")] {
        for (status, code, failure, words) in [
            (404, "NoSuchKey", Failure::NotFound, "the object does not exist"),
            (404, "NoSuchBucket", Failure::Refused, "the bucket does not exist"),
            (404, "", Failure::Refused, "status 404"),
            (403, "SignatureDoesNotMatch", Failure::Refused, "credentials: status 403, SignatureDoesNotMatch"),
            (301, "PermanentRedirect", Failure::Refused, "another region"),
            (503, "SlowDown", Failure::Unavailable, "overloaded"),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>hush</Message></Error>");
            let mock = Mock::new(vec![response(status, &body); 3]);
            let (_file, options) = options(url, &mock, keys);
            let store = open(&options).unwrap();
            for request in [get("a"), put("a"), list("")] {
                let error = store.call(&request).unwrap_err();
                assert_eq!(error.failure, failure, "{url}: {error}");
                assert!(error.cause.contains(words) && !error.cause.contains("hush"), "{url}: {error}");
            }
            assert_eq!(mock.requests().len(), 3);
        }
    }
}

#[test]
fn a_silent_broken_or_huge_response_fails() {
    for (answer, timeout, words) in [
        ("", 100, "did not answer"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf", 100, "did not answer"),
        ("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 9\r\n\r\nhalf", 30_000, "unreachable"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 999999999999\r\n\r\n", 30_000, "larger than"),
    ] {
        let (_file, options) = options("s3://bucket", &Mock::new([answer.to_owned()]), KEYS);
        let store = open(&StoreOptions { timeout: Duration::from_millis(timeout), ..options }).unwrap();
        let error = store.call(&get("a")).unwrap_err();
        assert!(error.cause.contains(words), "{answer}: {error}");
    }
}

#[test]
fn a_listing_goes_on_after_an_empty_page() {
    let object = "<Contents><Key>p/a</Key><Size>5</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>";
    let pages = ["<NextContinuationToken>next</NextContinuationToken>", object];
    let mock = Mock::new(pages.map(|page| response(200, &format!("<ListBucketResult>{page}</ListBucketResult>"))));
    let (_file, options) = options("s3://bucket/p", &mock, KEYS);
    let objects = vec![ListedObject { path: "a".into(), size: 5 }];
    assert_eq!(open(&options).unwrap().call(&list("")), Ok(Response::Page { objects, has_more: false }));
    assert!(mock.requests()[1].contains("continuation-token=next"));
}

#[test]
fn unusable_settings_are_refused_without_being_repeated() {
    let mock = Mock::new([]);
    for (url, keys, words) in [
        ("s3://key:hush@bucket", KEYS, "URL must be"),
        ("s3:/bucket", KEYS, "URL must be"),
        ("az://account/box?sig=hush", KEYS, "URL must be"),
        ("az://account", KEYS, "URL must be"),
        ("ftp://bucket", KEYS, "URL must be"),
        ("s3://bucket", &KEYS.repeat(2), "twice"),
        ("s3://bucket", "aws_access_key_id=hush", "no line aws_secret_access_key"),
        ("s3://logs--usw2-az1--x-s3/prefix", KEYS, "directory bucket"),
        ("s3://logs--usw2-az1--xa-s3", KEYS, "directory bucket"),
        ("gs://bucket", "\"hush\"", "format"),
        ("az://account/box", KEYS, "account_key"),
    ] {
        let (_file, options) = options(url, &mock, keys);
        let error = open(&options).err().unwrap().to_string();
        assert!(error.contains(words) && !error.contains("hush"), "{url}: {error}");
    }
    assert!(open(&StoreOptions::new("s3://bucket")).err().unwrap().to_string().contains("remote.credentials.file"));
}

#[test]
fn temporary_credentials_come_only_from_the_chosen_source() {
    let role = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>role</AccessKeyId>\
        <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
        </Credentials></AssumeRoleWithWebIdentityResult></R>";
    let machine = r#"{"AccessKeyId":"machine","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
    let tokens = Mock::new([response(403, ""), response(200, role)]);
    let metadata = Mock::new(["token", "name", machine].map(|body| response(200, body)));
    let bucket = Mock::new(vec![response(200, ""); 2]);
    let (token, options) = options("s3://bucket", &bucket, "hush");
    let environment = |name: &str| match name {
        "AWS_WEB_IDENTITY_TOKEN_FILE" => Some(token.path().display().to_string()),
        "AWS_ROLE_ARN" => Some("arn".to_owned()),
        "AWS_ENDPOINT_URL_STS" => Some(tokens.url()),
        "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(metadata.url()),
        _ => None,
    };
    let web = Arc::new(StoreHttpClient::new(&options, Protection::Loopback, &|_| None).unwrap());
    let account = Account::new(&options.url.parse().unwrap(), &options, web, &|_| None).unwrap();
    assert!(account.open(Identity::Web(&|_| None)).is_err());

    let store = account.open(Identity::Web(&environment)).unwrap();
    assert_eq!(store.call(&put("a")).unwrap_err().cause, "the store refuses the credentials: status 403");
    store.call(&put("a")).unwrap();
    assert_eq!(metadata.connections(), 0);
    account.open(Identity::Instance(&environment)).unwrap().call(&put("a")).unwrap();
    let seen = bucket.requests();
    assert!(seen[0].contains("Credential=role/") && seen[1].contains("Credential=machine/"), "{seen:?}");
}

#[test]
fn hdfs_does_not_take_a_broken_response_for_a_short_file() {
    let datanode = Mock::new(["HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nhalf".to_owned()]);
    let namenode = Mock::new([
        format!("HTTP/1.1 307 X\r\nlocation: {}/a\r\ncontent-length: 0\r\n\r\n", datanode.url()),
        response(200, r#"{"FileStatus": {"length": 8}}"#),
    ]);
    let options = StoreOptions::new(format!("webhdfs://me@{}/root", namenode.address));
    let store = open(&StoreOptions { retry_timeout: Duration::ZERO, ..options }).unwrap();
    assert_eq!(store.call(&get("a")).unwrap_err().cause, "the datanode's response has the wrong length (get a)");
    assert!(namenode.requests()[0].starts_with("GET /webhdfs/v1/root/a?user.name=me&op=OPEN"));
}
