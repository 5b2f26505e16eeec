//! The deadlines that a session sees. A command is shown only to those who may run it.

use super::deadline::Deadline;
use super::list;
use crate::registers::due::WARNING_MS;
use crate::registers::require_complete_login;
use crate::types::{Inbox, InboxItem};
use api::ApiResult;
use api::types::Requester;
use identity::Action;
use model::TenantId;
use model::duration::DAY_MS;
use replica::Node;
use replica::problems::internal_problem;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The days before a deadline from which it is listed.
pub const WARNING_DAYS: u64 = WARNING_MS / DAY_MS;
/// The highest number of lines with a command. Later deadlines are counted, and follow once these are met.
const COMMANDS_MAX: usize = 100;
const ITEMS_MAX: usize = 500;

/// One deadline, or the earliest of several of a kind.
pub struct Line {
    pub kind: &'static str,
    pub text: String,
    pub due_ms: u64,
    /// Whether something is about to break, has broken, or is overdue.
    pub is_urgent: bool,
    /// The command that meets it, if the reader may run one and its time has come.
    pub next: Option<String>,
}

/// Returns whether a session sees all deadlines of its tenant, as administrators and auditors do.
pub fn sees_tenant(node: &Node, who: &Requester) -> bool {
    let capability = node.capability(&who.session);
    [Action::UserManage, Action::AuditRead]
        .iter()
        .any(|action| capability.check_tenant(*action, who.session.tenant()).is_ok())
}

/// Returns everything that waits for a session's user, and audits the read.
pub async fn inbox(node: &Arc<Node>, who: &Requester) -> ApiResult<Inbox> {
    require_complete_login(who)?;
    let account = who.session.account().clone();
    let now_ms = node.world.clock.wall_ms();
    let control = node.control();
    let reader = Arc::clone(node);
    let all = node.world.background.spawn_blocking(move || list::of_person(&reader, &control, &account, now_ms)).await;
    let mut all = all.map_err(|error| internal_problem("the deadlines could not be listed", &error))??;
    all.sort_by_key(|one| (one.signature.is_none(), one.signature.as_ref().map(|signature| signature.act), one.due_ms));
    all.truncate(ITEMS_MAX);
    let others: BTreeSet<TenantId> =
        all.iter().map(|one| one.tenant).filter(|id| *id != who.session.tenant()).collect();
    node.audit_view(who, "inbox").await?;
    node.audit_tenant_views(who, "inbox", others.into_iter().filter_map(|id| node.tenant_name(id)).collect()).await?;
    let item = |one: Deadline| InboxItem {
        kind: one.kind.to_owned(),
        text: one.text(now_ms),
        due_ms: one.due_ms,
        next: one.next,
        signature: one.signature,
    };
    Ok(Inbox { items: all.into_iter().map(item).collect() })
}

/// Returns the lines of a session, and audits the read. Of other tenants, the platform's people see only the deadlines
/// that name them.
pub async fn lines(node: &Arc<Node>, who: &Requester) -> ApiResult<Vec<Line>> {
    require_complete_login(who)?;
    let user = who.session.user();
    let own = who.session.tenant();
    let now_ms = node.world.clock.wall_ms();
    let sees_all = sees_tenant(node, who);
    let control = node.control();
    let reader = Arc::clone(node);
    let only = (own != TenantId::PLATFORM || control.profile(user).service_account.is_some()).then_some(own);
    let all = node.world.background.spawn_blocking(move || list::of(&reader, &control, only, now_ms)).await;
    let mut all = all.map_err(|error| internal_problem("the deadlines could not be listed", &error))??;
    all.retain(|one| sees_all && one.tenant == own || one.actors.contains(&user) || one.concerned.contains(&user));
    let others: BTreeSet<TenantId> = all.iter().map(|one| one.tenant).filter(|tenant| *tenant != own).collect();
    node.audit_view(who, "deadlines").await?;
    node.audit_tenant_views(who, "deadlines", others.into_iter().filter_map(|id| node.tenant_name(id)).collect())
        .await?;

    let mut lines = Vec::new();
    let mut rest = BTreeMap::<_, (Line, usize)>::new();
    for one in all {
        // A customer's missed deadline must not raise the cluster's status level, which monitors read.
        let is_urgent = one.tenant == own && one.is_urgent(now_ms);
        let line = Line { kind: one.kind, text: one.text(now_ms), due_ms: one.due_ms, is_urgent, next: None };
        let Deadline { kind, actors, concerned, .. } = &one;
        if actors.contains(&user) && one.asked_ms() <= now_ms && lines.len() < COMMANDS_MAX {
            lines.push(Line { next: one.next, ..line });
        } else {
            // The reader's own deadline must not hide behind that of somebody else.
            let is_own = actors.contains(&user) || concerned.contains(&user);
            rest.entry((one.tenant, *kind, is_urgent, is_own)).or_insert((line, 0)).1 += 1;
        }
    }
    lines.extend(rest.into_values().map(|(line, count)| match count {
        1 => line,
        _ => Line { text: format!("{}, and {} more of this kind", line.text, count - 1), ..line },
    }));
    lines.sort_by_key(|line| (line.next.is_none(), line.due_ms));
    Ok(lines)
}
