//! Counts the events, alerts, incidents, blocks and saved searches of a tenant that name a person.
//!
//! Invariant: an erasure removes only the saved searches. Otherwise an administrator could wipe the traces of an attack
//! by naming its address.

use crate::incidents::cache::{incidents, stored_alerts};
use crate::ingest::event_log::Taken;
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
const PAGE_TIME: Duration = Duration::from_secs(1);
const EVENTS_AT_ONCE: usize = 256;
/// The bit that marks a position as a number in the log of events, and not as a time in the archive.
const IN_LOG: u64 = 1 << 63;
const EVIDENCE: &str = "they are evidence of security";

/// Searches one page of the archive or, after its end, of the events that are not archived yet. Returns the matches and
/// the position of the next page; `None` if the events cannot be read now.
pub(crate) async fn in_events(
    node: &Node,
    search: &Search,
    owner: &Tenant,
    person: &Fingerprints,
    from: u64,
) -> Option<(PersonSearchResult, Option<u64>)> {
    let worker = search.archive();
    let mut found = PersonSearchResult::default();
    let (times, next) = match worker.filter(|_| from < IN_LOG) {
        Some(worker) if worker.catalog.refresh().await.is_err() || worker.is_awaited(node) => return None,
        Some(worker) => {
            let archive = worker.archive();
            let tenant = owner.name.clone();
            let person = person.clone();
            let taken = archive.next_sequence(&format!("events/{}", node.region.name));
            let read = node.world.background.spawn_blocking(move || in_archive(&archive, &tenant, &person, from));
            let (times, next) = read.await.ok()??;
            (times, next.or(Some(IN_LOG | taken)))
        }
        None => {
            let events = node.home_group().machine.events(from & !IN_LOG, EVENTS_AT_ONCE).ok()?;
            let all: Vec<Taken> = events.iter().map(|(_, row)| Taken::read(row).ok()).collect::<Option<_>>()?;
            let own = all.iter().filter(|event| event.tenant.as_ref() == Some(&owner.name));
            let times = own
                .filter(|event| terms::document_matches(person, &event.raw.bytes))
                .map(|event| event.raw.received_ms);
            (times.collect(), events.get(EVENTS_AT_ONCE - 1).map(|(last, _)| IN_LOG | (last + 1)))
        }
    };
    let policy = worker.map(|worker| worker.policy(node)).transpose().ok()?;
    let days = policy
        .as_ref()
        .and_then(|policy| policy.days_by_tenant.get(owner.name.as_str()))
        .map_or(0, |days| u64::from(*days) + 1);
    let is_held = policy.is_some_and(|policy| policy.holds.iter().any(|hold| *hold.tenant == owner.name));
    let kept_ms = node.control().retention.period_ms(RetentionKind::Events).max(days * DAY_MS);
    if let Some(last_ms) = times.iter().max() {
        let (why, until_ms) =
            if is_held { ("they may be under a legal hold", None) } else { (EVIDENCE, Some(last_ms + kept_ms)) };
        let one = ResidualData::new(format!("events in region {}", node.region.name), why, until_ms);
        found.remains.push(ResidualData { count: times.len() as u64, ..one });
    }
    // A gap never closes, so failing would block every request. No erasure removes these events anyway.
    let gap_ms = worker.filter(|_| from == 0).map_or(0, |worker| worker.complete_since_ms());
    if gap_ms > 0 && (is_held || gap_ms + kept_ms > node.now_ms()) {
        let what = format!("perhaps earlier events in region {}", node.region.name);
        let why = "its archive has a gap".to_owned();
        found.remains.push(ResidualData { what, count: 0, why, until_ms: (!is_held).then_some(gap_ms + kept_ms) });
    }
    Some((found, next))
}

/// Returns the times of receipt of the matching events, and the time to continue from; `None` if a file is unreadable.
fn in_archive(archive: &Archive, tenant: &str, person: &Fingerprints, from_ms: u64) -> Option<(Vec<u64>, Option<u64>)> {
    let span = Span { from_ms, ..Span::ALL };
    let audit = Tenants::none().into();
    let progress = SearchProgress::default();
    let mut times = Vec::new();
    let until = Instant::now() + PAGE_TIME;
    let mut last_ms = from_ms;
    let mut next = None;
    for event in EventMerger::new(archive.snapshot(&Tenants::one(tenant), span), span, &audit, &progress) {
        if Instant::now() >= until && event.time_ms > last_ms {
            next = Some(event.time_ms);
            break;
        }
        last_ms = event.time_ms;
        times.extend(terms::document_matches(person, &event.raw.bytes).then_some(event.raw.received_ms));
    }
    progress.report_broken(archive);
    (progress.skipped_files().is_empty() && progress.check().is_ok()).then_some((times, next))
}

pub(crate) fn in_alerts(node: &Node, owner: &Tenant, person: &Fingerprints) -> ApiResult<Vec<ResidualData>> {
    let has = |text: String| terms::document_matches(person, text.as_bytes());
    let for_good = format!("{EVIDENCE}, and kept as long as the cluster");
    let alerts = stored_alerts(node, |one| one.is_for(&owner.name) && has(format!("{:?}", one.alert)))?.len();
    let incidents = incidents(node)?.iter().filter(|one| *one.tenant == owner.name && has(format!("{one:?}"))).count();
    let mut counts = vec![("alerts", &*for_good, alerts), ("incidents", &for_good, incidents)];
    counts.push(("blocks", "they go after their end", naming(node, BLOCKS, owner, person)?.len()));
    let searches = naming(node, SEARCHES, owner, person)?.len();
    counts.push(("saved searches", "an erasure deletes those that were saved before it", searches));
    let counts = counts.into_iter().filter(|(.., count)| *count > 0);
    Ok(counts
        .map(|(what, why, count)| ResidualData { count: count as u64, ..ResidualData::new(what, why, None) })
        .collect())
}

/// Returns the keys of the tenant's rows in a table of the platform that name a person, each with its last change.
fn naming(node: &Node, table: TableId, owner: &Tenant, person: &Fingerprints) -> ApiResult<Vec<(String, u64)>> {
    let has = |text: String| terms::document_matches(person, text.as_bytes());
    let prefix = format!("{}/", owner.id.get());
    let mut found = Vec::new();
    node.for_each_record(table, &prefix, |key, record| {
        let mut values = record.visible_fields().map(|(_, state)| without_author(state.value().to_json()));
        if record.exists() && (has(key[prefix.len()..].replace('/', "\"")) || values.any(has)) {
            found.push((key, record.written_at().wall_ms()));
        }
    })?;
    Ok(found)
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
    for (key, _) in naming(node, SEARCHES, owner, person)?.into_iter().filter(|(_, at_ms)| *at_ms <= before_ms) {
        let id = key.split_once('/').map_or("", |(_, id)| id);
        let draft = AuditDraft { action: audit::Action::SearchDelete, ..draft.clone() };
        node.store_records(vec![saved::deletion(owner.id, id)], draft).await?;
    }
    Ok(())
}
