//! Sets up the structured logs and the traces of a node.

use crate::config::{self, Telemetry};
use anyhow::Context;
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::tonic_types::metadata::MetadataMap;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig, Identity};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{self, Sampler, SdkTracerProvider, SpanData};
use pipeline::gate::{ExposureGateState, Gate};
use pipeline::tls::ClientTls;
use std::path::Path;
use std::sync::OnceLock;
use tracing::Subscriber;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};
use tracing_subscriber::{Registry, reload};

/// The crates whose messages count as those of `node`.
const CRATES: [&str; 5] = ["replica", "store", "iam", "siem", "backup"];

static LEVELS: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Starts logging (JSON lines on standard error) and, if a collector is configured, tracing. Traces to an exposed
/// collector pass through `gate`.
pub fn start(config: &Telemetry, node: &str, gate: &Gate) -> anyhow::Result<Option<SdkTracerProvider>> {
    let logs = tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(std::io::stderr);
    let (levels, handle) = reload::Layer::new(filter(&config.log)?);
    LEVELS.get_or_init(|| handle);
    // A support bundle leaves out the text of most messages, and identifies them by their line.
    let logs = logs.with_line_number(true).with_filter(levels);
    let provider = config.otlp.as_deref().map(|endpoint| provider(endpoint, config, node, gate)).transpose()?;
    let traces = provider.as_ref().map(span_layer);
    tracing_subscriber::registry().with(logs).with(traces).try_init().context("logging is already initialised")?;
    Ok(provider)
}

/// Returns the layer that passes spans to a provider.
pub(crate) fn span_layer<S>(provider: &SdkTracerProvider) -> impl Layer<S> + use<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    // Only Holdfast's own spans: those of libraries would record every packet.
    tracing_opentelemetry::layer::<S>()
        .with_tracer(provider.tracer("holdfast"))
        .with_filter(EnvFilter::new(for_all_crates("off,node=debug,api::guard=debug,s3s=off")))
}

/// Replaces the filter of the logs.
pub(super) fn set_log(log: &str) {
    if let Some(Err(error)) = LEVELS.get().map(|levels| filter(log).and_then(|new| Ok(levels.reload(new)?))) {
        tracing::error!(%error, "cannot change the log level");
    }
}

fn filter(log: &str) -> anyhow::Result<EnvFilter> {
    // The node itself logs the relevant Raft events. The library's messages are for its developers.
    let raft = if log.contains("openraft") { "" } else { ",openraft=off" };
    // The messages of s3s have the names of recordings and the signatures of links.
    EnvFilter::try_new(for_all_crates(log) + raft + ",s3s=off").with_context(|| format!("telemetry.log = '{log}'"))
}

/// Checks the settings. Returns an error for settings that prevent a node from starting, and warnings for settings that
/// have no effect. Needs a runtime, and sends nothing.
pub fn check(config: &Telemetry) -> anyhow::Result<Vec<String>> {
    filter(&config.log)?;
    config.otlp.as_deref().map(|endpoint| exporter(endpoint, config)).transpose()?;
    let is_unknown = |part: &&str| !part.contains(['=', '[']) && part.parse::<LevelFilter>().is_err();
    let unknown = config.log.split(',').map(str::trim).filter(is_unknown);
    Ok(unknown.map(|part| format!("telemetry.log: '{part}' is not a level: use error, warn, info or debug")).collect())
}

fn exporter(endpoint: &str, config: &Telemetry) -> anyhow::Result<SpanExporter> {
    let mut builder = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
    if config.has_tls() {
        builder = builder.with_tls_config(client_tls(&config.otlp_tls).context("telemetry.otlp_tls")?);
    }
    if let Some(path) = &config.otlp_authorization {
        builder = builder.with_metadata(authorization(path).context("telemetry.otlp_authorization")?);
    }
    builder.build().with_context(|| format!("telemetry.otlp = '{endpoint}'"))
}

fn client_tls(files: &ClientTls) -> anyhow::Result<ClientTlsConfig> {
    // The exporter does not name a file that it cannot use, and accepts a CA file without certificates.
    files.load()?;
    let tls = match &files.ca {
        Some(path) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(config::read(path)?)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    let (Some(certificate), Some(key)) = (&files.certificate, &files.key) else { return Ok(tls) };
    Ok(tls.identity(Identity::from_pem(config::read(certificate)?, config::read(key)?)))
}

fn authorization(path: &Path) -> anyhow::Result<MetadataMap> {
    let value = HeaderValue::from_str(&pipeline::resource::read_secret(path)?);
    let mut value = value.context("the file holds characters that no header may have")?;
    value.set_sensitive(true);
    Ok(MetadataMap::from_headers(HeaderMap::from_iter([(AUTHORIZATION, value)])))
}

/// An exporter that drops spans unless its gate is open.
#[derive(Debug)]
struct GatedExporter {
    exporter: SpanExporter,
    gate: Gate,
}

impl trace::SpanExporter for GatedExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        if self.gate.state() != ExposureGateState::Open {
            return Ok(());
        }
        trace::SpanExporter::export(&self.exporter, batch).await
    }

    fn set_resource(&mut self, resource: &Resource) {
        trace::SpanExporter::set_resource(&mut self.exporter, resource);
    }
}

fn provider(endpoint: &str, config: &Telemetry, node: &str, gate: &Gate) -> anyhow::Result<SdkTracerProvider> {
    let gate = if config.is_exposed() { gate.clone() } else { Gate::new(ExposureGateState::Open) };
    let exporter = GatedExporter { exporter: exporter(endpoint, config)?, gate };
    let resource = Resource::builder()
        .with_service_name("holdfast")
        .with_attribute(KeyValue::new("service.instance.id", node.to_owned()))
        .build();
    let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(config.trace_ratio)));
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
