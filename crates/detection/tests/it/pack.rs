//! The rule pack is complete: rules that raise alerts have positive and negative test cases, a runbook and current
//! tags.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::attack::AttackMapping;
use detection::report::{EventCatalog, FindingKind, check, run_tests};
use detection::rules::{RuleSet, load_dir};
use detection::sigma::RuleHeader;
use std::collections::BTreeSet;
use std::path::Path;
use support::pack_path;

/// The parts of a runbook, in order.
const RUNBOOK_SECTIONS: [&str; 5] =
    ["**Means.**", "**First look.**", "**Decide.**", "**Contain.**", "**False positives.**"];
/// The subjects that the pack must cover.
const REQUIRED_RULES: [&str; 20] = [
    "api_brute_force",
    "api_password_spraying",
    "impossible_travel",
    "impossible_presence",
    "session_address_refused",
    "lockout_storm",
    "privilege_granted_outside_change",
    "bulk_export",
    "mass_download",
    "reads_outside_purpose",
    "cross_tenant_probe",
    "audit_gap",
    "audit_verification_failed",
    "replication_silence",
    "clock_quarantined",
    "key_destroyed",
    "backup_overdue",
    "restore_failed",
    "certificate_near_expiry",
    "control_disabled",
];

/// Returns the rules and correlations that raise alerts.
fn alerting_headers(rules: &RuleSet) -> Vec<&RuleHeader> {
    let single_event = rules.rules().iter().enumerate().filter(|(index, _)| rules.raises_alerts(*index));
    let correlations = rules.correlations().iter().filter(|plan| plan.raises_alerts());
    single_event.map(|(_, rule)| &rule.header).chain(correlations.map(|plan| &plan.header)).collect()
}

fn read_case_files(folder: &Path) -> Vec<(String, String)> {
    let mut files: Vec<(String, String)> = std::fs::read_dir(folder.join("tests"))
        .unwrap()
        .map(|file| file.unwrap().path())
        .map(|path| (path.display().to_string(), std::fs::read_to_string(&path).unwrap()))
        .collect();
    files.sort();
    files
}

/// Returns the omissions of a pack.
fn find_omissions(folder: &Path) -> BTreeSet<String> {
    let (rules, errors) = load_dir(folder);
    let mut omissions: BTreeSet<String> = errors.iter().map(ToString::to_string).collect();
    let report = run_tests(&rules, &read_case_files(folder));
    let failed = report
        .cases
        .iter()
        .filter(|case| case.error.is_some() || !case.missing.is_empty() || !case.unexpected.is_empty());
    omissions.extend(failed.map(|case| format!("{}: {case:?}", case.name)));
    omissions.extend(report.untested.iter().map(|rule| format!("{rule}: no case raises it")));
    omissions.extend(report.without_near_miss.iter().map(|rule| format!("{rule}: no case comes near it")));
    let mut runbooks: BTreeSet<String> = std::fs::read_dir(folder.join("runbooks"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    for header in alerting_headers(&rules) {
        let id = &header.reference.id;
        let runbook_path = format!("runbooks/{id}.md");
        runbooks.remove(&format!("{id}.md"));
        if header.runbook.as_deref() != Some(&*runbook_path) {
            omissions.insert(format!("{id}: its references name no {runbook_path}"));
        }
        let text = std::fs::read_to_string(folder.join(&runbook_path)).unwrap_or_default();
        let lines = text.lines().count();
        let mut offsets = RUNBOOK_SECTIONS.iter().map(|section| text.find(section));
        if !(5..=15).contains(&lines) || offsets.any(|offset| offset.is_none()) {
            omissions.insert(format!("{id}: its runbook has {lines} lines or lacks a part"));
        }
        let mapping = AttackMapping::from_tags(header.reference.tags.iter().map(AsRef::as_ref));
        if mapping.techniques.is_empty() || mapping.tactics.is_empty() {
            omissions.insert(format!("{id}: no tactic or no technique"));
        }
        if !mapping.renamed.is_empty() || header.reference.tags.iter().any(|tag| tag.contains("defense-evasion")) {
            omissions.insert(format!("{id}: tags of an earlier ATT&CK"));
        }
    }
    omissions.extend(runbooks.into_iter().map(|name| format!("{name}: a runbook of no rule")));
    omissions
}

#[test]
fn built_in_rules_have_test_cases_runbooks_and_current_tags() {
    assert_eq!(find_omissions(&pack_path()), BTreeSet::new());
}

#[test]
fn rule_pack_completeness_check_detects_injected_omissions() {
    let copy_pack = |to: &Path| {
        for folder in ["", "tests", "runbooks"] {
            std::fs::create_dir_all(to.join(folder)).unwrap();
            for file in std::fs::read_dir(pack_path().join(folder)).unwrap() {
                let path = file.unwrap().path();
                if path.is_file() {
                    std::fs::copy(&path, to.join(folder).join(path.file_name().unwrap())).unwrap();
                }
            }
        }
    };
    let assert_noticed = |file: &str, old: &str, new: &str, expected: &str| {
        let folder = tempfile::tempdir().unwrap();
        copy_pack(folder.path());
        let path = folder.path().join(file);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains(old), "{file}: {old}");
        std::fs::write(&path, text.replace(old, new)).unwrap();
        let omissions = find_omissions(folder.path());
        assert!(omissions.iter().any(|omission| omission.contains(expected)), "{expected}: {omissions:?}");
    };
    assert_noticed("tests/platform.yml", "expect: [key_destroyed]", "expect: []", "key_destroyed: no case raises it");
    assert_noticed("tests/platform.yml", "near: [key_destroyed]", "near: []", "key_destroyed: no case comes near it");
    assert_noticed("runbooks/key_destroyed.md", "**Contain.**", "", "key_destroyed: its runbook");
    assert_noticed("platform.yml", "references: [runbooks/key_destroyed.md]", "", "key_destroyed: its references");
    assert_noticed("platform.yml", "attack.t1685", "attack.t1562.001", "tags of an earlier ATT&CK");
    assert_noticed(
        "platform.yml",
        "name: key_destroyed",
        "name: key_shredded",
        "key_destroyed.md: a runbook of no rule",
    );
}

#[test]
fn built_in_pack_contains_all_required_rules() {
    let (rules, _) = load_dir(&pack_path());
    let alerting = alerting_headers(&rules);
    for id in REQUIRED_RULES {
        assert!(alerting.iter().any(|header| &*header.reference.id == id), "{id}");
    }
    let experimental: BTreeSet<&str> =
        alerting.iter().filter(|header| header.is_experimental).map(|header| &*header.reference.id).collect();
    let expected = ["reads_outside_purpose"];
    assert_eq!(experimental, expected.into(), "cluster/rules/README.md lists them");
}

#[test]
fn every_built_in_rule_can_fire() {
    let (rules, errors) = load_dir(&pack_path());
    let report = check(&rules, &errors, &EventCatalog::platform());
    let findings: Vec<_> =
        report.findings.iter().filter(|finding| finding.kind != FindingKind::EvaluatedAlways).collect();
    assert!(report.errors.is_empty() && findings.is_empty(), "{findings:?}");
}
