//! Metrics under the names that Kafka's have in Prometheus, so that existing dashboards and alerts work.
//!
//! Kafka publishes MBeans, and an exporter's rules name them. [`beans`] reads each value once, and each of the
//! [`spellings`] gives it a name.

mod beans;
mod request_times;
mod spellings;

use std::collections::BTreeSet;
use std::fmt;

use prometheus_client::encoding::{MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use tokio::time::Instant;
use vltava_metadata::configs::Values;

use super::out::Out;
use super::state::{ClusterState, ReplicaState};
use crate::idle::IdleMeter;
use crate::view::BrokerView;
use beans::{Bean, Reading, Series};
use request_times::RequestTimes;
use spellings::{Kind, Spelling};

/// The selected spellings, and what their values need from earlier scrapes.
pub(crate) struct KafkaNames {
    extra: BTreeSet<Spelling>,
    idle_meter: IdleMeter,
    request_times: RequestTimes,
}

impl KafkaNames {
    /// `None` if they are turned off. The calling task must be on the runtime that serves requests.
    pub(crate) fn start(settings: Values<'_>) -> Option<Self> {
        settings.boolean("vltava.metrics.kafka.names.enable").then(|| Self {
            extra: Spelling::extra(&settings.list("vltava.metrics.kafka.names.extra")),
            idle_meter: IdleMeter::start(),
            request_times: RequestTimes::default(),
        })
    }

    /// Publishes the `kafka_*` metrics of one node.
    pub(super) fn encode(
        &self,
        out: &mut Out<'_, '_>,
        cluster: &ClusterState,
        broker: Option<(&BrokerView, &ReplicaState)>,
    ) -> fmt::Result {
        let mut common = beans::of_node(cluster);
        if let Some((running, replicas)) = broker {
            common.extend(beans::of_threads(&self.idle_meter.read()));
            common.extend(beans::of_broker(&running.broker, cluster, replicas));
            common.extend(beans::of_topics(&running.broker, cluster));
        }
        // The extra spellings come first, because Confluent's `x` and the counter `x_total` would be one family.
        let mut writer = Writer { out, families: BTreeSet::new() };
        if !self.extra.is_empty() {
            let requests = broker.map(|(it, _)| self.request_times.read(&it.broker.metrics, Instant::now()));
            let mut extra = vec![beans::extra_of_node(cluster)];
            if let Some(((running, replicas), requests)) = broker.zip(requests.as_deref()) {
                extra.extend(beans::extra_of_broker(running.effective_state(), cluster, replicas));
                extra.extend(beans::extra_of_requests(requests));
            }
            for spelling in &self.extra {
                writer.write(*spelling, &common)?;
                writer.write(*spelling, &extra)?;
            }
        }
        Spelling::DEFAULT.into_iter().try_for_each(|spelling| writer.write(spelling, &common))
    }
}

/// Writes each family once, because spellings agree on many names.
struct Writer<'o, 'a, 'b> {
    out: &'o mut Out<'a, 'b>,
    families: BTreeSet<String>,
}

impl Writer<'_, '_, '_> {
    fn write(&mut self, spelling: Spelling, beans: &[Bean<'_>]) -> fmt::Result {
        for bean in beans {
            let metric_type = match bean.attribute.kind {
                Kind::Count if spelling.has_counters() => MetricType::Counter,
                Kind::Count => MetricType::Unknown,
                _ => MetricType::Gauge,
            };
            let of_value = bean.value.and_then(|_| spelling.family(bean.attribute, false));
            let of_labeled = bean.labeled.as_ref().and_then(|_| spelling.family(bean.attribute, true));
            let labeled = bean.labeled.as_deref().unwrap_or_default();
            if of_value == of_labeled {
                self.family(of_value, bean.help, metric_type, bean.value, labeled)?;
            } else {
                self.family(of_value, bean.help, metric_type, bean.value, &[])?;
                self.family(of_labeled, bean.help, metric_type, None, labeled)?;
            }
        }
        Ok(())
    }

    fn family(
        &mut self,
        name: Option<String>,
        help: &str,
        metric_type: MetricType,
        value: Option<Reading>,
        labeled: &[Series<'_>],
    ) -> fmt::Result {
        let Some(name) = name.filter(|name| self.families.insert(name.clone())) else { return Ok(()) };
        let mut metric = self.out.0.encode_descriptor(&name, help, None, metric_type)?;
        if let Some(value) = value {
            sample(&mut metric, metric_type, value)?;
        }
        for (labels, value) in labeled {
            sample(&mut metric.encode_family(labels)?, metric_type, *value)?;
        }
        Ok(())
    }
}

fn sample(metric: &mut MetricEncoder<'_>, metric_type: MetricType, value: Reading) -> fmt::Result {
    match (metric_type, value) {
        (MetricType::Counter, Reading::Integer(count)) => {
            metric.encode_counter::<NoLabelSet, _, u64>(&count.cast_unsigned(), None)
        }
        (MetricType::Counter, Reading::Float(count)) => metric.encode_counter::<NoLabelSet, _, u64>(&count, None),
        (_, Reading::Integer(value)) => metric.encode_gauge(&value),
        (_, Reading::Float(value)) => metric.encode_gauge(&value),
    }
}
