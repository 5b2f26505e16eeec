//! The counts of a node's sources, in memory. Every tenant has its own bounds, so none can crowd out another.

use super::fields::Fields;
use super::rhythm::{HOSTS_MAX, Heard};
use super::share::{Share, Usual};
use crate::types::SourceView;
use detection::{Event, LogSource};
use model::duration::{DAY_MS, MINUTE_MS};
use pipeline::transform::exchange::is_unjoined;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most sources of a tenant. Further ones are counted together as [`OTHERS`].
pub(super) const SOURCES_MAX: usize = 100;
const OTHERS: &str = "(others)";
/// The most log sources in all sources of a tenant, and their longest labels. Others count as not arriving.
const LOG_SOURCES_MAX: usize = 2_000;
const LABELS_BYTES_MAX: usize = 512;
/// The most field names in all log sources of a tenant. Beyond it, all fields of a log source count as arriving.
const NAMES_MAX: usize = 20_000;
const HOST_FIELD: &str = "device.hostname";
/// The longest name of a host. Events with a longer one count as having none.
const HOST_BYTES_MAX: usize = 255;
/// The time for which a fault is repeated in updates, since a response can be lost.
const FAULT_KEPT_MS: u64 = 10 * MINUTE_MS;

#[derive(Default)]
pub(super) struct SourceCounts {
    tenants: BTreeMap<String, Tenant>,
}

#[derive(Default)]
struct Tenant {
    sources: BTreeMap<String, Source>,
    log_sources: usize,
    names: usize,
    /// The number of hosts in the next updates of all sources.
    hosts: usize,
}

#[derive(Default)]
struct Source {
    last_ms: u64,
    share: Share,
    log_sources: BTreeMap<LogSource, Fields>,
    heard: Heard,
    /// Whether its last record of a call was not joined with the others of that call.
    has_unjoined_calls: bool,
    /// The time and the reason of each kind of fault.
    faults: BTreeMap<String, (u64, String)>,
}

/// The part of a source's counts that a node gives to the watcher of its region.
#[derive(Serialize, Deserialize)]
pub(super) struct News {
    pub tenant: String,
    pub source: String,
    /// The hosts since the last update.
    pub heard: Heard,
    pub usual: Usual,
    /// The reason of each kind of fault.
    pub faults: Vec<(String, String)>,
}

/// The part of the counts that a node shows to the others of its region.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Reading {
    pub sources: Vec<SourceView>,
    /// The names of the fields that arrive, by log source.
    pub samples: Vec<(LogSource, BTreeSet<String>)>,
}

/// A source that has got worse.
pub(super) struct Change {
    pub tenant: String,
    pub source: String,
    pub loss: Loss,
}

pub(super) enum Loss {
    Share { latest: f64, usual: f64 },
    Fields { log_source: LogSource, stopped: BTreeSet<String>, arriving: BTreeSet<String> },
}

impl SourceCounts {
    /// Counts an event, or with `None` one that became a dead letter.
    pub fn count(&mut self, now_ms: u64, tenant: &str, source: &str, event: Option<&Event>) {
        let tenant = entry(&mut self.tenants, tenant);
        let has_place = tenant.sources.len() < SOURCES_MAX || tenant.sources.contains_key(source);
        let source = entry(&mut tenant.sources, if has_place { source } else { OTHERS });
        source.last_ms = now_ms;
        source.share.count(now_ms, event.is_some_and(Event::is_understood));
        let Some(event) = event else { return };
        if event.fields.contains_key("call.channel") {
            source.has_unjoined_calls = is_unjoined(&event.fields);
        }
        let has_room = |host: &&str| host.len() <= HOST_BYTES_MAX && tenant.hosts < HOSTS_MAX;
        let host = event.text(HOST_FIELD).filter(has_room).unwrap_or_default();
        let delay = u32::try_from(now_ms.saturating_sub(event.time_ms) / MINUTE_MS).unwrap_or(u32::MAX);
        if let Some(least) = source.heard.get_mut(host) {
            *least = delay.min(*least);
        } else {
            source.heard.insert(host.to_owned(), delay);
            tenant.hosts += 1;
        }
        let room = NAMES_MAX.saturating_sub(tenant.names);
        if let Some(fields) = source.log_sources.get_mut(&event.logsource) {
            tenant.names += fields.count(now_ms, event, room);
        } else if tenant.log_sources < LOG_SOURCES_MAX && labels_bytes(&event.logsource) <= LABELS_BYTES_MAX {
            tenant.log_sources += 1;
            tenant.names += source.log_sources.entry(event.logsource.clone()).or_default().count(now_ms, event, room);
        }
    }

    /// Adds a fault to the next updates. The region audits one of each kind an hour.
    pub fn note_fault(&mut self, now_ms: u64, (tenant, source): (&str, &str), kind: String, reason: String) {
        entry(&mut entry(&mut self.tenants, tenant).sources, source).faults.insert(kind, (now_ms, reason));
    }

    /// Returns the updates since the last call. `baselines` are those of earlier updates, by tenant and source.
    pub fn take_news(&mut self, now_ms: u64, shares: Vec<(String, String, Usual)>) -> Vec<News> {
        for (tenant, source, usual) in shares {
            if let Some(source) = self.tenants.get_mut(&tenant).and_then(|tenant| tenant.sources.get_mut(&source)) {
                source.share.recall(usual);
            }
        }
        let mut news = Vec::new();
        for (tenant, of_tenant) in &mut self.tenants {
            of_tenant.hosts = 0;
            for (name, source) in &mut of_tenant.sources {
                let faults = source.faults.iter().map(|(kind, (_, reason))| (kind.clone(), reason.clone())).collect();
                source.faults.retain(|_, (at_ms, _)| *at_ms + FAULT_KEPT_MS > now_ms);
                let heard = std::mem::take(&mut source.heard);
                let usual = source.share.history();
                news.push(News { tenant: tenant.clone(), source: name.clone(), heard, usual, faults });
            }
        }
        news
    }

    /// Returns the sources of one tenant or of all.
    pub fn read(&self, now_ms: u64, node: &str, only: Option<&str>) -> Reading {
        let mut sources = Vec::new();
        let mut samples = BTreeMap::<LogSource, BTreeSet<String>>::new();
        for (tenant, of_tenant) in self.tenants.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)) {
            for (name, source) in
                of_tenant.sources.iter().filter(|(_, source)| source.share.of_day(source.last_ms).0 > 0)
            {
                let (events, understood) = source.share.of_day(now_ms);
                sources.push(SourceView {
                    tenant: tenant.clone(),
                    source: name.clone(),
                    node: node.to_owned(),
                    events,
                    understood,
                    latest_share: source.share.latest(),
                    usual_share: source.share.usual(),
                    has_fallen: source.share.has_fallen(),
                    last_ms: source.last_ms,
                    has_unjoined_calls: source.has_unjoined_calls,
                });
                for (log_source, fields) in &source.log_sources {
                    samples.entry(log_source.clone()).or_default().extend(fields.arriving());
                }
            }
        }
        Reading { sources, samples: samples.into_iter().collect() }
    }

    /// Forgets tenants that do not exist, and everything that has not come for a day.
    pub fn expire(&mut self, now_ms: u64, exists: impl Fn(&str) -> bool) {
        self.tenants.retain(|name, tenant| {
            tenant.sources.retain(|_, source| {
                source.log_sources.retain(|_, fields| fields.expire(now_ms));
                source.last_ms + DAY_MS > now_ms || !source.faults.is_empty()
            });
            let all = || tenant.sources.values().flat_map(|source| source.log_sources.values());
            let log_sources = all().count();
            let names = all().map(Fields::size).sum::<usize>();
            tenant.log_sources = log_sources;
            tenant.names = names;
            exists(name) && !tenant.sources.is_empty()
        });
    }

    /// Returns the changes for the worse since the last call.
    pub fn take_changes(&mut self, now_ms: u64) -> Vec<Change> {
        let mut changes = Vec::new();
        for (tenant, of_tenant) in &mut self.tenants {
            for (name, source) in &mut of_tenant.sources {
                let change = |loss| Change { tenant: tenant.clone(), source: name.clone(), loss };
                changes.extend(source.take_losses(now_ms).into_iter().map(change));
            }
        }
        changes
    }
}

impl Source {
    fn take_losses(&mut self, now_ms: u64) -> Vec<Loss> {
        let mut losses = Vec::new();
        if self.share.take_fall(now_ms) {
            losses.push(Loss::Share { latest: self.share.latest(), usual: self.share.usual().unwrap_or_default() });
        }
        for (log_source, fields) in &mut self.log_sources {
            let stopped = fields.take_stopped(now_ms);
            // Events that are no longer understood lose their fields too, which is the same fault.
            if !stopped.is_empty() && !self.share.has_fallen() {
                losses.push(Loss::Fields { log_source: log_source.clone(), stopped, arriving: fields.arriving() });
            }
        }
        losses
    }
}

/// Like [`BTreeMap::entry`], but copies the name only if it is new.
fn entry<'a, T: Default>(map: &'a mut BTreeMap<String, T>, name: &str) -> &'a mut T {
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
    fn a_tenant_with_too_many_sources_takes_no_place_of_another() {
        let mut counts = SourceCounts::default();
        (0..SOURCES_MAX + 7).for_each(|number| counts.count(0, "acme", &format!("s{number}"), None));
        counts.count(0, "bolt", "pbx", None);
        let acme = counts.read(0, "eu-1", Some("acme")).sources;
        assert_eq!((acme.len(), acme[0].source.as_str(), acme[0].events), (SOURCES_MAX + 1, OTHERS, 7));
        counts.expire(1, |tenant| tenant == "bolt");
        let left = counts.read(1, "eu-1", None).sources;
        assert_eq!((left.len(), left[0].source.as_str(), left[0].understood), (1, "pbx", 0));
        counts.expire(DAY_MS, |_| true);
        assert!(counts.tenants.is_empty());
    }
}
