//! The client for Google Cloud Storage.

use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use vltava_config::Values;

use super::ConnectError;
use super::bucket::Bucket;
use super::settings::{GCS_KEY, INSTANCE_CREDENTIALS, Location};
use super::transport::Transport;

const CREDENTIALS_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

pub fn connect(location: Location, values: Values<'_>) -> Result<Bucket, ConnectError> {
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name(&location.name);
    let builder = location.endpoint.as_deref().into_iter().fold(builder, GoogleCloudStorageBuilder::with_base_url);
    let builder = builder.with_http_connector(Transport::new(values)?);
    // Without a key, `object_store` would read gcloud's file and ask the metadata service. Only the setting allows that.
    // The library's errors can quote the key.
    let client = match (values.text(GCS_KEY), values.boolean(INSTANCE_CREDENTIALS)) {
        (Some(key), false) => builder.with_service_account_key(key).build().map_err(|_| ConnectError::InvalidGcsKey)?,
        (None, true) => match from_variable(builder.clone()) {
            Some(client) => client,
            None => builder.build().map_err(|_| ConnectError::InvalidGcloudCredentials)?,
        },
        (None, false) => return Err(ConnectError::MissingGcsCredentials),
        (Some(_), true) => return Err(ConnectError::ConflictingGcsCredentials),
    };
    Ok(Bucket::new(Box::new(client), location, "Google Cloud Storage".to_owned()))
}

/// Earlier releases ignored the variable, so an unusable file must not prevent the start.
fn from_variable(builder: GoogleCloudStorageBuilder) -> Option<GoogleCloudStorage> {
    let path = std::env::var(CREDENTIALS_VARIABLE).ok().filter(|path| !path.is_empty())?;
    let client = builder.with_application_credentials(path).build().ok();
    if client.is_none() {
        // The value is not logged, because some users put the key itself there.
        tracing::warn!(
            "ignoring {CREDENTIALS_VARIABLE}, which names no readable key file of a service account or a user; using \
             gcloud's file or the metadata server"
        );
    }
    client
}
