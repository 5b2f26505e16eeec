//! Checks that each rule which the inventory calls enforced has a test.

use crate::tree::FileTree;
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeSet;

const INVENTORY: &str = "crates/machine/src/inventory.rs";

/// Each line has a test, a function of `./dev breaks` or a run of the simulator, and the cells that it covers.
const COVERAGE: &str = "
hidden_data_category_never_leaks_across_random_schema_changes Records.category Versions.category Conflicts.category
change_feed_omits_fields_outside_agreement_and_restricted_records Changes.category Changes.restriction
field_not_allowed_for_purpose_appears_in_no_response AuditValues.category Counters.category
change_feed_excludes_hidden_fields_from_images_and_filters Indexes.category
data_category_change_propagates_to_table_copies_but_not_back Copies.category
copied_recording_keeps_its_data_category_and_age Recordings.category Recordings.retention
sink_gets_only_permitted_masked_alerts_but_every_on_call_page Events.category Alerts.category
sink_gets_only_permitted_masked_alerts_but_every_on_call_page Buffers.category DeadLetters.category
forbid_backups Backups.category
idempotent_replay_applies_current_read_rights Responses.category Responses.restriction
agreed_retention_purges_all_but_exempt_tables Records.retention
record_versions_are_retained_for_history_days Versions.retention
idempotency_rows_expire_after_ttl Responses.retention
index_queries_match_full_scan Indexes.retention Indexes.hold
table_copy_keeps_retention_and_record_ages Copies.retention
agreement_retention_removes_values_from_audit_log_but_keeps_entries AuditValues.retention
buffer_deletes_closed_segment_once_its_records_are_confirmed Buffers.retention
keep_backups Backups.retention
expired_data_is_purged_unless_on_hold Changes.retention Copies.hold
model_delays_record_expiry_after_writes_and_legal_holds Records.hold
legal_hold_retains_overwritten_and_deleted_versions Versions.hold
legal_hold_retains_conflicts_and_audit_entries Conflicts.retention Conflicts.hold
legal_hold_retains_conflicts_and_audit_entries AuditEntries.retention AuditEntries.hold
legal_hold_retains_conflicts_and_audit_entries AuditValues.hold
agreement_and_legal_hold_determine_archive_and_dead_letter_retention Events.retention Events.hold
agreement_and_legal_hold_determine_archive_and_dead_letter_retention DeadLetters.retention DeadLetters.hold
counter_totals_are_purged_with_table Counters.hold
recording_expiry_waits_for_object_locks_and_legal_hold Recordings.hold
purging_ended_grants_preserves_session_epoch Accounts.hold
data_subject_search_includes_events_and_alerts_under_legal_hold Alerts.hold Events.search AuditEntries.search
no_route_shows_restricted_record Records.restriction Versions.restriction Indexes.restriction Counters.restriction
table_copy_keeps_categories_and_restrictions Copies.restriction
restricted_recording_rejects_writes_and_hides_its_metadata Recordings.restriction
cluster_restore_preserves_later_restrictions_and_safeguards Backups.restriction
crates/sim/src/run/subjects Conflicts.restriction Conflicts.erasure Conflicts.search
erasure_reaches_all_regions_and_keeps_audit_log_valid Records.erasure AuditValues.erasure
crates/sim/src/run/subjects Versions.erasure Indexes.erasure Responses.erasure
has_changes_up_to_is_false_after_purge Changes.erasure
erasure_propagates_from_table_to_its_copies_but_not_back Copies.erasure
data_subject_request_can_restrict_export_and_erase_recordings Recordings.erasure Recordings.search
recordings_in_object_storage_obey_restrictions_erasure_and_retention Objects.category Objects.restriction
recordings_in_object_storage_obey_restrictions_erasure_and_retention Objects.erasure Objects.hold Objects.retention
restarted_erasure_resets_progress Backups.erasure
subject_search_matches_must_be_decided_before_erasure Records.search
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
