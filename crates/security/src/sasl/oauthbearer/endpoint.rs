//! A document at an `http`, `https` or `file` URL, read with limits on size and time.

use std::path::PathBuf;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION, USER_AGENT};
use http::{Request, Response, StatusCode, Uri};
use vltava_host::task;

use crate::http_client::{HttpClient, HttpError};
use crate::sasl::jaas::{JaasContext, OAUTHBEARER_MODULE};
use crate::sasl::settings::{self, ConfigError, MAX_DOCUMENT_BYTES, Setting, Settings};
use crate::tls::{Connector, Lookup};

const MAX_REDIRECTS: usize = 5;

pub(super) enum Endpoint {
    File(PathBuf),
    Http(HttpEndpoint),
}

#[derive(Clone)]
pub(super) struct HttpEndpoint {
    uri: Uri,
    client: HttpClient,
}

impl Endpoint {
    /// As in Kafka, only the `ssl.` options of the JAAS entry apply. Without them, the system's authorities are trusted.
    pub fn new(url: &Setting, settings: &Settings<'_>, jaas: Option<&JaasContext>) -> Result<Self, ConfigError> {
        let module = jaas.and_then(|jaas| jaas.modules(OAUTHBEARER_MODULE).next());
        Self::with_tls_options(url, settings, &|name| module?.option(name).map(str::to_owned))
    }

    pub fn with_tls_options(url: &Setting, settings: &Settings<'_>, options: Lookup<'_>) -> Result<Self, ConfigError> {
        if let Some(path) = url.value.strip_prefix("file://").or_else(|| url.value.strip_prefix("file:")) {
            return Ok(Self::File(path.into()));
        }
        let invalid = || url.error("expected a URL that begins with https://, http:// or file:");
        let uri: Uri = url.value.parse().map_err(|_| invalid())?;
        if uri.authority().ok_or_else(invalid)?.as_str().contains('@') {
            return Err(url.error("a user or password in the URL is not supported"));
        }
        let tls = match uri.scheme_str() {
            Some("http") => None,
            Some("https") => Some(connector(url, options)?),
            _ => return Err(invalid()),
        };
        let timeout = settings.millis("sasl.login.connect.timeout.ms", 5000)?
            + settings.millis("sasl.login.read.timeout.ms", 5000)?;
        let mut client = HttpClient::new(timeout, MAX_DOCUMENT_BYTES);
        if let Some(tls) = tls {
            client = client.with_tls(tls);
        }
        Ok(Self::Http(HttpEndpoint { uri, client }))
    }

    pub async fn read(&self) -> Result<Bytes, String> {
        match self {
            Self::File(path) => {
                let file = path.clone();
                let text = task::blocking(move || settings::read_text(&file)).await;
                text.map(Bytes::from).map_err(|problem| format!("{}: {problem}", path.display()))
            }
            Self::Http(http) => http.get().await,
        }
    }
}

impl HttpEndpoint {
    /// Follows no redirect, because the request holds a secret.
    pub async fn post_form(&self, authorization: Option<&str>, form: String) -> Result<(StatusCode, Bytes), String> {
        let mut request = Request::builder().method("POST").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        self.send(request, form.into()).await.map(|response| (response.status(), response.into_body()))
    }

    /// As in Java, follows only redirects that keep the scheme.
    async fn get(&self) -> Result<Bytes, String> {
        let mut current = self.clone();
        for _ in 0..=MAX_REDIRECTS {
            let response = current.send(Request::builder(), Bytes::new()).await?;
            if response.status() == StatusCode::OK {
                return Ok(response.into_body());
            }
            let target = current.redirect_target(&response);
            current.uri = target.ok_or_else(|| format!("{} answered {}", current.name(), response.status()))?;
        }
        Err(format!("{} redirects more than {MAX_REDIRECTS} times", self.name()))
    }

    fn redirect_target(&self, response: &Response<Bytes>) -> Option<Uri> {
        let location =
            response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?.to_str().ok()?;
        let origin = format!("{}://{}", self.uri.scheme_str()?, self.authority());
        let target: Uri =
            if location.starts_with('/') { (origin + location).parse() } else { location.parse() }.ok()?;
        (target.scheme() == self.uri.scheme()).then_some(target)
    }

    /// The URL without its query, which may hold a secret.
    pub fn name(&self) -> String {
        format!("{}://{}{}", self.uri.scheme_str().unwrap_or_default(), self.authority(), self.uri.path())
    }

    fn authority(&self) -> &str {
        self.uri.authority().map_or("", |authority| authority.as_str())
    }

    async fn send(&self, request: http::request::Builder, body: Bytes) -> Result<Response<Bytes>, String> {
        let name = self.name();
        let request = request.uri(&self.uri).header(ACCEPT, "application/json").header(USER_AGENT, "vltava");
        let request = request.body(body).map_err(|error| format!("{name}: {error}"))?;
        self.client.send(request).await.map_err(|error| match error {
            HttpError::TimedOut => format!("{name} did not answer within {} ms", self.client.timeout().as_millis()),
            HttpError::Failed(cause) => format!("{name}: {cause}"),
        })
    }
}

fn connector(url: &Setting, options: Lookup<'_>) -> Result<Connector, ConfigError> {
    Connector::new(options)
        .map_err(|error| url.error(format!("{error} (the ssl. options of the JAAS entry apply to this URL)")))
}
