//! Renews this node's certificates in time, and reports those that expire soon in metrics, the audit log and the
//! status.

use super::expiry::{self, Concern, Expiry, Unsigned};
use super::files::Files;
use super::renewal::{Renewal, draft};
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

pub(crate) struct Certificates {
    manager: Arc<TopologyService>,
    api: Arc<ApiCertificate>,
    files: Files,
    /// The pipeline in use, once the node has its data. Until then it may be unable to renew, so it warns of nothing.
    pipeline: OnceLock<watch::Receiver<Topology>>,
    /// The time of the last poll, in Unix milliseconds.
    round_ms: AtomicU64,
    state: Mutex<State>,
}

struct State {
    renewal: Renewal,
    checked_ms: u64,
    warned_ms: u64,
    /// The purposes that have a metric, and whether each has a warning.
    reported: Vec<(String, bool)>,
    /// The entries that wait for the audit log.
    renewals: Vec<AuditDraft>,
    warnings: Vec<AuditDraft>,
}

impl Certificates {
    /// Loads the certificates in use, and renews those that have expired while the node was down.
    pub(crate) fn start(
        topics: &Topics,
        link: &Arc<QuicLink>,
        api: &Arc<ApiCertificate>,
        config: &Config,
    ) -> anyhow::Result<Arc<Self>> {
        let manager = Arc::clone(&topics.topology);
        let api = Arc::clone(api);
        let renewal = Renewal::new(Arc::clone(&manager), Arc::clone(link), Arc::clone(&api), Files::of(config))?;
        let (reported, renewals, warnings) = Default::default();
        let state = Mutex::new(State { renewal, checked_ms: 0, warned_ms: 0, reported, renewals, warnings });
        let files = Files::of(config);
        let pipeline = OnceLock::new();
        let round_ms = AtomicU64::new(0);
        let this = Arc::new(Self { manager, api, files, pipeline, round_ms, state });
        this.round();
        let for_clients = Arc::downgrade(&this);
        let for_status = Arc::downgrade(&this);
        let api = Arc::downgrade(&this.api);
        this.api.catch_up.get_or_init(|| Box::new(move || for_clients.upgrade().iter().for_each(|one| one.catch_up())));
        topics.status.certificates.get_or_init(|| Box::new(move || Some(for_status.upgrade()?.concerns())));
        pipeline::tls::RENEWAL_LOOKUP
            .get_or_init(|| Box::new(move |certificate| api.upgrade()?.successor(certificate)));
        Ok(this)
    }

    /// Renews the certificates that could not be renewed without the node's data, and starts to warn. Call it before
    /// the API listens.
    pub(crate) fn open(&self, pipeline: watch::Receiver<Topology>) {
        self.pipeline.get_or_init(|| pipeline);
        self.round();
    }

    /// Keeps the certificates and the cluster's keys current, until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let rounds = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                self.round();
                self.audit().await;
            }
        };
        futures::future::join::<_, _>(rounds, topology::trust::run(&self.manager)).await.0
    }

    fn node(&self) -> &Node {
        &self.manager.node
    }

    fn catch_up(&self) {
        let is_late = || self.node().world.clock.wall_ms().abs_diff(self.round_ms.load(Relaxed)) >= CHECK_INTERVAL_MS;
        if is_late() {
            // Handshakes that arrive together wait for a single poll.
            let mut state = self.state.lock();
            if is_late() {
                self.advance(&mut state);
            }
        }
    }

    fn round(&self) {
        self.advance(&mut self.state.lock());
    }

    fn advance(&self, state: &mut State) {
        let now_ms = self.node().world.clock.wall_ms();
        let is_replaced = state.renewal.round(&mut state.renewals);
        if self.pipeline.get().is_some() && (is_replaced || now_ms.abs_diff(state.checked_ms) >= CHECK_INTERVAL_MS) {
            self.check(state, is_replaced, now_ms);
        }
        self.round_ms.store(now_ms, Relaxed);
    }

    /// Updates the metrics, and warns of the certificates that expire soon.
    fn check(&self, state: &mut State, is_replaced: bool, now_ms: u64) {
        let node = self.node();
        let (mut all, unsigned) = self.expiries();
        all.extend(unsigned.and_then(|gap| gap.expiry(&self.files, now_ms)));
        for Expiry { purpose, expires_ms, .. } in &all {
            let seconds = expires_ms.map_or(0, |ms| i64::try_from(ms / 1_000).unwrap_or(i64::MAX));
            node.metrics.certificate_expiry_seconds.with_label_values(&[purpose]).set(seconds);
        }
        for (gone, _) in state.reported.iter().filter(|(purpose, _)| all.iter().all(|one| one.purpose != *purpose)) {
            let _ = node.metrics.certificate_expiry_seconds.remove_label_values(&[gone]);
        }
        let reported = Vec::from_iter(all.iter().map(|one| (one.purpose.clone(), one.warning(now_ms).is_some())));
        if is_replaced || reported != state.reported || now_ms.abs_diff(state.warned_ms) >= WARN_INTERVAL_MS {
            let warn = |expiry: &Expiry| {
                let why = expiry.warning(now_ms)?;
                let Expiry { purpose, path, next, .. } = expiry;
                tracing::warn!(purpose, path = %path.display(), next, "the certificate {why}");
                let refused = Some(format!("{why}: {next}"));
                Some(AuditDraft { refused, ..draft(node, audit::Action::CertificateExpiring, purpose) })
            };
            state.warnings = all.iter().filter_map(warn).collect();
            state.warned_ms = now_ms;
        }
        state.reported = reported;
        state.checked_ms = now_ms;
    }

    fn expiries(&self) -> (Vec<Expiry>, Option<Unsigned>) {
        let node = self.node();
        let known = self.node().topology();
        let control = self.node().control();
        let is_cross_signed = topology::trust::cross_certificate(&known.trust, &control).is_some();
        let mut all = Vec::from(expiry::expiries(&self.files, &known.trust, is_cross_signed));
        if let Some(pipeline) = self.pipeline.get() {
            all.extend(expiry::of_pipeline(&pipeline.borrow(), |leaf| self.api.is_configured(leaf)));
        }
        let is_named = known.cluster.node(node.local.id).is_none_or(|(_, own)| self.api.names(&own.api.host));
        (all, Unsigned::find(&self.files, &known.trust, &control.signatures, is_named))
    }

    fn concerns(&self) -> Vec<Concern> {
        // Poll first, so that the status does not ask for a step that the operator has just taken.
        self.round();
        let (all, unsigned) = self.expiries();
        let now_ms = self.node().world.clock.wall_ms();
        let host = &self.node().local.api.host;
        let known = self.node().topology();
        let unnamed = (!self.api.names(host)).then(|| expiry::unnamed(&self.files, &known.trust, host)).flatten();
        let ending = all.iter().filter_map(|one| one.concern(now_ms));
        ending.chain(unsigned.map(|gap| gap.concern(now_ms))).chain(unnamed).collect()
    }

    /// Writes the queued audit entries. Without a leader that fails, and the next poll retries.
    async fn audit(&self) {
        let node = self.node();
        let lists: [fn(&mut State) -> &mut Vec<AuditDraft>; 2] =
            [|state| &mut state.renewals, |state| &mut state.warnings];
        for list in lists {
            loop {
                let Some(draft) = list(&mut self.state.lock()).pop() else { break };
                if node.propose(node.home_group_id(), &Command::Audit(draft.clone())).await.is_err() {
                    list(&mut self.state.lock()).push(draft);
                    break;
                }
            }
        }
    }
}
