//! The system properties that a JVM would take from the environment, if one of Kafka's scripts started it.

use std::collections::BTreeMap;

/// Only `kafka-server-start` reads this one.
const SERVER_VARIABLE: &str = "EXTRA_ARGS";

/// In the order in which the JVM sees their options. The last definition of a property wins.
const VARIABLES: [&str; 10] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    SERVER_VARIABLE,
    "_JAVA_OPTIONS",
];

pub(super) type SystemProperties = BTreeMap<String, String>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Server,
    Client,
}

pub(super) fn from_environment(program: Program) -> SystemProperties {
    let variable = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    // The properties that every JVM defines, as far as JAAS files use them in paths.
    let predefined = [
        ("file.separator", "/".to_owned()),
        ("path.separator", ":".to_owned()),
        ("java.io.tmpdir", "/tmp".to_owned()),
        ("java.home", variable("JAVA_HOME").unwrap_or_else(|| "/usr".to_owned())),
        ("user.dir", std::env::current_dir().unwrap_or_default().display().to_string()),
        ("user.home", variable("HOME").unwrap_or_else(|| "?".to_owned())),
        ("user.name", variable("USER").unwrap_or_else(|| "?".to_owned())),
    ];
    let names = VARIABLES.into_iter().filter(|name| program == Program::Server || *name != SERVER_VARIABLE);
    let given = names.filter_map(variable).flat_map(|options| parse(&options));
    predefined.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(given).collect()
}

/// The `-Dname=value` among these options. Quotes may surround an option or its value.
pub(super) fn parse(mut options: &str) -> SystemProperties {
    let mut properties = SystemProperties::new();
    while let Some((option, rest)) = next_option(options) {
        if let Some((name, value)) = option.strip_prefix("-D").and_then(|definition| definition.split_once('=')) {
            properties.insert(name.to_owned(), value.to_owned());
        }
        options = rest;
    }
    properties
}

fn next_option(options: &str) -> Option<(String, &str)> {
    let options = options.trim_start();
    let word = options.split_whitespace().next()?;
    let opening = word.find(['"', '\'']).filter(|at| *at == 0 || word[..*at].ends_with('='));
    if let Some(at) = opening
        && let Some((quoted, rest)) = options[at + 1..].split_once(&word[at..=at])
    {
        // Compose files often have one pair of quotes around all options.
        if at == 0 && quoted.contains(" -") {
            return next_option(&options[1..]);
        }
        return Some((format!("{}{quoted}", &word[..at]), rest));
    }
    Some((word.trim_matches(['"', '\'']).to_owned(), &options[word.len()..]))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn quotes_keep_blanks_in_a_value() {
        for (options, expected) in [
            ("-Xmx1G -Da=0\n\t-Da=1 -Db=it's", "a=1,b=it's"),
            (r#"-Da="x y" '-Db=z w'"#, "a=x y,b=z w"),
            (r#""-Da=1 -Db=2""#, "a=1,b=2"),
            (r#"-Da=="/a b" -Db="open"#, "a==/a b,b=\"open"),
        ] {
            let read: Vec<String> = parse(options).iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(read.join(","), expected);
        }
    }
}
