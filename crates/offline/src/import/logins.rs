//! Finds the logins that Kafka accepts and Vltava will not. It compares properties, and shows no secret.

use std::collections::{BTreeMap, BTreeSet};

use vltava_broker::config::Values;
use vltava_metadata::configs::{broker_config, split_list};
use vltava_security::sasl::{JaasFile, LoginModule, Mechanism};

use super::changes::Properties;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS_ENTRY: &str = "sasl.jaas.config";
/// Vltava has their behavior built in, except for the introspection of tokens.
const STRIMZIS_CLASSES: [&str; 2] = [
    "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler",
    "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
];
const KAFKAS_PACKAGES: [&str; 2] = ["org.apache.kafka.", "kafka.security."];

/// The mechanism GSSAPI already names its clients.
const KERBEROS_MODULE: &str = "Krb5LoginModule";

const CLIENTS_CHECKED: &str = "Vltava checks PLAIN against the JAAS entry's users, SCRAM against the stored users, and \
                               tokens against sasl.oauthbearer.jwks.endpoint.url; all other clients are locked out";
const NODE_LOGIN: &str = "This node must log in to the others with a password or with Kafka's own token settings";

/// The settings that put a Java class into the path of a login, each with what follows without that class.
const CLASSES: [(&str, &str); 8] = [
    (
        "principal.builder.class",
        "Clients get their login's or certificate's name, so ACLs, quotas and super.users with other names no longer \
         match",
    ),
    ("sasl.client.callback.handler.class", NODE_LOGIN),
    ("sasl.login.callback.handler.class", NODE_LOGIN),
    ("sasl.login.class", NODE_LOGIN),
    ("sasl.oauthbearer.jwt.retriever.class", NODE_LOGIN),
    ("sasl.oauthbearer.jwt.validator.class", CLIENTS_CHECKED),
    ("sasl.server.callback.handler.class", CLIENTS_CHECKED),
    ("ssl.engine.factory.class", "Clients whose certificates the trust store does not accept are locked out"),
];

/// A SASL listener whose settings for Vltava still list a mechanism that Vltava lacks.
pub struct StillListed {
    /// The setting that lists it.
    pub name: String,
    pub unsupported: Vec<String>,
    pub supported: Vec<String>,
}

/// One sentence or two for each way to log in that stops working. `file` is the JAAS file of both.
pub fn lost(kafka: &Properties, ours: &Properties, file: &JaasFile) -> BTreeSet<String> {
    let mut lost = BTreeSet::new();
    let our_listeners = sasl_listeners(ours);
    for listener in sasl_listeners(kafka) {
        let (_, offered) = mechanisms(ours, &listener);
        for mechanism in mechanisms(kafka, &listener).1 {
            let clients = format!("clients that log in to listener {listener} with {}", title(&mechanism));
            if !is_supported(&mechanism) {
                lost.insert(format!("{clients}, which Vltava lacks"));
            } else if !our_listeners.contains(&listener) {
                lost.insert(format!("{clients}, because Vltava's settings have no such SASL listener"));
            } else if !offered.contains(&mechanism) {
                lost.insert(format!("{clients}, because Vltava's {MECHANISMS} does not list it"));
            } else if mechanism == "PLAIN" {
                lost.extend(lost_plain_users(kafka, ours, &listener, file));
            }
            for module in modules(kafka, &listener, &mechanism, file) {
                if mechanism == "OAUTHBEARER" && module.options.contains_key("oauth.introspection.endpoint.uri") {
                    lost.insert(format!("{clients}, because Vltava does not introspect tokens"));
                }
                // Any part of a malformed entry may be a password.
                let class = if module.class.ends_with("Module") { module.class.as_str() } else { "of its JAAS entry" };
                if is_plug_in(&module.class) && !class.ends_with(KERBEROS_MODULE) {
                    lost.insert(format!(
                        "logins on listener {listener} that need the login module {class}, which Vltava cannot load"
                    ));
                }
            }
        }
    }
    for (name, class) in kafka {
        if let Some(consequence) = consequence_without(name, class) {
            lost.insert(format!("logins that need {name}={}, which Vltava cannot load. {consequence}", class.trim()));
        }
    }
    lost
}

/// By the name of the setting.
pub fn still_listed(ours: &Properties) -> Vec<StillListed> {
    let lists = BTreeMap::from_iter(sasl_listeners(ours).iter().map(|listener| mechanisms(ours, listener)));
    let mut found = vec![];
    for (name, listed) in lists {
        let (supported, unsupported): (Vec<_>, Vec<_>) = listed.into_iter().partition(|it| is_supported(it));
        // A node does not start without a supported mechanism, and says so itself.
        if !unsupported.is_empty() && !supported.is_empty() {
            found.push(StillListed { name, unsupported, supported });
        }
    }
    found
}

/// What Vltava can use of one of Kafka's values. `None` if that is nothing; [`lost`] then reports the consequence.
pub fn usable_part(name: &str, value: &str) -> Option<String> {
    match broker_config(name).map_or(name, |definition| definition.name) {
        MECHANISMS | "sasl.mechanism.controller.protocol" | "sasl.mechanism.inter.broker.protocol" => {
            let supported = Vec::from_iter(split_list(value).into_iter().filter(|it| is_supported(it)));
            (!supported.is_empty()).then(|| supported.join(","))
        }
        _ if consequence_without(name, value).is_some() => None,
        _ => Some(value.to_owned()),
    }
}

/// Whether a class is not one of Kafka's own.
pub fn is_plug_in(class: &str) -> bool {
    let class = class.trim();
    !class.is_empty()
        && !STRIMZIS_CLASSES.contains(&class)
        && !KAFKAS_PACKAGES.iter().any(|package| class.starts_with(package))
}

fn consequence_without(name: &str, class: &str) -> Option<&'static str> {
    let definition = broker_config(name).filter(|_| is_plug_in(class))?;
    CLASSES.iter().find(|(name, _)| *name == definition.name).map(|(_, consequence)| *consequence)
}

fn lost_plain_users(kafka: &Properties, ours: &Properties, listener: &str, file: &JaasFile) -> Option<String> {
    let before = plain_users(kafka, listener, file);
    let after = plain_users(ours, listener, file);
    // Only Vltava's values have passed through their config providers.
    let is_kept =
        |user: &str, password: &str| after.get(user).is_some_and(|it| it == password || password.contains("${"));
    let lost =
        Vec::from_iter(before.iter().filter(|(user, password)| !is_kept(user, password)).map(|it| it.0.as_str()));
    (!lost.is_empty()).then(|| {
        format!(
            "the PLAIN users {} of listener {listener}, because Vltava's JAAS entry lacks them or has other passwords",
            lost.join(", ")
        )
    })
}

/// Passwords by user. The first entry that declares a user wins.
fn plain_users(properties: &Properties, listener: &str, file: &JaasFile) -> BTreeMap<String, String> {
    let mut users = BTreeMap::new();
    let modules = modules(properties, listener, "PLAIN", file);
    for module in modules.into_iter().filter(|module| module.class.ends_with(".PlainLoginModule")) {
        for (option, password) in module.options {
            if let Some(user) = option.strip_prefix("user_") {
                users.entry(user.to_owned()).or_insert(password);
            }
        }
    }
    users
}

/// The JAAS entries of a listener's mechanism, in Kafka's precedence.
fn modules(properties: &Properties, listener: &str, mechanism: &str, file: &JaasFile) -> Vec<LoginModule> {
    if let Some((_, entry)) = prefixed(properties, listener, &format!("{mechanism}.{JAAS_ENTRY}")) {
        return Vec::from_iter(LoginModule::parse(entry).ok());
    }
    let own_section = file.sections().get(&format!("{}.KafkaServer", listener.to_lowercase()));
    own_section.or(file.sections().get("KafkaServer")).cloned().unwrap_or_default()
}

/// The names of those that the node binds.
fn sasl_listeners(properties: &Properties) -> Vec<String> {
    let values = Values::new(properties);
    let protocols = values.text("listener.security.protocol.map").unwrap_or_default().to_ascii_uppercase();
    let is_sasl = |listener: &String| {
        let mut pairs = protocols.split(',').filter_map(|pair| pair.split_once(':'));
        pairs.any(|(name, protocol)| name.trim() == listener && protocol.contains("SASL_"))
    };
    let listeners = values.list("listeners");
    let names = listeners.iter().filter_map(|entry| Some(entry.split_once("://")?.0.to_ascii_uppercase()));
    names.filter(is_sasl).collect()
}

/// The setting that lists a listener's mechanisms, and its entries in upper case.
fn mechanisms(properties: &Properties, listener: &str) -> (String, Vec<String>) {
    let (name, list) = match prefixed(properties, listener, MECHANISMS) {
        Some((name, list)) => (name.as_str(), split_list(list)),
        None => (MECHANISMS, Values::new(properties).list(MECHANISMS)),
    };
    (name.to_owned(), list.iter().filter(|it| !it.is_empty()).map(|it| it.to_ascii_uppercase()).collect())
}

fn prefixed<'a>(properties: &'a Properties, listener: &str, name: &str) -> Option<(&'a String, &'a String)> {
    let wanted = format!("listener.name.{listener}.{name}");
    properties.iter().find(|(name, value)| name.eq_ignore_ascii_case(&wanted) && !value.trim().is_empty())
}

fn is_supported(mechanism: &str) -> bool {
    Mechanism::from_setting(MECHANISMS, mechanism).is_ok()
}

fn title(mechanism: &str) -> &str {
    if mechanism == "GSSAPI" { "GSSAPI (Kerberos)" } else { mechanism }
}
