//! Tests of the catalogue: it has each measure once, and all that its checks name exists.

use super::plan::ALL_CONDITIONS;
use crate::catalogue::{Measure, MeasureCheck, all_measures};
use crate::probes;
use crate::registers::kinds;
use crate::types::MeasureClass;
use std::collections::BTreeSet;

/// The ids of the specification, in its order.
const IDS: &str = "\
    0.a 0.b 0.c 1.0 1.1 1.2 1.3 1.4 1.5 1.6 1.7 1.8 2.0 2.1 2.2 2.3 2.4 2.5 2.6 2.7 3.0.a 3.0.b 3.0.c 3.0.d 4.0.a \
    4.0.b 4.0.c 4.0.d 4.0.e 4.1 4.2 4.3 4.4 4.5 4.6 4.7.1 4.7.2 4.7.3 4.7.4 4.7.5 4.7.6 4.7.7 4.7.8 5.0.a 5.0.b \
    5.0.c 5.1.1 5.1.2 5.1.3 5.1.4 5.1.5 5.1.6 5.2.1 5.2.2 5.3 5.4 5.5 5.6 6.0.a 6.0.b 6.0.c 6.1 6.2 6.3.0 6.3.1 \
    6.3.2 6.3.3 6.4 6.5 7.0 8.0.a 8.0.b 8.0.c 8.1 8.2.1 8.2.2 8.2.3 8.2.4 8.2.5 8.3.1 8.3.2 8.3.3 8.3.4 8.3.5 9.a \
    9.b 9.c 9.d 9.e 9.f 9.g 10.0 10.1 10.2 10.3 10.4 11.0 11.a 11.b 11.c 11.d 11.e 11.1 11.2 11.3 11.4.0 11.4.1 \
    11.4.2 11.4.3 11.4.4 11.4.5 11.4.6 12.0 12.1 12.2 12.3 12.4 12.5 12.6 12.7 12.7.1 12.7.2 12.7.3 12.7.4 12.7.5 \
    12.8 12.8.1 12.8.2 12.8.3 13.0 13.1 13.2 13.3 13.4";
const OWNERS: [&str; 8] = ["ciso", "dpo", "cto", "cio", "sre", "soc", "facilities", "hr"];
/// The clauses of ISO/IEC 27001:2022 Annex A, each with the number of its controls.
const ANNEX_A: [(u32, u32); 4] = [(5, 37), (6, 8), (7, 14), (8, 34)];

fn each_measure() -> impl Iterator<Item = &'static Measure> {
    all_measures().map(|(_, measure)| measure)
}

fn each_check() -> impl Iterator<Item = &'static MeasureCheck> {
    each_measure().flat_map(|measure| &measure.checks)
}

/// Asserts that each name is defined once and used, and that no other is used.
#[track_caller]
fn assert_defined_equals_used(defined: &[&str], used: &BTreeSet<&str>) {
    let distinct: BTreeSet<&str> = defined.iter().copied().collect();
    assert_eq!(distinct.len(), defined.len(), "a name is defined twice: {defined:?}");
    let unknown = used - &distinct;
    let unused = &distinct - used;
    assert!(unknown.is_empty() && unused.is_empty(), "unknown: {unknown:?}, unused: {unused:?}");
}

#[test]
fn catalogue_has_134_measures_in_order() {
    let expected: Vec<String> = IDS.split_whitespace().map(|id| format!("tom-{id}")).collect();
    assert_eq!(expected.iter().collect::<BTreeSet<_>>().len(), 134);
    assert_eq!(each_measure().map(|measure| measure.id.clone()).collect::<Vec<_>>(), expected);
}

#[test]
fn every_compliance_measure_has_complete_metadata() {
    let is_control = |id: &String| {
        ANNEX_A.iter().any(|(clause, count)| (1..=*count).any(|number| *id == format!("A.{clause}.{number}")))
    };
    let is_article =
        |id: &String| id.split('(').next().unwrap().parse::<u8>().is_ok_and(|article| (1..=99).contains(&article));
    for measure in each_measure() {
        let id = &measure.id;
        assert!([&measure.title, &measure.text, &measure.carried_by].iter().all(|text| !text.is_empty()), "{id}");
        assert!(OWNERS.contains(&measure.owner.as_str()) && measure.freshness_ms > 0, "{id}");
        assert!(!measure.iso.is_empty() && measure.iso.iter().all(is_control), "{id}: {:?}", measure.iso);
        assert!(measure.gdpr.iter().all(is_article), "{id}: {:?}", measure.gdpr);
    }
}

#[test]
fn enforced_compliance_measures_need_more_than_manual_attestation() {
    for measure in each_measure() {
        let is_attested_only = measure.checks.iter().all(|check| matches!(check, MeasureCheck::Register { .. }));
        assert!(!measure.checks.is_empty(), "{}", measure.id);
        assert!(measure.class != MeasureClass::Enforced || !is_attested_only, "{}", measure.id);
    }
}

#[test]
fn compliance_evidence_lifetime_is_within_limit_of_each_measure() {
    for measure in each_measure() {
        for check in &measure.checks {
            if let MeasureCheck::Register { register, topic: Some(topic), .. } = check {
                let topic_freshness_ms = kinds::find_kind(register).unwrap().topic(topic).unwrap().freshness_ms;
                assert!(topic_freshness_ms <= measure.freshness_ms, "{}: {topic}", measure.id);
            }
        }
    }
}

#[test]
fn conditions_used_by_measure_catalogue_match_those_defined() {
    let defined: Vec<&str> = ALL_CONDITIONS.into_iter().flatten().map(|condition| condition.name).collect();
    let used = each_check().filter_map(|check| match check {
        MeasureCheck::Condition { condition } => Some(condition.as_str()),
        _ => None,
    });
    assert_defined_equals_used(&defined, &used.collect());
}

#[test]
fn measure_catalogue_uses_exactly_the_defined_probes() {
    let defined: Vec<&str> = probes::all_probes().iter().map(|probe| probe.name.as_str()).collect();
    let used = each_check().filter_map(|check| match check {
        MeasureCheck::Probe { probe } => Some(probe.as_str()),
        _ => None,
    });
    assert_defined_equals_used(&defined, &used.collect());
}

#[test]
fn compliance_checks_refer_only_to_existing_register_fields() {
    for check in each_check() {
        let MeasureCheck::Register { register, only, topic, of_tenants, .. } = check else { continue };
        let kind = kinds::find_kind(register).unwrap_or_else(|| panic!("there is no such kind: {check:?}"));
        assert!(topic.as_ref().is_none_or(|topic| kind.topic(topic).is_some()), "{check:?}");
        assert!(!(*of_tenants && kind.is_platform_only), "{check:?}");
        let is_possible = |(field, value): (&String, &String)| {
            kind.field(field).is_some_and(|field| field.choices.is_empty() || field.choices.contains(value))
        };
        assert!(only.iter().all(is_possible), "{check:?}");
    }
}

#[test]
fn each_enforced_measure_has_violation_scenario() {
    let table: toml::Table = include_str!("../../../../cluster/controls/sample/breaks.toml").parse().unwrap();
    let mut unbroken: BTreeSet<_> =
        each_measure().filter(|measure| measure.class == MeasureClass::Enforced).map(|measure| &measure.id).collect();
    let stages = ["careless", "operator"]
        .into_iter()
        .flat_map(|name| table[name].as_array().unwrap())
        .chain([&table["planted"]]);
    for row in stages.flat_map(|stage| stage.as_array().unwrap()) {
        for id in row["measures"].as_str().unwrap().split(' ') {
            let measure = crate::catalogue::find_measure(id).unwrap();
            assert!(
                measure.checks.iter().any(|check| Some(&*super::plan::check_name(check)) == row["check"].as_str()),
                "{id}: {row}"
            );
            unbroken.remove(&measure.id);
        }
    }
    assert!(unbroken.is_empty(), "breaks.toml lacks {unbroken:?}");
}
