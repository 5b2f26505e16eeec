//! The counts of a node's sources, in memory. Every tenant has its own bounds, so none can crowd out another.

use super::fields::Fields;
use super::share::Share;
use crate::types::SourceView;
use detection::{Event, LogSource};
use model::duration::DAY_MS;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most sources of a tenant. Further ones are counted together as [`OTHERS`].
const SOURCES_MAX: usize = 100;
const OTHERS: &str = "(others)";
/// The most log sources in all sources of a tenant, and their longest labels. Others count as not arriving.
const LOG_SOURCES_MAX: usize = 2_000;
const LABELS_BYTES_MAX: usize = 512;
/// The most field names in all log sources of a tenant. Beyond it, all fields of a log source count as arriving.
const NAMES_MAX: usize = 20_000;

#[derive(Default)]
pub(super) struct SourceCounts {
    tenants: BTreeMap<String, Tenant>,
}

#[derive(Default)]
struct Tenant {
    sources: BTreeMap<String, Source>,
    log_sources: usize,
    names: usize,
}

#[derive(Default)]
struct Source {
    last_ms: u64,
    share: Share,
    log_sources: BTreeMap<LogSource, Fields>,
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
        let room = NAMES_MAX.saturating_sub(tenant.names);
        if let Some(fields) = source.log_sources.get_mut(&event.logsource) {
            tenant.names += fields.count(now_ms, event, room);
        } else if tenant.log_sources < LOG_SOURCES_MAX && labels_bytes(&event.logsource) <= LABELS_BYTES_MAX {
            tenant.log_sources += 1;
            tenant.names += source.log_sources.entry(event.logsource.clone()).or_default().count(now_ms, event, room);
        }
    }

    /// Returns the sources of one tenant or of all.
    pub fn read(&self, now_ms: u64, node: &str, only: Option<&str>) -> Reading {
        let (mut sources, mut samples) = (Vec::new(), BTreeMap::<LogSource, BTreeSet<String>>::new());
        for (tenant, of_tenant) in self.tenants.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)) {
            for (name, source) in &of_tenant.sources {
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
                source.last_ms + DAY_MS > now_ms
            });
            let all = || tenant.sources.values().flat_map(|source| source.log_sources.values());
            let (log_sources, names) = (all().count(), all().map(Fields::size).sum::<usize>());
            (tenant.log_sources, tenant.names) = (log_sources, names);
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
    map.get_mut(name).expect("it was there, or was just inserted")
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
