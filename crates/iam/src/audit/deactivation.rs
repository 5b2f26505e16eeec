//! Finds out from the control plane's audit log who has disabled an account. Earlier releases note it nowhere else.

use super::blocking;
use super::reader::AuditLogReader;
use api::ApiResult;
use audit::{Action, AuditEvent, Detail, Outcome};
use memchr::memmem::Finder;
use replica::Node;
use replica::audit_log::holder::read_problem;
use std::io;

const CHUNK_ENTRIES: u64 = 1_024;

/// Returns whether the log proves that only a directory has disabled an account. `directory` is the login of one.
///
/// The last entry decides: a directory's `user.disable` is written only for an active account, an administrator's always.
pub(crate) async fn was_disabled_by_directory(node: &Node, login: &str, directory: &str) -> ApiResult<bool> {
    let search = last_status_entry(AuditLogReader::open_control(node), format!("/users/{login}"));
    let Some((event, is_scim)) = blocking::run(search).await?.map_err(read_problem)? else { return Ok(false) };
    // A restore keeps the blocks from after its point in time, but not their entries.
    let has_gap = node.control().timeline.restores.iter().any(|restore| restore.at_ms >= Some(event.time_ms));
    let disables = matches!(event.action, Action::UserCreate | Action::UserDisable);
    Ok(disables && !has_gap && (is_scim || event.user.as_deref() == Some(directory)))
}

/// Returns the last entry that has set whether an account is active, and whether it has the values of a directory that
/// deactivates. Values expire before their entries.
async fn last_status_entry(log: AuditLogReader, path: String) -> io::Result<Option<(AuditEvent, bool)>> {
    let user_action = Finder::new(r#""action":"user."#);
    let sets_status = |event: &AuditEvent| {
        matches!(event.action, Action::UserCreate | Action::UserDisable | Action::UserEnable | Action::UserDelete)
            && event.outcome == Outcome::Success
            && event.resource.as_ref().is_some_and(|resource| format!("/{resource}").ends_with(&path))
    };
    let mut end = log.size;
    while end > log.first_index {
        let start = end.saturating_sub(CHUNK_ENTRIES).max(log.first_index);
        let entries =
            (start..).zip(log.leaves_in(start..end).await?).filter(|(_, leaf)| user_action.find(leaf).is_some());
        let events =
            entries.filter_map(|(index, leaf)| Some((index, AuditEvent::decode(&leaf).ok().filter(sets_status)?)));
        let last = events.last();
        if let Some((index, event)) = last {
            let values = log.detail(index).await?.and_then(|bytes| Detail::decode(&bytes).ok()?.new);
            return Ok(Some((event, values.is_some_and(|values| values["active"] == false))));
        }
        end = start;
    }
    Ok(None)
}
