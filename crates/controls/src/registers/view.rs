//! Converts kinds and entries to the types of the API.

use super::due;
use super::kinds::{ExpiryRule, RegisterField, RegisterKind};
use crate::types::{RegisterEntryView, RegisterEvidenceView, RegisterFieldView, RegisterKindView};
use machine::control::ControlState;
use model::register::{Evidence, RegisterEntry};
use model::{TenantId, UserId};
use replica::platform::variant_name;

/// The amount of an entry that a response has.
#[derive(Clone, Copy)]
pub enum EntryDetail {
    /// All evidence and acknowledgements.
    Full,
    /// All evidence, and this person's acknowledgement.
    Personal(UserId),
    /// The latest evidence on each topic, and this person's acknowledgement.
    Listed(UserId),
    /// The published fields.
    Published,
}

pub fn kind_view(kind: &RegisterKind) -> RegisterKindView {
    let field = |field: &RegisterField| RegisterFieldView {
        name: field.name.clone(),
        form: variant_name(&field.field_type),
        required: field.is_required,
        list: field.is_list,
        choices: field.choices.clone(),
    };
    RegisterKindView {
        name: kind.name.clone(),
        about: kind.about.clone(),
        platform_only: kind.is_platform_only,
        expiry: variant_name(&kind.expiry),
        fields: kind.fields.iter().map(field).collect(),
        topics: kind.topics.iter().map(|topic| (topic.name.clone(), topic.freshness_ms)).collect(),
    }
}

pub fn entry_view(
    control: &ControlState,
    (tenant, kind, entry): (TenantId, &RegisterKind, &RegisterEntry),
    detail: EntryDetail,
    now_ms: u64,
) -> RegisterEntryView {
    let content = &entry.content;
    let mut view = RegisterEntryView {
        tenant: control.tenants.get(&tenant).map(|tenant| tenant.name.clone()).unwrap_or_default(),
        kind: content.kind.clone(),
        id: content.id.clone(),
        title: content.title.clone(),
        fields: content.fields.clone(),
        expires_ms: content.expires_ms,
        sample: content.is_sample,
        state: state_name(kind, entry, now_ms).to_owned(),
        version: entry.version,
        etag: entry.etag(),
        created_ms: entry.created_ms,
        changed_ms: entry.changed_ms,
        closed_ms: entry.closed_ms,
        ..RegisterEntryView::default()
    };
    let (evidence, reader): (Vec<&Evidence>, _) = match detail {
        EntryDetail::Full => (entry.evidence.iter().collect(), None),
        EntryDetail::Personal(user) => (entry.evidence.iter().collect(), Some(user)),
        EntryDetail::Listed(user) => (due::latest_evidence(entry).collect(), Some(user)),
        EntryDetail::Published => {
            view.fields.retain(|name, _| kind.published.contains(name));
            return view;
        }
    };
    let login = |id: UserId| control.users.get(&id).map(|account| account.login.as_str().to_owned());
    let acknowledged = entry.acknowledged.iter().filter(|(user, _)| reader.is_none_or(|reader| reader == **user));
    RegisterEntryView {
        owner: Some(content.owner.clone()),
        author: entry.by.and_then(login),
        approved_by: entry.approved_by.and_then(login),
        evidence: evidence.into_iter().map(evidence_view).collect(),
        acknowledged: acknowledged.filter_map(|(user, at_ms)| Some((login(*user)?, *at_ms))).collect(),
        ..view
    }
}

fn state_name(kind: &RegisterKind, entry: &RegisterEntry, now_ms: u64) -> &'static str {
    match (kind.expiry == ExpiryRule::Deadline, entry.is_valid(now_ms)) {
        _ if !entry.is_open() => "closed",
        _ if due::is_answered(entry) => "answered",
        (true, true) => "open",
        (true, false) => "overdue",
        (false, true) => "valid",
        (false, false) => "expired",
    }
}

fn evidence_view(evidence: &Evidence) -> RegisterEvidenceView {
    RegisterEvidenceView {
        topic: evidence.topic.clone(),
        text: evidence.text.clone(),
        sha256: evidence.sha256.clone(),
        passed: evidence.is_passed,
        dated_ms: evidence.dated_ms,
        expires_ms: evidence.expires_ms,
        arrived_ms: evidence.arrived_ms,
        by: evidence.by.clone(),
    }
}
