//! Renews this node's certificates in time, and reports those that expire soon in metrics, the audit log and the
//! status.

use super::expiry::{self, CertificateExpiry, CertificateFinding, OfflineTrustGap};
use super::files::CertificateFiles;
use super::renewal::{CertificateRenewal, certificate_draft};
use super::server::ApiCertificate;
use crate::config::Config;
use crate::topics::Topics;
use machine::command::Command;
use machine::draft::AuditDraft;
use model::duration::HOUR_MS;
use parking_lot::Mutex;
use pipeline::topology::Topology;
use replica::Node;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use topology::TopologyService;
use transport::QuicLink;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between two checks of the expiries, unless a certificate is replaced. If no poll has run for this long,
/// the clock has jumped or the process was suspended.
const CHECK_INTERVAL_MS: u64 = 60_000;
/// The interval between warnings about a certificate that expires soon.
const WARN_INTERVAL_MS: u64 = 12 * HOUR_MS;

pub(crate) struct CertificateWatcher {
    topology: Arc<TopologyService>,
    api: Arc<ApiCertificate>,
    files: CertificateFiles,
    /// The pipeline in use, once the node has its data. Until then it may be unable to renew, so it warns of nothing.
    pipeline: OnceLock<watch::Receiver<Topology>>,
    /// The time of the last poll, in Unix milliseconds.
    polled_ms: AtomicU64,
    state: Mutex<WatcherState>,
}

struct WatcherState {
    renewal: CertificateRenewal,
    checked_ms: u64,
    warned_ms: u64,
    /// The purposes that have a metric, and whether each has a warning.
    reported: Vec<(String, bool)>,
    /// The entries that wait for the audit log.
    renewal_audit_queue: Vec<AuditDraft>,
    warning_audit_queue: Vec<AuditDraft>,
}

impl CertificateWatcher {
    /// Loads the certificates in use, and renews those that have expired while the node was down.
    pub(crate) fn start(
        topics: &Topics,
        link: &Arc<QuicLink>,
        api: &Arc<ApiCertificate>,
        config: &Config,
    ) -> anyhow::Result<Arc<Self>> {
        let topology = Arc::clone(&topics.topology);
        let api = Arc::clone(api);
        let renewal = CertificateRenewal::new(
            Arc::clone(&topology),
            Arc::clone(link),
            Arc::clone(&api),
            CertificateFiles::new(config),
        )?;
        let (reported, renewals, warnings) = Default::default();
        let state = Mutex::new(WatcherState {
            renewal,
            checked_ms: 0,
            warned_ms: 0,
            reported,
            renewal_audit_queue: renewals,
            warning_audit_queue: warnings,
        });
        let files = CertificateFiles::new(config);
        let pipeline = OnceLock::new();
        let polled_ms = AtomicU64::new(0);
        let watcher = Arc::new(Self { topology, api, files, pipeline, polled_ms, state });
        watcher.poll();
        let for_clients = Arc::downgrade(&watcher);
        let for_status = Arc::downgrade(&watcher);
        let api = Arc::downgrade(&watcher.api);
        watcher
            .api
            .renewal_hook
            .get_or_init(|| Box::new(move || for_clients.upgrade().iter().for_each(|watcher| watcher.poll_if_stale())));
        topics.status.certificate_findings.get_or_init(|| Box::new(move || Some(for_status.upgrade()?.findings())));
        pipeline::tls::RENEWAL_LOOKUP
            .get_or_init(|| Box::new(move |certificate| api.upgrade()?.successor(certificate)));
        Ok(watcher)
    }

    /// Renews the certificates that could not be renewed without the node's data, and starts to warn. Call it before
    /// the API listens.
    pub(crate) fn enable_warnings(&self, pipeline: watch::Receiver<Topology>) {
        self.pipeline.get_or_init(|| pipeline);
        self.poll();
    }

    /// Keeps the certificates and the cluster's keys current, until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let polling = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                self.poll();
                self.flush_audit().await;
            }
        };
        futures::future::join::<_, _>(polling, topology::trust::run(&self.topology)).await.0
    }

    fn node(&self) -> &Node {
        &self.topology.node
    }

    fn poll_if_stale(&self) {
        let is_stale = || self.node().world.clock.wall_ms().abs_diff(self.polled_ms.load(Relaxed)) >= CHECK_INTERVAL_MS;
        if is_stale() {
            // Handshakes that arrive together wait for a single poll.
            let mut state = self.state.lock();
            if is_stale() {
                self.poll_locked(&mut state);
            }
        }
    }

    fn poll(&self) {
        self.poll_locked(&mut self.state.lock());
    }

    fn poll_locked(&self, state: &mut WatcherState) {
        let now_ms = self.node().world.clock.wall_ms();
        let is_replaced = state.renewal.poll(&mut state.renewal_audit_queue);
        if self.pipeline.get().is_some() && (is_replaced || now_ms.abs_diff(state.checked_ms) >= CHECK_INTERVAL_MS) {
            self.report_expiries(state, is_replaced, now_ms);
        }
        self.polled_ms.store(now_ms, Relaxed);
    }

    /// Updates the metrics, and warns of the certificates that expire soon.
    fn report_expiries(&self, state: &mut WatcherState, is_replaced: bool, now_ms: u64) {
        let node = self.node();
        let (mut expiries, trust_gap) = self.expiries();
        expiries.extend(trust_gap.and_then(|gap| gap.expiry(&self.files, now_ms)));
        for CertificateExpiry { purpose, expires_ms, .. } in &expiries {
            let seconds = expires_ms.map_or(0, |ms| i64::try_from(ms / 1_000).unwrap_or(i64::MAX));
            node.metrics.certificate_expiry_seconds.with_label_values(&[purpose]).set(seconds);
        }
        for (removed, _) in
            state.reported.iter().filter(|(purpose, _)| expiries.iter().all(|expiry| expiry.purpose != *purpose))
        {
            let _ = node.metrics.certificate_expiry_seconds.remove_label_values(&[removed]);
        }
        let reported =
            Vec::from_iter(expiries.iter().map(|expiry| (expiry.purpose.clone(), expiry.warning(now_ms).is_some())));
        if is_replaced || reported != state.reported || now_ms.abs_diff(state.warned_ms) >= WARN_INTERVAL_MS {
            let warn = |expiry: &CertificateExpiry| {
                let warning = expiry.warning(now_ms)?;
                let CertificateExpiry { purpose, path, next_step: next, .. } = expiry;
                tracing::warn!(purpose, path = %path.display(), next, "the certificate {warning}");
                let refused = Some(format!("{warning}: {next}"));
                Some(AuditDraft { refused, ..certificate_draft(node, audit::Action::CertificateExpiring, purpose) })
            };
            state.warning_audit_queue = expiries.iter().filter_map(warn).collect();
            state.warned_ms = now_ms;
        }
        state.reported = reported;
        state.checked_ms = now_ms;
    }

    fn expiries(&self) -> (Vec<CertificateExpiry>, Option<OfflineTrustGap>) {
        let node = self.node();
        let current_topology = self.node().topology();
        let control = self.node().control();
        let is_cross_signed = topology::trust::cross_certificate(&current_topology.trust, &control).is_some();
        let mut expiries = Vec::from(expiry::node_expiries(&self.files, &current_topology.trust, is_cross_signed));
        if let Some(pipeline) = self.pipeline.get() {
            expiries.extend(expiry::pipeline_expiries(&pipeline.borrow(), |leaf| self.api.is_configured(leaf)));
        }
        let matches_host = current_topology
            .cluster
            .node(node.local.id)
            .is_none_or(|(_, member)| self.api.matches_host(&member.api.host));
        (expiries, OfflineTrustGap::detect(&self.files, &current_topology.trust, &control.signatures, matches_host))
    }

    fn findings(&self) -> Vec<CertificateFinding> {
        // Poll first, so that the status does not ask for a step that the operator has just taken.
        self.poll();
        let (expiries, trust_gap) = self.expiries();
        let now_ms = self.node().world.clock.wall_ms();
        let host = &self.node().local.api.host;
        let current_topology = self.node().topology();
        let hostname_finding = (!self.api.matches_host(host))
            .then(|| expiry::hostname_finding(&self.files, &current_topology.trust, host))
            .flatten();
        let expiring = expiries.iter().filter_map(|expiry| expiry.finding(now_ms));
        expiring.chain(trust_gap.map(|gap| gap.finding(now_ms))).chain(hostname_finding).collect()
    }

    /// Writes the queued audit entries. Without a leader that fails, and the next poll retries.
    async fn flush_audit(&self) {
        let node = self.node();
        let queues: [fn(&mut WatcherState) -> &mut Vec<AuditDraft>; 2] =
            [|state| &mut state.renewal_audit_queue, |state| &mut state.warning_audit_queue];
        for queue in queues {
            loop {
                let Some(draft) = queue(&mut self.state.lock()).pop() else { break };
                if node.propose(node.home_group_id(), &Command::Audit(draft.clone())).await.is_err() {
                    queue(&mut self.state.lock()).push(draft);
                    break;
                }
            }
        }
    }
}
