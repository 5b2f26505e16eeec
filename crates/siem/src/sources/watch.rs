//! The task that notices when a source of this node gets worse. A rule makes an alert of the audit log entry.

use super::counts::{Degradation, DegradationKind};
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
/// The number of consecutive checks after which unread input is reported as a fault (two minutes), and after which the
/// report is repeated (a day).
const UNREAD_CHECKS: u64 = 12;
const REMINDER_CHECKS: u64 = 8_640;

/// The input that a source of the pipeline has not read.
#[derive(Default)]
struct UnreadInput {
    checks: u64,
    lost: u64,
}

impl UnreadInput {
    /// Returns the kinds and the descriptions of the new faults.
    fn check(&mut self, is_down: bool, files: u64, lost: u64) -> Vec<(&'static str, String)> {
        self.checks = if is_down || files > 0 { self.checks + 1 } else { 0 };
        let lost = lost.saturating_sub(std::mem::replace(&mut self.lost, lost));
        let mut faults = Vec::new();
        if self.checks % REMINDER_CHECKS == UNREAD_CHECKS {
            let description =
                if is_down { "the source is down".into() } else { format!("{files} files wait or cannot be read") };
            faults.push(("unread", description));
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
        for degradation in topic.take_degradations() {
            let tenant = degradation.tenant.clone();
            let source = degradation.source.clone();
            let is_share = matches!(degradation.kind, DegradationKind::Share { .. });
            let rules = Arc::clone(&topic.rules.borrow().rules);
            let described = node.world.background.spawn(async move { describe_degradation(&rules, degradation) });
            let Ok(Some(reason)) = described.await else { continue };
            topic.record_fault(&tenant, &source, if is_share { "share".into() } else { reason.clone() }, reason);
        }
        topic.check_pipeline(&mut unread);
    }
}

pub(super) async fn audit_degradation(node: &Node, tenant: &str, source: &str, reason: String) {
    let entry = platform_draft(node, audit::Action::SourceDegrade, format!("sources/{source}"));
    propose_with_retry(
        node,
        &Command::Audit(AuditDraft { tenant: Some(tenant.into()), refused: Some(reason), ..entry }),
    )
    .await;
}

impl Sources {
    /// Leaves a fault to the watcher of the region.
    fn record_fault(&self, tenant: &str, source: &str, kind: String, reason: String) {
        self.counts.lock().record_fault(self.node.world.clock.wall_ms(), (tenant, source), kind, reason);
    }

    fn check_pipeline(&self, unread: &mut BTreeMap<Arc<str>, UnreadInput>) {
        let Some((monitor, topology)) = self.pipeline.lock().clone() else { return };
        let counters = monitor.status().sources;
        let down = monitor.failed_components();
        unread.retain(|name, _| counters.contains_key(name));
        for source in &topology.sources {
            let Some(counts) = counters.get(&source.name) else { continue };
            let state = unread.entry(Arc::clone(&source.name)).or_default();
            for (kind, description) in state.check(down.contains(&source.name), counts["unread_files"], counts["lost"])
            {
                let reason = format!("unread: {description} on {}", self.node.local.name);
                self.record_fault(source.tenant.as_deref().unwrap_or(PLATFORM), &source.name, kind.into(), reason);
            }
        }
    }

    fn take_degradations(&self) -> Vec<Degradation> {
        let now_ms = self.node.world.clock.wall_ms();
        let control = self.node.control();
        let mut counts = self.counts.lock();
        counts.expire(now_ms, |tenant| tenant == PLATFORM || control.tenant(tenant).is_some());
        counts.take_degradations(now_ms)
    }
}

/// Describes a change, or returns `None` if no rule is affected by it.
fn describe_degradation(rules: &RuleSet, degradation: Degradation) -> Option<String> {
    match degradation.kind {
        DegradationKind::Share { latest, usual } => {
            Some(format!("{:.0}% of its events are understood, usually {:.0}%", latest * 100.0, usual * 100.0))
        }
        DegradationKind::Fields { log_source, stopped, arriving } => {
            let needed = missing_required_fields(rules, &degradation.tenant, &log_source, &stopped, arriving);
            let listed: Vec<String> = needed.into_iter().take(FIELDS_NAMED_MAX).collect();
            (!listed.is_empty()).then(|| format!("fields that rules need no longer arrive: {}", listed.join(", ")))
        }
    }
}

/// Returns the fields without which rules no longer match a tenant's events of a log source.
fn missing_required_fields(
    rules: &RuleSet,
    tenant: &str,
    source: &LogSource,
    stopped: &BTreeSet<String>,
    mut fields: BTreeSet<String>,
) -> BTreeSet<String> {
    let unmatchable_with =
        |fields| find_inactive_rules(rules, &with_samples(EventCatalog::default(), vec![(source.clone(), fields)]));
    // The wildcard of a log source with too many names would stand for the stopped fields too.
    fields.retain(|name| !name.ends_with('*'));
    let before = unmatchable_with(fields.union(stopped).cloned().collect::<BTreeSet<String>>());
    let before: BTreeSet<_> = before.iter().map(|rule| (&rule.header.file, rule.header.line)).collect();
    let applies = |audience: &Audience| match audience {
        Audience::Platform => true,
        Audience::Tenants => tenant != PLATFORM,
        Audience::Tenant(owner) => **owner == *tenant,
    };
    let after = unmatchable_with(fields).into_iter().filter(|rule| applies(&rule.header.audience));
    after
        .filter(|rule| !before.contains(&(&rule.header.file, rule.header.line)))
        .flat_map(|rule| rule.missing_fields)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_or_lost_input_files_are_reported_once() {
        let mut unread = UnreadInput::default();
        assert!((0..100).all(|check| unread.check(false, check % UNREAD_CHECKS / 4, 0).is_empty()));
        let faults: Vec<_> =
            (0..100).flat_map(|_| unread.check(false, 48, 2)).map(|(_, description)| description).collect();
        assert_eq!(faults, ["2 files or datagrams were lost", "48 files wait or cannot be read"]);
    }
}
