//! Buckets and HDFS as companies set them up. Every address is that of a mock.

use std::sync::Arc;
use std::time::Duration;

use millrace_tier::Response;
use millrace_types::Secret;

use super::mock::{Mock, response};
use super::network::{KEYS, options};
use super::{get, put};
use crate::cloud::{Account, Identity};
use crate::http_client::Protection;
use crate::open::open_in;
use crate::options::Credentials;
use crate::web::StoreHttpClient;
use crate::{S3Options, StoreOptions};

/// The request of one put, in lower case.
fn sent(keys: &str, variables: &[(&str, &str)], change: impl Fn(StoreOptions) -> StoreOptions) -> String {
    let mock = Mock::new([response(200, "")]);
    let (_file, options) = options("s3://bucket", &mock, keys);
    let environment = |name: &str| variables.iter().find(|(own, _)| *own == name).map(|(_, value)| (*value).to_owned());
    open_in(&change(options), &environment).unwrap().call(&put("a")).unwrap();
    mock.requests().remove(0).to_lowercase()
}

#[test]
fn a_put_has_a_checksum_and_the_headers_of_its_encryption() {
    let plain = sent(KEYS, &[], |options| options);
    assert!(plain.contains("x-amz-checksum-sha256: ") && !plain.contains("encryption"), "{plain}");
    let encryption = Some("aws:kms".to_owned());
    let key_id = Some("alias/logs".to_owned());
    let s3 = S3Options { is_host: None, has_checksum: false, encryption, key_id };
    let sealed = sent(KEYS, &[], |options| StoreOptions { s3: s3.clone(), ..options });
    assert!(sealed.contains("x-amz-server-side-encryption: aws:kms\r\n") && !sealed.contains("checksum"), "{sealed}");
    assert!(sealed.contains("x-amz-server-side-encryption-aws-kms-key-id: alias/logs\r\n"), "{sealed}");
}

#[test]
fn a_key_comes_from_the_file_and_else_from_the_variables() {
    let variables = [("AWS_ACCESS_KEY_ID", "own"), ("AWS_SECRET_ACCESS_KEY", "s\n"), ("AWS_SESSION_TOKEN", "t=")];
    let without_file = |options| StoreOptions { credentials: Credentials::Static(None), ..options };
    assert!(sent(KEYS, &variables, |options| options).contains("credential=first/"));
    let request = sent(KEYS, &variables, without_file);
    assert!(request.contains("credential=own/") && request.contains("x-amz-security-token: t=\r\n"), "{request}");
    let (_file, options) = options("s3://bucket", &Mock::new([]), KEYS);
    let half = |name: &str| (name == "AWS_ACCESS_KEY_ID").then(|| "own".to_owned());
    assert!(open_in(&without_file(options), &half).err().unwrap().to_string().contains("AWS_SECRET_ACCESS_KEY"));
}

#[test]
fn a_variable_with_several_lines_is_refused() {
    let (_file, options) = options("s3://bucket", &Mock::new([]), KEYS);
    let options = StoreOptions { credentials: Credentials::Static(None), ..options };
    let broken = |name: &str| (name == "AWS_SESSION_TOKEN").then(|| "a\nb".to_owned());
    assert!(open_in(&options, &broken).err().unwrap().to_string().contains("AWS_SESSION_TOKEN has several lines"));
}

#[test]
fn a_containers_token_comes_from_its_variable() {
    let key = r#"{"AccessKeyId": "lent", "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}"#;
    let lender = Mock::new([response(200, key)]);
    let address = format!("{}/key", options("s3://bucket", &lender, KEYS).1.endpoint.unwrap());
    let variables = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*address), ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "mine")];
    // Should the container's variables be missed, the library must still find only the mock.
    let variables = [&variables[..], &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*address)]].concat();
    let request = sent(KEYS, &variables, |options| StoreOptions { credentials: Credentials::Instance, ..options });
    assert!(request.contains("credential=lent/") && !request.contains("mine"), "{request}");
    assert!(lender.requests()[0].to_lowercase().contains("authorization: mine\r\n"));
}

#[test]
fn the_profile_and_the_region_come_from_the_key_then_the_environment_then_the_file() {
    let file = format!(
        "\u{feff}{KEYS}[profile logs]\nregion = eu-west-3\n{}",
        KEYS.replace("[default]", "").replace("first", "second")
    );
    let file = file.replace('\n', "\r\n");
    for (variables, profile, region, expected) in [
        (&[][..], None, None, ["=first/", "/us-east-1/"]),
        (&[("AWS_PROFILE", "logs")], None, None, ["=second/", "/eu-west-3/"]),
        (&[("AWS_PROFILE", "x"), ("AWS_REGION", "eu-north-1")], Some("logs"), None, ["=second/", "/eu-north-1/"]),
        (&[("AWS_REGION", "eu-north-1")], None, Some("sa-east-1"), ["=first/", "/sa-east-1/"]),
    ] {
        let profile = profile.map(str::to_owned);
        let region = region.map(str::to_owned);
        let request =
            sent(&file, variables, |own| StoreOptions { profile: profile.clone(), region: region.clone(), ..own });
        assert!(expected.iter().all(|words| request.contains(words)), "{request}");
    }
    let (_file, options) = options("s3://bucket", &Mock::new([]), &file);
    let error = open_in(&StoreOptions { profile: Some("x".to_owned()), ..options }, &|_| None).err().unwrap();
    assert!(error.to_string().contains("no profile [x]"), "{error}");
}

#[test]
fn a_redirect_changes_the_region_but_not_the_endpoint() {
    let other = Mock::new([]);
    let headers = format!("x-amz-bucket-region: eu-west-1\r\nlocation: {}\r\ncontent-length: 0", other.url());
    let mock = Mock::new([format!("HTTP/1.1 301 X\r\n{headers}\r\n\r\n"), response(200, ""), response(200, "")]);
    let (_file, options) = options("s3://bucket", &mock, KEYS);
    let store = open_in(&options, &|_| None).unwrap();
    (0..2).for_each(|_| assert_eq!(store.call(&put("a")), Ok(Response::Done)));
    let regions: Vec<_> = mock.requests().iter().map(|request| request.contains("/eu-west-1/")).collect();
    assert_eq!((regions, other.connections()), (vec![false, true, true], 0));
}

#[test]
fn a_proxy_gets_the_login_and_the_name_of_a_virtual_host() {
    for (endpoint, answers) in
        [("http://store.test:9000", vec![response(200, "")]), ("https://store.test", vec![response(407, "")])]
    {
        let is_plain = answers[0].contains("200");
        let proxy = Mock::new(answers);
        let (_file, options) = options("s3://bucket", &proxy, KEYS);
        let options = StoreOptions {
            endpoint: Some(endpoint.to_owned()),
            proxy: Some(Secret::new(format!("http://me:p%40ss@{}", proxy.address))),
            s3: S3Options { is_host: Some(true), ..options.s3.clone() },
            ..options
        };
        let outcome = open_in(&options, &|_| None).unwrap().call(&put("a"));
        let seen = proxy.requests().remove(0);
        let first = if is_plain { "PUT http://bucket.store.test:9000/a " } else { "CONNECT bucket.store.test:443 " };
        assert!(seen.starts_with(first) && seen.contains("Basic bWU6cEBzcw=="), "{seen}");
        assert!(if is_plain { outcome.is_ok() } else { outcome.unwrap_err().cause.contains("proxy refuses") });
    }
}

#[test]
fn a_token_stays_in_use_when_its_refresh_fails() {
    // The library refreshes a token in its last five minutes, but not within 100 ms of its fetch.
    let ends = jiff::Timestamp::now() + Duration::from_mins(4);
    let token = format!(r#"{{"AccessKeyId":"machine","SecretAccessKey":"s","Token":"t","Expiration":"{ends}"}}"#);
    let metadata = Mock::new([response(200, "token"), response(200, "name"), response(200, &token), response(500, "")]);
    let bucket = Mock::new(vec![response(200, ""); 200]);
    let (_file, options) = options("s3://bucket", &bucket, "");
    let environment = |name: &str| (name == "AWS_EC2_METADATA_SERVICE_ENDPOINT").then(|| metadata.url());
    let web = Arc::new(StoreHttpClient::new(&options, Protection::Loopback, &|_| None).unwrap());
    let account = Account::new(&options.url.parse().unwrap(), &options, web, &|_| None).unwrap();
    let store = account.open(Identity::Instance(&environment)).unwrap();
    while metadata.requests().len() < 4 {
        store.call(&put("a")).unwrap();
        crate::progress::sleep(Duration::from_millis(50));
    }
    store.call(&put("a")).unwrap();
    assert!(bucket.requests().iter().all(|request| request.contains("Credential=machine/")));
}

#[test]
fn hdfs_finds_the_active_namenode_and_renews_its_token() {
    let standby = Mock::new([response(403, r#"{"RemoteException":{"exception":"StandbyException"}}"#)]);
    let missing = response(404, r#"{"RemoteException":{"exception":"FileNotFoundException"}}"#);
    let active = Mock::new([vec![response(200, r#"{"long":4102444800000}"#)], vec![missing; 4]].concat());
    let url = format!("webhdfs://me@{},{}/root", standby.address, active.address);
    let (_file, options) = options(&url, &active, "delegation=hush");
    let store = open_in(&StoreOptions { endpoint: None, ..options }, &|_| None).unwrap();
    (0..2).for_each(|_| assert_eq!(store.call(&get("a")).unwrap_err().failure, millrace_tier::Failure::NotFound));
    let seen = active.requests();
    assert!(seen[0].starts_with("PUT /webhdfs/v1/?user.name=me&op=RENEWDELEGATIONTOKEN&token=hush "), "{seen:?}");
    assert!(seen[1..].iter().all(|request| request.contains("delegation=hush&op=")), "{seen:?}");
    assert_eq!(standby.requests().len(), 1);
}
