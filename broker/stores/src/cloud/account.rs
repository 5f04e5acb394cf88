//! Configures the client of each provider for exactly one source of credentials (rule B16).
//!
//! A builder that lacks a setting falls back to the instance's metadata service. So each source is checked here first.

use std::path::Path;
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key};
use object_store::azure::{AzureConfigKey as AzureKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{ObjectStore, RetryConfig};
use url::Url;

use super::bucket::Bucket;
use super::transport::Transport;
use crate::credentials::{Opened, optional, required};
use crate::options::{OpenError, StoreOptions};
use crate::web::Web;

/// The file in the home directory that the library prefers to the metadata service of GCS.
const GCLOUD_LOGIN: &str = ".config/gcloud/application_default_credentials.json";

/// Looks up an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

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
    web: Arc<Web>,
}

impl Account {
    pub(crate) fn new(url: &Url, options: &StoreOptions, web: Arc<Web>) -> Result<Self, OpenError> {
        let is_name = |host: &&str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        let host = Some(url.authority()).filter(is_name).ok_or(OpenError::Url)?;
        let mut parts = url.path().split('/').filter(|part| !part.is_empty());
        let (provider, bucket) = match url.scheme() {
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
            region: options.region.clone(),
            web,
        })
    }

    pub(crate) fn open(&self, identity: Identity<'_>) -> Opened {
        let (transport, once) =
            (Transport(Arc::clone(&self.web)), RetryConfig { max_retries: 0, ..Default::default() });
        match &self.provider {
            Provider::S3 => self.store(self.s3(identity)?.with_http_connector(transport).with_retry(once).build()),
            Provider::Google => {
                self.store(self.google(identity)?.with_http_connector(transport).with_retry(once).build())
            }
            Provider::Azure { account } => {
                let builder = self.azure(identity)?.with_account(account);
                self.store(builder.with_http_connector(transport).with_retry(once).build())
            }
        }
    }

    fn store(&self, built: object_store::Result<impl ObjectStore + PaginatedListStore>) -> Opened {
        // The library's message may quote the key.
        let client = built.map_err(|_| unusable("the key does not have the provider's format"))?;
        Ok(Arc::new(Bucket { client, prefix: self.prefix.clone(), web: Arc::clone(&self.web) }))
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
                let token = pod.as_ref().map(|_| variable(environment, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
                vec![
                    (S3Key::ContainerCredentialsFullUri, pod),
                    (S3Key::ContainerAuthorizationTokenFile, token.transpose()?),
                    (S3Key::ContainerCredentialsRelativeUri, environment("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")),
                    (S3Key::MetadataEndpoint, environment("AWS_EC2_METADATA_SERVICE_ENDPOINT")),
                ]
            }
        };
        keys.extend([(S3Key::Endpoint, self.endpoint.clone()), (S3Key::Region, self.region.clone())]);
        // Amazon's certificate does not cover a bucket with a dot as a host name.
        let is_host = self.endpoint.is_none() && !self.bucket.contains('.');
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

fn given<K>(keys: Vec<(K, Option<String>)>) -> impl Iterator<Item = (K, String)> {
    keys.into_iter().filter_map(|(key, value)| Some((key, value?)))
}

fn variable(environment: Environment<'_>, name: &str) -> Result<String, OpenError> {
    environment(name).ok_or_else(|| unusable(format!("the environment variable {name} is not set")))
}

fn unusable(reason: impl Into<String>) -> OpenError {
    OpenError::Credentials(reason.into())
}
