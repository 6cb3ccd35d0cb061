//! Writes each SASL listener's JAAS entries, the generated login of Kafka's nodes, and the super users.
//!
//! Kafka needs an entry for every mechanism, where Vltava needs one only for the users of PLAIN. Entries of a JAAS file
//! are copied, so that Kafka starts with the properties file alone.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::num::NonZeroU32;

use ring::{digest, hmac, pbkdf2};
use vltava_config::{BrokerConfig, SecurityProtocol};
use vltava_metadata::MetadataRecord;
use vltava_metadata::configs::split_list;
use vltava_metadata::scram::{ScramCredential, ScramMechanism};

use super::file::{File, prefixed};
use super::listeners::KafkaListener;
use super::nodes::{self, BrokerAccess, Plan, Route};
use super::{Cluster, Referenced};
use crate::returning::Findings;

const PACKAGE: &str = "org.apache.kafka.common.security";
const PLAIN: &str = "PLAIN";
const OAUTHBEARER: &str = "OAUTHBEARER";
const MECHANISMS: [&str; 4] = [PLAIN, "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTHBEARER];
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
const ENABLED: &str = "sasl.enabled.mechanisms";

/// A random suffix follows, so that no client has the name already.
const USER_PREFIX: &str = "kafka-nodes-";
const SUFFIX_DIGITS: usize = 16;

/// Kafka's minimum. The password is random, so more would not make it harder to guess.
const ITERATIONS: u16 = 4096;

type Options = BTreeMap<String, String>;

/// A login module's class and its options.
pub type JaasEntry = (String, Options);

/// The SCRAM user of Kafka's brokers, if they need one. It replaces that of an earlier return.
#[must_use]
pub fn records_for_nodes(cluster: &Cluster<'_>) -> Vec<MetadataRecord> {
    let mut records = vec![];
    let stored = &cluster.image.scram_credentials;
    for user in stored.users().filter(|user| is_generated(user)) {
        let deletion =
            |mechanism| MetadataRecord::ScramCredential { user: user.to_owned(), mechanism, credential: None };
        records.extend(stored.of_user(user).map(|(mechanism, _)| deletion(mechanism)));
    }
    if let BrokerAccess::Scram(mechanism) = Plan::new(cluster).brokers {
        let credential = Some(scram_credential(mechanism, &derive(cluster, "brokers"), &derive(cluster, "salt")));
        records.push(MetadataRecord::ScramCredential { user: user(cluster), mechanism, credential });
    }
    records
}

pub(super) fn write(
    config: &BrokerConfig,
    referenced: &Referenced,
    cluster: &Cluster<'_>,
    plan: &Plan,
    listeners: &[KafkaListener],
    file: &mut File,
    findings: &mut Findings,
) {
    // These served the logins that the generated one replaces.
    let replaced = ["sasl.mechanism.", "sasl.client.callback.", "sasl.login.", "sasl.oauthbearer.token.endpoint."];
    file.0.retain(|name, _| !replaced.iter().any(|part| name.contains(part)));
    for listener in listeners.iter().filter(|listener| listener.protocol.uses_sasl()) {
        let name = listener.name.as_str();
        let mut entries = if listener.is_for_clients {
            entries_for_clients(config, referenced, name, file, findings)
        } else {
            file.0.retain(|setting, _| !(setting.starts_with(&prefixed(name, "")) && setting.contains(".sasl.")));
            BTreeMap::new()
        };
        let role = if file.get("controller.listener.names") == Some(name) {
            Some(("controller", "controllers"))
        } else if file.get("inter.broker.listener.name") == Some(name) {
            Some(("inter.broker", "brokers"))
        } else {
            None
        };
        if let Some((role, purpose)) = role {
            // Controllers cannot use SCRAM, whose users they know only once they have elected a leader.
            let mechanism = match plan.brokers {
                BrokerAccess::Scram(scram) if listener.is_for_clients => scram.name(),
                _ => PLAIN,
            };
            file.set(&format!("sasl.mechanism.{role}.protocol"), mechanism);
            add_login(entries.entry(mechanism).or_default(), mechanism, user(cluster), derive(cluster, purpose));
            let is_local = plan.is_alone || (role == "inter.broker" && plan.route == Route::Loopback);
            if mechanism == PLAIN && listener.protocol == SecurityProtocol::SaslPlaintext && !is_local {
                findings.note(format_args!(
                    "Kafka's nodes log in to listener {name} with PLAIN, which shows their password to the network"
                ));
            }
        }
        file.set_for_listener(name, ENABLED, &Vec::from_iter(entries.keys().copied()).join(","));
        for (mechanism, options) in entries {
            let setting = of_mechanism(name, mechanism, "sasl.jaas.config");
            // An unchanged entry keeps its text, which a config provider may have supplied.
            if referenced.jaas.get(&setting).is_none_or(|written| *written != [(module(mechanism), options.clone())]) {
                file.set(&setting, entry_text(mechanism, &options));
            }
        }
    }
    write_super_users(config, cluster, plan, file, findings);
}

/// The mechanisms that Vltava has offered on a listener.
pub(super) fn accepted_mechanisms(config: &BrokerConfig, listener: &str) -> Vec<&'static str> {
    let listed = listed_mechanisms(config, listener);
    MECHANISMS.into_iter().filter(|mechanism| listed.iter().any(|name| name == mechanism)).collect()
}

fn listed_mechanisms(config: &BrokerConfig, listener: &str) -> Vec<String> {
    split_list(&config.listener_setting(listener, ENABLED).unwrap_or_default().to_ascii_uppercase())
}

fn entries_for_clients(
    config: &BrokerConfig,
    referenced: &Referenced,
    listener: &str,
    file: &mut File,
    findings: &mut Findings,
) -> BTreeMap<&'static str, Options> {
    let is_unknown = |name: &String| !name.is_empty() && !MECHANISMS.contains(&name.as_str());
    for other in listed_mechanisms(config, listener).into_iter().filter(is_unknown) {
        findings.note(format_args!("{other} stays off, as in Vltava. To offer it, add it to {ENABLED} of {listener}"));
    }
    let mut entries = BTreeMap::new();
    for mechanism in accepted_mechanisms(config, listener) {
        let own_section = format!("{}.KafkaServer", listener.to_ascii_lowercase());
        let origins = [of_mechanism(listener, mechanism, "sasl.jaas.config"), own_section, "KafkaServer".to_owned()];
        let written = origins.iter().find_map(|origin| referenced.jaas.get(origin)).into_iter().flatten();
        // The first entry that has an option decides.
        let written = written.rev().filter(|(class, _)| *class == module(mechanism));
        let mut options = Options::from_iter(written.flat_map(|(_, options)| options.clone()));
        options.retain(|name, _| !name.strip_prefix("user_").is_some_and(is_generated));
        if options.get("username").is_some_and(|user| is_generated(user)) {
            options.retain(|name, _| name != "username" && name != "password");
        }
        entries.insert(mechanism, options);
    }
    let keys_url = "sasl.oauthbearer.jwks.endpoint.url";
    let keys_url = file.get(&of_mechanism(listener, OAUTHBEARER, keys_url)).or(file.of_listener(listener, keys_url));
    let handler = "sasl.server.callback.handler.class";
    let handler = file.get(&of_mechanism(listener, OAUTHBEARER, handler)).or(file.of_listener(listener, handler));
    if handler.is_some_and(|class| class.trim().starts_with("io.strimzi.")) {
        findings.note(format_args!("listener {listener} needs Strimzi's OAuth library on Kafka's class path"));
    } else if let Some(keys_url) = keys_url
        && let Some(options) = entries.get_mut(OAUTHBEARER)
    {
        if options.keys().any(|name| name.starts_with("oauth.")) {
            findings.note(format_args!(
                "Kafka does not enforce the oauth.* options of listener {listener} without Strimzi's handler class"
            ));
        }
        findings.note(format_args!(
            "Kafka starts with OAUTHBEARER only after `export KAFKA_OPTS='-D{ALLOWED_URLS}={keys_url}'`. Separate the \
             URLs of several listeners with commas"
        ));
        // With options, Kafka would log in with them at its start.
        options.clear();
        // Kafka's default handler accepts unsigned tokens.
        let handler = format!("{PACKAGE}.oauthbearer.OAuthBearerValidatorCallbackHandler");
        file.set(&of_mechanism(listener, OAUTHBEARER, "sasl.server.callback.handler.class"), handler);
    }
    entries
}

fn add_login(options: &mut Options, mechanism: &str, user: String, password: String) {
    if mechanism == PLAIN {
        options.insert(format!("user_{user}"), password.clone());
    }
    options.insert("username".to_owned(), user);
    options.insert("password".to_owned(), password);
}

fn write_super_users(
    config: &BrokerConfig,
    cluster: &Cluster<'_>,
    plan: &Plan,
    file: &mut File,
    findings: &mut Findings,
) {
    // A controller's dry run does not know the brokers' plan.
    if plan.controller_protocol.uses_sasl() || (plan.needs_login() && config.roles.broker) {
        findings.note(format_args!(
            "Kafka's nodes log in to each other as the new user {USER_PREFIX}*, which has all rights. Keep it, and \
             keep its passwords in the properties files secret"
        ));
    }
    let Some(authorizer) = nodes::authorizer(&file.0) else { return };
    file.set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let mut users = authorizer.super_users.clone();
    users.retain(|principal| !principal.strip_prefix("User:").is_some_and(is_generated));
    if !plan.principals.is_subset(&users) {
        findings.note("the principals of the nodes' certificates become super users, as Kafka's nodes need");
    }
    users.extend(plan.principals.iter().cloned());
    if plan.needs_login() {
        users.insert(format!("User:{}", user(cluster)));
    }
    if users != authorizer.super_users {
        file.set("super.users", Vec::from_iter(users).join(";"));
    }
}

fn of_mechanism(listener: &str, mechanism: &str, name: &str) -> String {
    prefixed(listener, &format!("{}.{name}", mechanism.to_ascii_lowercase()))
}

fn module(mechanism: &str) -> String {
    match mechanism {
        PLAIN => format!("{PACKAGE}.plain.PlainLoginModule"),
        OAUTHBEARER => format!("{PACKAGE}.oauthbearer.OAuthBearerLoginModule"),
        _ => format!("{PACKAGE}.scram.ScramLoginModule"),
    }
}

fn entry_text(mechanism: &str, options: &Options) -> String {
    let quoted = |text: &str| {
        let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
        format!("\"{escaped}\"")
    };
    let mut text = format!("{} required", module(mechanism));
    for (name, value) in options {
        let is_word = name.chars().all(|it| it.is_ascii_alphanumeric() || "_-.".contains(it));
        text += &format!(" {}={}", if is_word { name.clone() } else { quoted(name) }, quoted(value));
    }
    text + ";"
}

fn user(cluster: &Cluster<'_>) -> String {
    format!("{USER_PREFIX}{}", &derive(cluster, "user")[..SUFFIX_DIGITS])
}

fn is_generated(user: &str) -> bool {
    let is_suffix = |suffix: &str| suffix.len() == SUFFIX_DIGITS && suffix.chars().all(|it| it.is_ascii_hexdigit());
    user.strip_prefix(USER_PREFIX).is_some_and(is_suffix)
}

/// Hexadecimal digits that reveal neither the secret nor those for another purpose.
fn derive(cluster: &Cluster<'_>, purpose: &str) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, cluster.secret.as_bytes()), purpose.as_bytes());
    tag.as_ref().iter().fold(String::new(), |mut text, byte| {
        _ = write!(text, "{byte:02x}");
        text
    })
}

/// RFC 5802, section 3.
fn scram_credential(mechanism: ScramMechanism, password: &str, salt: &str) -> ScramCredential {
    let (derivation, signature) = match mechanism {
        ScramMechanism::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
        ScramMechanism::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
    };
    let iterations = NonZeroU32::new(ITERATIONS.into()).expect("a constant");
    let mut salted = vec![0; mechanism.key_bytes()];
    pbkdf2::derive(derivation, iterations, salt.as_bytes(), password.as_bytes(), &mut salted);
    let key = hmac::Key::new(signature, &salted);
    ScramCredential {
        salt: salt.into(),
        iterations: ITERATIONS.into(),
        stored_key: digest::digest(signature.digest_algorithm(), hmac::sign(&key, b"Client Key").as_ref())
            .as_ref()
            .into(),
        server_key: hmac::sign(&key, b"Server Key").as_ref().into(),
    }
}
