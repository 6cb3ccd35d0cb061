//! The client for Azure Blob Storage.

use object_store::azure::{AzureAccessKey, AzureConfigKey, MicrosoftAzureBuilder, split_sas};
use vltava_config::Values;

use super::bucket::Bucket;
use super::settings::{AZURE_ACCOUNT, AZURE_KEY, AZURE_SAS, INSTANCE_CREDENTIALS, Location, variables};
use super::transport::Transport;
use super::{ConnectError, is_identifier};

/// How AKS gives an identity to a pod. Without them, the machine's managed identity is used.
const IDENTITY_VARIABLES: [(&str, AzureConfigKey); 4] = [
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
];

pub fn connect(location: Location, values: Values<'_>) -> Result<Bucket, ConnectError> {
    let account = values.text(AZURE_ACCOUNT).filter(|account| is_identifier(account));
    let account = account.ok_or(ConnectError::InvalidAzureAccount)?;
    let builder = MicrosoftAzureBuilder::new().with_account(&account).with_container_name(&location.name);
    let builder = location.endpoint.iter().cloned().fold(builder, MicrosoftAzureBuilder::with_endpoint);
    let client = with_credentials(builder, values)?
        .with_http_connector(Transport::new(values)?)
        .build()
        .map_err(ConnectError::Client)?;
    Ok(Bucket::new(Box::new(client), location, format!("the Azure storage account {account}")))
}

/// Without a key, `object_store` would ask the cloud's metadata service. Only the setting allows that.
fn with_credentials(builder: MicrosoftAzureBuilder, values: Values<'_>) -> Result<MicrosoftAzureBuilder, ConnectError> {
    match (values.text(AZURE_KEY), values.text(AZURE_SAS), values.boolean(INSTANCE_CREDENTIALS)) {
        (Some(key), None, false) if AzureAccessKey::try_new(&key).is_ok() => Ok(builder.with_access_key(key)),
        (Some(_), None, false) => Err(ConnectError::InvalidAzureKey),
        (None, Some(token), false) => match split_sas(&token) {
            Ok(pairs) if pairs.iter().any(|(name, _)| name == "sig") && !token.contains("://") => {
                Ok(builder.with_sas_authorization(pairs))
            }
            _ => Err(ConnectError::InvalidSasToken),
        },
        (None, None, true) => {
            Ok(variables(IDENTITY_VARIABLES).fold(builder, |builder, (key, value)| builder.with_config(key, value)))
        }
        _ => Err(ConnectError::NotOneAzureCredential),
    }
}
