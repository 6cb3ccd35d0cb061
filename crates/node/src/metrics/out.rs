//! Writes metrics whose values are read at the scrape.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// Writes one metric at a time.
pub(super) struct Out<'a, 'b>(pub &'a mut DescriptorEncoder<'b>);

/// Excludes `i32`, which the compiler would otherwise choose for an integer whose type nothing states.
pub(super) trait GaugeValue {}

impl GaugeValue for i64 {}
impl GaugeValue for u64 {}
impl GaugeValue for f64 {}

impl Out<'_, '_> {
    pub fn gauge(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.gauge_signed(name, help, i64::try_from(value).unwrap_or(i64::MAX))
    }

    pub fn gauge_signed(&mut self, name: &str, help: &str, value: i64) -> fmt::Result {
        self.gauge_of(name, help, value)
    }

    pub fn gauge_of<N: GaugeValue>(&mut self, name: &str, help: &str, value: N) -> fmt::Result
    where
        ConstGauge<N>: EncodeMetric,
    {
        let gauge = ConstGauge::new(value);
        gauge.encode(self.0.encode_descriptor(name, help, None, gauge.metric_type())?)
    }

    pub fn counter<N>(&mut self, name: &str, help: &str, value: N) -> fmt::Result
    where
        ConstCounter<N>: EncodeMetric,
    {
        let counter = ConstCounter::new(value);
        counter.encode(self.0.encode_descriptor(name, help, None, counter.metric_type())?)
    }

    pub fn family<'t, T, L: EncodeLabelSet, N: GaugeValue>(
        &mut self,
        name: &str,
        help: &str,
        of: &'t [T],
        read: impl Fn(&'t T) -> (L, N),
    ) -> fmt::Result
    where
        ConstGauge<N>: EncodeMetric,
    {
        let mut metric = self.0.encode_descriptor(name, help, None, ConstGauge::new(0).metric_type())?;
        for item in of {
            let (labels, value) = read(item);
            ConstGauge::new(value).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }

    pub fn counters<L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        values: impl Iterator<Item = (L, u64)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, value) in values {
            ConstCounter::new(value).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
