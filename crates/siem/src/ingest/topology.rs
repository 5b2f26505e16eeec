//! The parts of the node's event pipeline: its topology as the configuration names it, and the region's event log, to
//! which it passes events for detection.

use super::event_log::{DedupMode, LoggedEvent, append};
use crate::config::{DetectionConfig, DetectionWebhook};
use crate::sources::Sources;
use anyhow::{Context, ensure};
use async_trait::async_trait;
use detection::{Event, RawEvent};
use encryption::FileCipher;
use machine::command::EventIdentity;
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::DAY_MS;
use model::time::Clock;
use parking_lot::RwLock;
use pipeline::dead_letter::{LetterOperation, LetterOperationKind};
use pipeline::runtime::{BuiltinSink, DeadLetterHooks, PipelineMonitor};
use pipeline::sink::SinkError;
use pipeline::topology::{Topology, TopologyFinding};
use pipeline::transform::enrich::{CountryLookup, ListRegistry};
use replica::Node;
use replica::world::SystemClock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use store::retention::erasure::task::is_erased;

/// The maximum number of streams whose events are proposed at once.
const CONCURRENT_STREAMS_MAX: usize = 128;
/// The tenant that owns the pipeline's events by default.
pub(super) const DEFAULT_TENANT: &str = "platform";

/// Returns the folder for the pipeline's files inside the node's data.
pub fn folder(data: &Path) -> PathBuf {
    data.join("pipeline")
}

/// Reads the topology of a configuration, and tests its secrets and certificates. The error has a line for each
/// finding.
pub fn load_checked(config: &DetectionConfig) -> anyhow::Result<Topology> {
    let topology = parse(config, &read_text(config)?, ListRegistry::default())?;
    fail_on_findings(config, &topology.check_secrets("", &(Arc::new(SystemClock::new()) as Arc<dyn Clock>)))?;
    Ok(topology)
}

/// Like [`load_checked`], and also tries to open the list of addresses.
pub fn check(config: &DetectionConfig) -> anyhow::Result<Topology> {
    let topology = load_checked(config)?;
    config.addresses.as_deref().map(CountryLookup::open).transpose().context("detection.addresses")?;
    Ok(topology)
}

/// Returns the text of a configuration's topology.
pub(super) fn read_text(config: &DetectionConfig) -> anyhow::Result<String> {
    match &config.pipeline {
        Some(path) => std::fs::read_to_string(path).with_context(|| path.display().to_string()),
        None => translate_legacy_keys(config),
    }
}

/// Checks a text as the topology of a configuration.
pub(super) fn parse(config: &DetectionConfig, text: &str, lists: ListRegistry) -> anyhow::Result<Topology> {
    let folder = config.pipeline.as_deref().and_then(Path::parent).unwrap_or(Path::new(".")).to_owned();
    let (topology, findings) = Topology::read_with_lists("", text, folder, lists);
    fail_on_findings(config, &findings).map(|()| topology)
}

/// Fails with the findings, each with the line or the key that the operator has written.
fn fail_on_findings(config: &DetectionConfig, findings: &[TopologyFinding]) -> anyhow::Result<()> {
    let describe = |finding: &TopologyFinding| match &config.pipeline {
        Some(path) => TopologyFinding { file: path.to_string_lossy().into(), ..finding.clone() }.to_string(),
        None => {
            let key = finding.component.as_deref().unwrap_or_default().replace('-', "_");
            format!("detection.{key}: {}", finding.problem)
        }
    };
    ensure!(findings.is_empty(), "{}", findings.iter().map(describe).collect::<Vec<_>>().join("\n"));
    Ok(())
}

/// Translates the keys of `[detection]` into a topology. Stored positions and metrics have the components' names.
fn translate_legacy_keys(config: &DetectionConfig) -> anyhow::Result<String> {
    let mut sources = BTreeMap::new();
    let mut sinks = BTreeMap::new();
    for (mode, address) in [("udp", config.syslog_udp), ("tcp", config.syslog_tcp)] {
        let Some(address) = address.map(|address| address.to_string()) else { continue };
        sources.insert(format!("syslog-{mode}"), toml::toml! { type = "syslog" mode = mode address = address });
    }
    if let Some(path) = &config.file {
        let path = path.to_str().context("detection.file: not UTF-8")?;
        sources.insert("file".into(), toml::toml! { type = "file" format = "syslog" paths = [path] });
    }
    if let Some(DetectionWebhook { url, secret, recipient }) = config.webhook.clone() {
        let secret = secret.to_str().context("detection.webhook.secret: not UTF-8")?;
        let mut sink = toml::toml! {
            type = "webhook"
            inputs = ["incidents"]
            url = url
            secret = secret
            timeout_seconds = 5
            wants = { topics = ["incident", "page", "ticket"] }
        };
        sink.extend(recipient.map(|name| ("recipient".into(), name.into())));
        sinks.insert("webhook".into(), sink);
    }
    Ok(toml::to_string(&BTreeMap::from([("sources", sources), ("sinks", sinks)]))?)
}

/// The parts of a running pipeline that API requests use.
pub struct RunningPipeline {
    pub(crate) monitor: PipelineMonitor,
    /// The folder with the dead letters.
    pub(crate) dead_letters_folder: PathBuf,
    /// The encryption of its files.
    pub(crate) cipher: FileCipher,
    /// A lock that admits one request on dead letters at a time.
    pub(crate) lock: Arc<tokio::sync::Mutex<()>>,
}

/// Writes operations on dead letters to the audit log, and expires the letters together with their tenant's events.
pub struct DeadLetterAudit(pub Arc<Node>);

#[async_trait]
impl DeadLetterHooks for DeadLetterAudit {
    async fn audit(&self, operation: &LetterOperation) -> bool {
        let node = &self.0;
        let action = match operation.kind {
            LetterOperationKind::Drop => ::audit::Action::DeadLettersDrop,
            LetterOperationKind::Replay => ::audit::Action::DeadLettersReplay,
            LetterOperationKind::View => ::audit::Action::DeadLettersView,
        };
        let old = serde_json::json!({"letters": operation.letters, "count": operation.count, "by": operation.by});
        let draft = AuditDraft {
            tenant: Some(DEFAULT_TENANT.into()),
            user: Some(operation.by.clone()),
            resource: Some(format!("pipeline/{}/dead-letters", node.local.name)),
            values: Some((Some(old.to_string()), None)),
            node: node.local.id,
            ..AuditDraft::new(action)
        };
        node.write_audit(TenantId::PLATFORM, draft).await.is_ok()
    }

    fn cutoff_ms(&self, tenant: &str) -> u64 {
        let node = &self.0;
        let control = self.0.control();
        match control.tenant_ids.get(tenant).filter(|id| !control.retention.holds.contains_key(id)) {
            Some(id) if is_erased(node, *id) => u64::MAX,
            // Whole days, so that a file is rewritten once a day at most.
            Some(id) => {
                control.event_retention_ms(*id).map_or(0, |ms| node.now_ms().saturating_sub(ms) / DAY_MS * DAY_MS)
            }
            None => 0,
        }
    }
}

/// Returns the identity for deduplicating an event that is sent again. It includes the event's unique position, or its
/// content if it has none. It also includes the processed event, because several routes of the topology may lead here.
fn event_identity(event: &RawEvent) -> EventIdentity {
    let event_id = event.id();
    EventIdentity::from_parts(
        "holdfast event of the pipeline 1",
        &[event_id.as_bytes(), &[event.source as u8], &event.bytes],
    )
}

/// The region's event log, which detection reads.
pub(super) struct EventLogInlet {
    node: Arc<Node>,
    sources: Arc<Sources>,
    /// The topology whose sources send events here; during a reload, the old and the new one.
    topologies: RwLock<Vec<Topology>>,
}

fn with_tenant(tenant: &str, events: impl IntoIterator<Item = RawEvent>) -> Vec<LoggedEvent> {
    events.into_iter().map(|raw| LoggedEvent { raw, tenant: Some(tenant.to_owned()) }).collect()
}

impl EventLogInlet {
    pub(super) fn new(node: &Arc<Node>, sources: &Arc<Sources>) -> Self {
        Self { node: Arc::clone(node), sources: Arc::clone(sources), topologies: RwLock::default() }
    }

    pub(super) fn set_topologies(&self, topologies: &[&Topology]) {
        *self.topologies.write() = topologies.iter().copied().cloned().collect();
    }

    fn is_replayable(&self, stream: &str) -> bool {
        self.topologies.read().iter().any(|topology| topology.is_replayable(stream))
    }

    /// Refuses events of tenants that do not exist or whose data must not be stored in this region.
    fn admit(&self, tenant: &str) -> Result<(), SinkError> {
        let control = self.node.control();
        match control.tenant(tenant) {
            _ if tenant == DEFAULT_TENANT => Ok(()),
            None => Err(SinkError::Permanent(format!("there is no tenant '{tenant}'"))),
            Some(existing) if !existing.allows_region(self.node.region.id) => {
                Err(SinkError::Permanent(format!("events of '{tenant}' must not be in this region")))
            }
            Some(_) => Ok(()),
        }
    }
}

#[async_trait]
impl BuiltinSink for EventLogInlet {
    fn count_event(&self, tenant: Option<&str>, source: &str, event: Option<&Event>) {
        // Events that `append` will refuse become dead letters.
        let admitted = tenant.map_or(Ok(()), |tenant| self.admit(tenant));
        if let Err(SinkError::Permanent(reason)) = &admitted {
            self.sources.record_refusal(source, reason);
        }
        self.sources.count(tenant, source, event.filter(|_| admitted.is_ok()));
    }

    fn joins_calls(&self) -> bool {
        self.node.control().joins_calls_by_default
    }

    async fn append(&self, tenant: &str, events: Vec<RawEvent>) -> Result<(), SinkError> {
        self.admit(tenant)?;
        // Sources that are read again after a crash deliver each stream in order: positions reveal their duplicates.
        let mut streams: BTreeMap<Arc<str>, Vec<RawEvent>> = BTreeMap::new();
        let mut others = Vec::new();
        for event in events {
            let stream = event.position.as_ref().map(|position| Arc::clone(&position.stream));
            match stream.filter(|stream| self.is_replayable(stream)) {
                Some(stream) => streams.entry(stream).or_default().push(event),
                None => others.push(event),
            }
        }
        let draft = AuditDraft {
            tenant: Some(tenant.into()),
            resource: Some("events/pipeline".into()),
            node: self.node.local.id,
            ..AuditDraft::new(::audit::Action::Ingest)
        };
        let retry_later = |error: api::problem::Problem| SinkError::Temporary(error.to_string());
        if !others.is_empty() {
            let dedup = DedupMode::Identities(others.iter().map(|event| Some(event_identity(event))).collect());
            append(&self.node, with_tenant(tenant, others), dedup, &draft).await.map_err(retry_later)?;
        }
        // A folder with a file for each event has as many streams, which share a sync if they are proposed together.
        let mut streams: Vec<_> = streams.into_iter().collect();
        // Puts file 9 before file 10.
        streams.sort_by_key(|(stream, _)| stream.len());
        for chunk in streams.chunks_mut(CONCURRENT_STREAMS_MAX) {
            let mut appends = Vec::new();
            for (stream, events) in chunk {
                appends.push(append(
                    &self.node,
                    with_tenant(tenant, events.drain(..)),
                    DedupMode::Position(stream),
                    &draft,
                ));
            }
            futures::future::try_join_all(appends).await.map_err(retry_later)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::{Position, SourceKind};
    use pipeline::plan::Plan;
    use pipeline::topology::{DETECTOR, INCIDENTS};

    #[test]
    fn event_deduplication_key_depends_on_position_and_content() {
        let event = |stream: Option<&str>, sequence, received_ms, text: &'static str| RawEvent {
            source: SourceKind::Otlp,
            received_ms,
            position: stream.map(|stream| Position { stream: stream.into(), sequence }),
            bytes: text.as_bytes().into(),
        };
        assert_eq!(
            event_identity(&event(None, 0, 1, "a")),
            event_identity(&event(None, 0, 2, "a")),
            "sent again later"
        );
        assert_ne!(event_identity(&event(None, 0, 1, "a")), event_identity(&event(None, 0, 1, "b")));
        let line = |sequence, text| event(Some("eu-1.syslog@5"), sequence, 1, text);
        assert_eq!(event_identity(&line(7, "a")), event_identity(&line(7, "a")));
        assert_ne!(event_identity(&line(7, "a")), event_identity(&line(8, "a")), "equal lines at different positions");
        assert_ne!(event_identity(&line(7, "a")), event_identity(&line(7, "b")), "one line through two routes");
    }

    #[test]
    fn legacy_source_settings_become_pipeline_topology() {
        let config: DetectionConfig =
            toml::from_str("syslog_udp = '127.0.0.1:0'\nsyslog_tcp = '127.0.0.1:0'\nfile = '/var/log/auth.log'")
                .unwrap();
        let topology = load_checked(&config).unwrap();
        let names: Vec<&str> = topology.sources.iter().map(|source| &*source.name).collect();
        assert_eq!(names, ["file", "syslog-tcp", "syslog-udp"]);
        let plan = Plan::new(&topology).unwrap();
        assert!(names.iter().all(|name| plan.reachable_sinks(name) == [DETECTOR.into()]));
        assert!(topology.is_replayable("eu-1.file@5/1") && !topology.is_replayable("eu-1.syslog-udp@5"));
        assert!(self::load_checked(&DetectionConfig::default()).unwrap().sources.is_empty());
    }

    #[test]
    fn legacy_webhook_becomes_incident_sink() {
        let keys = "webhook = { url = 'https://localhost', secret = 'none', recipient = 'soc' }";
        let config: DetectionConfig = toml::from_str(keys).unwrap();
        let parsed = parse(&config, &read_text(&config).unwrap(), ListRegistry::default()).unwrap();
        assert_eq!(Plan::new(&parsed).unwrap().reachable_sinks(INCIDENTS), ["webhook".into()]);
        assert_eq!(parsed.sinks[0].recipient.as_deref(), Some("soc"));
        assert!(load_checked(&config).err().unwrap().to_string().starts_with("detection.webhook: "));
    }
}
