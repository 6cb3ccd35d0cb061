//! The client for Azure Blob Storage.

use object_store::azure::{AzureAccessKey, AzureConfigKey, MicrosoftAzureBuilder, split_sas};
use vltava_config::Values;

use super::bucket::Bucket;
use super::is_identifier;
use super::settings::{AZURE_ACCOUNT, AZURE_KEY, AZURE_SAS, INSTANCE_CREDENTIALS, Location, URL, variables};
use super::transport::Transport;

/// How AKS gives an identity to a pod. Without them, the machine's managed identity is used.
const IDENTITY_VARIABLES: [(&str, AzureConfigKey); 4] = [
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
];

pub fn connect(location: Location, values: Values<'_>) -> Result<Bucket, String> {
    let account = values.text(AZURE_ACCOUNT).filter(|account| is_identifier(account));
    let account = account.ok_or_else(|| format!("an az:// URL needs a storage account's name in {AZURE_ACCOUNT}"))?;
    let builder = MicrosoftAzureBuilder::new().with_account(&account).with_container_name(&location.name);
    let builder = location.endpoint.iter().cloned().fold(builder, MicrosoftAzureBuilder::with_endpoint);
    let client = with_credentials(builder, values)?
        .with_http_connector(Transport::new(values)?)
        .build()
        .map_err(|error| format!("cannot use {URL}: {error}"))?;
    Ok(Bucket::new(Box::new(client), location, format!("the Azure storage account {account}")))
}

/// Without a key, `object_store` would ask the cloud's metadata service. Only the setting allows that.
fn with_credentials(builder: MicrosoftAzureBuilder, values: Values<'_>) -> Result<MicrosoftAzureBuilder, String> {
    match (values.text(AZURE_KEY), values.text(AZURE_SAS), values.boolean(INSTANCE_CREDENTIALS)) {
        (Some(key), None, false) if AzureAccessKey::try_new(&key).is_ok() => Ok(builder.with_access_key(key)),
        (Some(_), None, false) => Err(format!("{AZURE_KEY} must be Base64")),
        (None, Some(token), false) => match split_sas(&token) {
            Ok(pairs) if pairs.iter().any(|(name, _)| name == "sig") && !token.contains("://") => {
                Ok(builder.with_sas_authorization(pairs))
            }
            _ => Err(format!("{AZURE_SAS} must be a query string such as sv=...&sig=...")),
        },
        (None, None, true) => {
            Ok(variables(IDENTITY_VARIABLES).fold(builder, |builder, (key, value)| builder.with_config(key, value)))
        }
        _ => Err(format!("an az:// URL needs exactly one of {AZURE_KEY}, {AZURE_SAS} and {INSTANCE_CREDENTIALS}=true")),
    }
}
