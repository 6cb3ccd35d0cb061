use vltava_streams::{Error, Topology, settings_from_args};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let topology = Topology::new();
    topology
        .stream::<(), String>("streams-plaintext-input")
        .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
        .group_by(|_, word| word.clone())
        .count("counts")
        .to("streams-wordcount-output");
    topology.run(settings_from_args("word-count")).await
}
