//! Checks that each rule which the inventory calls enforced has a test.

use crate::tree::FileTree;
use crate::{assert_finds, assert_no_violations};
use regex::Regex;
use std::collections::BTreeSet;

const INVENTORY: &str = "crates/machine/src/inventory.rs";

/// Each line has a test, a function of `./dev breaks` or a run of the simulator, and the cells that it covers.
const COVERAGE: &str = "
a_hidden_category_stays_hidden_in_random_histories Records.category Versions.category Conflicts.category
a_feed_shows_neither_an_uninstructed_field_nor_a_restricted_record Changes.category Changes.restriction
a_category_that_the_purpose_may_not_use_is_in_no_response AuditValues.category Counters.category
hidden_fields_show_neither_in_images_nor_through_filters Indexes.category
a_corrected_category_reaches_the_copies_of_a_table_and_not_its_source Copies.category
the_copy_of_a_recording_has_the_category_and_the_age_of_its_source Recordings.category Recordings.retention
a_sink_gets_masked_events_of_the_tenants_that_allow_it_and_every_page Events.category Alerts.category
a_sink_gets_masked_events_of_the_tenants_that_allow_it_and_every_page Buffers.category DeadLetters.category
forbid_backups Backups.category
a_retry_shows_only_what_a_read_would Responses.category Responses.restriction
the_agreement_purges_all_tables_but_the_kept_ones Records.retention
earlier_versions_are_kept_for_as_long_as_the_table_says Versions.retention
results_of_requests_leave_after_their_time Responses.retention
indexes_hold_what_records_hold_and_find_what_is_there Indexes.retention Indexes.hold
a_copy_keeps_the_period_of_its_table_and_the_age_of_each_record Copies.retention
an_agreement_ends_the_values_in_the_audit_log_and_not_its_entries AuditValues.retention
a_closed_segment_goes_once_its_records_are_confirmed Buffers.retention
keep_backups Backups.retention
expired_data_is_purged_unless_on_hold Changes.retention Copies.hold
a_record_expires_only_after_a_lifetime_without_a_write_or_a_hold Records.hold
a_legal_hold_keeps_what_is_overwritten_or_deleted_under_it Versions.hold
a_legal_hold_keeps_conflicts_and_audit_entries_beyond_their_periods Conflicts.retention Conflicts.hold
a_legal_hold_keeps_conflicts_and_audit_entries_beyond_their_periods AuditEntries.retention AuditEntries.hold
a_legal_hold_keeps_conflicts_and_audit_entries_beyond_their_periods AuditValues.hold
the_agreement_and_a_legal_hold_reach_the_archive_and_dead_letters Events.retention Events.hold
the_agreement_and_a_legal_hold_reach_the_archive_and_dead_letters DeadLetters.retention DeadLetters.hold
the_totals_of_counters_go_with_their_table Counters.hold
versions_expire_once_their_locks_and_the_hold_of_their_tenant_have_ended Recordings.hold
ended_accesses_are_purged_and_the_epoch_stays Accounts.hold
a_search_counts_events_keys_and_alerts_that_a_hold_keeps Alerts.hold Events.search AuditEntries.search
no_route_shows_a_restricted_record Records.restriction Versions.restriction Indexes.restriction Counters.restriction
a_copy_keeps_the_categories_and_restrictions_of_its_source Copies.restriction
a_restricted_recording_is_neither_overwritten_nor_deleted_nor_described Recordings.restriction
a_restore_keeps_later_restrictions_safeguards_instructions_and_strict_mode Backups.restriction
crates/sim/src/run/subjects Conflicts.restriction Conflicts.erasure Conflicts.search
erasure_reaches_all_regions_and_audit_log_verifies Records.erasure AuditValues.erasure
crates/sim/src/run/subjects Versions.erasure Indexes.erasure Responses.erasure
the_change_log_tells_whether_it_still_has_erased_changes Changes.erasure
an_erasure_by_keys_reaches_the_copies_of_a_table_and_not_its_source Copies.erasure
the_request_of_a_data_subject_names_restricts_and_erases_recordings Recordings.erasure Recordings.search
objects_follow_recipients_restrictions_erasures_holds_and_retention Objects.category Objects.restriction
objects_follow_recipients_restrictions_erasures_holds_and_retention Objects.erasure Objects.hold Objects.retention
an_erasure_begins_again_in_a_restored_cluster Backups.erasure
matches_name_their_field_and_are_decided_before_an_erasure Records.search
only_the_tenant_s_own_alerts_and_incidents_are_counted Alerts.search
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
