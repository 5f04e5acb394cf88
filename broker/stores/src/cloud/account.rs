//! Configures the client of each provider for exactly one source of credentials (rule B16).
//!
//! A builder that lacks a setting falls back to the instance's metadata service. So each source is checked here first.

use std::path::Path;
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum};
use object_store::azure::{AzureConfigKey as AzureKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{ObjectStore, RetryConfig};
use parking_lot::Mutex;
use url::Url;

use super::bucket::Bucket;
use super::region::{RegionalBucket, is_region};
use super::token::lasting;
use super::transport::Transport;
use crate::credentials::{OpenResult, optional, required};
use crate::options::{Environment, OpenError, S3Options, StoreOptions};
use crate::web::StoreHttpClient;

/// The file in the home directory that the library prefers to the metadata service of GCS.
const GCLOUD_LOGIN: &str = ".config/gcloud/application_default_credentials.json";

const CONTAINER_TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// A source of credentials, with its input.
#[derive(Clone, Copy)]
pub(crate) enum Identity<'a> {
    File(&'a str),
    Web(Environment<'a>),
    Instance(Environment<'a>),
}

enum Provider {
    S3,
    Google,
    Azure { account: String },
}

/// All settings of a bucket except for its credentials.
pub(crate) struct Account {
    provider: Provider,
    bucket: String,
    prefix: String,
    endpoint: Option<String>,
    region: Option<String>,
    s3: S3Options,
    web: Arc<StoreHttpClient>,
}

impl Account {
    pub(crate) fn new(
        url: &Url,
        options: &StoreOptions,
        web: Arc<StoreHttpClient>,
        environment: Environment<'_>,
    ) -> Result<Self, OpenError> {
        let is_name = |host: &&str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        let host = Some(url.authority()).filter(is_name).ok_or(OpenError::Url)?;
        let mut parts = url.path().split('/').filter(|part| !part.is_empty());
        let (provider, bucket) = match url.scheme() {
            // Amazon reserves these endings for directory buckets and their access points.
            "s3" if host.ends_with("--x-s3") || host.ends_with("--xa-s3") => return Err(OpenError::DirectoryBucket),
            "s3" => (Provider::S3, host),
            "gs" => (Provider::Google, host),
            "az" => (Provider::Azure { account: host.to_owned() }, parts.next().ok_or(OpenError::Url)?),
            _ => return Err(OpenError::Url),
        };
        Ok(Self {
            provider,
            bucket: bucket.to_owned(),
            prefix: parts.flat_map(|part| [part, "/"]).collect(),
            endpoint: options.endpoint.as_deref().map(|endpoint| endpoint.trim_end_matches('/').to_owned()),
            region: options
                .region
                .clone()
                .or_else(|| ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(environment)),
            s3: options.s3.clone(),
            web,
        })
    }

    pub(crate) fn open(&self, identity: Identity<'_>) -> OpenResult {
        let transport = Transport {
            web: Arc::clone(&self.web),
            named_region: Arc::default(),
            container: container_token(identity),
        };
        let once = RetryConfig { max_retries: 0, ..Default::default() };
        let timeout = self.web.timeout;
        match &self.provider {
            Provider::S3 => {
                let of_file = if let Identity::File(text) = identity { optional(text, "region")? } else { None };
                let region = self.region.as_deref().or(of_file).unwrap_or("us-east-1").to_owned();
                is_region(&region).then_some(()).ok_or(OpenError::Region)?;
                self.check_endpoints(&region, identity)?;
                let named = Arc::clone(&transport.named_region);
                let prefix = self.prefix.clone();
                let builder = self.s3(identity)?.with_region(&region).with_http_connector(transport).with_retry(once);
                let builder = builder.clone().with_credentials(lasting(built(builder.build())?.credentials(), timeout));
                let build = move |region: &str| bucket(builder.clone().with_region(region).build(), &prefix);
                Ok(Arc::new(RegionalBucket { current: Mutex::new((region.clone(), build(&region)?)), build, named }))
            }
            Provider::Google => {
                let builder = self.google(identity)?.with_http_connector(transport).with_retry(once);
                let tokens = lasting(built(builder.clone().build())?.credentials(), timeout);
                bucket(builder.with_credentials(tokens).build(), &self.prefix)
            }
            Provider::Azure { account } => {
                let builder =
                    self.azure(identity)?.with_account(account).with_http_connector(transport).with_retry(once);
                let tokens = lasting(built(builder.clone().build())?.credentials(), timeout);
                bucket(builder.with_credentials(tokens).build(), &self.prefix)
            }
        }
    }

    /// The library derives only hosts in `amazonaws.com`, which has no region in China. Other providers have regions
    /// with the same prefix, so the broker does not guess the host.
    fn check_endpoints(&self, region: &str, identity: Identity<'_>) -> Result<(), OpenError> {
        match identity {
            _ if !region.starts_with("cn-") => Ok(()),
            _ if self.endpoint.is_none() => Err(OpenError::Conflict(
                "a region in China needs remote.store.endpoint, such as https://s3.cn-north-1.amazonaws.com.cn",
            )),
            Identity::Web(environment) => variable(environment, "AWS_ENDPOINT_URL_STS").map(drop),
            _ => Ok(()),
        }
    }

    /// Returns the endpoint, and whether the bucket is part of its host's name.
    fn s3_endpoint(&self) -> Result<(Option<String>, bool), OpenError> {
        // Amazon's certificate does not cover a bucket with a dot as a host name.
        let is_host = self.s3.is_host.unwrap_or_else(|| self.endpoint.is_none() && !self.bucket.contains('.'));
        let Some(endpoint) = self.endpoint.as_ref().filter(|_| is_host) else {
            return Ok((self.endpoint.clone(), is_host));
        };
        let own = format!("://{}.", self.bucket);
        match Url::parse(endpoint).ok().filter(|url| url.domain().is_some()) {
            None => Err(OpenError::Conflict(
                "remote.store.addressing=virtual needs an endpoint with a name, not an address",
            )),
            Some(_) if endpoint.contains(&own) => Ok((Some(endpoint.clone()), true)),
            Some(_) => Ok((Some(endpoint.replacen("://", &own, 1)), true)),
        }
    }

    fn s3(&self, identity: Identity<'_>) -> Result<AmazonS3Builder, OpenError> {
        let mut keys = match identity {
            Identity::File(text) => vec![
                (S3Key::AccessKeyId, Some(required(text, "aws_access_key_id")?.to_owned())),
                (S3Key::SecretAccessKey, Some(required(text, "aws_secret_access_key")?.to_owned())),
                (S3Key::Token, optional(text, "aws_session_token")?.map(str::to_owned)),
            ],
            Identity::Web(environment) => vec![
                (S3Key::WebIdentityTokenFile, Some(variable(environment, "AWS_WEB_IDENTITY_TOKEN_FILE")?)),
                (S3Key::RoleArn, Some(variable(environment, "AWS_ROLE_ARN")?)),
                (S3Key::RoleSessionName, environment("AWS_ROLE_SESSION_NAME")),
                (S3Key::StsEndpoint, environment("AWS_ENDPOINT_URL_STS")),
            ],
            Identity::Instance(environment) => {
                let pod = environment("AWS_CONTAINER_CREDENTIALS_FULL_URI");
                // The transport sends a token from a variable, but the library still wants a file.
                let token = match container_token(identity) {
                    Some(_) => Some(Ok("/dev/null".to_owned())),
                    None => pod.as_ref().map(|_| variable(environment, CONTAINER_TOKEN_FILE)),
                };
                vec![
                    (S3Key::ContainerCredentialsFullUri, pod),
                    (S3Key::ContainerAuthorizationTokenFile, token.transpose()?),
                    (S3Key::ContainerCredentialsRelativeUri, environment("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")),
                    (S3Key::MetadataEndpoint, environment("AWS_EC2_METADATA_SERVICE_ENDPOINT")),
                ]
            }
        };
        let (endpoint, is_host) = self.s3_endpoint()?;
        keys.extend([
            (S3Key::Endpoint, endpoint),
            (S3Key::Checksum, self.s3.has_checksum.then(|| Checksum::SHA256.to_string())),
        ]);
        let encryption = [("aws_server_side_encryption", &self.s3.encryption), ("aws_sse_kms_key_id", &self.s3.key_id)];
        keys.extend(encryption.into_iter().filter_map(|(key, value)| Some((key.parse().ok()?, value.clone()))));
        let builder = AmazonS3Builder::new().with_bucket_name(&self.bucket).with_virtual_hosted_style_request(is_host);
        Ok(given(keys).fold(builder, |builder, (key, value)| builder.with_config(key, value)))
    }

    fn google(&self, identity: Identity<'_>) -> Result<GoogleCloudStorageBuilder, OpenError> {
        let builder = GoogleCloudStorageBuilder::new().with_bucket_name(&self.bucket).with_disable_bulk_delete(true);
        let builder = self.endpoint.iter().fold(builder, |builder, endpoint| builder.with_base_url(endpoint));
        match identity {
            Identity::File(text) => Ok(builder.with_service_account_key(text)),
            Identity::Web(_) => Err(unusable("GCS has no web-identity; the workload identity of GKE is 'instance'")),
            Identity::Instance(environment) => match environment("HOME") {
                Some(home) if Path::new(&home).join(GCLOUD_LOGIN).exists() => {
                    Err(unusable(format!("~/{GCLOUD_LOGIN} would replace the identity of the instance")))
                }
                _ => Ok(builder),
            },
        }
    }

    fn azure(&self, identity: Identity<'_>) -> Result<MicrosoftAzureBuilder, OpenError> {
        let (kind, mut keys) = match identity {
            Identity::File(text) => match (optional(text, "account_key")?, optional(text, "sas_token")?) {
                (Some(key), None) => ("access_key", vec![(AzureKey::AccessKey, Some(key.to_owned()))]),
                (None, Some(token)) => ("sas_token", vec![(AzureKey::SasKey, Some(token.to_owned()))]),
                _ => return Err(unusable("the file must set either account_key or sas_token")),
            },
            Identity::Web(environment) => (
                "workload_identity",
                vec![
                    (AzureKey::FederatedTokenFile, Some(variable(environment, "AZURE_FEDERATED_TOKEN_FILE")?)),
                    (AzureKey::ClientId, Some(variable(environment, "AZURE_CLIENT_ID")?)),
                    (AzureKey::AuthorityId, Some(variable(environment, "AZURE_TENANT_ID")?)),
                    (AzureKey::AuthorityHost, environment("AZURE_AUTHORITY_HOST")),
                ],
            ),
            Identity::Instance(environment) => (
                "managed_identity",
                vec![
                    (AzureKey::ClientId, environment("AZURE_CLIENT_ID")),
                    (AzureKey::MsiEndpoint, environment("IDENTITY_ENDPOINT")),
                ],
            ),
        };
        keys.push((AzureKey::Endpoint, self.endpoint.clone()));
        let builder = MicrosoftAzureBuilder::new().with_container_name(&self.bucket).with_credential_type(kind);
        Ok(given(keys).fold(builder, |builder, (key, value)| builder.with_config(key, value)))
    }
}

/// Returns the address of a container's credentials with their token, if that is in a variable and in no file.
fn container_token(identity: Identity<'_>) -> Option<(ureq::http::Uri, ureq::http::HeaderValue)> {
    let Identity::Instance(environment) = identity else { return None };
    if environment(CONTAINER_TOKEN_FILE).is_some() {
        return None;
    }
    let mut token: ureq::http::HeaderValue = environment("AWS_CONTAINER_AUTHORIZATION_TOKEN")?.trim().parse().ok()?;
    token.set_sensitive(true);
    Some((environment("AWS_CONTAINER_CREDENTIALS_FULL_URI")?.parse().ok()?, token))
}

fn built<C>(client: object_store::Result<C>) -> Result<C, OpenError> {
    // The library's message may quote the key.
    client.map_err(|_| unusable("the key does not have the provider's format"))
}

fn bucket(client: object_store::Result<impl ObjectStore + PaginatedListStore>, prefix: &str) -> OpenResult {
    Ok(Arc::new(Bucket { client: built(client)?, prefix: prefix.to_owned() }))
}

fn given<K>(keys: Vec<(K, Option<String>)>) -> impl Iterator<Item = (K, String)> {
    keys.into_iter().filter_map(|(key, value)| Some((key, value?)))
}

fn variable(environment: Environment<'_>, name: &str) -> Result<String, OpenError> {
    environment(name).ok_or_else(|| unusable(format!("the environment variable {name} is not set")))
}

fn unusable(reason: impl Into<String>) -> OpenError {
    OpenError::Credentials(reason.into())
}
