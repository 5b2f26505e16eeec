//! The audit log is complete: it has every acknowledged operation, and none twice.

use super::Finding;
use std::collections::BTreeMap;

/// The relevant parts of an audit log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEntry {
    /// The name of the log.
    pub log: String,
    /// The index in the log.
    pub index: u64,
    pub action: String,
    /// The outcome: `success`, `failure` or `denied`.
    pub outcome: String,
    pub resource: String,
    /// The id of the request that the action was part of.
    pub request_id: String,
}

/// An operation of a client that must be in the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpectedEntry {
    /// The server's id of the request.
    pub request_id: String,
    /// The accepted prefixes of the action's name, such as `record.`.
    pub action_prefixes: &'static [&'static str],
    pub outcome: &'static str,
    /// The end of the resource's name, if it is known.
    pub resource_suffix: Option<String>,
}

/// Checks the logs of all regions together.
pub fn check(expected_entries: &[ExpectedEntry], entries: &[AuditEntry]) -> Finding {
    let mut finding = Finding::new("audit complete");
    let mut by_request: BTreeMap<&str, Vec<&AuditEntry>> = BTreeMap::new();
    let mut index_counts: BTreeMap<(&str, u64), u64> = BTreeMap::new();
    for entry in entries {
        by_request.entry(&entry.request_id).or_default().push(entry);
        *index_counts.entry((&entry.log, entry.index)).or_default() += 1;
    }
    for expected in expected_entries {
        finding.examined += 1;
        let request_entries = by_request.get(expected.request_id.as_str()).map(Vec::as_slice).unwrap_or_default();
        let match_count = request_entries.iter().filter(|entry| entry_matches(expected, entry)).count();
        if match_count == 0 {
            let logged_actions: Vec<&str> = request_entries.iter().map(|entry| entry.action.as_str()).collect();
            finding.add_violation(|| {
                format!(
                    "request {} ({:?}, {}) is not in the log: {logged_actions:?}",
                    expected.request_id, expected.action_prefixes, expected.outcome
                )
            });
        } else if match_count > 1 && expected.resource_suffix.is_some() {
            finding.add_violation(|| format!("request {} is in the log {match_count} times", expected.request_id));
        }
    }
    for ((log, index), count) in index_counts.iter().filter(|(_, count)| **count > 1) {
        finding.add_violation(|| format!("entry {index} of {log} occurs {count} times"));
    }
    finding
}

fn entry_matches(expected: &ExpectedEntry, entry: &AuditEntry) -> bool {
    expected.action_prefixes.iter().any(|prefix| entry.action.starts_with(prefix))
        && entry.outcome == expected.outcome
        && expected.resource_suffix.as_ref().is_none_or(|suffix| entry.resource.ends_with(suffix.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, request_id: &str, action: &str, outcome: &str) -> AuditEntry {
        AuditEntry {
            log: "eu-0".into(),
            index,
            action: action.into(),
            outcome: outcome.into(),
            resource: "tables/orders/records/o-1".into(),
            request_id: request_id.into(),
        }
    }
    fn expected(request_id: &str) -> ExpectedEntry {
        let resource_suffix = Some("/records/o-1".to_owned());
        ExpectedEntry {
            request_id: request_id.into(),
            action_prefixes: &["record.put", "record.patch"],
            outcome: "success",
            resource_suffix,
        }
    }

    #[test]
    fn audit_checker_accepts_complete_log() {
        let entries = [entry(0, "r1", "record.put", "success"), entry(1, "r2", "record.patch", "success")];
        assert!(check(&[expected("r1"), expected("r2")], &entries).holds());
    }

    #[test]
    fn audit_checker_detects_missing_entry() {
        assert!(!check(&[expected("r1"), expected("r2")], &[entry(0, "r1", "record.put", "success")]).holds());
    }

    #[test]
    fn audit_checker_detects_wrong_action_outcome_or_resource() {
        assert!(!check(&[expected("r1")], &[entry(0, "r1", "record.view", "success")]).holds());
        assert!(!check(&[expected("r1")], &[entry(0, "r1", "record.put", "denied")]).holds());
        let other =
            AuditEntry { resource: "tables/orders/records/o-2".into(), ..entry(0, "r1", "record.put", "success") };
        assert!(!check(&[expected("r1")], &[other]).holds());
    }

    #[test]
    fn audit_checker_detects_duplicate_entry() {
        let entries = [entry(0, "r1", "record.put", "success"), entry(1, "r1", "record.put", "success")];
        assert!(!check(&[expected("r1")], &entries).holds());
        let forked = [entry(0, "r1", "record.put", "success"), entry(0, "r2", "record.put", "success")];
        assert!(!check(&[expected("r1"), expected("r2")], &forked).holds(), "two entries at one index");
    }
}
