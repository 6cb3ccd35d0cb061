//! The client for Amazon S3 and compatible servers.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use vltava_config::Values;

use super::bucket::Bucket;
use super::settings::{
    BULK_DELETE, CHECKSUM, INSTANCE_CREDENTIALS, KEY_ID, Location, REGION, SECRET, SESSION_TOKEN, SSE, SSE_BUCKET_KEY,
    SSE_KMS_KEY, algorithm, printable, variables,
};
use super::transport::Transport;
use super::{ConnectError, is_identifier};

/// How EKS and ECS give a role to a container. Without them, the machine's role is used.
const ROLE_VARIABLES: [(&str, AmazonS3ConfigKey); 5] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
];

pub fn connect(location: Location, values: Values<'_>) -> Result<Bucket, ConnectError> {
    let region = values.text(REGION).filter(|region| is_identifier(region));
    let region = region.ok_or(ConnectError::InvalidRegion)?;
    let mut builder = match &location.endpoint {
        Some(endpoint) => AmazonS3Builder::new().with_endpoint(endpoint),
        // Amazon's certificate does not cover bucket names with dots.
        None => AmazonS3Builder::new().with_virtual_hosted_style_request(!location.name.contains('.')),
    };
    if let Some(checksum) = algorithm(values, CHECKSUM) {
        builder = builder.with_config(AmazonS3ConfigKey::Checksum, checksum);
    }
    let client = with_encryption(with_credentials(builder, values)?, values)?
        .with_bucket_name(&location.name)
        .with_region(&region)
        // Every upload is read back.
        .with_unsigned_payload(true)
        .with_disable_bulk_delete(!values.boolean(BULK_DELETE))
        .with_http_connector(Transport::new(values)?)
        .build()
        .map_err(ConnectError::Client)?;
    Ok(Bucket::new(Box::new(client), location, format!("Amazon S3 in {region}")))
}

/// Without keys, `object_store` would ask the cloud's metadata service. Only the setting allows that.
fn with_credentials(builder: AmazonS3Builder, values: Values<'_>) -> Result<AmazonS3Builder, ConnectError> {
    let id = printable(values, KEY_ID)?;
    let token = printable(values, SESSION_TOKEN)?;
    match (id, values.text(SECRET), values.boolean(INSTANCE_CREDENTIALS)) {
        (Some(id), Some(secret), false) => {
            let builder = builder.with_access_key_id(id).with_secret_access_key(secret);
            Ok(token.into_iter().fold(builder, AmazonS3Builder::with_token))
        }
        (_, _, false) => Err(ConnectError::MissingS3Credentials),
        (None, None, true) if token.is_none() => {
            Ok(variables(ROLE_VARIABLES).fold(builder, |builder, (key, value)| builder.with_config(key, value)))
        }
        (_, _, true) => Err(ConnectError::ConflictingS3Credentials),
    }
}

fn with_encryption(mut builder: AmazonS3Builder, values: Values<'_>) -> Result<AmazonS3Builder, ConnectError> {
    let algorithm = algorithm(values, SSE);
    let kms_key = printable(values, SSE_KMS_KEY)?;
    if kms_key.is_some() && !matches!(algorithm.as_deref(), Some("aws:kms" | "aws:kms:dsse")) {
        return Err(ConnectError::KmsKeyWithoutKms);
    }
    if values.boolean(SSE_BUCKET_KEY) {
        if algorithm.as_deref() != Some("aws:kms") {
            return Err(ConnectError::BucketKeyWithoutKms);
        }
        builder = builder.with_bucket_key(true);
    }
    // The type of these keys is not exported.
    for (key, value) in [("aws_server_side_encryption", algorithm), ("aws_sse_kms_key_id", kms_key)] {
        if let Some(value) = value {
            builder = builder.with_config(key.parse().expect("object_store has the key"), value);
        }
    }
    Ok(builder)
}
