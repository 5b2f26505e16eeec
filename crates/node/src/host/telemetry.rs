//! Sets up the structured logs and the traces of a node.

use crate::config::{self, TelemetryConfig};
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
const TOPIC_CRATES: [&str; 5] = ["replica", "store", "iam", "siem", "backup"];

static FILTER_HANDLE: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Starts logging (JSON lines on standard error) and, if a collector is configured, tracing. Traces to an exposed
/// collector pass through `gate`.
pub fn start(config: &TelemetryConfig, node: &str, gate: &Gate) -> anyhow::Result<Option<SdkTracerProvider>> {
    let logs = tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(std::io::stderr);
    let (filter_layer, handle) = reload::Layer::new(parse_filter(&config.log)?);
    FILTER_HANDLE.get_or_init(|| handle);
    // A support bundle leaves out the text of most messages, and identifies them by their line.
    let logs = logs.with_line_number(true).with_filter(filter_layer);
    let provider = config.otlp.as_deref().map(|endpoint| build_provider(endpoint, config, node, gate)).transpose()?;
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
        .with_filter(EnvFilter::new(expand_node_directive("off,node=debug,api::guard=debug,s3s=off")))
}

/// Replaces the filter of the logs.
pub(super) fn set_log_filter(log: &str) {
    if let Some(Err(error)) =
        FILTER_HANDLE.get().map(|handle| parse_filter(log).and_then(|filter| Ok(handle.reload(filter)?)))
    {
        tracing::error!(%error, "cannot change the log level");
    }
}

fn parse_filter(log: &str) -> anyhow::Result<EnvFilter> {
    // The node itself logs the relevant Raft events. The library's messages are for its developers.
    let raft_directive = if log.contains("openraft") { "" } else { ",openraft=off" };
    // The messages of s3s have the names of recordings and the signatures of links.
    EnvFilter::try_new(expand_node_directive(log) + raft_directive + ",s3s=off")
        .with_context(|| format!("telemetry.log = '{log}'"))
}

/// Checks the settings. Returns an error for settings that prevent a node from starting, and warnings for settings that
/// have no effect. Needs a runtime, and sends nothing.
pub fn check(config: &TelemetryConfig) -> anyhow::Result<Vec<String>> {
    parse_filter(&config.log)?;
    config.otlp.as_deref().map(|endpoint| build_exporter(endpoint, config)).transpose()?;
    let is_unknown = |part: &&str| !part.contains(['=', '[']) && part.parse::<LevelFilter>().is_err();
    let unknown = config.log.split(',').map(str::trim).filter(is_unknown);
    Ok(unknown.map(|part| format!("telemetry.log: '{part}' is not a level: use error, warn, info or debug")).collect())
}

fn build_exporter(endpoint: &str, config: &TelemetryConfig) -> anyhow::Result<SpanExporter> {
    let mut builder = SpanExporter::builder().with_tonic().with_endpoint(endpoint);
    if config.has_tls() {
        builder = builder.with_tls_config(client_tls(&config.otlp_tls).context("telemetry.otlp_tls")?);
    }
    if let Some(path) = &config.otlp_authorization {
        builder = builder.with_metadata(authorization_metadata(path).context("telemetry.otlp_authorization")?);
    }
    builder.build().with_context(|| format!("telemetry.otlp = '{endpoint}'"))
}

fn client_tls(files: &ClientTls) -> anyhow::Result<ClientTlsConfig> {
    // The exporter does not name a file that it cannot use, and accepts a CA file without certificates.
    files.load()?;
    let tls = match &files.ca {
        Some(path) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(config::read_file(path)?)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    let (Some(certificate), Some(key)) = (&files.certificate, &files.key) else { return Ok(tls) };
    Ok(tls.identity(Identity::from_pem(config::read_file(certificate)?, config::read_file(key)?)))
}

fn authorization_metadata(path: &Path) -> anyhow::Result<MetadataMap> {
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

fn build_provider(
    endpoint: &str,
    config: &TelemetryConfig,
    node: &str,
    gate: &Gate,
) -> anyhow::Result<SdkTracerProvider> {
    let gate = if config.is_exposed() { gate.clone() } else { Gate::new(ExposureGateState::Open) };
    let exporter = GatedExporter { exporter: build_exporter(endpoint, config)?, gate };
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
fn expand_node_directive(filter: &str) -> String {
    let level = filter.split(',').find_map(|directive| directive.trim().strip_prefix("node="));
    let topics = level.into_iter().flat_map(|level| TOPIC_CRATES.map(|name| format!("{name}={level},")));
    topics.chain([filter.to_owned()]).collect()
}
