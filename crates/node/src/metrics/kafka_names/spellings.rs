//! How each exporter names an attribute of an MBean in Prometheus.

use std::collections::BTreeSet;

/// An MBean's attribute, such as `Count` of `kafka.server:type=ReplicaManager,name=IsrShrinksPerSec`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attribute {
    /// Without `kafka.`.
    pub domain: &'static str,
    pub type_name: &'static str,
    pub name: &'static str,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `Value` of a gauge.
    Value,
    /// `Count` of a meter.
    Count,
    /// `OneMinuteRate` of a meter.
    Rate,
    /// The percentiles of a histogram, by the label `quantile`.
    Percentiles,
    /// A number of an MBean without a name, such as `raft-metrics`. [`Attribute::name`] is that of the attribute.
    Number,
    /// Likewise a text, which becomes a label of the value 1.
    Text,
}

/// A set of rules for an exporter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Spelling {
    /// The rules of Confluent's `jmx-monitoring-stacks`. Those of Grafana's `kafka-mixin` give the same names.
    Confluent,
    /// The rules of Bitnami's Helm chart.
    Bitnami,
    /// Strimzi's rules for the JMX Exporter.
    Strimzi,
    /// Strimzi's Metrics Reporter.
    StrimziReporter,
}

impl Spelling {
    /// Those that are published unless all are turned off.
    pub(super) const DEFAULT: [Self; 2] = [Self::Strimzi, Self::StrimziReporter];

    /// Those that the values of `vltava.metrics.kafka.names.extra` select. Its definition lists the valid ones.
    pub(super) fn extra(values: &[String]) -> BTreeSet<Self> {
        let of = |value: &String| match value.as_str() {
            "confluent" | "grafana" => Some(Self::Confluent),
            "bitnami" => Some(Self::Bitnami),
            _ => None,
        };
        values.iter().filter_map(of).collect()
    }

    /// Whether a `Count` is a counter, whose series end in `_total`. Otherwise it has no type.
    pub(super) fn has_counters(self) -> bool {
        Self::DEFAULT.contains(&self)
    }

    /// The name of the metric family, or `None` if no rule exports the attribute.
    pub(super) fn family(self, attribute: Attribute, has_labels: bool) -> Option<String> {
        let Attribute { domain, type_name, name, kind } = attribute;
        let rest = match self {
            Self::Confluent => confluent(type_name, name, kind),
            Self::Bitnami => bitnami(attribute, has_labels),
            Self::Strimzi => strimzi(type_name, name, kind),
            Self::StrimziReporter => strimzi_reporter(type_name, name, kind),
        }?;
        Some(format!("kafka_{domain}_{rest}").replace('-', "_").to_ascii_lowercase())
    }
}

fn confluent(type_name: &str, name: &str, kind: Kind) -> Option<String> {
    match kind {
        Kind::Text => None,
        Kind::Rate => Some(format!("{type_name}_{name}_OneMinuteRate")),
        _ if type_name == "socket-server-metrics" => Some(format!("socketservermetrics_{name}")),
        _ => Some(format!("{type_name}_{name}")),
    }
}

fn bitnami(Attribute { domain, type_name, name, kind }: Attribute, has_labels: bool) -> Option<String> {
    let suffix = match kind {
        Kind::Value => "Value",
        Kind::Count => "Count",
        Kind::Rate => "OneMinuteRate",
        Kind::Percentiles | Kind::Number | Kind::Text => return None,
    };
    match (domain, has_labels) {
        ("log", true) => Some(format!("{type_name}_{name}")),
        ("server", false) => Some(format!("{type_name}_total_{name}_{suffix}")),
        ("server" | "controller" | "network", _) => Some(format!("{type_name}_{name}_{suffix}")),
        _ => None,
    }
}

fn strimzi(type_name: &str, name: &str, kind: Kind) -> Option<String> {
    let type_name = if type_name == "raft-metrics" { "raftmetrics" } else { type_name };
    match (kind, name.strip_suffix("Percent")) {
        (Kind::Count, _) => name.strip_suffix("PerSec").map(|name| format!("{type_name}_{name}")),
        (_, Some(name)) => Some(format!("{type_name}_{name}_percent")),
        (_, None) => Some(format!("{type_name}_{name}")),
    }
}

fn strimzi_reporter(type_name: &str, name: &str, kind: Kind) -> Option<String> {
    match kind {
        Kind::Rate => None,
        Kind::Text => Some(format!("{type_name}_{name}_info")),
        _ => Some(format!("{type_name}_{name}")),
    }
}
