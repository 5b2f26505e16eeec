//! Cases in which an equal entity name does not join alerts.

use crate::incident_support::{NOW_MS, alert, engine, step};
use detection::EntityKind::{self, Address, Node, Number, Tenant, User};
use detection::{Alert, Severity};
use incidents::Input;
use std::sync::Arc;

/// Returns for each alert the position of the first alert in its incident.
fn grouped(alerts: Vec<Alert>) -> Vec<usize> {
    let mut engine = engine(0);
    let ids: Vec<_> = alerts.into_iter().map(|alert| step(&mut engine, NOW_MS, Input::Alert(alert)).0.id).collect();
    ids.iter().map(|id| ids.iter().position(|first| first == id).unwrap()).collect()
}

fn about(all: &[&[(EntityKind, &str)]]) -> Vec<Alert> {
    (1..).zip(all).map(|(number, entities)| alert(number, NOW_MS, Severity::High, entities)).collect()
}

#[test]
fn extensions_and_private_addresses_join_only_within_a_tenant() {
    let extension = (User, "100");
    let inside = (Address, "10.0.0.5");
    let outside = (Address, "203.0.113.9");
    let acme = (Tenant, "acme");
    let bolt = (Tenant, "bolt");
    let alerts =
        about(&[&[acme, extension, inside], &[bolt, extension, inside], &[extension, inside], &[acme, extension]]);
    assert_eq!(grouped(alerts), [0, 1, 2, 0]);
    let alerts = about(&[&[acme, extension, outside], &[bolt, (User, "200"), outside], &[bolt, extension]]);
    assert_eq!(grouped(alerts), [0, 0, 2]);
}

#[test]
fn a_number_joins_a_caller_to_the_call_back_but_no_agents_to_each_other() {
    let number = (Number, "+2165550103");
    assert_eq!(grouped(about(&[&[(User, "100"), number], &[(User, "101"), number]])), [0, 1]);
    assert_eq!(grouped(about(&[&[number], &[(User, "101"), number]])), [0, 0]);
}

#[test]
fn accounts_of_one_administrator_have_incidents_of_their_own() {
    let root = (User, "root");
    let ann = (User, "ann");
    let bob = (User, "bob");
    let with_grants = |grants: usize, mut alerts: Vec<Alert>| {
        alerts[..grants].iter_mut().for_each(|alert| Arc::make_mut(&mut alert.events[0]).class_uid = 3005);
        grouped(alerts)
    };
    assert_eq!(with_grants(2, about(&[&[root, ann], &[root, bob], &[ann], &[bob], &[root]])), [0, 0, 2, 3, 0]);
    assert_eq!(with_grants(1, about(&[&[root, ann], &[ann]])), [0, 0]);
}

#[test]
fn tenant_and_node_alone_join_no_different_alerts() {
    let acme = (Tenant, "acme");
    let node = (Node, "eu-1");
    assert_eq!(grouped(about(&[&[acme, node, (User, "ann")], &[acme, node], &[acme, node]])), [0, 1, 2]);
}

#[test]
fn the_title_is_that_of_the_most_severe_alert() {
    let mut engine = engine(0);
    for (number, severity, title) in [(1, Severity::Low, 1), (2, Severity::Critical, 2), (3, Severity::High, 2)] {
        let (incident, _) = step(&mut engine, NOW_MS, Input::Alert(alert(number, NOW_MS, severity, &[(User, "ann")])));
        assert_eq!(*incident.title, format!("Rule {title}"));
    }
}
