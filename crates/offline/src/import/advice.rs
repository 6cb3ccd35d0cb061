//! Words the advice on how to keep one of Kafka's values. It tries the edit first, because the node must still start.

use vltava_broker::config::BrokerConfig;
use vltava_broker::security::Security;

use super::changes::{Properties, comparable};

/// A change of Vltava's settings.
#[derive(Clone, PartialEq, Eq)]
pub struct Edit {
    pub name: String,
    /// `None` removes the setting.
    pub value: Option<String>,
}

pub struct Adviser<'a> {
    ours: &'a Properties,
    /// Begins the names of variables.
    prefix: &'a str,
    /// Why the node does not start even without an edit.
    existing_problem: Option<String>,
}

enum Trial {
    Works,
    /// The node starts, but replaces the value.
    HasNoEffect,
    Refused(String),
}

impl<'a> Adviser<'a> {
    pub fn new(ours: &'a Properties, prefix: &'a str) -> Self {
        let existing_problem = read(ours).and_then(|config| load_security(&config)).err();
        Self { ours, prefix, existing_problem }
    }

    /// A sentence without its full stop. Some edits work only together with one of the `others`.
    pub fn how_to_keep(&self, edit: &Edit, others: &[&Edit]) -> String {
        let purpose = if edit.value.is_some() { "To keep it" } else { "To avoid that" };
        let advice = format!("{purpose}, {}", self.describe(edit));
        let refusal = match self.try_edits(&[edit]) {
            Trial::Works => return advice,
            Trial::HasNoEffect => None,
            Trial::Refused(reason) => Some(reason),
        };
        let helps = |other: &&&Edit| **other != edit && matches!(self.try_edits(&[edit, other]), Trial::Works);
        match (others.iter().find(helps), refusal) {
            (Some(other), _) => format!("{advice}, and {}", self.describe(other)),
            (None, Some(reason)) => format!("{advice}, and correct what would then stop the start: {reason}"),
            (None, None) => "Vltava cannot use the earlier value".to_owned(),
        }
    }

    /// As `NAME=value`, for a container's environment.
    pub fn assignment(&self, name: &str, value: &str) -> String {
        let variable = name.replace('_', "__").replace('-', "___").replace('.', "_").to_ascii_uppercase();
        format!("{}{variable}={value}", self.prefix)
    }

    fn describe(&self, edit: &Edit) -> String {
        match &edit.value {
            Some(value) => format!("set {}", self.assignment(&edit.name, value)),
            None => format!("remove what sets {}", edit.name),
        }
    }

    fn try_edits(&self, edits: &[&Edit]) -> Trial {
        let mut properties = self.ours.clone();
        for Edit { name, value } in edits {
            match value {
                Some(value) => properties.insert(name.clone(), value.clone()),
                None => properties.remove(name),
            };
        }
        let is_new = |problem: &String| self.existing_problem.as_ref() != Some(problem);
        let config = match read(&properties) {
            Ok(config) => config,
            Err(problem) if is_new(&problem) => return Trial::Refused(problem),
            Err(_) => return Trial::Works,
        };
        if let Some(problem) = load_security(&config).err().filter(is_new) {
            return Trial::Refused(problem);
        }
        let is_replaced = |edit: &&Edit| {
            let applied = config.properties.get(&edit.name).map(|value| comparable(value));
            edit.value.as_ref().is_some_and(|value| applied != Some(comparable(value)))
        };
        if edits.iter().any(is_replaced) { Trial::HasNoEffect } else { Trial::Works }
    }
}

fn read(properties: &Properties) -> Result<BrokerConfig, String> {
    // The host's name only completes advertised addresses.
    let read = BrokerConfig::from_properties(properties, "localhost");
    read.map(|read| read.config).map_err(|error| error.problems.join("; "))
}

fn load_security(config: &BrokerConfig) -> Result<(), String> {
    Security::load(config).map(drop).map_err(|error| error.to_string())
}
