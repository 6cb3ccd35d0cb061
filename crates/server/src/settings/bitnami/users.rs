//! Turns `KAFKA_CLIENT_USERS` and the logins of nodes into JAAS entries and initial SCRAM users.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use vltava_broker::config::BrokerConfig;
use vltava_security::sasl::JaasFile;
use vltava_security::sasl::scram::{INITIAL_USERS, InitialUser};

use super::{Variables, set_default};
use crate::settings::setting;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// Passwords by user name.
type Passwords = BTreeMap<String, String>;

/// The settings to add to those of `config`, and warnings.
#[derive(Default)]
pub struct Additions {
    pub properties: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Client,
    InterBroker,
    Controller,
}

/// What the variables declare. A node has at most one login for each kind of listener.
struct Users {
    clients: Passwords,
    inter_broker: Passwords,
    controller: Passwords,
}

pub fn additions(config: &BrokerConfig, variables: &Variables<'_>) -> anyhow::Result<Additions> {
    let mut additions = Additions::default();
    let listeners = sasl_listeners(config);
    if listeners.is_empty() || !variables.are_written_for_bitnami() {
        return Ok(additions);
    }
    let users = Users::read(variables)?;
    let has_users = [&users.clients, &users.inter_broker, &users.controller].iter().any(|users| !users.is_empty());
    if !has_users && listeners.iter().all(|(listener, _)| config.listener_setting(listener, MECHANISMS).is_some()) {
        return Ok(additions);
    }
    let mut scram_users = BTreeMap::new();
    let file = JaasFile::of_server();
    for (listener, role) in listeners {
        let prefix = format!("listener.name.{}", listener.to_lowercase());
        let sections = [format!("{}.KafkaServer", listener.to_lowercase()), "KafkaServer".to_owned()];
        let is_in_file =
            JaasFile::mounted().is_some() || sections.iter().any(|name| file.sections().contains_key(name));
        let mechanisms = mechanisms(config, &listener, role);
        if config.listener_setting(&listener, MECHANISMS) != Some(mechanisms) {
            set_default(&mut additions.properties, &format!("{prefix}.{MECHANISMS}"), mechanisms);
        }
        let login = users.login(role);
        let accepted = users.accepted(role);
        for mechanism in mechanisms.split(',').map(|mechanism| mechanism.trim().to_ascii_uppercase()) {
            let is_scram = ["SCRAM-SHA-256", "SCRAM-SHA-512"].contains(&mechanism.as_str());
            // A node accepts its own SCRAM login on a controller listener. Stored, it would open the other listeners.
            if is_scram && role != Role::Controller {
                let is_own = setting(config, "sasl.mechanism.inter.broker.protocol") == Some(&mechanism);
                let stored = scram_users.entry(mechanism.clone()).or_insert_with(|| users.clients.clone());
                stored.extend(login.filter(|_| is_own).map(|(name, password)| (name.clone(), password.clone())));
            }
            let name = format!("{}.sasl.jaas.config", mechanism.to_lowercase());
            let is_given = config.prefixed_setting(&listener, &name).is_some() || is_in_file;
            if has_users && !is_given && (is_scram || mechanism == "PLAIN") {
                additions.properties.insert(format!("{prefix}.{name}"), jaas_entry(is_scram, login, &accepted));
            }
        }
        let is_needed = role == Role::Controller || (role == Role::InterBroker && config.peer.name == listener);
        if has_users && is_needed && !is_in_file && login.is_none() && !config.is_alone() {
            let variable = if role == Role::Controller { "CONTROLLER" } else { "INTER_BROKER" };
            additions.warnings.push(format!(
                "Vltava has no default password: set KAFKA_{variable}_PASSWORD for logins between nodes on {listener}"
            ));
        }
    }
    if !has_users && file.sections().is_empty() {
        let warning = "Vltava has no default user: to declare users, set KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS";
        additions.warnings.push(warning.to_owned());
    }
    let initial_users = initial_users(setting(config, INITIAL_USERS).unwrap_or_default(), &scram_users)?;
    additions.properties.extend(initial_users.map(|list| (INITIAL_USERS.to_owned(), list)));
    Ok(additions)
}

impl Users {
    fn read(variables: &Variables<'_>) -> anyhow::Result<Self> {
        let get = |name: &str| {
            let value = variables.get(name)?;
            ensure!(!value.as_ref().is_some_and(|value| value.contains('"')), "{name} must not contain a double quote");
            Ok(value)
        };
        let login = |role: &str, default_name: &str| -> anyhow::Result<Passwords> {
            let name = get(&format!("KAFKA_{role}_USER"))?.unwrap_or_else(|| default_name.to_owned());
            Ok(get(&format!("KAFKA_{role}_PASSWORD"))?.map(|password| (name, password)).into_iter().collect())
        };
        let passwords = items(&get("KAFKA_CLIENT_PASSWORDS")?.unwrap_or_default());
        let default_name = if passwords.is_empty() { "" } else { "user" };
        let names = items(get("KAFKA_CLIENT_USERS")?.as_deref().unwrap_or(default_name));
        ensure!(
            names.len() == passwords.len(),
            "KAFKA_CLIENT_USERS has {} entries and KAFKA_CLIENT_PASSWORDS has {}: give each user one password. Commas, \
             semicolons and blanks separate the entries",
            names.len(),
            passwords.len()
        );
        Ok(Self {
            clients: names.into_iter().zip(passwords).collect(),
            inter_broker: login("INTER_BROKER", "user")?,
            controller: login("CONTROLLER", "controller_user")?,
        })
    }

    /// How this node logs in to such a listener.
    fn login(&self, role: Role) -> Option<(&String, &String)> {
        match role {
            Role::Client => None,
            Role::InterBroker => self.inter_broker.first_key_value(),
            Role::Controller => self.controller.first_key_value(),
        }
    }

    /// Who may log in to such a listener with PLAIN.
    fn accepted(&self, role: Role) -> Passwords {
        match role {
            Role::Client => self.clients.clone(),
            Role::InterBroker => self.clients.clone().into_iter().chain(self.inter_broker.clone()).collect(),
            Role::Controller => self.controller.clone(),
        }
    }
}

fn sasl_listeners(config: &BrokerConfig) -> Vec<(String, Role)> {
    let of_clients = config.listeners.iter().map(|listener| {
        let role = if listener.name == config.inter_broker_listener { Role::InterBroker } else { Role::Client };
        (listener.name.clone(), listener.security_protocol, role)
    });
    let of_controllers = config.node_listeners().into_iter().filter(|listener| listener.is_controller_listener);
    of_clients
        .chain(of_controllers.map(|listener| (listener.name, listener.security_protocol, Role::Controller)))
        .filter(|(_, protocol, _)| protocol.uses_sasl())
        .map(|(name, _, role)| (name, role))
        .collect()
}

fn mechanisms<'a>(config: &'a BrokerConfig, listener: &str, role: Role) -> &'a str {
    let of_controllers = setting(config, "sasl.mechanism.controller.protocol").filter(|_| role == Role::Controller);
    let given = config.prefixed_setting(listener, MECHANISMS).or(of_controllers).or(setting(config, MECHANISMS));
    given.unwrap_or(DEFAULT_MECHANISMS)
}

fn jaas_entry(is_scram: bool, login: Option<(&String, &String)>, accepted: &Passwords) -> String {
    let option = |name: &str, value: &str| format!(" \"{name}\"=\"{value}\"").replace('\\', "\\\\");
    let login = login.map(|(name, password)| option("username", name) + &option("password", password));
    let login = login.unwrap_or_default();
    if is_scram {
        return format!("{SCRAM_MODULE} required{login};");
    }
    let users: String = accepted.iter().map(|(name, password)| option(&format!("user_{name}"), password)).collect();
    format!("{PLAIN_MODULE} required{login}{users};")
}

/// The `given` list with the users that it lacks, or `None` if it lacks none.
fn initial_users(given: &str, by_mechanism: &BTreeMap<String, Passwords>) -> anyhow::Result<Option<String>> {
    let listed = InitialUser::parse_list(given).context(INITIAL_USERS)?;
    let mut added = Vec::new();
    for (mechanism, passwords) in by_mechanism {
        for (name, password) in passwords {
            if !listed.iter().any(|user| user.name == *name && user.mechanism.name() == mechanism) {
                added.push(format!("{mechanism}=[name=\"{name}\",password=\"{password}\"]"));
            }
        }
    }
    Ok((!added.is_empty()).then(|| format!("{given} {}", added.join(","))))
}

fn items(list: &str) -> Vec<String> {
    let items = list.split(|next: char| next.is_whitespace() || next == ',' || next == ';');
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}
