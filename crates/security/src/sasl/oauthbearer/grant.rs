//! What a client sends to a token endpoint: a secret (RFC 6749, section 4.4) or an assertion (RFC 7523).

use std::fmt::Write as _;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use vltava_host::task;

use crate::sasl::jaas::LoginModule;
use crate::sasl::oauthbearer::assertion::Assertion;
use crate::sasl::settings::{ConfigError, Settings};

const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";

pub(super) struct Grant {
    /// The value of the header `Authorization`.
    pub authorization: Option<String>,
    form: String,
    /// With the name of its parameter.
    assertion: Option<(&'static str, Arc<Assertion>)>,
}

impl Grant {
    pub fn new(
        settings: &Settings<'_>,
        module: Option<&LoginModule>,
        is_jwt_bearer: bool,
    ) -> Result<Self, ConfigError> {
        // An alias is librdkafka's name.
        let find = |name, alias, option| {
            settings.text(name).or_else(|| settings.text(alias)).or_else(|| module?.option(option).map(str::to_owned))
        };
        let id = find(CLIENT_ID, "sasl.oauthbearer.client.id", "clientId");
        let scope = settings.text("sasl.oauthbearer.scope").or_else(|| module?.option("scope").map(str::to_owned));
        let mut scope = scope.map(|scope| scope.trim().to_owned()).filter(|scope| !scope.is_empty());
        let mut grant = Self { authorization: None, form: "grant_type=client_credentials".to_owned(), assertion: None };
        if is_jwt_bearer {
            grant.form = format!("grant_type={}", encode("urn:ietf:params:oauth:grant-type:jwt-bearer"));
            grant.assertion = Some(("assertion", Assertion::new(settings)?.into()));
        } else if Assertion::replaces_secret(settings) {
            grant.add("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
            if let Some(id) = id {
                grant.add("client_id", &id);
            }
            grant.assertion = Some(("client_assertion", Assertion::new(settings)?.into()));
        } else {
            let missing = |name, option| {
                ConfigError::new(name, format!("a token endpoint needs it, or the JAAS option {option}"))
            };
            let mut id = id.ok_or_else(|| missing(CLIENT_ID, "clientId"))?;
            let secret = find(CLIENT_SECRET, "sasl.oauthbearer.client.secret", "clientSecret");
            let mut secret = secret.ok_or_else(|| missing(CLIENT_SECRET, "clientSecret"))?;
            if settings.flag("sasl.oauthbearer.header.urlencode")? {
                (id, secret) = (encode(&id), encode(&secret));
            } else if let Some(scope) = scope.take() {
                // Kafka sends it unencoded, so it may be encoded already or append a parameter such as Auth0's audience.
                grant.form += &format!("&scope={}", scope.replace(' ', "%20"));
            }
            grant.authorization = Some(format!("Basic {}", STANDARD.encode(format!("{id}:{secret}"))));
        }
        if let Some(scope) = scope {
            grant.add("scope", &scope);
        }
        if let Some((_, assertion)) = &grant.assertion {
            // Reports a wrong file now instead of at the first login.
            assertion.create()?;
        }
        Ok(grant)
    }

    /// The body of one request.
    pub async fn form(&self) -> Result<String, ConfigError> {
        let Some((parameter, assertion)) = self.assertion.clone() else { return Ok(self.form.clone()) };
        let assertion = task::blocking(move || assertion.create()).await?;
        Ok(format!("{}&{parameter}={}", self.form, encode(&assertion)))
    }

    fn add(&mut self, parameter: &str, value: &str) {
        self.form += &format!("&{parameter}={}", encode(value));
    }
}

fn encode(text: &str) -> String {
    text.bytes().fold(String::new(), |mut encoded, byte| {
        if byte.is_ascii_alphanumeric() || b"-._*".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            write!(encoded, "%{byte:02X}").expect("writing to a string cannot fail");
        }
        encoded
    })
}
