//! Why the settings give no object store. No error repeats an invalid setting, because it may hold a secret.

use super::settings::{
    AZURE_ACCOUNT, AZURE_KEY, AZURE_SAS, ENDPOINT, GCS_KEY, INSTANCE_CREDENTIALS, KEY_ID, PROXY_EXCLUDES, PROXY_URL,
    REGION, SECRET, SESSION_TOKEN, SSE, SSE_BUCKET_KEY, SSE_KMS_KEY, URL,
};

const FORMS: &str = "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH";

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("remote.log.storage.system.enable=true needs {URL}, which is {FORMS}")]
    MissingUrl,
    #[error("the path in {URL} is not UTF-8")]
    PathNotUtf8,
    #[error("{URL} needs an absolute path, as in file:///mnt/history")]
    RelativePath,
    #[error("{URL} must be {FORMS}")]
    UnknownScheme,
    #[error("{URL} must not hold keys or options; they have their own vltava.remote.storage.* settings")]
    OptionsInUrl,
    #[error("{URL} must be {scheme}://BUCKET/PREFIX; a server's address belongs in {ENDPOINT}")]
    InvalidBucket { scheme: String },
    #[error("the prefix in {URL} has an empty or invalid part")]
    InvalidPrefix,
    #[error("{ENDPOINT} must be https://HOST[:PORT] or http://HOST[:PORT], without keys")]
    InvalidEndpoint,
    #[error("{name} applies only if {URL} begins with {owner}://")]
    OfOtherStore { name: &'static str, owner: &'static str },
    #[error("{name} must be printable ASCII without spaces")]
    Unprintable { name: &'static str },
    #[error("{PROXY_URL} must be http://[USER:PASSWORD@]HOST:PORT, percent-encoded")]
    InvalidProxyUrl,
    #[error("{PROXY_EXCLUDES} must list hosts, domains or addresses, without ports or ranges")]
    InvalidProxyExcludes,
    #[error("{REGION} must be a name such as us-east-1")]
    InvalidRegion,
    #[error("an s3:// URL needs {KEY_ID} and {SECRET}, or {INSTANCE_CREDENTIALS}=true")]
    MissingS3Credentials,
    #[error("{INSTANCE_CREDENTIALS}=true cannot be combined with {KEY_ID}, {SECRET} or {SESSION_TOKEN}")]
    ConflictingS3Credentials,
    #[error("{SSE_KMS_KEY} needs {SSE}=aws:kms or aws:kms:dsse")]
    KmsKeyWithoutKms,
    #[error("{SSE_BUCKET_KEY}=true needs {SSE}=aws:kms")]
    BucketKeyWithoutKms,
    #[error("{GCS_KEY} must be the content of a service account's JSON key file")]
    InvalidGcsKey,
    #[error("cannot use application_default_credentials.json in ~/.config/gcloud")]
    InvalidGcloudCredentials,
    #[error("a gs:// URL needs {GCS_KEY}, or {INSTANCE_CREDENTIALS}=true")]
    MissingGcsCredentials,
    #[error("{INSTANCE_CREDENTIALS}=true cannot be combined with {GCS_KEY}")]
    ConflictingGcsCredentials,
    #[error("an az:// URL needs a storage account's name in {AZURE_ACCOUNT}")]
    InvalidAzureAccount,
    #[error("{AZURE_KEY} must be Base64")]
    InvalidAzureKey,
    #[error("{AZURE_SAS} must be a query string such as sv=...&sig=...")]
    InvalidSasToken,
    #[error("an az:// URL needs exactly one of {AZURE_KEY}, {AZURE_SAS} and {INSTANCE_CREDENTIALS}=true")]
    NotOneAzureCredential,
    #[error("cannot use {URL}: {0}")]
    Client(object_store::Error),
}
