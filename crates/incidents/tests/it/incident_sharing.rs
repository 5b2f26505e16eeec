//! Cases in which an equal entity name does not join alerts.

use crate::incident_support::{NOW_MS, alert, engine, step};
use detection::EntityKind::{self, Address, Node, Number, Tenant, User};
use detection::{Alert, Severity};
use incidents::IncidentInput;
use std::sync::Arc;

/// Returns for each alert the position of the first alert in its incident.
fn group_indexes(alerts: Vec<Alert>) -> Vec<usize> {
    let mut engine = engine(0);
    let ids: Vec<_> =
        alerts.into_iter().map(|alert| step(&mut engine, NOW_MS, IncidentInput::Alert(alert)).0.id).collect();
    ids.iter().map(|id| ids.iter().position(|first| first == id).unwrap()).collect()
}

fn alerts_with(entity_sets: &[&[(EntityKind, &str)]]) -> Vec<Alert> {
    (1..).zip(entity_sets).map(|(number, entities)| alert(number, NOW_MS, Severity::High, entities)).collect()
}

#[test]
fn phone_extensions_and_private_addresses_group_alerts_only_within_tenant() {
    let extension = (User, "100");
    let private_address = (Address, "10.0.0.5");
    let public_address = (Address, "203.0.113.9");
    let acme = (Tenant, "acme");
    let bolt = (Tenant, "bolt");
    let alerts = alerts_with(&[
        &[acme, extension, private_address],
        &[bolt, extension, private_address],
        &[extension, private_address],
        &[acme, extension],
    ]);
    assert_eq!(group_indexes(alerts), [0, 1, 2, 0]);
    let alerts =
        alerts_with(&[&[acme, extension, public_address], &[bolt, (User, "200"), public_address], &[bolt, extension]]);
    assert_eq!(group_indexes(alerts), [0, 0, 2]);
}

#[test]
fn phone_number_does_not_group_alerts_of_different_users() {
    let number = (Number, "+2165550103");
    assert_eq!(group_indexes(alerts_with(&[&[(User, "100"), number], &[(User, "101"), number]])), [0, 1]);
    assert_eq!(group_indexes(alerts_with(&[&[number], &[(User, "101"), number]])), [0, 0]);
}

#[test]
fn alerts_about_two_users_are_not_grouped_through_common_grantor() {
    let root = (User, "root");
    let ann = (User, "ann");
    let bob = (User, "bob");
    let with_grants = |grants: usize, mut alerts: Vec<Alert>| {
        alerts[..grants].iter_mut().for_each(|alert| Arc::make_mut(&mut alert.events[0]).class_uid = 3005);
        group_indexes(alerts)
    };
    assert_eq!(with_grants(2, alerts_with(&[&[root, ann], &[root, bob], &[ann], &[bob], &[root]])), [0, 0, 2, 3, 0]);
    assert_eq!(with_grants(1, alerts_with(&[&[root, ann], &[ann]])), [0, 0]);
}

#[test]
fn alerts_with_only_tenant_and_node_in_common_are_not_grouped() {
    let acme = (Tenant, "acme");
    let node = (Node, "eu-1");
    assert_eq!(group_indexes(alerts_with(&[&[acme, node, (User, "ann")], &[acme, node], &[acme, node]])), [0, 1, 2]);
}

#[test]
fn incident_title_comes_from_most_severe_alert() {
    let mut engine = engine(0);
    for (number, severity, title) in [(1, Severity::Low, 1), (2, Severity::Critical, 2), (3, Severity::High, 2)] {
        let (incident, _) =
            step(&mut engine, NOW_MS, IncidentInput::Alert(alert(number, NOW_MS, severity, &[(User, "ann")])));
        assert_eq!(*incident.title, format!("Rule {title}"));
    }
}
