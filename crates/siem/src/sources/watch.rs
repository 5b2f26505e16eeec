//! The task that writes an audit log entry when a source of this node gets worse. A rule makes an alert of it.

use super::counts::{Change, Loss};
use super::report::with_samples;
use super::{PLATFORM, Sources};
use detection::LogSource;
use detection::report::{Known, unfed};
use detection::rules::RuleSet;
use detection::sigma::Audience;
use machine::command::Command;
use machine::compat::since;
use machine::draft::AuditDraft;
use replica::audit_log::record::draft;
use replica::leases::handle::certainly;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The most fields that an entry names.
const FIELDS_NAMED_MAX: usize = 8;

/// Checks the sources until the node stops.
pub async fn run(topic: Arc<Sources>) {
    let node = &*topic.node;
    loop {
        tokio::time::sleep(node.world.until_beat(CHECK_INTERVAL)).await;
        for change in topic.changes() {
            let (tenant, resource) = (Some(change.tenant.clone()), format!("sources/{}", change.source));
            let rules = Arc::clone(&topic.rules.borrow().rules);
            let judged = node.world.background.spawn(async move { reason(&rules, change) });
            let Ok(Some(why)) = judged.await else { continue };
            let entry = draft(node, audit::Action::SourceDegrade, resource);
            certainly(node, &Command::Audit(AuditDraft { tenant, refused: Some(why), ..entry })).await;
        }
    }
}

impl Sources {
    fn changes(&self) -> Vec<Change> {
        let (now_ms, control) = (self.node.world.clock.wall_ms(), self.node.control());
        let mut counts = self.counts.lock();
        counts.expire(now_ms, |tenant| tenant == PLATFORM || control.tenant(tenant).is_some());
        if control.edition < since::REGISTERS { Vec::new() } else { counts.take_changes(now_ms) }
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

/// Returns the fields for lack of which rules no longer match a tenant's events of a log source.
fn needed(
    rules: &RuleSet,
    tenant: &str,
    source: &LogSource,
    stopped: &BTreeSet<String>,
    mut fields: BTreeSet<String>,
) -> BTreeSet<String> {
    let judge = |fields| unfed(rules, &with_samples(Known::default(), vec![(source.clone(), fields)]));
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
    after.filter(|one| !before.contains(&(&one.header.file, one.header.line))).flat_map(|one| one.fields).collect()
}
