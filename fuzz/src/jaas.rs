//! Fuzzes the parsers of JAAS files, `sasl.jaas.config` values and lists of initial SCRAM users. A JAAS error must name
//! a line that exists.

use vltava_security::sasl::scram::InitialUser;
use vltava_security::sasl::{ClientConfig, JaasFile, LoginModule, ServerConfig};

pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let lines = 1..=1 + text.matches(['\n', '\r']).count();
    match JaasFile::parse(text, &|name| (name == "user").then(|| "${user}".to_owned())) {
        Ok(file) => {
            file.sections().values().flatten().for_each(check_round_trip);
            configure(&file, None);
        }
        Err(error) => assert!(lines.contains(&error.line)),
    }
    match LoginModule::parse(text) {
        Ok(module) => {
            check_round_trip(&module);
            configure(&JaasFile::default(), Some(text));
        }
        Err(error) => assert!(lines.contains(&error.line)),
    }
    if let Ok(users) = InitialUser::parse_list(text) {
        assert!(users.iter().all(|user| !user.name.is_empty()));
    }
}

/// A module that is printed with quotes and escapes must parse to the same values.
fn check_round_trip(module: &LoginModule) {
    let quote = |text: &str| {
        let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
        format!("\"{escaped}\"")
    };
    let options: String =
        module.options.iter().map(|(name, value)| format!(" {}={}", quote(name), quote(value))).collect();
    let again = LoginModule::parse(&format!("{} required{options};", quote(&module.class))).expect("it parses");
    assert_eq!((&again.class, &again.options), (&module.class, &module.options));
}

/// Builds each mechanism's server and client configuration from the options.
fn configure(file: &JaasFile, inline: Option<&str>) {
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "OAUTHBEARER"] {
        let lookup = |name: &str| match name {
            "sasl.mechanism" | "sasl.enabled.mechanisms" => Some(mechanism.to_owned()),
            "vltava.sasl.oauthbearer.allow.unsigned.tokens" => Some("true".to_owned()),
            _ => inline.filter(|_| name.ends_with("sasl.jaas.config")).map(str::to_owned),
        };
        let _ = ServerConfig::new(&lookup, "client", file);
        let _ = ClientConfig::new(&lookup, file);
    }
}
