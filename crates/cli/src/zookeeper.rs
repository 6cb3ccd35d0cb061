//! Advice for commands from tutorials that were written when Kafka needed ZooKeeper.

use crate::kafka::Tool;

/// ZooKeeper's scripts, and what to do instead of running each.
pub(crate) const SCRIPTS: [(&str, &str); 3] = [
    (
        "zookeeper-server-start",
        "Skip this step and start the broker:\n  kafka-server-start.sh config/server.properties",
    ),
    ("zookeeper-server-stop", "Skip this step. To stop the broker:\n  kafka-server-stop.sh"),
    ("zookeeper-shell", "To see the cluster's metadata:\n  vltava brokers\n  vltava topics list\n  vltava quorum"),
];

/// What to type instead, if the command line runs one of ZooKeeper's scripts or passes `--zookeeper` to a Kafka tool.
#[must_use]
pub fn advice(command_line: &[String]) -> Option<String> {
    let instead = match Tool::requested(command_line) {
        Some(_) => format!("Give the address of a broker instead:\n  {}", with_bootstrap_server(command_line)?),
        None => command_line.iter().take(2).find_map(|word| script_advice(word))?.to_owned(),
    };
    Some(format!("Vltava does not need ZooKeeper. {instead}"))
}

fn script_advice(path: &str) -> Option<&'static str> {
    let name = path.rsplit('/').next()?.trim_end_matches(".sh");
    SCRIPTS.iter().find(|(script, _)| *script == name).map(|(_, advice)| *advice)
}

/// The same command with `--zookeeper` and its value replaced, or `None` if it has no such option.
fn with_bootstrap_server(command_line: &[String]) -> Option<String> {
    let is_option =
        |word: &str, name| word.starts_with('-') && word.trim_start_matches('-').split('=').next() == Some(name);
    let mut words: Vec<&str> = command_line.iter().map(String::as_str).collect();
    let position = words.iter().position(|word| is_option(word, "zookeeper"))?;
    if !words.remove(position).contains('=') && words.get(position).is_some_and(|value| !value.starts_with('-')) {
        words.remove(position);
    }
    if !words.iter().any(|word| is_option(word, "bootstrap-server")) {
        words.splice(position..position, ["--bootstrap-server", "localhost:9092"]);
    }
    Some(vltava_admin::health::shell_words(&words))
}

#[cfg(test)]
mod tests {
    fn suggestion(line: &str) -> Option<String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Some(super::advice(&words)?.lines().last()?.trim().to_owned())
    }

    #[test]
    fn the_suggested_command_can_be_pasted() {
        for option in [
            "--zookeeper zk:2181/kafka",
            "--zookeeper=zk:2181",
            "-zookeeper",
            "--zookeeper zk --bootstrap-server localhost:9092",
        ] {
            assert_eq!(
                suggestion(&format!("bin/kafka-topics.sh {option} --describe --topic a.*")).unwrap(),
                "bin/kafka-topics.sh --bootstrap-server localhost:9092 --describe --topic 'a.*'"
            );
        }
        for line in ["bin/zookeeper-server-start.sh config/zookeeper.properties", "vltava zookeeper-server-start"] {
            assert_eq!(suggestion(line).unwrap(), "kafka-server-start.sh config/server.properties");
        }
    }

    #[test]
    fn other_commands_get_no_advice() {
        assert_eq!(suggestion("kafka-topics --create --topic zookeeper"), None);
        assert_eq!(suggestion("vltava consume zookeeper-shell"), None);
    }
}
