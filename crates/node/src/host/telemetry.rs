//! Sets up the structured logs and the traces of a node.

use crate::config::Telemetry;
use anyhow::Context;
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

/// The crates whose messages count as those of `node`.
const CRATES: [&str; 5] = ["replica", "store", "iam", "siem", "backup"];

/// Starts logging (JSON lines on standard error) and, if a collector is configured, tracing.
pub fn start(config: &Telemetry, node: &str) -> anyhow::Result<Option<SdkTracerProvider>> {
    let logs = tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(std::io::stderr);
    let logs = logs.with_filter(filter(config)?);
    let provider = config.otlp.as_deref().map(|endpoint| provider(endpoint, config.trace_ratio, node)).transpose()?;
    let traces = provider.as_ref().map(|provider| {
        // Only spans of this program: those of libraries would record every packet.
        tracing_opentelemetry::layer()
            .with_tracer(provider.tracer("holdfast"))
            .with_filter(EnvFilter::new(for_all_crates("off,node=debug")))
    });
    tracing_subscriber::registry().with(logs).with(traces).try_init().context("logs are started once")?;
    Ok(provider)
}

fn filter(config: &Telemetry) -> anyhow::Result<EnvFilter> {
    let log = &config.log;
    // The node itself logs the relevant Raft events. The library's messages are for its developers.
    let raft = if log.contains("openraft") { "" } else { ",openraft=off" };
    EnvFilter::try_new(for_all_crates(log) + raft).with_context(|| format!("telemetry.log = '{log}'"))
}

/// Checks the settings. Returns an error for settings that prevent a node from starting, and warnings for settings that
/// have no effect. Needs a runtime, and sends nothing.
pub fn check(config: &Telemetry) -> anyhow::Result<Vec<String>> {
    filter(config)?;
    config.otlp.as_deref().map(exporter).transpose()?;
    let is_unknown = |part: &&str| !part.contains(['=', '[']) && part.parse::<LevelFilter>().is_err();
    let unknown = config.log.split(',').map(str::trim).filter(is_unknown);
    Ok(unknown.map(|part| format!("telemetry.log: '{part}' is not a level: use error, warn, info or debug")).collect())
}

fn exporter(endpoint: &str) -> anyhow::Result<SpanExporter> {
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build();
    exporter.with_context(|| format!("telemetry.otlp = '{endpoint}'"))
}

fn provider(endpoint: &str, ratio: f64, node: &str) -> anyhow::Result<SdkTracerProvider> {
    let exporter = exporter(endpoint)?;
    let resource = Resource::builder()
        .with_service_name("holdfast")
        .with_attribute(KeyValue::new("service.instance.id", node.to_owned()))
        .build();
    let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio)));
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_sampler(sampler).with_resource(resource).build())
}

/// Sends the remaining traces.
pub fn stop(provider: Option<SdkTracerProvider>) {
    if let Some(provider) = provider
        && let Err(error) = provider.shutdown()
    {
        tracing::warn!(%error, "the last traces were not sent");
    }
}

/// Extends the level that a filter sets for `node` to the crates of the topics.
fn for_all_crates(filter: &str) -> String {
    let level = filter.split(',').find_map(|directive| directive.trim().strip_prefix("node="));
    let topics = level.into_iter().flat_map(|level| CRATES.map(|name| format!("{name}={level},")));
    topics.chain([filter.to_owned()]).collect()
}
