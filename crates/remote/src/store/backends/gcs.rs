//! The client for Google Cloud Storage.

use object_store::gcp::GoogleCloudStorageBuilder;
use vltava_config::Values;

use super::ConnectError;
use super::bucket::Bucket;
use super::settings::{GCS_KEY, INSTANCE_CREDENTIALS, Location};
use super::transport::Transport;

const CREDENTIALS_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

pub fn connect(location: Location, values: Values<'_>) -> Result<Bucket, ConnectError> {
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name(&location.name);
    let builder = location.endpoint.as_deref().into_iter().fold(builder, GoogleCloudStorageBuilder::with_base_url);
    // Without a key, `object_store` would read gcloud's file and ask the metadata service. Only the setting allows that.
    let (builder, problem) = match (values.text(GCS_KEY), values.boolean(INSTANCE_CREDENTIALS)) {
        (Some(key), false) => (builder.with_service_account_key(key), ConnectError::InvalidGcsKey),
        (None, true) => match std::env::var(CREDENTIALS_VARIABLE).ok().filter(|path| !path.is_empty()) {
            Some(path) => (builder.with_application_credentials(path), ConnectError::InvalidGoogleCredentialsFile),
            None => (builder, ConnectError::InvalidGcloudCredentials),
        },
        (None, false) => return Err(ConnectError::MissingGcsCredentials),
        (Some(_), true) => return Err(ConnectError::ConflictingGcsCredentials),
    };
    // The library's error can quote the key.
    let client = builder.with_http_connector(Transport::new(values)?).build().map_err(|_| problem)?;
    Ok(Bucket::new(Box::new(client), location, "Google Cloud Storage".to_owned()))
}
