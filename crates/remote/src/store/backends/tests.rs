//! No test here sends a request. A running broker would ask the cloud for credentials if a check were missing.

use std::collections::BTreeMap;

use vltava_config::Values;

use super::proxy::Proxy;
use super::*;

/// `settings` lack their common prefix, and are separated by spaces.
fn properties(settings: &str) -> BTreeMap<String, String> {
    let pairs = settings.split(' ').map(|setting| setting.split_once('=').unwrap());
    pairs.map(|(name, value)| (format!("vltava.remote.storage.{name}"), value.to_owned())).collect()
}

#[test]
fn wrong_settings_are_refused_without_repeating_a_secret() {
    let s3 = "url=s3://history access.key.id=id secret.access.key=hidden";
    let azure = "url=az://history azure.account.name=company";
    for (store, more, message) in [
        ("url=s3://history", "session.token=hidden", "needs vltava.remote.storage.access.key.id"),
        ("url=s3://history", "session.token=hidden instance.credentials.enable=true", "cannot be combined"),
        (s3, "session.token=hidden\u{7}x", "printable"),
        (s3, "sse.algorithm=AES256 sse.kms.key.id=key", "sse.kms.key.id needs"),
        (s3, "sse.bucket.key.enable=true", "sse.bucket.key.enable=true needs"),
        (s3, "azure.sas.token=hidden", "begins with az://"),
        (s3, "proxy.url=socks5://user:hidden@127.0.0.1:1", "proxy.url must be"),
        (s3, "proxy.url=http://user:1/hidden@127.0.0.1:1", "proxy.url must be"),
        (s3, "proxy.url=http://127.0.0.1:1 proxy.excludes=127.0.0.0/8", "without ports or ranges"),
        ("url=file:///history", "sse.algorithm=AES256", "begins with s3://"),
        ("url=gs://history", "access.key.id=id", "needs vltava.remote.storage.gcs.service.account.key"),
        ("url=gs://history", "gcs.service.account.key=\"hidden\"", "JSON key file"),
        ("url=gs://history", "gcs.service.account.key=hidden instance.credentials.enable=true", "cannot be combined"),
        ("url=az://history", "azure.account.key=hidden", "azure.account.name"),
        (azure, "access.key.id=id", "exactly one of"),
        (azure, "azure.account.key=hidden azure.sas.token=sig=hidden", "exactly one of"),
        (azure, "azure.account.key=hidden!", "Base64"),
        (azure, "azure.sas.token=hidden", "query string"),
    ] {
        let properties = properties(&format!("endpoint=http://127.0.0.1:9000 {store} {more}"));
        let config = BrokerConfig::from_properties(&properties, "localhost").unwrap().config;
        let error = connect(&config).err().expect(more).to_string();
        assert!(error.contains(message) && !error.contains("hidden"), "{more}: {error}");
    }
}

#[test]
fn the_proxy_gets_neither_excluded_hosts_nor_plain_requests_for_credentials() {
    let settings = "endpoint=http://store.test proxy.url=http://127.0.0.1:1 proxy.excludes=.Inner.test,*.b.test,::1";
    let proxy = Proxy::from_settings(Values::new(&properties(settings))).unwrap().unwrap();
    for (uri, expected) in [
        ("https://outer.test/a", Some("https://outer.test/a")),
        ("https://winner.test/a", Some("https://winner.test/a")),
        ("http://store.test/a?b", Some("http://store.test:80/a?b")),
        ("https://inner.test/a", None),
        ("https://bucket.INNER.test:9000/a", None),
        ("https://a.b.test/a", None),
        ("https://[::1]/a", None),
        ("http://credentials.test/token", None),
    ] {
        assert_eq!(proxy.route(&uri.parse().unwrap()).map(|uri| uri.to_string()).as_deref(), expected, "{uri}");
    }
}
