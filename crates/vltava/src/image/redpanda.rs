//! Advice for the commands of a compose file that was written for Redpanda's image.

use std::collections::BTreeSet;
use std::fmt::Write as _;

/// What to write instead, if the command line is `redpanda start ...` or runs `rpk`.
pub fn advice(command_line: &[String]) -> Option<String> {
    // Compose files often put an option and its value into one argument.
    let words: Vec<&str> = command_line.iter().skip(1).flat_map(|word| word.split([' ', '\n', '='])).collect();
    let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
    let options = match &words[..] {
        ["redpanda", "start", options @ ..] | ["rpk", "redpanda", "start", options @ ..] => options,
        ["rpk", ..] => {
            return Some("Vltava has no rpk. `vltava --help` lists its commands and Kafka's tools.".to_owned());
        }
        _ => return None,
    };
    let addresses = |option: &str| {
        let values = options.windows(2).filter(|pair| pair[0] == option).flat_map(|pair| pair[1].split(','));
        Vec::from_iter(values.map(|value| value.split_once("://").unwrap_or(("PLAINTEXT", value))))
    };
    let list = |addresses: &[(&str, &str)]| {
        Vec::from_iter(addresses.iter().map(|(name, address)| format!("{}://{address}", name.to_uppercase()))).join(",")
    };
    let (bound, advertised) = (addresses("--kafka-addr"), addresses("--advertise-kafka-addr"));
    let names = BTreeSet::from_iter(bound.iter().chain(&advertised).map(|(name, _)| name.to_uppercase()));
    let first = bound.iter().chain(&advertised).next();
    let variables = [
        ("KAFKA_LISTENERS", list(&bound)),
        ("KAFKA_ADVERTISED_LISTENERS", list(&advertised)),
        (
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
            Vec::from_iter(names.iter().map(|it| format!("{it}:PLAINTEXT"))).join(","),
        ),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", first.map(|(name, _)| name.to_uppercase()).unwrap_or_default()),
        (
            "KAFKA_VLTAVA_SCHEMA_REGISTRY_LISTENER",
            addresses("--schema-registry-addr").first().map_or("", |it| it.1).to_owned(),
        ),
    ];
    let mut text =
        "Vltava takes Kafka's settings, not Redpanda's options. Remove the service's `command` and any health \
                    check with rpk, and use an empty volume."
            .to_owned();
    if variables.iter().any(|(_, value)| !value.is_empty()) {
        text.push_str(" For one broker, set:\n  environment:");
    }
    for (name, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
        write!(text, "\n    {name}: {value}").expect("strings can be written");
    }
    Some(text + "\nFor several brokers, start from deploy/compose/three-brokers.yml.")
}
