//! Purges the platform's own expired data: ended grants, and the records that sessions, logins, reviews and detection
//! leave behind. Alerts, incidents and tickets are evidence, and stay.

use api::ApiResult;
use identity::service_account::ServiceAccountSecret;
use machine::command::{Command, RecordSelection};
use machine::compat::since;
use machine::control::{ControlCommand, ControlOutcome, ControlState, platform};
use machine::draft::AuditDraft;
use machine::retention::cleanup::{ExpiredRecords, PurgeCommand};
use model::duration::{DAY_MS, HOUR_MS};
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::{FieldState, Hlc, Record, TableId, TenantId, UserId, Value};
use replica::Node;
use replica::problems::{control_submit_problem, submit_problem};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the clock is checked. A purge runs when the hour or this node's leadership has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which a notification may wait for its sink, and a match record may wait for another region's record of
/// the same match.
const SENT_RETENTION_MS: u64 = 30 * DAY_MS;

/// The tables, with their labels in the `rows` metric. `SESSIONS` is listed only so that its rows are counted:
/// `is_expired` never expires them, because `iam::accounts::open_sessions` deletes each one, and audits the end of its
/// session.
const PURGED_TABLES: [(TableId, &str); 7] = [
    (platform::REVOCATIONS, "revocations"),
    (platform::SESSIONS, "sessions"),
    (platform::TOTP_STEPS, "factors"),
    (platform::PASSKEYS, "passkeys"),
    (platform::GRANT_USES, "uses"),
    (platform::NOTIFICATIONS, "notices"),
    (platform::MATCH_RECORDS, "match_records"),
];

/// Runs until the node stops. The leader of the control group purges grants, and the leader of each home group purges
/// records.
pub async fn run(node: Arc<Node>) {
    let mut last_run = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let leadership = [node.control.group.is_leader(), node.home_group().group.is_leader()];
        let current_run = Some((node.world.clock.wall_ms() / HOUR_MS, leadership));
        if last_run == current_run || node.control().feature_version < since::PURGED_GRANTS {
            continue;
        }
        if !leadership[1] {
            PURGED_TABLES.iter().for_each(|(_, label)| drop(node.metrics.rows.remove_label_values(&[label])));
        }
        if leadership.contains(&true) {
            // Purges only after a majority has confirmed the time, and that this node knows every legal hold and grant.
            let Some(now_ms) = node.confirmed_now_ms().await else { continue };
            if let Err(problem) = purge_once(&node, leadership, now_ms).await {
                tracing::warn!(%problem, "ended data of the platform could not be purged; retrying in an hour");
            }
        }
        last_run = current_run;
    }
}

async fn purge_once(node: &Node, [leads_control, leads_home]: [bool; 2], now_ms: u64) -> ApiResult<()> {
    if leads_control {
        purge_grants(node, now_ms).await?;
    }
    if leads_home {
        for (table, label) in PURGED_TABLES {
            let retained_count = purge_records(node, table, now_ms).await?;
            node.metrics.rows.with_label_values(&[label]).set(retained_count as i64);
        }
    }
    Ok(())
}

async fn purge_grants(node: &Node, now_ms: u64) -> ApiResult<()> {
    let next_tenant = || node.control().purgeable_grants(now_ms).next().map(|grant| grant.tenant);
    while let Some(tenant) = next_tenant() {
        let draft = purge_draft(node, audit::Action::AccessPurge, tenant, "access".into());
        let outcome = node.propose_control(&ControlCommand::PurgeGrants { tenant, draft }).await;
        if outcome.map_err(control_submit_problem)? != ControlOutcome::Done {
            break;
        }
    }
    Ok(())
}

/// Returns the number of records that stay.
async fn purge_records(node: &Node, table: TableId, now_ms: u64) -> ApiResult<usize> {
    let mut after = None;
    let mut retained_count = 0;
    loop {
        let select =
            RecordSelection::Range { from: String::new(), to: None, after, limit: TRANSACTION_OPERATIONS_MAX as u32 };
        let page = node.platform_records(table, &select)?;
        let control = node.control();
        let checker = ExpiryChecker::new(&control, table, now_ms);
        let expired_records = page.records.iter().filter(|(key, record)| checker.is_expired(key, record));
        let keys: Vec<String> = expired_records.map(|(key, _)| key.clone()).collect();
        retained_count += page.records.len() - keys.len();
        if !keys.is_empty() {
            let tenant = TenantId::PLATFORM;
            let cutoff = Hlc::new(now_ms.saturating_sub(DAY_MS), 0);
            let draft = purge_draft(node, audit::Action::RecordExpire, tenant, format!("platform/{}", table.get()));
            let expired = ExpiredRecords { tenant, table, schema_version: 1, keys, before: cutoff, draft };
            node.propose(node.home_group_id(), &Command::Purge(PurgeCommand::Expire(expired)))
                .await
                .map_err(submit_problem)?;
        }
        after = page.next_cursor;
        if after.is_none() {
            return Ok(retained_count);
        }
        tokio::task::yield_now().await;
    }
}

fn purge_draft(node: &Node, action: audit::Action, tenant: TenantId, resource: String) -> AuditDraft {
    let tenant = node.tenant_name(tenant);
    let resource = Some(resource);
    AuditDraft { tenant, resource, node: node.local.id, ..AuditDraft::new(action) }
}

/// Decides which records of one of the platform's tables have expired.
struct ExpiryChecker<'a> {
    control: &'a ControlState,
    table: TableId,
    now_ms: u64,
    /// The revocation keys of the current secrets of service accounts. They stay, because a secret's expiry can be
    /// extended.
    live_secret_keys: BTreeSet<String>,
}

impl<'a> ExpiryChecker<'a> {
    fn new(control: &'a ControlState, table: TableId, now_ms: u64) -> Self {
        let profiles = (table == platform::REVOCATIONS).then(|| control.profiles.values()).into_iter().flatten();
        let live_secret_keys =
            profiles.flat_map(|profile| &profile.service_account).flat_map(|service_account| &service_account.secrets);
        let live_secret_keys =
            live_secret_keys.map(ServiceAccountSecret::session_id).map(|session| session.to_string()).collect();
        Self { control, table, now_ms, live_secret_keys }
    }

    /// Every record stays for at least a day, which covers clock skew and lagging copies of the control plane.
    fn is_expired(&self, key: &str, record: &Record) -> bool {
        let Self { control, table, now_ms, .. } = *self;
        let age_ms = now_ms.saturating_sub(record.version().hlc.wall_ms());
        let is_past_retention = age_ms > SENT_RETENTION_MS && control.retention.holds.is_empty();
        let parse_number = |text: &str| text.parse::<u64>().ok();
        let profile = |user: &str| parse_number(user).map(|id| control.profile(UserId::new(id)));
        age_ms > DAY_MS
            && match (table, &key.split('/').collect::<Vec<_>>()[..]) {
                (platform::REVOCATIONS, _) => {
                    let revoked_until = record.fields.get(&platform::JSON_FIELD).map(FieldState::value);
                    matches!(revoked_until, Some(Value::Int(until_ms)) if until_ms.cast_unsigned().saturating_add(DAY_MS) < now_ms)
                        && !self.live_secret_keys.contains(key)
                }
                (platform::TOTP_STEPS, [user]) => profile(user).is_some_and(|profile| profile.has_left),
                (platform::PASSKEYS, [user, id]) => {
                    profile(user).is_some_and(|profile| profile.passkeys.iter().all(|passkey| passkey.id() != *id))
                }
                (platform::GRANT_USES, [id]) => {
                    parse_number(id).is_some_and(|id| !control.access.grants.contains_key(&id))
                }
                // Without its record, a notification that is still due would be sent again.
                (platform::NOTIFICATIONS, ["access", id, ..]) => {
                    let grant = parse_number(id).and_then(|id| control.access.grants.get(&id));
                    let is_due = grant.is_some_and(|grant| {
                        grant.is_waiting() || grant.review_due_ms(now_ms).is_some_and(|due_ms| due_ms <= now_ms)
                    });
                    is_past_retention && !is_due
                }
                // A deadline that is still open after so long is worth another reminder.
                (platform::NOTIFICATIONS, ["proposals" | "deadlines", ..]) | (platform::MATCH_RECORDS, _) => {
                    is_past_retention
                }
                _ => false,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::access::{AccessGrant, AccessRequest};
    use identity::service_account::ServiceAccount;
    use identity::{Login, Profile};
    use model::Stamp;
    use replica::world::SystemEntropy;

    /// Returns the first day on which a record written on day 0 has expired. Its value is the timestamp of day 5.
    fn first_expired_day(control: &ControlState, table: TableId, key: &str) -> Option<u64> {
        let state = FieldState::Register { value: Value::Int(5 * DAY_MS as i64), stamp: Stamp::default() };
        let record = Record { fields: [(platform::JSON_FIELD, state)].into(), tombstone: None };
        (0..999).find(|day| ExpiryChecker::new(control, table, day * DAY_MS + 1).is_expired(key, &record))
    }

    #[test]
    fn internal_records_expire_once_no_longer_needed() {
        let mut control = ControlState::default();
        let owner = UserId::new(1);
        let mut service_account = ServiceAccount { owner, expires_ms: 9, networks: Vec::new(), secrets: Vec::new() };
        service_account.rotate(&Login::parse("billing").unwrap(), 0, &SystemEntropy);
        let secret = service_account.secrets[0].session_id().to_string();
        control
            .profiles
            .insert(UserId::new(2), Arc::new(Profile { service_account: Some(service_account), ..Profile::default() }));
        control.profiles.insert(UserId::new(3), Arc::new(Profile { has_left: true, ..Profile::default() }));
        let request = AccessRequest { group: "g".into(), purpose: "p".into(), why: "w".into(), until_ms: 9 };
        control.access.grants.insert(1, Arc::new(AccessGrant::new(1, TenantId::PLATFORM, owner, request)));
        for (table, key, day) in [
            (platform::REVOCATIONS, "session", Some(6)),
            (platform::REVOCATIONS, &secret, None),
            (platform::SESSIONS, "1/session", None),
            (platform::TOTP_STEPS, "1", None),
            (platform::TOTP_STEPS, "3", Some(1)),
            (platform::PASSKEYS, "3/key", Some(1)),
            (platform::GRANT_USES, "1", None),
            (platform::GRANT_USES, "2", Some(1)),
            (platform::NOTIFICATIONS, "access/1/sign-0/sue", None),
            (platform::NOTIFICATIONS, "access/2/sign-0/sue", Some(30)),
            (platform::NOTIFICATIONS, "proposals/1/approve-0/sue", Some(30)),
            (platform::NOTIFICATIONS, "deadlines/acme/secret/2027-01-01-7/sue", Some(30)),
            (platform::NOTIFICATIONS, "page/1", None),
            (platform::MATCH_RECORDS, "event-rule", Some(30)),
        ] {
            assert_eq!(first_expired_day(&control, table, key), day, "{key} of {table}");
        }
        control.retention.holds.insert(TenantId::new(1), "a file".into());
        assert_eq!(first_expired_day(&control, platform::MATCH_RECORDS, "event-rule"), None);
    }
}
