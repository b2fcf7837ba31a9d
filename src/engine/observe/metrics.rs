//! Metrics in the text format of Prometheus.
//!
//! Each component keeps its own counters, and a source callback reads them at each scrape. Clients never control a
//! label.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::histogram::Distribution;

/// The current value of a metric without labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    /// The name without the prefix `rookery_` and, for counters, without the suffix `_total`.
    pub name: &'static str,
    pub help: &'static str,
    pub value: SampleValue,
}

/// A value and its metric type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SampleValue {
    Counter(u64),
    Gauge(u64),
    /// A distribution of durations.
    Histogram(Distribution),
}

impl Sample {
    pub fn counter(name: &'static str, help: &'static str, value: u64) -> Self {
        Self { name, help, value: SampleValue::Counter(value) }
    }

    pub fn gauge(name: &'static str, help: &'static str, value: u64) -> Self {
        Self { name, help, value: SampleValue::Gauge(value) }
    }

    /// A histogram; the name ends in `_seconds`.
    pub fn histogram(name: &'static str, help: &'static str, value: Distribution) -> Self {
        Self { name, help, value: SampleValue::Histogram(value) }
    }
}

/// A metric with one labelled value per resource. The label values are IDs that the server has generated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Family {
    /// The full name, except for the `_total` suffix of a counter.
    pub name: &'static str,
    pub help: &'static str,
    /// The labels and value of each resource. All values have the same metric type.
    pub values: Vec<(Vec<(&'static str, String)>, SampleValue)>,
}

/// A callback that reads metric families at each scrape.
pub type FamilySource = Arc<dyn Fn() -> Vec<Family> + Send + Sync>;

/// A callback that reads samples at each scrape.
pub type Source = Arc<dyn Fn() -> Vec<Sample> + Send + Sync>;

/// All metrics of the node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// The registry for families, which adds no `rookery_` prefix.
    foreign: Registry,
}

impl Metrics {
    /// Names from `sources` get the prefix `rookery_`, while names from `families` are used as they are.
    pub fn new(sources: Vec<Source>, families: Vec<FamilySource>) -> Self {
        let mut registry = Registry::with_prefix("rookery");
        for source in sources {
            registry.register_collector(Box::new(SourceCollector(source)));
        }
        let mut foreign = Registry::default();
        for family in families {
            foreign.register_collector(Box::new(FamilyCollector(family)));
        }
        Self { registry, foreign }
    }

    /// Encodes all metrics in the OpenMetrics text format.
    ///
    /// # Errors
    /// [`fmt::Error`] if a sample cannot be written.
    pub fn encode(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        encode_registry(&mut text, &self.registry)?;
        encode_registry(&mut text, &self.foreign)?;
        encode_eof(&mut text)?;
        Ok(text)
    }
}

/// Converts OpenMetrics text to the older Prometheus format, in which a counter's HELP and TYPE lines include `_total`
/// and there is no `# EOF`.
pub fn in_prometheus_text(open_metrics: &str) -> String {
    let counters: HashSet<&str> =
        open_metrics.lines().filter_map(|line| line.strip_circumfix("# TYPE ", " counter")).collect();
    let mut text = String::with_capacity(open_metrics.len());
    for line in open_metrics.lines().filter(|line| *line != "# EOF") {
        let comment = line.strip_prefix("# ").and_then(|rest| rest.split_once(' '));
        match comment.and_then(|(kind, rest)| Some((kind, rest.split_once(' ')?))) {
            Some((kind, (name, rest))) if counters.contains(name) => {
                text.extend(["# ", kind, " ", name, "_total ", rest]);
            }
            _ => text.push_str(line),
        }
        text.push('\n');
    }
    text
}

struct SourceCollector(Source);

impl fmt::Debug for SourceCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SourceCollector")
    }
}

impl Collector for SourceCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for sample in (self.0)() {
            let kind = sample.value.kind();
            sample.value.encode(encoder.encode_descriptor(sample.name, sample.help, None, kind)?)?;
        }
        Ok(())
    }
}

struct FamilyCollector(FamilySource);

impl fmt::Debug for FamilyCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FamilyCollector")
    }
}

impl Collector for FamilyCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for family in (self.0)() {
            let Some((_, first)) = family.values.first() else { continue };
            let mut metric = encoder.encode_descriptor(family.name, family.help, None, first.kind())?;
            for (labels, value) in &family.values {
                value.encode(metric.encode_family(labels)?)?;
            }
        }
        Ok(())
    }
}

impl SampleValue {
    fn kind(&self) -> MetricType {
        match self {
            Self::Histogram(_) => MetricType::Histogram,
            Self::Counter(_) => MetricType::Counter,
            Self::Gauge(_) => MetricType::Gauge,
        }
    }

    fn encode(&self, encoder: MetricEncoder<'_>) -> Result<(), fmt::Error> {
        match self {
            Self::Histogram(value) => value.encode(encoder),
            Self::Counter(value) => ConstCounter::new(*value).encode(encoder),
            Self::Gauge(value) => ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX)).encode(encoder),
        }
    }
}

impl EncodeMetric for Distribution {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), fmt::Error> {
        let (sum, count) = (self.sum_us as f64 / 1e6, self.counts.iter().sum());
        encoder.encode_histogram::<NoLabelSet>(sum, count, &self.buckets(), None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::histogram::Histogram;

    #[test]
    fn samples_are_written_with_prefix_type_and_help() {
        let source: Source = Arc::new(|| {
            vec![
                Sample::counter("messages_received", "Messages", 3),
                Sample::gauge("connections_open", "Open", 2),
                Sample::histogram("commit_seconds", "Commits", {
                    let histogram = Histogram::default();
                    histogram.record(std::time::Duration::from_millis(2));
                    histogram.distribution()
                }),
            ]
        });
        let family: FamilySource = Arc::new(|| {
            let labels = |id: &str| vec![("service", "iot-core".to_owned()), ("registry", id.to_owned())];
            let values = vec![(labels("a"), SampleValue::Gauge(1)), (labels("b"), SampleValue::Gauge(2))];
            let empty = Family { name: "iot_none", help: "None", values: Vec::new() };
            vec![Family { name: "iot_registry_connections", help: "Connections", values }, empty]
        });
        let text = Metrics::new(vec![source], vec![family]).encode().expect("writing to a text");
        assert!(text.contains("iot_registry_connections{service=\"iot-core\",registry=\"b\"} 2"), "{text}");
        assert!(
            text.ends_with("# EOF\n") && text.matches("# EOF").count() == 1 && !text.contains("none"),
            "{text}"
        );
        assert!(text.contains("rookery_messages_received_total 3"), "{text}");
        assert!(text.contains("# TYPE rookery_connections_open gauge"), "{text}");
        assert!(text.contains("rookery_connections_open 2"), "{text}");
        assert!(text.contains("rookery_commit_seconds_bucket{le=\"0.001\"} 0"), "{text}");
        assert!(text.contains("rookery_commit_seconds_bucket{le=\"0.0025\"} 1"), "{text}");
        assert!(text.contains("rookery_commit_seconds_bucket{le=\"+Inf\"} 1"), "{text}");
        assert!(text.contains("rookery_commit_seconds_sum 0.002"), "{text}");
    }
}
