use serde::{Deserialize, Serialize};
use vltava_streams::schemas::{Format, Framed, Registered, use_registry};
use vltava_streams::{Error, Topology, settings_from_args};

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    cents: i64,
}

impl Registered for Payment {
    const SUBJECT: &str = "payments-value";
}

#[derive(Clone, Serialize, Deserialize)]
struct Balance {
    cents: i64,
}

impl Registered for Balance {
    const SUBJECT: &str = "balances-value";
    const SCHEMA: Option<(Format, &str)> =
        Some((Format::Avro, r#"{"type": "record", "name": "Balance", "fields": [{"name": "cents", "type": "long"}]}"#));
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut settings = settings_from_args("balances");
    settings.set_default("schema.registry.url", "http://localhost:8081");
    use_registry(&mut settings)?;

    let topology = Topology::new();
    topology
        .stream::<String, Framed<Payment>>("payments")
        .map_values(|payment| Framed(Balance { cents: payment.cents }))
        .group_by_key()
        .reduce("balances", |sum, next| Framed(Balance { cents: sum.cents + next.cents }))
        .to("balances");
    topology.run(settings).await
}
