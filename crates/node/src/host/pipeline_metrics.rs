//! The metrics of the event pipeline, in Prometheus format. They are read from the pipeline's counters on each request.

use pipeline::runtime::{PipelineMonitor, PipelineSnapshot};
use pipeline::source::GAUGES as GAUGES_OF_SOURCES;
use prometheus::{CounterVec, Encoder, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};
use siem::ingest::Ingestion;
use std::sync::Arc;

/// The counters: name in the pipeline, factor to the metric's unit, metric name and help text.
const COUNTERS: [(&str, f64, &str, &str); 10] = [
    ("received", 1.0, "received_events_total", "Events received by a component."),
    ("sent", 1.0, "sent_events_total", "Events sent on by a component."),
    ("left_out", 1.0, "left_out_events_total", "Events filtered out as the topology specifies."),
    ("dropped", 1.0, "dropped_events_total", "Events dropped by a full buffer that is configured to drop."),
    ("dead_lettered", 1.0, "dead_letter_events_total", "Events that became dead letters."),
    ("untimed", 1.0, "untimed_events_total", "Events without a readable timestamp, which get their time of receipt."),
    ("unread", 1.0, "unread_events_total", "Events with another field that could not be read."),
    ("waited_us", 1e-6, "waiting_seconds_total", "Time for which a component has applied backpressure."),
    ("retries", 1.0, "retries_total", "Deliveries that a sink asked to have retried."),
    ("restarts", 1.0, "restarts_total", "Restarts of a component's task."),
];
const GAUGES: [(&str, &str, &str); 3] = [
    ("buffered_events", "buffered_events", "Events buffered for a component."),
    ("buffered_bytes", "buffered_bytes", "Bytes buffered for a component, in memory or on disk."),
    ("running", "running", "1 while a component's tasks run, 0 while one has ended unexpectedly."),
];

/// The metrics of a running pipeline. There are few time series, because the configuration defines the components.
pub struct PipelineMetrics {
    monitor: PipelineMonitor,
    ingestion: Arc<Ingestion>,
}

impl PipelineMetrics {
    pub fn new(monitor: PipelineMonitor, ingestion: Arc<Ingestion>) -> Self {
        Self { monitor, ingestion }
    }

    /// Returns the components with a task that ended unexpectedly.
    pub fn failed_components(&self) -> Vec<Arc<str>> {
        self.monitor.failed_components()
    }

    /// Returns the current metrics in text format.
    pub fn render(&self) -> String {
        MetricFamilies::new().render(self.monitor.status(), self.ingestion.config_errors().len())
    }
}

/// The metrics of one request. None outlives it, so components that a reload has removed leave no series.
struct MetricFamilies {
    registry: Registry,
    counters: Vec<(&'static str, f64, CounterVec)>,
    gauges: Vec<(&'static str, IntGaugeVec)>,
    source_counters: CounterVec,
    source_gauges: IntGaugeVec,
    dead_letters: IntGaugeVec,
    refused_files: IntGauge,
}

impl MetricFamilies {
    fn new() -> Self {
        let registry = Registry::new();
        let options = |name: &str, help: &str| Opts::new(format!("holdfast_pipeline_{name}"), help);
        let counter = |name: &str, help: &str, labels: &[&str]| {
            let counter = CounterVec::new(options(name, help), labels).expect("the name is well formed");
            registry.register(Box::new(counter.clone())).expect("every name is registered once");
            counter
        };
        let gauge = |name: &str, help: &str, labels: &[&str]| {
            let gauge = IntGaugeVec::new(options(name, help), labels).expect("the name is well formed");
            registry.register(Box::new(gauge.clone())).expect("every name is registered once");
            gauge
        };
        let counters = COUNTERS.map(|(key, factor, name, help)| (key, factor, counter(name, help, &["component"])));
        let gauges = GAUGES.map(|(key, name, help)| (key, gauge(name, help, &["component"])));
        let source_counters = counter("source_total", "Counters specific to a source.", &["component", "what"]);
        let source_gauges =
            gauge("source_now", "Gauges specific to a source: connections, files.", &["component", "what"]);
        let dead_letters = gauge("dead_letters", "Dead letters: bytes stored, and files purged.", &["what"]);
        let refused_options = options("refused_files", "Topology and lists whose files are bad, and are not in use.");
        let refused_files = IntGauge::with_opts(refused_options).expect("the name is well formed");
        registry.register(Box::new(refused_files.clone())).expect("every name is registered once");
        let counters = counters.into();
        let gauges = gauges.into();
        Self { registry, counters, gauges, source_counters, source_gauges, dead_letters, refused_files }
    }

    fn render(self, status: PipelineSnapshot, refused_files: usize) -> String {
        let PipelineSnapshot { components, sources, dead_letters_bytes, dead_letters_files_lost } = status;
        self.refused_files.set(refused_files as i64);
        for (component, counts) in &components {
            for (key, value) in counts.to_pairs() {
                if let Some((_, factor, counter)) = self.counters.iter().find(|(name, ..)| *name == key) {
                    counter.with_label_values(&[&**component]).inc_by(value as f64 * factor);
                } else if let Some((_, gauge)) = self.gauges.iter().find(|(name, _)| *name == key) {
                    gauge.with_label_values(&[&**component]).set(value.cast_signed());
                }
            }
        }
        for (component, counts) in &sources {
            for (key, value) in counts {
                if GAUGES_OF_SOURCES.contains(key) {
                    self.source_gauges.with_label_values(&[&**component, key]).set(value.cast_signed());
                    continue;
                }
                self.source_counters.with_label_values(&[&**component, key]).inc_by(*value as f64);
            }
        }
        for (key, value) in [("bytes", dead_letters_bytes), ("files_lost", dead_letters_files_lost)] {
            self.dead_letters.with_label_values(&[key]).set(value.cast_signed());
        }
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text).expect("writing to memory cannot fail");
        String::from_utf8(text).expect("the encoder writes UTF-8")
    }
}
