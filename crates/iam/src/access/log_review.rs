//! Periodic reviews of the audit log. An auditor reads a summary of the failed logins or the accesses to records since
//! the last review, and signs its hash with a decision on each item.

use super::Workflow;
use crate::audit::reader::LogReader;
use api::ApiResult;
use api::problem::Problem;
use api::types::{LogItem, LogKind as KindView, LogReview, SignLogReview, Who};
use audit::{AuditEvent, Outcome};
use identity::Action;
use identity::access::LogKind;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::TenantId;
use replica::problems::{failed_in_control, internal};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The highest number of items of a review.
const ITEMS_MAX: usize = 500;
/// The highest number of entries that one review scans. A review that reaches it is `cut`, and cannot be signed.
const SCANNED_MAX: u64 = 2_000_000;
const CHUNK: u64 = 1_000;
/// The most by which the times of entries may be out of order. A scan reads this far back beyond its period.
const OUT_OF_ORDER_MS: u64 = 10 * 60 * 1000;
/// The time after which all entries of a moment are in the log.
const SETTLED_MS: u64 = 2_000;

/// The user, address and table by which entries are grouped. An item has an address or a table, never both.
type Key = (Option<String>, Option<String>, Option<String>);

#[derive(Default)]
struct Summary {
    items: BTreeMap<Key, LogItem>,
    scanned: u64,
    is_cut: bool,
}

const fn kind_of(kind: KindView) -> LogKind {
    match kind {
        KindView::FailedLogins => LogKind::FailedLogins,
        KindView::AccessLog => LogKind::AccessLog,
    }
}

impl Workflow {
    /// Summarises the entries since the last review, until a time or now. Goes back two review intervals at most.
    pub async fn log_review(&self, who: &Who, kind: KindView, until_ms: Option<u64>) -> ApiResult<LogReview> {
        let resource = format!("logs/{}", kind_of(kind).name());
        self.node.permit(who, Action::AuditRead, who.session.tenant(), &resource).await?;
        self.node.viewed(who, &resource).await?;
        let now_ms = self.node.world.clock.wall_ms();
        let settled_ms = now_ms.saturating_sub(SETTLED_MS);
        let last_ms =
            self.node.control().access.reviewed_until(who.session.tenant(), kind_of(kind), self.node.region.id);
        if until_ms.is_some_and(|until_ms| until_ms > settled_ms || until_ms <= last_ms) {
            return Err(Problem::invalid("until_ms", "must be after the last review, and at least two seconds ago"));
        }
        // Right after a review there is nothing to look at.
        let until_ms = until_ms.unwrap_or(settled_ms.max(last_ms));
        let from_ms = last_ms.max(until_ms.saturating_sub(2 * kind_of(kind).every_ms()));
        // A tenant's auditor sees the entries of its own tenant; the platform's auditor sees all.
        let own = (who.session.tenant() != TenantId::PLATFORM)
            .then(|| self.node.tenant_name(who.session.tenant()).unwrap_or_default());
        let readers = self.auditor.audit_readers();
        let permit = Arc::clone(&self.auditor.pages).acquire_owned().await;
        let permit = permit.map_err(|error| internal("nothing closes it", &error))?;
        let work = move || {
            let summary = scan(&readers, kind_of(kind), own.as_deref(), (from_ms, until_ms));
            drop(permit);
            summary
        };
        let joined = tokio::task::spawn_blocking(work).await;
        let read = joined.map_err(|error| internal("the audit log could not be read", &error))?;
        let Summary { items, is_cut, .. } = read.map_err(|error| internal("the audit log cannot be read", &error))?;
        let mut items: Vec<LogItem> = items.into_values().collect();
        items.sort_by_key(|item| std::cmp::Reverse(item.count));
        let others = items.len().saturating_sub(ITEMS_MAX) as u64;
        items.truncate(ITEMS_MAX);
        let region = self.node.region.name.clone();
        let signed = serde_json::json!([kind_of(kind).name(), region, until_ms, items, others, is_cut]);
        let hash = hex::encode(keyring::mac::sha256(signed.to_string().as_bytes()));
        // Without an access policy or a review, no period has begun.
        let due_ms = if last_ms == 0 { now_ms } else { last_ms.saturating_add(kind_of(kind).every_ms()) };
        Ok(LogReview { kind, region, from_ms, until_ms, due_ms, items, others, cut: is_cut, hash })
    }

    /// Signs a review. Anything that is not fine becomes an alert.
    pub async fn sign_log_review(&self, who: &Who, kind: KindView, request: SignLogReview) -> ApiResult<LogReview> {
        self.node.require_upgraded()?;
        let review = self.log_review(who, kind, Some(request.until_ms)).await?;
        if review.hash != request.hash {
            return Err(Problem::conflict("the log's entries have changed: read the review again"));
        }
        if request.decisions.len() != review.items.len() {
            let message = format!("one for each of the {} items", review.items.len());
            return Err(Problem::invalid("decisions", message));
        }
        if review.others > 0 || review.cut {
            return Err(Problem::invalid("until_ms", "too many items for one review: choose a shorter period"));
        }
        let objections = request.decisions.iter().filter(|decision| !decision.fine).count();
        let values = serde_json::json!({"items": review.items, "decisions": request.decisions});
        let draft = AuditDraft {
            resource: Some(format!("logs/{}", kind_of(kind).name())),
            fields: vec![format!("sha256:{}", review.hash)],
            refused: (objections > 0).then(|| format!("{objections} of {} are not fine", review.items.len())),
            values: Some((None, Some(values.to_string()))),
            ..self.node.draft(who, ::audit::Action::LogsReview)
        };
        let (tenant, until_ms, region) = (who.session.tenant(), review.until_ms, self.node.region.id);
        let command = ControlCommand::SignLog { tenant, kind: kind_of(kind), region, until_ms, draft };
        match self.node.propose_control(&command).await.map_err(failed_in_control)? {
            ControlOutcome::Noted => Ok(review),
            _ => Err(Problem::conflict("somebody else has reviewed this log in the meantime")),
        }
    }
}

/// Reads each log backwards until a chunk begins before `span`. Counts the entries of the tenant `own`, or else of all.
fn scan(readers: &[LogReader], kind: LogKind, own: Option<&str>, span: (u64, u64)) -> io::Result<Summary> {
    let mut summary = Summary::default();
    for reader in readers {
        let mut end = reader.size;
        while end > reader.first {
            let first = end.saturating_sub(CHUNK).max(reader.first);
            let leaves = reader.leaves(first, (end - first) as usize)?;
            for event in
                leaves.iter().filter(|leaf| may_count(kind, leaf)).filter_map(|leaf| AuditEvent::decode(leaf).ok())
            {
                summary.count(kind, own, span, &event);
            }
            summary.scanned += end - first;
            let begins_ms =
                leaves.first().and_then(|leaf| AuditEvent::decode(leaf).ok()).map_or(0, |event| event.time_ms);
            if begins_ms.saturating_add(OUT_OF_ORDER_MS) < span.0 {
                break;
            }
            if summary.scanned >= SCANNED_MAX {
                summary.is_cut = true;
                return Ok(summary);
            }
            end = first;
        }
    }
    Ok(summary)
}

/// Returns whether a leaf can be of the kind, without decoding it.
fn may_count(kind: LogKind, leaf: &[u8]) -> bool {
    let needle: &[u8] = match kind {
        LogKind::FailedLogins => b"\"login.failed\"",
        LogKind::AccessLog => b"\"record.",
    };
    leaf.windows(needle.len()).any(|window| window == needle)
}

impl Summary {
    fn count(&mut self, kind: LogKind, own: Option<&str>, (from_ms, until_ms): (u64, u64), event: &AuditEvent) {
        let is_own = own.is_none_or(|own| event.tenant.as_deref() == Some(own));
        if !is_own || !(from_ms..until_ms).contains(&event.time_ms) {
            return;
        }
        let action = event.action.as_str();
        let (address, table) = match kind {
            LogKind::FailedLogins if action == "login.failed" => (event.address.clone(), None),
            LogKind::AccessLog if action.starts_with("record.") && event.outcome == Outcome::Success => {
                let table = event.resource.as_deref().and_then(|resource| resource.split("/records").next());
                (None, table.map(str::to_owned))
            }
            _ => return,
        };
        let is_change = kind == LogKind::AccessLog && !matches!(action, "record.view" | "record.query");
        let key = (event.user.clone(), address, table);
        let item = self.items.entry(key).or_insert_with_key(|(user, address, table)| LogItem {
            user: user.clone(),
            address: address.clone(),
            table: table.clone(),
            count: 0,
            changes: 0,
            first_ms: event.time_ms,
            last_ms: event.time_ms,
        });
        item.count += 1;
        item.changes += u64::from(is_change);
        item.first_ms = item.first_ms.min(event.time_ms);
        item.last_ms = item.last_ms.max(event.time_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::audit::Action;

    fn event(action: Action, time_ms: u64, tenant: &str, resource: Option<&str>) -> AuditEvent {
        AuditEvent {
            tenant: Some(tenant.into()),
            user: Some("ann".into()),
            address: Some("192.0.2.1".into()),
            resource: resource.map(str::to_owned),
            ..AuditEvent::new(time_ms, "eu", "eu-1", 0, action, Outcome::Success)
        }
    }

    #[test]
    fn each_user_has_an_item_for_each_table_or_address() {
        let record = "tenants/acme/tables/contacts/records/c-1";
        let events = [
            event(Action::RecordView, 10, "acme", Some(record)),
            event(Action::RecordPatch, 12, "acme", Some(record)),
            event(Action::RecordView, 99, "acme", Some(record)),
            event(Action::RecordView, 11, "bolt", Some("tenants/bolt/tables/contacts/records/c-1")),
            event(Action::LoginFailed, 11, "acme", None),
        ];
        let look = |kind, own| {
            let mut summary = Summary::default();
            for event in events.iter().filter(|event| may_count(kind, &event.encode())) {
                summary.count(kind, own, (5, 50), event);
            }
            summary.items.into_values().collect::<Vec<_>>()
        };
        let own = look(LogKind::AccessLog, Some("acme"));
        assert_eq!(own.len(), 1);
        assert_eq!((own[0].count, own[0].changes, own[0].first_ms, own[0].last_ms), (2, 1, 10, 12));
        assert_eq!(own[0].table.as_deref(), Some("tenants/acme/tables/contacts"));
        assert_eq!(look(LogKind::AccessLog, None).len(), 2, "the platform's auditor sees all tenants");
        let failed = look(LogKind::FailedLogins, Some("acme"));
        assert_eq!((failed.len(), failed[0].address.as_deref()), (1, Some("192.0.2.1")));
    }
}
