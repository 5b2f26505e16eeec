//! Checks that each rule which the inventory calls enforced has a test.

use crate::tree::FileTree;
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeSet;

const INVENTORY: &str = "crates/machine/src/inventory.rs";

/// Each line has a test, a function of `./dev breaks` or a run of the simulator, and the cells that it covers.
const COVERAGE: &str = "
hidden_data_category_never_leaks_across_random_schema_changes Records.category Versions.category Conflicts.category
change_feed_omits_data_that_may_not_be_processed Changes.category Changes.restriction
field_not_allowed_for_purpose_appears_in_no_response AuditValues.category Counters.category
change_feed_neither_shows_nor_filters_on_hidden_fields Indexes.category
data_category_change_propagates_to_table_copies_but_not_back Copies.category
copied_recording_keeps_its_data_category_and_age Recordings.category Recordings.retention
external_sink_receives_only_data_permitted_for_its_recipient Events.category Alerts.category
external_sink_receives_only_data_permitted_for_its_recipient Buffers.category DeadLetters.category
forbid_backups Backups.category
idempotent_replay_applies_current_read_rights Responses.category Responses.restriction
records_expire_per_processing_agreement_unless_table_is_exempt Records.retention
record_versions_are_kept_for_configured_retention_period Versions.retention
idempotency_rows_expire_after_ttl Responses.retention
index_queries_match_full_scan Indexes.retention Indexes.hold
table_copy_keeps_retention_and_record_ages Copies.retention
expired_values_are_removed_from_audit_entries AuditValues.retention
buffer_deletes_closed_segment_once_its_records_are_confirmed Buffers.retention
keep_backups Backups.retention
expired_data_is_purged_unless_on_hold Changes.retention Copies.hold
reference_model_delays_expiry_after_writes_and_legal_holds Records.hold
legal_hold_retains_overwritten_and_deleted_versions Versions.hold
legal_hold_retains_conflicts_and_audit_entries Conflicts.retention Conflicts.hold
legal_hold_retains_conflicts_and_audit_entries AuditEntries.retention AuditEntries.hold
legal_hold_retains_conflicts_and_audit_entries AuditValues.hold
event_retention_follows_processing_agreement_and_legal_hold Events.retention Events.hold
event_retention_follows_processing_agreement_and_legal_hold DeadLetters.retention DeadLetters.hold
counter_totals_are_purged_with_table Counters.hold
recording_expiry_waits_for_object_locks_and_legal_hold Recordings.hold
purging_ended_grants_does_not_affect_session_validity Accounts.hold
data_subject_search_includes_events_and_alerts_under_legal_hold Alerts.hold Events.search AuditEntries.search
no_route_shows_restricted_record Records.restriction Versions.restriction Indexes.restriction Counters.restriction
data_protection_rules_also_apply_to_table_copy Copies.restriction
restricted_recording_cannot_be_overwritten_or_deleted Recordings.restriction
cluster_restore_keeps_record_restrictions_added_after_backup Backups.restriction
crates/sim/src/run/subjects Conflicts.restriction Conflicts.erasure Conflicts.search
erasure_reaches_all_regions_and_keeps_audit_log_valid Records.erasure AuditValues.erasure
crates/sim/src/run/subjects Versions.erasure Indexes.erasure Responses.erasure
change_log_reports_purged_changes_as_missing Changes.erasure
erasure_propagates_from_table_to_its_copies_but_not_back Copies.erasure
data_subject_request_can_restrict_export_and_erase_recordings Recordings.erasure Recordings.search
recordings_in_object_storage_obey_restrictions_erasure_and_retention Objects.category Objects.restriction
recordings_in_object_storage_obey_restrictions_erasure_and_retention Objects.erasure Objects.hold Objects.retention
restarted_erasure_resets_progress Backups.erasure
data_subject_erasure_is_refused_until_search_matches_are_reviewed Records.search
subject_search_counts_alerts_and_incidents_of_own_tenant_only Alerts.search
crates/sim/src/run/subjects Versions.search Copies.search AuditValues.search
crates/sim/src/run/subjects SavedSearches.search SavedSearches.erasure
";

fn check_coverage(tree: &FileTree, tests: &str) -> Vec<String> {
    let rule = Regex::new(r#"(?m)^    (\w+) ".+" \{$|^        (\w+): Enforced"#).expect("the pattern is well formed");
    let mut place = "";
    let mut enforced = BTreeSet::new();
    for captures in rule.captures_iter(tree.get(INVENTORY).expect("there is an inventory")) {
        match captures.get(1) {
            Some(name) => place = name.as_str(),
            None => drop(enforced.insert(format!("{place}.{}", &captures[2]))),
        }
    }
    let mut violations = Vec::new();
    for (test, cells) in tests.lines().filter_map(|line| line.split_once(' ')) {
        let definitions = [format!("fn {test}("), format!("def {test}(")];
        if !tree.contains(test)
            && !tree.files("", "").any(|(_, text)| definitions.iter().any(|definition| text.contains(definition)))
        {
            violations.push(format!("there is no test {test}"));
        }
        let unknown = cells.split(' ').filter(|cell| !enforced.remove(*cell));
        violations.extend(unknown.map(|cell| format!("{cell} is not enforced, or is listed twice")));
    }
    violations.extend(enforced.iter().map(|cell| format!("{cell} has no test")));
    violations
}

#[test]
fn every_enforced_data_inventory_rule_has_a_test() {
    assert_no_violations(&check_coverage(&FileTree::read_repository(), COVERAGE));
    let inventory = "    Notes \"notes\" {\n        hold: Enforced(\"\"),\n        search: Exempt(\"\"),\n";
    let files = [(INVENTORY, inventory), ("a.rs", "fn kept() {}")];
    assert_finds(|tree| check_coverage(tree, "kept Notes.hold"), &files, &[]);
    assert_finds(
        |tree| check_coverage(tree, "gone Notes.search"),
        &files,
        &["no test gone", "not enforced", "Notes.hold has no"],
    );
}
