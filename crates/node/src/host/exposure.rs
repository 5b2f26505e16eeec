//! This node's exposures: listeners and sinks that reach beyond its machine without TLS or without authentication.
//!
//! [`find_exposures`] lists them, and [`run`] closes their [`Gate`] while the cluster is strict. The store is never affected.

use crate::config::{Config, ListenAddresses};
use machine::draft::AuditDraft;
use model::TenantId;
use pipeline::exposure::{check_topology, is_local};
use pipeline::gate::{ExposureGateState, Gate};
use pipeline::topology::Topology;
use replica::Node;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the published exposures are compared. A region that catches up may get an older record.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(60);

/// Returns all exposures of a configuration, each as its key and the remedy.
pub(crate) fn find_exposures(config: &Config, addresses: ListenAddresses, topology: &Topology) -> Vec<String> {
    let mut exposures = Vec::new();
    if config.metrics.is_exposed(addresses.metrics) {
        exposures.push(format!(
            "metrics.token: anybody can read /metrics at {}: name a file with a token, or listen on 127.0.0.1",
            addresses.metrics
        ));
    }
    if config.telemetry.is_exposed() {
        let remedy = "write https://…, and name otlp_authorization or a certificate in otlp_tls";
        exposures.push(format!("telemetry.otlp: traces are sent without TLS or without credentials: {remedy}"));
    }
    if config.backup.as_ref().is_some_and(|backup| backup.is_remote_without_tls()) {
        exposures.push("backup.bucket.endpoint: backups are sent without TLS: write https://…".into());
    }
    let detection = &config.detection;
    if detection.pipeline.is_some() {
        exposures.extend(check_topology(topology));
    }
    // The topology that is built from these keys has other names for them.
    for (key, address) in [("syslog_udp", detection.syslog_udp), ("syslog_tcp", detection.syslog_tcp)] {
        let Some(address) = address.filter(|address| !is_local(*address)) else { continue };
        let remedy = "describe a source with TLS and client_ca in detection.pipeline, or listen on 127.0.0.1";
        exposures.push(format!("detection.{key}: anybody can send events to {address}: {remedy}"));
    }
    exposures
}

/// Calls [`run`] again whenever the pipeline's topology changes the exposures, until the node stops.
pub(crate) async fn follow_pipeline(
    node: Arc<Node>,
    gate: Gate,
    config: watch::Receiver<Config>,
    addresses: ListenAddresses,
    mut topologies: watch::Receiver<Topology>,
) {
    loop {
        let exposures = find_exposures(&config.borrow(), addresses, &topologies.borrow_and_update());
        for exposure in &exposures {
            tracing::warn!("{exposure}; strict mode refuses it");
        }
        let changed = async {
            let differs = |topology: &Topology| find_exposures(&config.borrow(), addresses, topology) != exposures;
            let is_closed = topologies.wait_for(differs).await.is_err();
            if is_closed {
                // The pipeline has stopped, and the gate still guards the rest.
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = run(Arc::clone(&node), gate.clone(), exposures.clone()) => return,
        }
    }
}

/// Operates the gate, publishes the exposures and audits their use, until the node stops.
pub(crate) async fn run(node: Arc<Node>, gate: Gate, exposures: Vec<String>) {
    tokio::join!(
        operate_gate(&node, &gate, &exposures),
        publish(&node, &exposures),
        audit_use(&node, &gate, &exposures)
    );
}

async fn operate_gate(node: &Node, gate: &Gate, exposures: &[String]) {
    if exposures.is_empty() {
        // Nothing follows strict mode from here on, so an exposure that a reload brings must wait for a new decision.
        gate.set(ExposureGateState::Undecided);
        return;
    }
    let mut changes = node.control.machine.subscribe();
    // Strict mode may have been turned on while this node was down. Without a majority, its own state counts.
    let _ = node.confirmed_now_ms().await;
    loop {
        let required_state = required_gate_state(node);
        if required_state != gate.state() {
            gate.set(required_state);
            for exposure in exposures.iter().filter(|_| required_state == ExposureGateState::Closed) {
                tracing::error!("strict mode refuses {exposure}");
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn required_gate_state(node: &Node) -> ExposureGateState {
    let control = node.control();
    match control.is_strict(TenantId::PLATFORM) {
        true => ExposureGateState::Closed,
        // The cluster is set up once it has a session key. A new strict cluster is strict before that.
        false if control.session_keys.is_empty() => ExposureGateState::Undecided,
        false => ExposureGateState::Open,
    }
}

async fn publish(node: &Node, exposures: &[String]) {
    loop {
        let is_published = is_set_up(node) && node.publish_exposures(exposures).await.is_ok();
        tokio::time::sleep(if is_published { PUBLISH_INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

/// Writes one audit log entry, once the exposures are in use.
async fn audit_use(node: &Node, gate: &Gate, exposures: &[String]) {
    gate.wait_for(ExposureGateState::Open).await;
    let draft = AuditDraft {
        tenant: Some("platform".into()),
        resource: Some(format!("nodes/{}/exposures", node.local.name)),
        fields: vec!["plaintext".into()],
        values: Some((None, Some(serde_json::json!({"exposures": exposures}).to_string()))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::AccessBypass)
    };
    while !is_set_up(node) || node.write_audit(TenantId::PLATFORM, draft.clone()).await.is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn is_set_up(node: &Node) -> bool {
    !node.control().session_keys.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the keys of the exposures of a configuration with these sections.
    fn exposure_keys(metrics: &str, sections: &str, topology: &str) -> Vec<String> {
        let base = "node = 'n'\ncluster = 'c'\ndata = 'd'\nkeys = { audit = 'a' }\n\
                    tls = { authority = 'a', certificate = 'c', key = 'k', api_certificate = 'c', api_key = 'k' }\n";
        let config: Config = toml::from_str(&format!("{base}{sections}")).unwrap();
        let address = metrics.parse().unwrap();
        let addresses = ListenAddresses { link: address, api: address, metrics: address, s3: None, postgres: None };
        let exposures = find_exposures(&config, addresses, &Topology::read("t", topology, ".".into()).0);
        exposures.iter().map(|exposure| exposure.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn unprotected_listeners_and_sinks_are_reported_by_config_key() {
        let sections = "[telemetry]\notlp = 'https://traces.example:4317'\n[detection]\nsyslog_udp = '0.0.0.0:514'\n\
                        [backup]\nto = 's3://b'\nrecipients = []\nbucket = { endpoint = 'http://127.example' }";
        let expected = ["metrics.token", "telemetry.otlp", "backup.bucket.endpoint", "detection.syslog_udp"];
        assert_eq!(exposure_keys("192.0.2.1:7402", sections, ""), expected);
        let topology = "[sources.posted]\ntype = 'http'\naddress = '0.0.0.0:8088'\n\
                        [sinks.central]\ntype = 'syslog'\ninputs = ['alerts']\nhost = 'logs.example'\nport = 601";
        let exposures = exposure_keys("127.0.0.1:7402", "[detection]\npipeline = 't'", topology);
        assert_eq!(exposures, ["sources.posted.tls", "sinks.central.tls"]);
    }

    #[test]
    fn exposure_check_accepts_loopback_and_authenticated_tls() {
        let local = "[telemetry]\notlp = 'http://localhost:4317'\n[detection]\nsyslog_tcp = '[::1]:514'\n\
                     [backup]\nto = 's3://b'\nrecipients = []\nbucket = { endpoint = 'http://[::1]:9000' }";
        assert_eq!(exposure_keys("127.0.0.1:7402", local, ""), [""; 0]);
        let remote = "[metrics]\ntoken = 't'\n[telemetry]\notlp = 'https://traces.example'\notlp_authorization = 't'\n\
                      [backup]\nto = 's3://b'\nrecipients = []\nbucket = { endpoint = 'https://s3.example' }";
        assert_eq!(exposure_keys("0.0.0.0:7402", remote, ""), [""; 0]);
    }
}
