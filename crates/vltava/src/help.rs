//! The text of `vltava --help`: the commands by task, and Kafka's tools.

use clap::Command;
use vltava_cli::kafka;

const TASKS: [(&str, &[&str]); 9] = [
    ("Run brokers", &["serve", "init", "cluster", "demo"]),
    ("Topics and records", &["topics", "produce", "consume", "purge", "offsets", "schemas", "schema-registry", "perf"]),
    ("Applications", &["groups", "queues", "streams", "transactions", "producers", "clients"]),
    ("Configs and access", &["configs", "users", "acls", "quotas", "apply", "export"]),
    ("Find problems", &["doctor", "health", "events", "history", "log-dirs", "log", "set-aside"]),
    ("Operate a cluster", &["brokers", "balancer", "reassign", "elect", "quorum", "features"]),
    ("Migrate and restore", &["import-kafka", "return-to-kafka", "mirror", "restore", "store"]),
    ("Connect", &["connect", "connect-standalone", "connect-distributed"]),
    ("Set up the command line", &["profile", "install-links", "completions", "man-pages"]),
];

/// clap has one heading for all commands, so each task is rendered as a program of its own.
pub fn group_by_task(program: Command) -> Command {
    let sections = TASKS.into_iter().map(|(heading, names)| {
        let commands = names
            .iter()
            .filter_map(|name| Some(Command::new(*name).about(program.find_subcommand(name)?.get_about()?.clone())));
        let section = Command::new("vltava").disable_help_flag(true).disable_help_subcommand(true);
        let mut section = section.subcommands(commands).subcommand_help_heading(heading).help_template("{all-args}");
        format!("{}\n", section.render_help().ansi())
    });
    let sections = String::from_iter(sections);
    let header = *program.get_styles().get_header();
    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{sections}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

pub fn tool_names() -> impl Iterator<Item = &'static str> {
    kafka::Tool::ALL.iter().filter(|tool| tool.is_implemented()).map(|tool| tool.name())
}

/// The end of `vltava --help`. Kafka's tools parse their own options, so they are not among the commands.
pub fn kafka_tools() -> String {
    let mut names: Vec<&str> = tool_names().collect();
    names.sort_unstable();
    let rows: Vec<String> = names.chunks(2).map(|row| format!("  {:<36}{}", row[0], row[1..].concat())).collect();
    format!(
        "Kafka's tools, with Kafka's options and output:\n{}\n\nRun one by its name, or link them with `vltava \
         install-links`:\n  vltava kafka-topics --bootstrap-server localhost:9092 --list",
        rows.iter().map(|row| row.trim_end()).collect::<Vec<_>>().join("\n")
    )
}
