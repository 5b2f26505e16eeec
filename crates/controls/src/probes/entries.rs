//! The register of the probes' tenant: its agreement, recipients, policy and devices.

use super::accounts::{ACTORS, ActorKind, ProbeAccounts, ProbeActor};
use super::canary::BUCKET;
use machine::control::obligations::DEVICE_TOPICS;
use model::duration::DAY_MS;
use model::register::{EntryContent, Evidence, RegisterChange, kind, safeguard};

/// The expiry of the entries that must have one: 2200-01-01.
const FAR_FUTURE_MS: u64 = 7_258_118_400_000;
const POLICY: &str = "conduct";
/// The recipients, each with its expiry. The agreement does not name the second.
const RECIPIENTS: [(&str, u64); 3] = [("partner", FAR_FUTURE_MS), ("stranger", FAR_FUTURE_MS), ("lapsed", DAY_MS)];
/// Recipients that differ from `partner` in one field. `unvetted` only lacks the evidence of its security.
const INVALID_RECIPIENTS: [(&str, &str, &str); 5] = [
    ("advertiser", "purpose", "marketing"),
    ("offshore", "country", "IN"),
    ("unbound", "nda", ""),
    ("uncontracted", "role", "sub-processor"),
    ("unvetted", "role", "recipient"),
];
/// The time for which evidence counts.
const EVIDENCE_LIFETIME_MS: u64 = 7 * DAY_MS;
/// The time before their end at which evidence and acknowledgements are renewed.
const RENEWAL_MS: u64 = 2 * DAY_MS;
/// The hash of the documents, which do not exist.
const PLACEHOLDER_SHA256: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// Returns the changes that the register needs next. `regions` has the names of the tenant's regions.
pub(super) fn pending_changes(accounts: &ProbeAccounts, regions: &str) -> Vec<RegisterChange> {
    let register = accounts.control.register(accounts.tenant.id);
    let is_stored = |content: &EntryContent| {
        register.get(&content.kind, &content.id).is_some_and(|entry| entry.is_open() && entry.content == *content)
    };
    let missing = desired_entries(accounts, regions).into_iter().filter(|content| !is_stored(content));
    let mut changes: Vec<RegisterChange> = missing.map(RegisterChange::Put).collect();
    if changes.is_empty() {
        for actor in human_actors() {
            let device = (kind::DEVICE, actor.name);
            let is_passed = actor.kind != ActorKind::UnprotectedDevice;
            changes.extend(
                DEVICE_TOPICS.into_iter().filter_map(|topic| evidence_change(accounts, device, topic, is_passed)),
            );
        }
        let security_evidence =
            |(id, _): (&str, u64)| evidence_change(accounts, (kind::RECIPIENT, id), "security", true);
        changes.extend(RECIPIENTS.into_iter().filter_map(security_evidence));
        for (id, ..) in INVALID_RECIPIENTS {
            changes.extend(evidence_change(accounts, (kind::RECIPIENT, id), "security", id != "unvetted"));
        }
        changes.extend(acknowledgement_changes(accounts).unwrap_or_default());
    }
    changes
}

fn human_actors() -> impl Iterator<Item = &'static ProbeActor> {
    ACTORS.iter().filter(|actor| actor.kind != ActorKind::Service)
}

fn desired_entries(accounts: &ProbeAccounts, regions: &str) -> Vec<EntryContent> {
    let entry = |kind: &str, id: &str, fields: &[(&str, &str)]| EntryContent {
        kind: kind.into(),
        id: id.into(),
        title: format!("The {kind} {id} of the probes"),
        owner: accounts.login("owner"),
        fields: fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        ..EntryContent::default()
    };
    let terms = [
        ("controller", "The probes"),
        ("sha256", PLACEHOLDER_SHA256),
        ("purposes", "support,billing,audit,security"),
        ("categories", "traffic,payment"),
        ("limits", "support: traffic"),
        ("regions", regions),
        ("recipients", "partner,lapsed,advertiser,offshore,unbound,uncontracted,unvetted"),
    ];
    let recipient =
        [("role", "recipient"), ("country", "DE"), ("purpose", "support"), ("categories", "traffic"), ("nda", "all")];
    let mut contents = vec![
        entry(kind::SAFEGUARD, safeguard::CHANGES, &[]),
        entry(kind::SAFEGUARD, safeguard::DEVICES, &[]),
        EntryContent { expires_ms: Some(FAR_FUTURE_MS), ..entry(kind::AGREEMENT, kind::AGREEMENT_ID, &terms) },
        entry(kind::CATEGORIES, "calls", &[("*", "traffic"), ("card", "payment")]),
        entry(kind::CATEGORIES, "secrets", &[("*", "payment")]),
        entry(kind::CATEGORIES, BUCKET, &[("*", "traffic")]),
        entry(kind::APPLICATION, &accounts.login("service"), &[("purpose", "support")]),
        entry(kind::POLICY, POLICY, &[("subject", "security"), ("required", "yes"), ("sha256", PLACEHOLDER_SHA256)]),
        entry("nda", "all", &[("party", "All recipients"), ("categories", "traffic"), ("sha256", PLACEHOLDER_SHA256)]),
    ];
    for (id, name, value) in INVALID_RECIPIENTS {
        contents.push(entry(kind::RECIPIENT, id, &[&recipient[..], &[(name, value)][..]].concat()));
    }
    for (id, expires_ms) in RECIPIENTS {
        contents.push(EntryContent { expires_ms: Some(expires_ms), ..entry(kind::RECIPIENT, id, &recipient) });
    }
    for actor in human_actors() {
        contents.push(entry(kind::DEVICE, actor.name, &[("user", accounts.login(actor.name).as_str())]));
    }
    contents
}

/// Returns the evidence that an entry needs on a topic. Evidence cannot be removed, so passed evidence that the entry
/// must not have is overridden with failed evidence.
fn evidence_change(
    accounts: &ProbeAccounts,
    (kind, id): (&str, &str),
    topic: &str,
    is_passed: bool,
) -> Option<RegisterChange> {
    let entry = accounts.control.register(accounts.tenant.id).get(kind, id)?;
    let at_ms = if is_passed { accounts.now_ms + RENEWAL_MS } else { accounts.now_ms };
    if entry.is_attested(topic, at_ms) == is_passed {
        return None;
    }
    let evidence = Evidence {
        topic: topic.into(),
        text: "Made up for the probes.".into(),
        is_passed,
        // The latest evidence counts, also if the clock that dated it was ahead.
        dated_ms: entry.latest_evidence(topic).map_or(0, |latest| latest.dated_ms).max(accounts.now_ms),
        expires_ms: accounts.now_ms + EVIDENCE_LIFETIME_MS,
        ..Evidence::default()
    };
    Some(RegisterChange::Attest(entry.content.key(), evidence))
}

fn acknowledgement_changes(accounts: &ProbeAccounts) -> Option<Vec<RegisterChange>> {
    let policy = accounts.control.register(accounts.tenant.id).get(kind::POLICY, POLICY)?;
    let mut changes = Vec::new();
    for actor in human_actors() {
        let user = accounts.id(actor.name)?;
        let until_ms = policy.acknowledged_until(user);
        if actor.kind == ActorKind::PolicyNotAcknowledged && until_ms > 0 {
            // Only a new version voids an acknowledgement.
            return Some(vec![
                RegisterChange::Close(policy.content.key()),
                RegisterChange::Put(policy.content.clone()),
            ]);
        }
        if actor.kind != ActorKind::PolicyNotAcknowledged && until_ms < accounts.now_ms + RENEWAL_MS {
            changes.push(RegisterChange::Acknowledge(policy.content.key(), policy.version, user));
        }
    }
    Some(changes)
}
