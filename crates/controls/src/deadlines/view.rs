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
pub struct DeadlineLine {
    pub kind: &'static str,
    pub text: String,
    pub due_ms: u64,
    /// Whether something is about to break, has broken, or is overdue.
    pub is_urgent: bool,
    /// The command that meets it, if the reader may run one and its time has come.
    pub command: Option<String>,
}

/// Returns whether a session sees all deadlines of its tenant, as administrators and auditors do.
pub fn sees_all_deadlines(node: &Node, requester: &Requester) -> bool {
    let capability = node.capability(&requester.session);
    [Action::UserManage, Action::AuditRead]
        .iter()
        .any(|action| capability.check_tenant(*action, requester.session.tenant()).is_ok())
}

/// Returns everything that waits for a session's user, and audits the read.
pub async fn inbox(node: &Arc<Node>, requester: &Requester) -> ApiResult<Inbox> {
    require_complete_login(requester)?;
    let account = requester.session.account().clone();
    let now_ms = node.world.clock.wall_ms();
    let control = node.control();
    let task_node = Arc::clone(node);
    let deadlines = node
        .world
        .background
        .spawn_blocking(move || list::personal_deadlines(&task_node, &control, &account, now_ms))
        .await;
    let mut deadlines = deadlines.map_err(|error| internal_problem("the deadlines could not be listed", &error))??;
    deadlines.sort_by_key(|deadline| {
        (deadline.signature.is_none(), deadline.signature.as_ref().map(|signature| signature.act), deadline.due_ms)
    });
    deadlines.truncate(ITEMS_MAX);
    let other_tenants: BTreeSet<TenantId> =
        deadlines.iter().map(|deadline| deadline.tenant).filter(|id| *id != requester.session.tenant()).collect();
    node.audit_view(requester, "inbox").await?;
    node.audit_tenant_views(
        requester,
        "inbox",
        other_tenants.into_iter().filter_map(|id| node.tenant_name(id)).collect(),
    )
    .await?;
    let to_item = |deadline: Deadline| InboxItem {
        kind: deadline.kind.to_owned(),
        text: deadline.text(now_ms),
        due_ms: deadline.due_ms,
        next: deadline.command,
        signature: deadline.signature,
    };
    Ok(Inbox { items: deadlines.into_iter().map(to_item).collect() })
}

/// Returns the lines of a session, and audits the read. Of other tenants, the platform's people see only the deadlines
/// that name them.
pub async fn deadline_lines(node: &Arc<Node>, requester: &Requester) -> ApiResult<Vec<DeadlineLine>> {
    require_complete_login(requester)?;
    let user = requester.session.user();
    let session_tenant = requester.session.tenant();
    let now_ms = node.world.clock.wall_ms();
    let sees_all = sees_all_deadlines(node, requester);
    let control = node.control();
    let task_node = Arc::clone(node);
    let only_tenant = (session_tenant != TenantId::PLATFORM || control.profile(user).service_account.is_some())
        .then_some(session_tenant);
    let deadlines = node
        .world
        .background
        .spawn_blocking(move || list::all_deadlines(&task_node, &control, only_tenant, now_ms))
        .await;
    let mut deadlines = deadlines.map_err(|error| internal_problem("the deadlines could not be listed", &error))??;
    deadlines.retain(|deadline| {
        sees_all && deadline.tenant == session_tenant
            || deadline.actors.contains(&user)
            || deadline.also_notified.contains(&user)
    });
    let other_tenants: BTreeSet<TenantId> =
        deadlines.iter().map(|deadline| deadline.tenant).filter(|tenant| *tenant != session_tenant).collect();
    node.audit_view(requester, "deadlines").await?;
    node.audit_tenant_views(
        requester,
        "deadlines",
        other_tenants.into_iter().filter_map(|id| node.tenant_name(id)).collect(),
    )
    .await?;

    let mut lines = Vec::new();
    let mut summarised = BTreeMap::<_, (DeadlineLine, usize)>::new();
    for deadline in deadlines {
        // A customer's missed deadline must not raise the cluster's status level, which monitors read.
        let is_urgent = deadline.tenant == session_tenant && deadline.is_urgent(now_ms);
        let line = DeadlineLine {
            kind: deadline.kind,
            text: deadline.text(now_ms),
            due_ms: deadline.due_ms,
            is_urgent,
            command: None,
        };
        let Deadline { kind, actors, also_notified: concerned, .. } = &deadline;
        if actors.contains(&user) && deadline.warning_start_ms() <= now_ms && lines.len() < COMMANDS_MAX {
            lines.push(DeadlineLine { command: deadline.command, ..line });
        } else {
            // The reader's own deadline must not be hidden in a summary of other people's deadlines.
            let is_own = actors.contains(&user) || concerned.contains(&user);
            summarised.entry((deadline.tenant, *kind, is_urgent, is_own)).or_insert((line, 0)).1 += 1;
        }
    }
    lines.extend(summarised.into_values().map(|(line, count)| match count {
        1 => line,
        _ => DeadlineLine { text: format!("{}, and {} more of this kind", line.text, count - 1), ..line },
    }));
    lines.sort_by_key(|line| (line.command.is_none(), line.due_ms));
    Ok(lines)
}
