//! Missed reviews of access, of logs, and of the entry to sites.
//!
//! The control plane keeps only the last review of a log or an account. Earlier ones that were late are known from the
//! daily reminders in its audit log.

use crate::registers::kinds::ENTRY_REVIEW;
use api::ApiResult;
use audit::AuditEvent;
use iam::audit::reader::{AuditLogReader, expect_ready};
use identity::access::REVIEW_INTERVAL_MS;
use machine::control::ControlState;
use model::duration::{DAY_MS, MINUTE_MS};
use model::register::{EVIDENCE_PER_TOPIC_MAX, RegisterEntry};
use model::{Tenant, TenantId};
use replica::Node;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;

/// The longest time between two reminders of one missed review.
const REMINDER_GAP_MS_MAX: u64 = 2 * DAY_MS;
const SITE: &str = "site";

/// A time in which a review was overdue. Times are in Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub(super) struct MissedReview {
    /// The tenant that had to review, or `platform`.
    pub tenant: String,
    pub subject: String,
    /// The first and the last time at which it is known to have been overdue.
    pub from_ms: u64,
    pub until_ms: u64,
    /// Whether it is still overdue at the time of the export.
    pub is_open: bool,
    pub detail: String,
}

/// The times in which each review was overdue, oldest first, by tenant and resource.
#[derive(Default)]
struct OverduePeriods(BTreeMap<(String, String), Vec<MissedReview>>);

/// Returns the reviews that were overdue in a period: all, or those of a tenant and of the platform.
pub(super) fn missed_reviews(
    node: &Node,
    tenant: Option<&Tenant>,
    period_ms: &Range<u64>,
) -> ApiResult<Vec<MissedReview>> {
    let control = node.control();
    let wall_ms = node.world.clock.wall_ms();
    // A period that ends with the request includes the reviews that are overdue now.
    let now_ms = if wall_ms < period_ms.end + MINUTE_MS { period_ms.end - 1 } else { wall_ms };
    let log = AuditLogReader::open_control(node);
    let mut reminders = OverduePeriods::default();
    let action = format!("\"action\":\"{}\"", audit::Action::AccessOverdue);
    // Reminders just outside the period tell whether a review was overdue at its edges.
    let from = expect_ready(log.index_at(period_ms.start.saturating_sub(REMINDER_GAP_MS_MAX)))?;
    let until = expect_ready(log.index_at(period_ms.end.saturating_add(REMINDER_GAP_MS_MAX)))?;
    expect_ready(log.find_map(from..until, |_, leaf| {
        if std::str::from_utf8(leaf).is_ok_and(|leaf| leaf.contains(&action))
            && let Ok(entry) = AuditEvent::decode(leaf)
        {
            reminders.add((entry.tenant, entry.resource, entry.reason), entry.time_ms, false);
        }
        None::<()>
    }))?;
    for draft in crate::deadlines::reminders::reminder_drafts(&control, node.local.id, now_ms) {
        if draft.action == audit::Action::AccessOverdue {
            reminders.add((draft.tenant, draft.resource, draft.refused), now_ms, true);
        }
    }
    let mut missed = Vec::new();
    for review in reminders.0.into_values().flatten() {
        let subject = describe_subject(node, &control, tenant, &review);
        missed.extend(subject.map(|subject| MissedReview { subject, ..review }));
    }
    let site_reviews =
        control.register(TenantId::PLATFORM).entries_of_kind(SITE).flat_map(|site| missed_site_reviews(site, now_ms));
    missed.extend(site_reviews.map(|review| match tenant {
        Some(_) => MissedReview { subject: "entry to a site of the platform".into(), ..review },
        None => review,
    }));
    missed.retain(|review| review.from_ms < period_ms.end && review.until_ms >= period_ms.start);
    missed.sort_by_key(|review| review.from_ms);
    Ok(missed)
}

impl OverduePeriods {
    fn add(&mut self, reminder: (Option<String>, Option<String>, Option<String>), at_ms: u64, is_open: bool) {
        let (Some(tenant), Some(subject), Some(detail)) = reminder else { return };
        let periods = self.0.entry((tenant.clone(), subject.clone())).or_default();
        let continued = periods.pop_if(|last| at_ms <= last.until_ms.saturating_add(REMINDER_GAP_MS_MAX));
        let from_ms = continued.map_or(at_ms, |last| last.from_ms);
        periods.push(MissedReview { tenant, subject, from_ms, until_ms: at_ms, is_open, detail });
    }
}

/// Puts the resource of a reminder into words. Returns `None` if the document must not show it.
fn describe_subject(
    node: &Node,
    control: &ControlState,
    reader: Option<&Tenant>,
    review: &MissedReview,
) -> Option<String> {
    let owner = control.tenant(&review.tenant).map(|tenant| tenant.id);
    let is_foreign = reader.is_some_and(|reader| owner != Some(reader.id));
    if is_foreign && owner != Some(TenantId::PLATFORM) || owner.is_some() && owner == control.probe_tenant {
        return None;
    }
    Some(match review.subject.split('/').collect::<Vec<_>>()[..] {
        ["logs", kind, region] => {
            let topology = node.topology();
            let current = topology.cluster.regions.iter().map(|config| config.id);
            let id = current.chain(topology.former_regions.keys().copied()).find(|id| id.to_string() == region);
            format!("log {kind} of region {}", id.map_or_else(|| region.to_owned(), |id| topology.region_name(id)))
        }
        // The name of a service account may say which customer it works for.
        _ if is_foreign => "access of an account of the platform".to_owned(),
        ["programs", name] => format!("access of service account {name}"),
        ["access", number] => format!("access grant {number}"),
        _ => review.subject.clone(),
    })
}

/// Returns the times in which the last review of a site's entry log was too old. A review counts from its arrival.
fn missed_site_reviews(site: &RegisterEntry, now_ms: u64) -> Vec<MissedReview> {
    let reviews = site.evidence.iter().filter(|evidence| evidence.topic == ENTRY_REVIEW);
    let mut reviews: Vec<(u64, u64)> = reviews.map(|review| (review.arrived_ms, review.expires_ms)).collect();
    reviews.sort_unstable();
    // Before the oldest review that is kept there may have been others.
    let mut due_ms =
        if reviews.len() < EVIDENCE_PER_TOPIC_MAX { site.created_ms + REVIEW_INTERVAL_MS } else { reviews[0].0 };
    let end_ms = site.closed_ms.unwrap_or(now_ms);
    let mut missed = Vec::new();
    for (reviewed_ms, next_ms) in
        reviews.into_iter().filter(|(arrived_ms, expires_ms)| arrived_ms < expires_ms).chain([(end_ms, u64::MAX)])
    {
        if reviewed_ms > due_ms {
            missed.push(MissedReview {
                tenant: "platform".into(),
                subject: format!("entry to site {}", site.content.id),
                from_ms: due_ms,
                until_ms: reviewed_ms,
                is_open: next_ms == u64::MAX && site.is_open(),
                detail: format!("the review is {} days late", (reviewed_ms - due_ms).div_ceil(DAY_MS)),
            });
        }
        due_ms = due_ms.max(next_ms);
    }
    missed
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::Evidence;

    fn as_days(reviews: &[MissedReview]) -> Vec<(u64, u64, bool)> {
        reviews.iter().map(|review| (review.from_ms / DAY_MS, review.until_ms / DAY_MS, review.is_open)).collect()
    }

    #[test]
    fn backdated_site_review_is_still_reported_as_missed() {
        let review = |dated: u64, arrived: u64| Evidence {
            topic: ENTRY_REVIEW.into(),
            dated_ms: dated * DAY_MS,
            arrived_ms: arrived * DAY_MS,
            expires_ms: dated * DAY_MS + REVIEW_INTERVAL_MS,
            ..Evidence::default()
        };
        let site = RegisterEntry { evidence: vec![review(80, 80), review(170, 200)], ..RegisterEntry::default() };
        assert_eq!(as_days(&missed_site_reviews(&site, 250 * DAY_MS)), [(171, 200, false)]);
        assert_eq!(as_days(&missed_site_reviews(&site, 300 * DAY_MS)), [(171, 200, false), (261, 300, true)]);
        assert_eq!(as_days(&missed_site_reviews(&RegisterEntry::default(), 92 * DAY_MS)), [(91, 92, true)]);
    }

    #[test]
    fn consecutive_overdue_reminders_are_reported_as_one_missed_review() {
        let mut reminders = OverduePeriods::default();
        for (day, is_open) in [(1, false), (2, false), (3, false), (20, false), (21, true)] {
            reminders.add((Some("acme".into()), Some("access/1".into()), Some("late".into())), day * DAY_MS, is_open);
        }
        assert_eq!(as_days(&reminders.0.into_values().next().unwrap()), [(1, 3, false), (20, 21, true)]);
    }
}
