//! A prefix of an S3 bucket.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutOptions, PutPayload};
use vltava_config::BrokerConfig;

use super::transport::{Failure, Transport};
use super::{URL, is_identifier};
use crate::store::{Listing, Response, Store, StoreError};

const ENDPOINT: &str = "vltava.remote.storage.endpoint";
const REGION: &str = "vltava.remote.storage.region";
const KEY_ID: &str = "vltava.remote.storage.access.key.id";
const SECRET: &str = "vltava.remote.storage.secret.access.key";
const INSTANCE_CREDENTIALS: &str = "vltava.remote.storage.instance.credentials.enable";

/// How EKS and ECS give a role to a container. Without them, the machine's role is used.
const ROLE_VARIABLES: [(&str, AmazonS3ConfigKey); 5] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
];

/// Ends a listing whose pages never end. Other calls have a bounded size, and fail only when they stall.
const LIST_TIMEOUT: Duration = Duration::from_mins(30);

/// The unit in which the transport sees an upload's progress.
const FRAME_BYTES: usize = 256 << 10;

pub struct Bucket {
    client: AmazonS3,
    name: String,
    prefix: Path,
    /// For messages.
    server: String,
}

impl Bucket {
    /// `location` is the URL without `s3://`.
    pub fn new(location: &str, config: &BrokerConfig) -> Result<Self, String> {
        let (name, prefix) = location.split_once('/').unwrap_or((location, ""));
        if !is_identifier(name) {
            return Err(format!("{URL} must be s3://BUCKET/PREFIX; a server's address belongs in {ENDPOINT}"));
        }
        let prefix =
            Path::from_url_path(prefix).map_err(|_| format!("the prefix in {URL} has an empty or invalid part"))?;
        let region = config.values().text(REGION).filter(|region| is_identifier(region));
        let region = region.ok_or_else(|| format!("{REGION} must be a name such as us-east-1"))?;
        let endpoint = config.values().text(ENDPOINT);
        let builder = match &endpoint {
            Some(endpoint) if is_endpoint(endpoint) => AmazonS3Builder::new().with_endpoint(endpoint),
            Some(_) => {
                return Err(format!("{ENDPOINT} must be https://HOST[:PORT] or http://HOST[:PORT], without keys"));
            }
            // Amazon's certificate does not cover bucket names with dots.
            None => AmazonS3Builder::new().with_virtual_hosted_style_request(!name.contains('.')),
        };
        let client = with_credentials(builder, config)?
            .with_bucket_name(name)
            .with_region(&region)
            // Every upload is read back.
            .with_unsigned_payload(true)
            .with_http_connector(Transport::new())
            .build()
            .map_err(|error| format!("cannot use {URL}: {error}"))?;
        let server = endpoint.unwrap_or_else(|| format!("Amazon S3 in {region}"));
        Ok(Self { client, name: name.to_owned(), prefix, server })
    }

    fn path(&self, key: &str) -> Path {
        self.prefix.parts().chain(Path::from(key).parts()).collect()
    }

    /// `read_key` is the object that `request` reads, if any.
    fn call<'a, T>(
        &'a self,
        read_key: Option<&'a str>,
        request: impl Future<Output = object_store::Result<T>> + Send + 'a,
    ) -> Response<'a, T> {
        Box::pin(async move { request.await.map_err(|error| self.explain(read_key, &error)) })
    }

    fn explain(&self, read_key: Option<&str>, error: &object_store::Error) -> StoreError {
        let Self { name, server, .. } = self;
        let Some(failure) = Failure::behind(error) else {
            return StoreError::Failed(format!("a request to {server} failed: {:.300}", error.to_string()));
        };
        let (status, code, region) = match (failure, read_key) {
            (Failure::Rejected { status, code, region }, _) => (status.as_u16(), code.as_deref(), region.as_deref()),
            (Failure::TooLarge, Some(key)) => return StoreError::Corrupt(key.to_owned()),
            _ => {
                return StoreError::Failed(format!(
                    "cannot reach {server} ({failure}); check the server and {ENDPOINT}"
                ));
            }
        };
        let advice = match (status, code, read_key) {
            (404, Some("NoSuchKey"), Some(key)) => return StoreError::NotFound(key.to_owned()),
            (416, _, Some(key)) => return StoreError::Corrupt(key.to_owned()),
            (_, Some("NoSuchBucket"), _) => format!("the bucket {name} does not exist; create it, or correct {URL}"),
            (_, Some("InvalidAccessKeyId"), _) => format!("the access key is unknown; check {KEY_ID}"),
            (_, Some("SignatureDoesNotMatch"), _) => format!("the secret key is wrong; check {SECRET}"),
            (_, Some("RequestTimeTooSkewed"), _) => "this broker's clock differs from the server's".to_owned(),
            (301, Some(_), _) | (_, Some("AuthorizationHeaderMalformed" | "IllegalLocationConstraintException"), _) => {
                format!("the bucket {name} is in {}; correct {REGION}", region.unwrap_or("another region"))
            }
            (401 | 403, ..) => {
                format!("the credentials must allow listing, reading, writing and deleting in the bucket {name}")
            }
            (429 | 500.., ..) => "the server is overloaded or failing".to_owned(),
            (_, None, _) => format!("this is not an S3 response; check {ENDPOINT}"),
            _ => format!("check the settings of the bucket {name}"),
        };
        StoreError::Failed(format!("{server} refused a request ({failure}): {advice}"))
    }
}

impl Store for Bucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> Response<'a, ()> {
        let frames = parts.iter().flat_map(|part| part.chunks(FRAME_BYTES).map(|frame| part.slice_ref(frame)));
        let payload = PutPayload::from_iter(frames);
        self.call(
            None,
            async move { self.client.put_opts(&self.path(key), payload, PutOptions::default()).await.map(drop) },
        )
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Response<'a, Bytes> {
        let options = GetOptions::default().with_range(range);
        self.call(Some(key), async move { self.client.get_opts(&self.path(key), options).await?.bytes().await })
    }

    fn list<'a>(&'a self, directory: &'a str) -> Response<'a, Listing> {
        let listing = self.call(None, async move {
            let directory = self.path(directory);
            let found = self.client.list_with_delimiter(Some(&directory)).await?;
            // Some tools mark a directory with an empty object of the same name.
            let name = |path: &Path| path.filename().filter(|_| *path != directory).map(str::to_owned);
            Ok(Listing {
                objects: found.objects.iter().filter_map(|object| name(&object.location)).collect(),
                directories: found.common_prefixes.iter().filter_map(name).collect(),
            })
        });
        Box::pin(async move {
            let listed = tokio::time::timeout(LIST_TIMEOUT, listing).await;
            listed.map_err(|_| StoreError::Failed(format!("a request to {} timed out", self.server)))?
        })
    }

    fn delete(&self, keys: Vec<String>) -> Response<'_, ()> {
        let paths = Vec::from_iter(keys.iter().map(|key| Ok(self.path(key))));
        self.call(None, self.client.delete_stream(stream::iter(paths).boxed()).map_ok(drop).try_collect())
    }
}

/// Without keys, `object_store` would ask the cloud's metadata service. Only the setting allows that.
fn with_credentials(builder: AmazonS3Builder, config: &BrokerConfig) -> Result<AmazonS3Builder, String> {
    let values = config.values();
    match (values.text(KEY_ID), values.text(SECRET), values.boolean(INSTANCE_CREDENTIALS)) {
        (Some(id), _, false) if !id.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(format!("{KEY_ID} must be printable ASCII without spaces"))
        }
        (Some(id), Some(secret), false) => Ok(builder.with_access_key_id(id).with_secret_access_key(secret)),
        (_, _, false) => Err(format!("an s3:// URL needs {KEY_ID} and {SECRET}, or {INSTANCE_CREDENTIALS}=true")),
        (None, None, true) => {
            let set = ROLE_VARIABLES.into_iter().filter_map(|(name, key)| Some((key, std::env::var(name).ok()?)));
            Ok(set.fold(builder, |builder, (key, value)| builder.with_config(key, value)))
        }
        (_, _, true) => Err(format!("{INSTANCE_CREDENTIALS}=true cannot be combined with {KEY_ID} or {SECRET}")),
    }
}

/// `object_store` parses the endpoint with both libraries, and panics if either fails.
fn is_endpoint(text: &str) -> bool {
    !text.contains(['@', '?', '#'])
        && url::Url::parse(text).is_ok()
        && text.parse::<http::Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
}
