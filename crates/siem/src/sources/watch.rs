//! The task that notices when a source of this node gets worse. A rule makes an alert of the audit log entry.

use super::counts::{Change, Loss};
use super::report::with_samples;
use super::{PLATFORM, Sources};
use detection::LogSource;
use detection::report::{EventCatalog, find_inactive_rules};
use detection::rules::RuleSet;
use detection::sigma::Audience;
use machine::command::Command;
use machine::draft::AuditDraft;
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::propose_with_retry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The most fields that an entry names.
const FIELDS_NAMED_MAX: usize = 8;
/// The number of checks in a row after which unread input is a fault (two minutes), and one again (a day).
const UNREAD_CHECKS: u64 = 12;
const REMINDER_CHECKS: u64 = 8_640;

/// The input that a source of the pipeline has not read.
#[derive(Default)]
struct Unread {
    checks: u64,
    lost: u64,
}

impl Unread {
    /// Returns the kinds and the descriptions of the new faults.
    fn check(&mut self, is_down: bool, files: u64, lost: u64) -> Vec<(&'static str, String)> {
        self.checks = if is_down || files > 0 { self.checks + 1 } else { 0 };
        let lost = lost.saturating_sub(std::mem::replace(&mut self.lost, lost));
        let mut faults = Vec::new();
        if self.checks % REMINDER_CHECKS == UNREAD_CHECKS {
            let what =
                if is_down { "the source is down".into() } else { format!("{files} files wait or cannot be read") };
            faults.push(("unread", what));
        }
        faults.extend((lost > 0).then(|| ("lost", format!("{lost} files or datagrams were lost"))));
        faults
    }
}

/// Checks the sources until the node stops.
pub async fn run(topic: Arc<Sources>) {
    let node = &*topic.node;
    let mut unread = BTreeMap::new();
    loop {
        tokio::time::sleep(node.world.until_next_tick(CHECK_INTERVAL)).await;
        for change in topic.changes() {
            let tenant = change.tenant.clone();
            let source = change.source.clone();
            let is_share = matches!(change.loss, Loss::Share { .. });
            let rules = Arc::clone(&topic.rules.borrow().rules);
            let judged = node.world.background.spawn(async move { reason(&rules, change) });
            let Ok(Some(why)) = judged.await else { continue };
            topic.raise(&tenant, &source, if is_share { "share".into() } else { why.clone() }, why);
        }
        topic.check_pipeline(&mut unread);
    }
}

pub(super) async fn record(node: &Node, tenant: &str, source: &str, why: String) {
    let entry = platform_draft(node, audit::Action::SourceDegrade, format!("sources/{source}"));
    propose_with_retry(node, &Command::Audit(AuditDraft { tenant: Some(tenant.into()), refused: Some(why), ..entry }))
        .await;
}

impl Sources {
    /// Leaves a fault to the watcher of the region.
    fn raise(&self, tenant: &str, source: &str, kind: String, why: String) {
        self.counts.lock().note_fault(self.node.world.clock.wall_ms(), (tenant, source), kind, why);
    }

    fn check_pipeline(&self, unread: &mut BTreeMap<Arc<str>, Unread>) {
        let Some((monitor, topology)) = self.pipeline.lock().clone() else { return };
        let counters = monitor.status().sources;
        let down = monitor.failed_components();
        unread.retain(|name, _| counters.contains_key(name));
        for source in &topology.sources {
            let Some(counts) = counters.get(&source.name) else { continue };
            let state = unread.entry(Arc::clone(&source.name)).or_default();
            for (kind, what) in state.check(down.contains(&source.name), counts["unread_files"], counts["lost"]) {
                let why = format!("unread: {what} on {}", self.node.local.name);
                self.raise(source.tenant.as_deref().unwrap_or(PLATFORM), &source.name, kind.into(), why);
            }
        }
    }

    fn changes(&self) -> Vec<Change> {
        let now_ms = self.node.world.clock.wall_ms();
        let control = self.node.control();
        let mut counts = self.counts.lock();
        counts.expire(now_ms, |tenant| tenant == PLATFORM || control.tenant(tenant).is_some());
        counts.take_changes(now_ms)
    }
}

/// Describes a change, or returns `None` if no rule is affected by it.
fn reason(rules: &RuleSet, change: Change) -> Option<String> {
    match change.loss {
        Loss::Share { latest, usual } => {
            Some(format!("{:.0}% of its events are understood, usually {:.0}%", latest * 100.0, usual * 100.0))
        }
        Loss::Fields { log_source, stopped, arriving } => {
            let needed = needed(rules, &change.tenant, &log_source, &stopped, arriving);
            let named: Vec<String> = needed.into_iter().take(FIELDS_NAMED_MAX).collect();
            (!named.is_empty()).then(|| format!("fields that rules need no longer arrive: {}", named.join(", ")))
        }
    }
}

/// Returns the fields without which rules no longer match a tenant's events of a log source.
fn needed(
    rules: &RuleSet,
    tenant: &str,
    source: &LogSource,
    stopped: &BTreeSet<String>,
    mut fields: BTreeSet<String>,
) -> BTreeSet<String> {
    let judge =
        |fields| find_inactive_rules(rules, &with_samples(EventCatalog::default(), vec![(source.clone(), fields)]));
    // The wildcard of a log source with too many names would stand for the stopped fields too.
    fields.retain(|name| !name.ends_with('*'));
    let before = judge(fields.union(stopped).cloned().collect::<BTreeSet<String>>());
    let before: BTreeSet<_> = before.iter().map(|one| (&one.header.file, one.header.line)).collect();
    let applies = |audience: &Audience| match audience {
        Audience::Platform => true,
        Audience::Tenants => tenant != PLATFORM,
        Audience::Tenant(only) => **only == *tenant,
    };
    let after = judge(fields).into_iter().filter(|one| applies(&one.header.audience));
    after
        .filter(|one| !before.contains(&(&one.header.file, one.header.line)))
        .flat_map(|one| one.missing_fields)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_stay_unread_and_new_losses_are_faults_once() {
        let mut unread = Unread::default();
        assert!((0..100).all(|check| unread.check(false, check % UNREAD_CHECKS / 4, 0).is_empty()));
        let faults: Vec<_> = (0..100).flat_map(|_| unread.check(false, 48, 2)).map(|(_, what)| what).collect();
        assert_eq!(faults, ["2 files or datagrams were lost", "48 files wait or cannot be read"]);
    }
}
