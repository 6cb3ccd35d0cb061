//! The programs of `tests/streams/test_losses.py`.

use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use vltava_client::{Consumer, Producer, ProducerRecord, Start, TopicPartition};
use vltava_streams::{Clock, CodecError, Context, Processor, Settings, TimeWindows, Topology};

/// Collects readings, which are `time number text`, by key and minute. Writes the numbers of each closed window.
pub async fn readings(settings: Settings) -> anyhow::Result<()> {
    let id = settings.get("application.id").context("application.id is not set")?;
    let field = |reading: &str, index| reading.split(' ').nth(index).unwrap_or_default().to_owned();
    let topology = Topology::new();
    topology
        .stream_with_time::<String, String>(&format!("{id}-in"), move |_, text| field(text, 0).parse().unwrap_or(-1))
        .try_map_values(move |text| field(&text, 1).parse::<f64>().map(|number| (number, field(&text, 2))))
        .group_by_key()
        .windowed_by(TimeWindows::tumbling(Duration::from_secs(60)).no_grace())
        .aggregate("readings", Vec::new, |all, reading| [all, vec![reading]].concat())
        .final_results()
        .map(|window, all| (window.key, all.into_iter().map(|(number, _)| number).collect::<Vec<_>>()))
        .to(&format!("{id}-out"));
    Ok(topology.run(settings).await?)
}

/// Writes each key of `alarms` to `rung` at the wall-clock time in its value.
pub async fn alarms(settings: Settings) -> anyhow::Result<()> {
    struct Alarms;

    impl Processor<String, String> for Alarms {
        type Key = String;
        type Value = ();
        const CLOCK: Clock = Clock::WallClock;

        fn process(
            &self,
            context: &mut Context<String, String, ()>,
            key: String,
            time: String,
        ) -> Result<(), CodecError> {
            Ok(context.set_timer(&key, time.parse()?)?)
        }

        fn on_timer(&self, context: &mut Context<String, String, ()>, key: String) -> Result<(), CodecError> {
            context.forward(key, ());
            Ok(())
        }
    }

    let topology = Topology::new();
    topology.stream("alarms").process("alarms", &[], Alarms).to("rung");
    Ok(topology.run(settings).await?)
}

/// Sends three records to `topic`, and drops the producer without a flush. The producer's runtime has `workers`
/// threads, and ends `wait.ms` later. A line of standard input precedes the drop.
pub fn dropped_producer(mut settings: Settings) -> anyhow::Result<()> {
    let topic = settings.take("topic").context("topic is not set")?;
    let wait = settings.millis("wait.ms", 0)?;
    let runtime = match settings.number("workers", 0, 0)? {
        0 => tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        workers => tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build()?,
    };
    runtime.block_on(async {
        let producer = Producer::from_settings(&mut settings)?;
        for number in 0..3 {
            let value = Some(number.to_string().into());
            producer.produce(ProducerRecord { topic: topic.clone(), value, ..ProducerRecord::default() }, drop).await?;
        }
        println!("buffered");
        std::io::stdin().read_line(&mut String::new())?;
        drop(producer);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        Ok(())
    })
}

/// Reads `topic` in a group up to the value `last`. Logs each value, and for how many partitions it has a position.
pub async fn member(mut settings: Settings) -> anyhow::Result<()> {
    let topic = settings.take("topic").context("topic is not set")?;
    let mut consumer = Consumer::from_settings(&mut settings)?;
    consumer.subscribe([topic])?;
    let mut positions = 0;
    loop {
        for record in consumer.poll(Duration::from_millis(50)).await? {
            let value = record.value.unwrap_or_default();
            eprintln!("value {}", String::from_utf8_lossy(&value));
            if value == "last" {
                return Ok(consumer.close().await?);
            }
        }
        if positions != consumer.positions().len() {
            positions = consumer.positions().len();
            eprintln!("positions {positions}");
        }
    }
}

/// Prints the offsets and values of `tail-0`.
pub async fn tail(mut settings: Settings) -> anyhow::Result<()> {
    let mut consumer = Consumer::from_settings(&mut settings)?;
    consumer.assign([(TopicPartition::new("tail", 0), Start::Earliest)]);
    let mut records = consumer.into_stream();
    while let Some(record) = records.next().await.transpose()? {
        println!("{} {}", record.offset.0, String::from_utf8_lossy(&record.value.unwrap_or_default()));
    }
    Ok(())
}
