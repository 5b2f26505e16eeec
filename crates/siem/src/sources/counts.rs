//! The counts of a node's sources, in memory. Every tenant has its own bounds, so none can crowd out another.

use super::activity::{HOSTS_MAX, HostDelays};
use super::fields::FieldTracker;
use super::share::{ShareBaseline, UnderstoodShare};
use crate::types::SourceView;
use detection::{Event, LogSource};
use model::duration::{DAY_MS, MINUTE_MS};
use pipeline::transform::exchange::is_unjoined;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most sources of a tenant. Further ones are counted together as [`OVERFLOW_SOURCE`].
pub(super) const SOURCES_MAX: usize = 100;
const OVERFLOW_SOURCE: &str = "(others)";
/// The most log sources in all sources of a tenant, and their longest labels. Others count as not arriving.
const LOG_SOURCES_MAX: usize = 2_000;
const LABELS_BYTES_MAX: usize = 512;
/// The most field names in all log sources of a tenant. Beyond it, all fields of a log source count as arriving.
const FIELD_NAMES_MAX: usize = 20_000;
const HOST_FIELD: &str = "device.hostname";
/// The longest name of a host. Events with a longer one count as having none.
const HOST_BYTES_MAX: usize = 255;
/// The time for which a fault is repeated in updates, since a response can be lost.
const FAULT_RETENTION_MS: u64 = 10 * MINUTE_MS;

#[derive(Default)]
pub(super) struct SourceCounts {
    tenants: BTreeMap<String, TenantCounts>,
}

#[derive(Default)]
struct TenantCounts {
    sources: BTreeMap<String, SourceStats>,
    log_source_count: usize,
    field_name_count: usize,
    /// The number of hosts in the next updates of all sources.
    host_count: usize,
}

#[derive(Default)]
struct SourceStats {
    last_ms: u64,
    share: UnderstoodShare,
    log_sources: BTreeMap<LogSource, FieldTracker>,
    delays: HostDelays,
    /// Whether its last record of a call was not joined with the others of that call.
    has_unjoined_calls: bool,
    /// The time and the reason of each kind of fault.
    faults: BTreeMap<String, (u64, String)>,
}

/// The part of a source's counts that a node gives to the watcher of its region.
#[derive(Serialize, Deserialize)]
pub(super) struct SourceUpdate {
    pub tenant: String,
    pub source: String,
    /// The hosts since the last update.
    pub delays: HostDelays,
    pub baseline: ShareBaseline,
    /// The reason of each kind of fault.
    pub faults: Vec<(String, String)>,
}

/// The part of the counts that a node shows to the others of its region.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct CountsSnapshot {
    pub sources: Vec<SourceView>,
    /// The names of the fields that arrive, by log source.
    pub samples: Vec<(LogSource, BTreeSet<String>)>,
}

/// A source that has got worse.
pub(super) struct Degradation {
    pub tenant: String,
    pub source: String,
    pub kind: DegradationKind,
}

pub(super) enum DegradationKind {
    Share { latest: f64, usual: f64 },
    Fields { log_source: LogSource, stopped: BTreeSet<String>, arriving: BTreeSet<String> },
}

impl SourceCounts {
    /// Counts an event, or with `None` one that became a dead letter.
    pub fn count(&mut self, now_ms: u64, tenant: &str, source: &str, event: Option<&Event>) {
        let tenant = get_or_default(&mut self.tenants, tenant);
        let has_slot = tenant.sources.len() < SOURCES_MAX || tenant.sources.contains_key(source);
        let source = get_or_default(&mut tenant.sources, if has_slot { source } else { OVERFLOW_SOURCE });
        source.last_ms = now_ms;
        source.share.count(now_ms, event.is_some_and(Event::is_understood));
        let Some(event) = event else { return };
        if event.fields.contains_key("call.channel") {
            source.has_unjoined_calls = is_unjoined(&event.fields);
        }
        let has_room = |host: &&str| host.len() <= HOST_BYTES_MAX && tenant.host_count < HOSTS_MAX;
        let host = event.text(HOST_FIELD).filter(has_room).unwrap_or_default();
        let delay = u32::try_from(now_ms.saturating_sub(event.time_ms) / MINUTE_MS).unwrap_or(u32::MAX);
        if let Some(min_delay) = source.delays.get_mut(host) {
            *min_delay = delay.min(*min_delay);
        } else {
            source.delays.insert(host.to_owned(), delay);
            tenant.host_count += 1;
        }
        let capacity = FIELD_NAMES_MAX.saturating_sub(tenant.field_name_count);
        if let Some(fields) = source.log_sources.get_mut(&event.logsource) {
            tenant.field_name_count += fields.count(now_ms, event, capacity);
        } else if tenant.log_source_count < LOG_SOURCES_MAX && labels_bytes(&event.logsource) <= LABELS_BYTES_MAX {
            tenant.log_source_count += 1;
            tenant.field_name_count +=
                source.log_sources.entry(event.logsource.clone()).or_default().count(now_ms, event, capacity);
        }
    }

    /// Adds a fault to the next updates. The region audits one of each kind an hour.
    pub fn record_fault(&mut self, now_ms: u64, (tenant, source): (&str, &str), kind: String, reason: String) {
        get_or_default(&mut get_or_default(&mut self.tenants, tenant).sources, source)
            .faults
            .insert(kind, (now_ms, reason));
    }

    /// Returns the updates since the last call. `baselines` are those of earlier updates, by tenant and source.
    pub fn take_updates(&mut self, now_ms: u64, baselines: Vec<(String, String, ShareBaseline)>) -> Vec<SourceUpdate> {
        for (tenant, source, baseline) in baselines {
            if let Some(source) = self.tenants.get_mut(&tenant).and_then(|tenant| tenant.sources.get_mut(&source)) {
                source.share.restore_baseline(baseline);
            }
        }
        let mut updates = Vec::new();
        for (tenant, tenant_counts) in &mut self.tenants {
            tenant_counts.host_count = 0;
            for (name, source) in &mut tenant_counts.sources {
                let faults = source.faults.iter().map(|(kind, (_, reason))| (kind.clone(), reason.clone())).collect();
                source.faults.retain(|_, (at_ms, _)| *at_ms + FAULT_RETENTION_MS > now_ms);
                let delays = std::mem::take(&mut source.delays);
                let baseline = source.share.baseline();
                updates.push(SourceUpdate { tenant: tenant.clone(), source: name.clone(), delays, baseline, faults });
            }
        }
        updates
    }

    /// Returns the sources of one tenant or of all.
    pub fn snapshot(&self, now_ms: u64, node: &str, tenant_filter: Option<&str>) -> CountsSnapshot {
        let mut sources = Vec::new();
        let mut samples = BTreeMap::<LogSource, BTreeSet<String>>::new();
        for (tenant, tenant_counts) in
            self.tenants.iter().filter(|(name, _)| tenant_filter.is_none_or(|tenant_filter| tenant_filter == *name))
        {
            for (name, source) in
                tenant_counts.sources.iter().filter(|(_, source)| source.share.day_totals(source.last_ms).0 > 0)
            {
                let (events, understood) = source.share.day_totals(now_ms);
                sources.push(SourceView {
                    tenant: tenant.clone(),
                    source: name.clone(),
                    node: node.to_owned(),
                    events,
                    understood,
                    latest_share: source.share.latest(),
                    usual_share: source.share.baseline_share(),
                    has_fallen: source.share.has_fallen(),
                    last_ms: source.last_ms,
                    has_unjoined_calls: source.has_unjoined_calls,
                });
                for (log_source, fields) in &source.log_sources {
                    samples.entry(log_source.clone()).or_default().extend(fields.arriving_names());
                }
            }
        }
        CountsSnapshot { sources, samples: samples.into_iter().collect() }
    }

    /// Forgets tenants that do not exist, and everything that has not come for a day.
    pub fn expire(&mut self, now_ms: u64, exists: impl Fn(&str) -> bool) {
        self.tenants.retain(|name, tenant| {
            tenant.sources.retain(|_, source| {
                source.log_sources.retain(|_, fields| fields.expire(now_ms));
                source.last_ms + DAY_MS > now_ms || !source.faults.is_empty()
            });
            let all_fields = || tenant.sources.values().flat_map(|source| source.log_sources.values());
            let log_sources = all_fields().count();
            let names = all_fields().map(FieldTracker::name_count).sum::<usize>();
            tenant.log_source_count = log_sources;
            tenant.field_name_count = names;
            exists(name) && !tenant.sources.is_empty()
        });
    }

    /// Returns the changes for the worse since the last call.
    pub fn take_degradations(&mut self, now_ms: u64) -> Vec<Degradation> {
        let mut degradations = Vec::new();
        for (tenant, tenant_counts) in &mut self.tenants {
            for (name, source) in &mut tenant_counts.sources {
                let to_degradation = |kind| Degradation { tenant: tenant.clone(), source: name.clone(), kind };
                degradations.extend(source.take_degradations(now_ms).into_iter().map(to_degradation));
            }
        }
        degradations
    }
}

impl SourceStats {
    fn take_degradations(&mut self, now_ms: u64) -> Vec<DegradationKind> {
        let mut kinds = Vec::new();
        if self.share.take_fall(now_ms) {
            kinds.push(DegradationKind::Share {
                latest: self.share.latest(),
                usual: self.share.baseline_share().unwrap_or_default(),
            });
        }
        for (log_source, fields) in &mut self.log_sources {
            let stopped = fields.take_stopped(now_ms);
            // Events that are no longer understood lose their fields too, which is the same fault.
            if !stopped.is_empty() && !self.share.has_fallen() {
                kinds.push(DegradationKind::Fields {
                    log_source: log_source.clone(),
                    stopped,
                    arriving: fields.arriving_names(),
                });
            }
        }
        kinds
    }
}

/// Like [`BTreeMap::entry`], but copies the name only if it is new.
fn get_or_default<'a, T: Default>(map: &'a mut BTreeMap<String, T>, name: &str) -> &'a mut T {
    if !map.contains_key(name) {
        map.insert(name.to_owned(), T::default());
    }
    map.get_mut(name).expect("the key was inserted above")
}

fn labels_bytes(source: &LogSource) -> usize {
    let labels = source.product.iter().chain(&source.category).chain(&source.further_categories);
    labels.chain(&source.services).map(|label| label.len() + 1).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_of_tracked_event_sources_is_limited_per_tenant() {
        let mut counts = SourceCounts::default();
        (0..SOURCES_MAX + 7).for_each(|number| counts.count(0, "acme", &format!("s{number}"), None));
        counts.count(0, "bolt", "pbx", None);
        let acme = counts.snapshot(0, "eu-1", Some("acme")).sources;
        assert_eq!((acme.len(), acme[0].source.as_str(), acme[0].events), (SOURCES_MAX + 1, OVERFLOW_SOURCE, 7));
        counts.expire(1, |tenant| tenant == "bolt");
        let remaining = counts.snapshot(1, "eu-1", None).sources;
        assert_eq!((remaining.len(), remaining[0].source.as_str(), remaining[0].understood), (1, "pbx", 0));
        counts.expire(DAY_MS, |_| true);
        assert!(counts.tenants.is_empty());
    }
}
