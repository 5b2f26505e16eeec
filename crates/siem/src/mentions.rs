//! Counts the events, alerts, incidents, blocks and saved searches of a tenant that name a person.
//!
//! Invariant: an erasure removes only the saved searches. Otherwise an administrator could wipe the traces of an attack
//! by naming its address.

use crate::incidents::cache::{load_alerts, load_incidents};
use crate::ingest::event_log::LoggedEvent;
use crate::search::{Search, saved};
use api::ApiResult;
use archive::merge::EventMerger;
use archive::query::SearchProgress;
use archive::{Archive, Span, Tenants};
use machine::control::follow_up::{Fingerprints, ResidualData};
use machine::control::platform::{BLOCKS, SEARCHES};
use machine::control::retention::RetentionKind;
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use model::{TableId, Tenant};
use replica::Node;
use std::time::Duration;
use store::retention::search::{PersonSearchResult, terms};
use tokio::time::Instant;

/// The time after which a page of the archive ends.
const PAGE_TIME_MAX: Duration = Duration::from_secs(1);
const PAGE_EVENTS_MAX: usize = 256;
/// The bit that marks a position as a number in the log of events, and not as a time in the archive.
const LOG_POSITION_FLAG: u64 = 1 << 63;
const EVIDENCE_REASON: &str = "they are evidence of security";

/// Searches one page of the archive or, after its end, of the events that are not archived yet. Returns the matches and
/// the position of the next page; `None` if the events cannot be read now.
pub(crate) async fn search_events(
    node: &Node,
    search: &Search,
    owner: &Tenant,
    person: &Fingerprints,
    from: u64,
) -> Option<(PersonSearchResult, Option<u64>)> {
    let worker = search.archive_worker();
    let mut result = PersonSearchResult::default();
    let (times, next) = match worker.filter(|_| from < LOG_POSITION_FLAG) {
        Some(worker) if worker.catalog.refresh().await.is_err() || worker.is_takeover_pending(node) => return None,
        Some(worker) => {
            let archive = worker.archive();
            let tenant = owner.name.clone();
            let person = person.clone();
            let archived_until = archive.next_sequence(&format!("events/{}", node.region.name));
            let scan = node.world.background.spawn_blocking(move || search_archive(&archive, &tenant, &person, from));
            let (times, next) = scan.await.ok()??;
            (times, next.or(Some(LOG_POSITION_FLAG | archived_until)))
        }
        None => {
            let events = node.home_group().machine.events(from & !LOG_POSITION_FLAG, PAGE_EVENTS_MAX).ok()?;
            let decoded: Vec<LoggedEvent> =
                events.iter().map(|(_, row)| LoggedEvent::decode(row).ok()).collect::<Option<_>>()?;
            let tenant_events = decoded.iter().filter(|event| event.tenant.as_ref() == Some(&owner.name));
            let times = tenant_events
                .filter(|event| terms::document_matches(person, &event.raw.bytes))
                .map(|event| event.raw.received_ms);
            (times.collect(), events.get(PAGE_EVENTS_MAX - 1).map(|(last, _)| LOG_POSITION_FLAG | (last + 1)))
        }
    };
    let policy = worker.map(|worker| worker.policy(node)).transpose().ok()?;
    let days = policy
        .as_ref()
        .and_then(|policy| policy.days_by_tenant.get(owner.name.as_str()))
        .map_or(0, |days| u64::from(*days) + 1);
    let is_held = policy.is_some_and(|policy| policy.holds.iter().any(|hold| *hold.tenant == owner.name));
    let retention_ms = node.control().retention.period_ms(RetentionKind::Events).max(days * DAY_MS);
    if let Some(last_ms) = times.iter().max() {
        let (reason, until_ms) = if is_held {
            ("they may be under a legal hold", None)
        } else {
            (EVIDENCE_REASON, Some(last_ms + retention_ms))
        };
        let single = ResidualData::new(format!("events in region {}", node.region.name), reason, until_ms);
        result.remains.push(ResidualData { count: times.len() as u64, ..single });
    }
    // A gap never closes, so failing would block every request. No erasure removes these events anyway.
    let gap_ms = worker.filter(|_| from == 0).map_or(0, |worker| worker.complete_since_ms());
    if gap_ms > 0 && (is_held || gap_ms + retention_ms > node.now_ms()) {
        let description = format!("perhaps earlier events in region {}", node.region.name);
        let reason = "its archive has a gap".to_owned();
        result.remains.push(ResidualData {
            what: description,
            count: 0,
            why: reason,
            until_ms: (!is_held).then_some(gap_ms + retention_ms),
        });
    }
    Some((result, next))
}

/// Returns the times of receipt of the matching events, and the time to continue from; `None` if a file is unreadable.
fn search_archive(
    archive: &Archive,
    tenant: &str,
    person: &Fingerprints,
    from_ms: u64,
) -> Option<(Vec<u64>, Option<u64>)> {
    let span = Span { from_ms, ..Span::ALL };
    let audit = Tenants::none().into();
    let progress = SearchProgress::default();
    let mut times = Vec::new();
    let deadline = Instant::now() + PAGE_TIME_MAX;
    let mut last_ms = from_ms;
    let mut next = None;
    for event in EventMerger::new(archive.snapshot(&Tenants::one(tenant), span), span, &audit, &progress) {
        if Instant::now() >= deadline && event.time_ms > last_ms {
            next = Some(event.time_ms);
            break;
        }
        last_ms = event.time_ms;
        times.extend(terms::document_matches(person, &event.raw.bytes).then_some(event.raw.received_ms));
    }
    progress.report_broken(archive);
    (progress.skipped_files().is_empty() && progress.check().is_ok()).then_some((times, next))
}

pub(crate) fn search_alerts(node: &Node, owner: &Tenant, person: &Fingerprints) -> ApiResult<Vec<ResidualData>> {
    let names_person = |text: String| terms::document_matches(person, text.as_bytes());
    let permanent_reason = format!("{EVIDENCE_REASON}, and kept as long as the cluster");
    let alerts =
        load_alerts(node, |item| item.is_visible_to(&owner.name) && names_person(format!("{:?}", item.alert)))?.len();
    let incidents = load_incidents(node)?
        .iter()
        .filter(|item| *item.tenant == owner.name && names_person(format!("{item:?}")))
        .count();
    let mut counts = vec![("alerts", &*permanent_reason, alerts), ("incidents", &permanent_reason, incidents)];
    counts.push(("blocks", "they go after their end", records_naming(node, BLOCKS, owner, person)?.len()));
    let searches = records_naming(node, SEARCHES, owner, person)?.len();
    counts.push(("saved searches", "an erasure deletes those that were saved before it", searches));
    let counts = counts.into_iter().filter(|(.., count)| *count > 0);
    Ok(counts
        .map(|(description, reason, count)| ResidualData {
            count: count as u64,
            ..ResidualData::new(description, reason, None)
        })
        .collect())
}

/// Returns the keys of the tenant's rows in a table of the platform that name a person, each with its last change.
fn records_naming(node: &Node, table: TableId, owner: &Tenant, person: &Fingerprints) -> ApiResult<Vec<(String, u64)>> {
    let names_person = |text: String| terms::document_matches(person, text.as_bytes());
    let prefix = format!("{}/", owner.id.get());
    let mut matches = Vec::new();
    node.for_each_record(table, &prefix, |key, record| {
        let mut values = record.visible_fields().map(|(_, state)| without_author(state.value().to_json()));
        if record.exists() && (names_person(key[prefix.len()..].replace('/', "\"")) || values.any(names_person)) {
            matches.push((key, record.written_at().wall_ms()));
        }
    })?;
    Ok(matches)
}

/// Returns a stored value as text, without the login of the analyst, who may be a namesake of the person.
fn without_author(value: serde_json::Value) -> String {
    let mut object = value.as_str().and_then(|json| serde_json::from_str(json).ok()).unwrap_or(value);
    if let Some(members) = object.as_object_mut() {
        members.remove("by");
    }
    object.to_string()
}

pub(crate) async fn erase_searches(
    node: &Node,
    owner: &Tenant,
    person: &Fingerprints,
    before_ms: u64,
    draft: AuditDraft,
) -> ApiResult<()> {
    for (key, _) in
        records_naming(node, SEARCHES, owner, person)?.into_iter().filter(|(_, changed_ms)| *changed_ms <= before_ms)
    {
        let id = key.split_once('/').map_or("", |(_, id)| id);
        let draft = AuditDraft { action: audit::Action::SearchDelete, ..draft.clone() };
        node.store_records(vec![saved::delete_operation(owner.id, id)], draft).await?;
    }
    Ok(())
}
