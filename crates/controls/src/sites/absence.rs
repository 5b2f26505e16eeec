//! The periods in which the platform's accounts were disabled or closed.
//!
//! An account says only whether it is disabled now. Late events need the times, from the control plane's audit log.

use identity::Account;
use machine::command::RowUpdate;
use machine::control::ControlState;
use model::TenantId;
use model::codec::{decode, encode};
use replica::Node;
use serde::{Deserialize, Serialize};
use siem::consumers::SITES_TASK;
use siem::ingest::streams;
use std::collections::BTreeMap;
use std::io;

const STREAM: &str = "audit/control";
const ROW_KEY: &[u8] = b"absences";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Absences {
    /// The first entry of the audit log that was not read.
    next_index: u64,
    /// The start and the end of each period, in Unix milliseconds, by login.
    periods: BTreeMap<String, Vec<(u64, Option<u64>)>>,
}

#[derive(Deserialize)]
struct AuditEntryFields {
    time_ms: u64,
    action: String,
    outcome: String,
    resource: Option<String>,
}

impl Absences {
    /// Reads the stored periods, and adds those of newer entries. Also returns the row to store, if there were any.
    pub fn load(node: &Node, control: &ControlState) -> io::Result<(Self, Option<RowUpdate>)> {
        let stored = node.home_group().machine.task_rows(SITES_TASK, ROW_KEY)?;
        let mut absences: Self = stored.first().and_then(|(_, row)| decode(row).ok()).unwrap_or_default();
        let first_index = absences.next_index;
        let head = streams::head(node, STREAM);
        while absences.next_index < head {
            let batch = streams::read_batch(node, None, STREAM, absences.next_index)?;
            for event in batch.events.iter().filter_map(|(_, event)| event.as_ref()) {
                if let Ok(entry) = serde_json::from_slice::<AuditEntryFields>(&event.raw.bytes) {
                    absences.record_entry(control, &entry);
                }
            }
            absences.next_index = batch.last.map_or(head, |last| last + 1);
        }
        let row = (absences.next_index != first_index).then(|| (ROW_KEY.to_vec(), Some(encode(&absences))));
        Ok((absences, row))
    }

    fn record_entry(&mut self, control: &ControlState, entry: &AuditEntryFields) {
        let login = entry.resource.as_deref().and_then(|resource| resource.rsplit('/').next()).unwrap_or_default();
        if entry.outcome == "success" && control.user(login).is_some_and(|account| account.tenant == TenantId::PLATFORM)
        {
            match entry.action.as_str() {
                "user.disable" | "user.delete" => self.start_period(login, entry.time_ms),
                "user.enable" => self.end_period(login, entry.time_ms),
                _ => {}
            }
        }
    }

    fn start_period(&mut self, login: &str, at_ms: u64) {
        let periods = self.periods.entry(login.to_owned()).or_default();
        if periods.last().is_none_or(|(_, until_ms)| until_ms.is_some()) {
            periods.push((at_ms, None));
        }
    }

    fn end_period(&mut self, login: &str, at_ms: u64) {
        if let Some((_, until_ms)) = self.periods.get_mut(login).and_then(|periods| periods.last_mut()) {
            *until_ms = until_ms.or(Some(at_ms));
        }
    }

    /// Returns the time since which an account was disabled at `at_ms`; 0 if the audit log no longer says.
    pub fn disabled_since(&self, account: &Account, at_ms: u64) -> Option<u64> {
        self.login_disabled_since(account.login.as_str(), account.disabled, at_ms)
    }

    fn login_disabled_since(&self, login: &str, is_disabled: bool, at_ms: u64) -> Option<u64> {
        let periods = self.periods.get(login).map_or(&[][..], Vec::as_slice);
        let covering = periods
            .iter()
            .find(|(from_ms, until_ms)| *from_ms <= at_ms && until_ms.map_or(is_disabled, |until_ms| at_ms < until_ms));
        let is_undated = is_disabled && periods.last().is_none_or(|(_, until_ms)| until_ms.is_some());
        covering.map(|(from_ms, _)| *from_ms).or(is_undated.then_some(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_history_tells_whether_it_was_disabled_at_given_time() {
        let mut absences = Absences::default();
        absences.start_period("ann", 10);
        absences.end_period("ann", 20);
        absences.start_period("ann", 30);
        absences.start_period("ann", 40);
        let since = [9, 10, 20, 29, 45].map(|at_ms| absences.login_disabled_since("ann", true, at_ms));
        assert_eq!(since, [None, Some(10), None, None, Some(30)]);
        assert_eq!(
            [true, false].map(|is_disabled| absences.login_disabled_since("bob", is_disabled, 5)),
            [Some(0), None]
        );
    }
}
