//! Checks that each rule which the inventory calls enforced has a test.

use crate::tree::FileTree;
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeSet;

const INVENTORY: &str = "crates/machine/src/inventory.rs";

/// Each line has a test, a function of `./dev breaks` or a run of the simulator, and the cells that it covers.
const COVERAGE: &str = "
hidden_category_never_leaks_in_random_histories Records.category Versions.category Conflicts.category
feed_omits_unagreed_fields_and_restricted_records Changes.category Changes.restriction
category_outside_purpose_is_in_no_response AuditValues.category Counters.category
hidden_fields_stay_out_of_images_and_filters Indexes.category
category_correction_reaches_copies_but_not_source Copies.category
recording_copy_keeps_category_and_age Recordings.category Recordings.retention
sink_gets_permitted_masked_events_and_all_pages Events.category Alerts.category
sink_gets_permitted_masked_events_and_all_pages Buffers.category DeadLetters.category
forbid_backups Backups.category
idempotent_replay_applies_current_read_rights Responses.category Responses.restriction
agreed_retention_purges_all_but_exempt_tables Records.retention
versions_are_retained_for_history_days Versions.retention
idempotency_rows_expire_after_ttl Responses.retention
index_queries_match_full_scan Indexes.retention Indexes.hold
table_copy_keeps_retention_and_record_ages Copies.retention
agreement_expires_audit_values_but_not_entries AuditValues.retention
closed_segment_is_deleted_once_confirmed Buffers.retention
keep_backups Backups.retention
expired_data_is_purged_unless_on_hold Changes.retention Copies.hold
writes_and_legal_holds_delay_expiry Records.hold
legal_hold_retains_overwritten_and_deleted_versions Versions.hold
legal_hold_retains_conflicts_and_audit_entries Conflicts.retention Conflicts.hold
legal_hold_retains_conflicts_and_audit_entries AuditEntries.retention AuditEntries.hold
legal_hold_retains_conflicts_and_audit_entries AuditValues.hold
agreement_and_hold_govern_archive_and_dead_letters Events.retention Events.hold
agreement_and_hold_govern_archive_and_dead_letters DeadLetters.retention DeadLetters.hold
counter_totals_are_purged_with_table Counters.hold
expiry_waits_for_locks_and_tenant_hold Recordings.hold
purging_ended_grants_preserves_session_epoch Accounts.hold
subject_search_counts_held_events_and_alerts Alerts.hold Events.search AuditEntries.search
no_route_shows_restricted_record Records.restriction Versions.restriction Indexes.restriction Counters.restriction
table_copy_keeps_categories_and_restrictions Copies.restriction
restriction_blocks_writes_and_hides_metadata Recordings.restriction
restore_preserves_later_restrictions_and_safeguards Backups.restriction
crates/sim/src/run/subjects Conflicts.restriction Conflicts.erasure Conflicts.search
erasure_reaches_all_regions_and_audit_log_verifies Records.erasure AuditValues.erasure
crates/sim/src/run/subjects Versions.erasure Indexes.erasure Responses.erasure
change_log_reports_unpurged_changes Changes.erasure
erasure_reaches_table_copies_but_not_source Copies.erasure
subject_request_restricts_exports_and_erases_recordings Recordings.erasure Recordings.search
offloaded_objects_obey_restrictions_erasure_and_retention Objects.category Objects.restriction
offloaded_objects_obey_restrictions_erasure_and_retention Objects.erasure Objects.hold Objects.retention
restarted_erasure_resets_progress Backups.erasure
matches_must_be_decided_before_erasure Records.search
search_counts_only_own_alerts_and_incidents Alerts.search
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
fn every_enforced_rule_has_test() {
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
