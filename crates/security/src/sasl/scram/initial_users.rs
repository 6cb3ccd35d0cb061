//! The first users of a cluster, written as for `kafka-storage format --add-scram`.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::sasl::scram::{DEFAULT_ITERATIONS, ITERATIONS, ScramCredential, ScramMechanism, random_salt};

/// The broker setting that lists them.
pub const INITIAL_USERS: &str = "vltava.scram.initial.users";

const FORM: &str =
    "expected the form SCRAM-SHA-256=[name=alice,password=secret]; put a value with ',' or ']' in \"...\"";
const KEYS: [&str; 7] = ["name", "password", "saltedpassword", "salt", "iterations", "storedkey", "serverkey"];

/// One user's credential for one mechanism. `Debug` omits the password.
#[derive(Clone, PartialEq, Eq)]
pub struct InitialUser {
    pub name: String,
    pub mechanism: ScramMechanism,
    iterations: u32,
    salt: Option<Vec<u8>>,
    password: Password,
}

/// A malformed entry. The message quotes nothing from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry {entry}: {problem}")]
pub struct InitialUserError {
    /// From 1.
    pub entry: usize,
    pub problem: &'static str,
}

#[derive(Clone, PartialEq, Eq)]
enum Password {
    Clear(String),
    Salted(Vec<u8>),
    /// Unlike the salted password, these do not let their reader log in.
    Derived {
        stored_key: Vec<u8>,
        server_key: Vec<u8>,
    },
}

impl InitialUser {
    /// Parses entries such as `SCRAM-SHA-256=[name=alice,password=secret]`, separated by commas, semicolons or blanks.
    pub fn parse_list(mut text: &str) -> Result<Vec<Self>, InitialUserError> {
        let mut users: Vec<Self> = Vec::new();
        loop {
            text = text.trim_start_matches(|next: char| next.is_whitespace() || next == ',' || next == ';');
            if text.is_empty() {
                return Ok(users);
            }
            let error = |problem| InitialUserError { entry: users.len() + 1, problem };
            let user = Self::parse(&mut text).map_err(error)?;
            if users.iter().any(|other| other.name == user.name && other.mechanism == user.mechanism) {
                return Err(error("an earlier entry has the same name and mechanism"));
            }
            users.push(user);
        }
    }

    /// Parses one argument of `--add-scram`. There, as in Kafka, an unquoted value may also contain `]` and `"`.
    pub fn parse_argument(text: &str) -> Result<Vec<Self>, &'static str> {
        if let Ok(users) = Self::parse_list(text) {
            return if users.is_empty() { Err(FORM) } else { Ok(users) };
        }
        let (mechanism, pairs) = text.trim().strip_suffix(']').and_then(|text| text.split_once("=[")).ok_or(FORM)?;
        let mut values = BTreeMap::new();
        for pair in pairs.split_terminator(',') {
            let (key, value) = pair.split_once('=').filter(|(key, _)| KEYS.contains(key)).ok_or(FORM)?;
            values.insert(key, value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value));
        }
        values.retain(|_, value| !value.is_empty());
        let user = Self::from_values(mechanism, &values)?;
        match Self::parse_list(&user.derived_entry()) {
            Ok(again) if again.iter().map(|again| &again.name).eq([&user.name]) => Ok(vec![user]),
            _ => Err("a name cannot contain both a quotation mark and a bracket"),
        }
    }

    /// An entry for [`Self::parse_list`] with the same credential and without the password.
    #[must_use]
    pub fn derived_entry(&self) -> String {
        let ScramCredential { salt, stored_key, server_key, iterations } = self.credential();
        let [salt, stored_key, server_key] = [salt, stored_key, server_key].map(|bytes| STANDARD.encode(bytes));
        let mechanism = self.mechanism.name();
        let name = &self.name;
        let quote = if self.name.contains('"') { "" } else { "\"" };
        format!(
            "{mechanism}=[name={quote}{name}{quote},iterations={iterations},salt={salt},storedkey={stored_key},\
             serverkey={server_key}]"
        )
    }

    /// Derives the credential, with a random salt unless the entry has one.
    #[must_use]
    pub fn credential(&self) -> ScramCredential {
        let salt = self.salt.clone().unwrap_or_else(random_salt);
        let salted = match &self.password {
            Password::Clear(password) => &self.mechanism.salted_password(password.as_bytes(), &salt, self.iterations),
            Password::Salted(salted) => salted,
            Password::Derived { stored_key, server_key } => {
                let stored_key = stored_key.clone();
                let server_key = server_key.clone();
                return ScramCredential { salt, stored_key, server_key, iterations: self.iterations };
            }
        };
        ScramCredential::from_salted_password(self.mechanism, salted, &salt, self.iterations)
    }

    fn parse(text: &mut &str) -> Result<Self, &'static str> {
        let (mechanism, rest) = text.split_once("=[").ok_or(FORM)?;
        *text = rest;
        Self::from_values(mechanism, &key_values(text)?)
    }

    fn from_values(mechanism: &str, values: &BTreeMap<&str, &str>) -> Result<Self, &'static str> {
        let mechanism = ScramMechanism::from_name(mechanism).ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")?;
        let get = |key| values.get(key).copied();
        let base64 = |key| get(key).map(|value| STANDARD.decode(value)).transpose();
        let salt = base64("salt").map_err(|_| "salt is not base64")?;
        let salted = base64("saltedpassword").map_err(|_| "saltedpassword is not base64")?;
        let password = match (get("password"), salted) {
            (Some(password), _) => Password::Clear(password.to_owned()),
            (None, Some(salted)) if salt.is_some() && salted.len() == mechanism.key_length() => {
                Password::Salted(salted)
            }
            (None, Some(_)) => return Err("saltedpassword needs its salt, and the length of the mechanism's hash"),
            (None, None) => {
                let key = |name| {
                    base64(name).ok().flatten().filter(|key| salt.is_some() && key.len() == mechanism.key_length())
                };
                let (stored_key, server_key) =
                    key("storedkey").zip(key("serverkey")).ok_or("expected password or saltedpassword")?;
                Password::Derived { stored_key, server_key }
            }
        };
        let iterations = get("iterations").map_or(Some(DEFAULT_ITERATIONS), |number| number.parse().ok());
        let iterations =
            iterations.filter(|n| ITERATIONS.contains(n)).ok_or("iterations must be from 4096 to 16384")?;
        Ok(Self { name: get("name").ok_or("name is missing")?.to_owned(), mechanism, iterations, salt, password })
    }
}

impl fmt::Debug for InitialUser {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} ({})", self.name, self.mechanism.name())
    }
}

/// Takes `key=value,key="value"]` from the front of `text`.
fn key_values<'a>(text: &mut &'a str) -> Result<BTreeMap<&'a str, &'a str>, &'static str> {
    let mut values = BTreeMap::new();
    loop {
        let (key, rest) = text.trim_start().split_once('=').filter(|(key, _)| KEYS.contains(key)).ok_or(FORM)?;
        let (value, rest) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or(FORM)?,
            None => rest.split_at(rest.find([',', ']']).ok_or(FORM)?),
        };
        if value.is_empty() || values.insert(key, value).is_some() {
            return Err("a value is empty or given twice");
        }
        if let Some(rest) = rest.strip_prefix(']') {
            *text = rest;
            return Ok(values);
        }
        *text = rest.strip_prefix(',').ok_or(FORM)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_and_its_salted_form_give_the_same_credential() {
        let salted = STANDARD.encode(ScramMechanism::Sha256.salted_password(b"a,b]=", b"salt", 4097));
        let users = InitialUser::parse_list(&format!(
            r#"SCRAM-SHA-256=[name=a,password="a,b]=",salt=c2FsdA==,iterations=4097],
               SCRAM-SHA-256=[name=b, saltedpassword="{salted}", salt="c2FsdA==", iterations=4097]"#
        ))
        .unwrap();
        assert_eq!(format!("{users:?}"), r#"["a" (SCRAM-SHA-256), "b" (SCRAM-SHA-256)]"#);
        assert_eq!(users[0].credential(), users[1].credential());
    }

    #[test]
    fn errors_name_the_entry() {
        for second in [
            "admin:secret",
            "SCRAM-SHA-1=[name=b,password=secret]",
            "SCRAM-SHA-256=[name=b,password=sec,ret]",
            "SCRAM-SHA-256=[name=b,password=secret",
            "SCRAM-SHA-256=[name=b,password=]",
            "SCRAM-SHA-256=[password=secret]",
            "SCRAM-SHA-256=[name=b,password=secret,iterations=1]",
            "SCRAM-SHA-256=[name=b,saltedpassword=AA==,salt=AA==]",
            "SCRAM-SHA-512=[name=a,password=secret]",
        ] {
            let error = InitialUser::parse_list(&format!("SCRAM-SHA-512=[name=a,password=p] {second}")).unwrap_err();
            assert_eq!(error.entry, 2, "{second}");
        }
    }
}
