//! Advice for the commands of a compose file that was written for Redpanda's image.

use std::collections::BTreeSet;

/// What to write instead, if the command line is `redpanda start ...` or runs `rpk`.
pub fn advice(command_line: &[String]) -> Option<String> {
    // Compose files often put an option and its value into one argument.
    let line = command_line.get(1..)?.join(" ").replace('=', " ");
    let line = Vec::from_iter(line.split_whitespace()).join(" ").replace(", ", ",");
    let options = Vec::from_iter(line.split(' '));
    let is_start = options.contains(&"start");
    match options[0].rsplit('/').next()? {
        "redpanda" | "rpk" if is_start => {}
        "start" if options.iter().any(|option| option.ends_with("kafka-addr")) => {}
        "rpk" => return Some("Vltava has no rpk. `vltava --help` lists its commands and Kafka's tools.".to_owned()),
        _ => return None,
    }
    let addresses = |option: &str| {
        let values = options.windows(2).filter(|pair| pair[0] == option).flat_map(|pair| pair[1].split(','));
        Vec::from_iter(values.map(|value| value.split_once("://").unwrap_or(("PLAINTEXT", value))))
    };
    let list = |addresses: &[(&str, &str)]| {
        Vec::from_iter(addresses.iter().map(|(name, address)| format!("{}://{address}", name.to_uppercase()))).join(",")
    };
    let bound = addresses("--kafka-addr");
    let advertised = addresses("--advertise-kafka-addr");
    let names = BTreeSet::from_iter(bound.iter().chain(&advertised).map(|(name, _)| name.to_uppercase()));
    let first = bound.iter().chain(&advertised).next();
    let protocols = Vec::from_iter(names.iter().map(|name| format!("{name}:PLAINTEXT"))).join(",");
    let registries = addresses("--schema-registry-addr");
    let registry = registries.first().map_or("0.0.0.0:8081", |(_, address)| address);
    let variables = [
        ("KAFKA_LISTENERS", list(&bound)),
        ("KAFKA_ADVERTISED_LISTENERS", list(&advertised)),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", protocols),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", first.map(|(name, _)| name.to_uppercase()).unwrap_or_default()),
        ("KAFKA_VLTAVA_SCHEMA_REGISTRY_LISTENER", registry.to_owned()),
    ];
    let mut lines = vec![
        "Vltava takes Kafka's settings, not Redpanda's options, and has no HTTP proxy. Remove the service's `command` and \
         any health check with rpk, and use an empty volume. For one broker, set:\n  environment:"
            .to_owned(),
    ];
    lines.extend(
        variables.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("    {name}: {value}")),
    );
    let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
    for (_, other) in registries.iter().skip(1) {
        lines.push(format!(
            "The schema registry has one listener, so publish the port as {}:{}.",
            port(other),
            port(registry)
        ));
    }
    lines.push("For several brokers, start from deploy/compose/three-brokers.yml.".to_owned());
    Some(lines.join("\n"))
}
