//! The settings of Kafka's node while they are being written.

use std::collections::BTreeMap;
use std::fmt::Display;

use vltava_metadata::configs::broker_config;

#[derive(Default)]
pub(super) struct File(pub BTreeMap<String, String>);

impl File {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim())
    }

    pub fn set(&mut self, name: &str, value: impl Display) {
        self.0.insert(name.to_owned(), value.to_string());
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// The value that a listener sees.
    pub fn of_listener(&self, listener: &str, name: &str) -> Option<&str> {
        self.get(&prefixed(listener, name)).or_else(|| self.get(name))
    }

    /// Adds a line only if the listener sees another value.
    pub fn set_for_listener(&mut self, listener: &str, name: &str, value: &str) {
        if self.of_listener(listener, name) != Some(value) {
            self.set(&prefixed(listener, name), value);
        }
    }

    /// The value of a numeric setting, or its default.
    pub fn number(&self, name: &str) -> i64 {
        let text = self.get(name).or_else(|| broker_config(name)?.default);
        text.and_then(|text| text.parse().ok()).expect("a number with a default, and invalid values are dropped")
    }

    pub fn lower(&mut self, name: &str, most: i64) {
        if most < self.number(name) {
            self.set(name, most);
        }
    }

    pub fn raise(&mut self, name: &str, least: i64) {
        if self.number(name) < least {
            self.set(name, least);
        }
    }
}

pub(super) fn prefixed(listener: &str, name: &str) -> String {
    format!("listener.name.{}.{name}", listener.to_ascii_lowercase())
}
