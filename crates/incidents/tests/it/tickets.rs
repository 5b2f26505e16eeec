//! Tickets: the same for every order of changes, with the correct delivery state of each sink.

use detection::IncidentId;
use incidents::escalation::ticket::{
    CHANGES_MAX, OUTBOX_AUTHOR, SyncState, SyncStatus, Ticket, TicketChange, TicketChangeKind, TicketError,
    TicketState, VERSION, ticket_id,
};
use model::{Hlc, RegionId};
use proptest::prelude::*;
use std::collections::BTreeSet;

const NOW_MS: u64 = 1_795_467_600_000;

fn incident_id() -> IncidentId {
    IncidentId::from_bytes([1; 16])
}

fn change(after_ms: u64, region: u16, kind: TicketChangeKind) -> TicketChange {
    let hlc = Hlc::new(NOW_MS + after_ms, 0);
    TicketChange { hlc, region: RegionId::new(region), version: VERSION, by: "soc".into(), kind }
}

fn opening_change() -> TicketChange {
    let kind = TicketChangeKind::Opened {
        incident: incident_id(),
        queue: "jira".into(),
        title: "A door was forced".into(),
        description: "Look at it.".into(),
    };
    change(0, 1, kind)
}

fn sent(revision: u64) -> TicketChangeKind {
    TicketChangeKind::Sent { sink: "jira".into(), revision }
}

fn failed(revision: u64) -> TicketChangeKind {
    TicketChangeKind::Failed { sink: "jira".into(), revision, reason: "no such project".into() }
}

#[test]
fn ticket_sync_status_reflects_newest_revision() {
    let no_sinks = BTreeSet::new();
    let mut ticket = Ticket::fold([opening_change()]).expect("it was opened");
    assert_eq!(
        (ticket.id, ticket.revision, ticket.sync_status(&no_sinks)),
        (ticket_id(incident_id(), "jira"), 1, SyncStatus::Pending)
    );
    ticket.apply(&change(1, 1, sent(1))).unwrap();
    assert_eq!(ticket.sync_status(&no_sinks), SyncStatus::Sent);
    ticket.apply(&change(2, 1, TicketChangeKind::StateSet { to: TicketState::Done })).unwrap();
    assert_eq!((ticket.revision, ticket.sync_status(&no_sinks)), (2, SyncStatus::Pending), "it has changed since");
    ticket.apply(&change(3, 1, failed(2))).unwrap();
    let reason = String::from("no such project");
    assert_eq!(ticket.sync["jira"], SyncState::Failed { revision: 2, at_ms: NOW_MS + 3, reason });
    assert_eq!(ticket.sync_status(&no_sinks), SyncStatus::Failed);
    ticket.apply(&change(4, 1, TicketChangeKind::Retried)).unwrap();
    assert_eq!((ticket.revision, ticket.sync_status(&no_sinks)), (3, SyncStatus::Pending), "a retry is a new revision");
    ticket.apply(&change(5, 1, TicketChangeKind::Retried)).unwrap();
    ticket.apply(&change(6, 1, sent(4))).unwrap();
    assert_eq!(ticket.apply(&change(7, 1, failed(2))), Err(TicketError::NoEffect), "stale response");
    assert_eq!(ticket.sync_status(&no_sinks), SyncStatus::Sent);
    let both_sinks = BTreeSet::from(["jira".to_owned(), "servicenow".to_owned()]);
    assert_eq!(ticket.sync_status(&both_sinks), SyncStatus::Pending, "every expected sink must respond");
}

#[test]
fn successful_ticket_delivery_replaces_earlier_failure() {
    let mut ticket = Ticket::fold([opening_change()]).expect("it was opened");
    ticket.apply(&change(1, 1, failed(1))).unwrap();
    ticket.apply(&change(2, 1, sent(1))).unwrap();
    assert_eq!(ticket.sync_status(&BTreeSet::new()), SyncStatus::Sent);
    assert_eq!(
        ticket.apply(&change(3, 1, failed(1))),
        Err(TicketError::NoEffect),
        "a failure does not replace an acceptance"
    );
}

#[test]
fn ticket_rejects_changes_that_have_no_effect() {
    let mut ticket = Ticket::fold([opening_change()]).expect("it was opened");
    let field =
        |value: Option<&str>| TicketChangeKind::FieldSet { name: "project".into(), value: value.map(str::to_owned) };
    let link = TicketChangeKind::Linked { to: "https://jira.example/T-1".into() };
    for kind in [field(Some("SOC")), link.clone(), TicketChangeKind::Commented { text: "seen".into() }] {
        ticket.apply(&change(1, 1, kind)).unwrap();
    }
    for kind in [field(Some("SOC")), link, TicketChangeKind::StateSet { to: TicketState::Open }, opening_change().kind]
    {
        assert_eq!(ticket.apply(&change(2, 1, kind)), Err(TicketError::NoEffect));
    }
    assert_eq!(ticket.revision, 4);
    for number in 4..CHANGES_MAX as u64 {
        ticket.apply(&change(number, 1, TicketChangeKind::Commented { text: "more".into() })).unwrap();
    }
    assert_eq!(ticket.apply(&change(9, 1, field(None))), Err(TicketError::Full));
    ticket.apply(&change(9, 1, sent(CHANGES_MAX as u64))).unwrap();
}

#[test]
fn ticket_changes_with_empty_or_oversized_text_are_rejected() {
    let long = "x".repeat(9_000);
    for invalid in [
        TicketChangeKind::Titled { title: " ".into() },
        TicketChangeKind::Commented { text: long.clone() },
        TicketChangeKind::FieldSet { name: long.clone(), value: None },
        TicketChangeKind::Linked { to: String::new() },
    ] {
        assert_eq!(invalid.validate(), Err(TicketError::BadText));
    }
    assert_eq!(opening_change().kind.validate(), Ok(()));
}

/// Stored by version 1: this form must stay readable.
const GOLDEN_CHANGE_JSON: &str = r#"{"hlc":117667764633600000,"region":1,"version":1,"by":"outbox","act":{"kind":"sent","sink":"jira","revision":3}}"#;

#[test]
fn ticket_change_encoding_is_stable() {
    let stored: TicketChange = serde_json::from_str(GOLDEN_CHANGE_JSON).unwrap();
    assert_eq!((stored.by.as_str(), &stored.kind), (OUTBOX_AUTHOR, &sent(3)));
    assert_eq!(serde_json::to_string(&stored).unwrap(), GOLDEN_CHANGE_JSON);
}

fn any_change() -> impl Strategy<Value = TicketChange> {
    let kind = prop_oneof![
        Just(opening_change().kind),
        (1..6u64).prop_map(sent),
        (1..6u64).prop_map(failed),
        "[ab]".prop_map(|title| TicketChangeKind::Titled { title }),
        ("[ab]", prop::option::of("[xy]")).prop_map(|(name, value)| TicketChangeKind::FieldSet { name, value }),
        "[ab]".prop_map(|to| TicketChangeKind::Linked { to }),
        "[ab]".prop_map(|to| TicketChangeKind::Unlinked { to }),
        Just(TicketChangeKind::StateSet { to: TicketState::Done }),
        Just(TicketChangeKind::Retried),
    ];
    (0..20u64, 0..3u16, kind).prop_map(|(after_ms, region, kind)| change(after_ms, region, kind))
}

proptest! {
    #[test]
    fn ticket_state_is_independent_of_change_order(
        (changes, shuffled) in prop::collection::vec(any_change(), 0..30)
            .prop_flat_map(|changes| (Just(changes.clone()), Just(changes).prop_shuffle())),
    ) {
        prop_assert_eq!(Ticket::fold(changes), Ticket::fold(shuffled));
    }

    #[test]
    fn ticket_decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300), offset in 0..120usize, new_byte in any::<u8>()) {
        let _ = serde_json::from_slice::<TicketChange>(&bytes);
        let mut mutated = GOLDEN_CHANGE_JSON.as_bytes().to_vec();
        if let Some(byte) = mutated.get_mut(offset) {
            *byte = new_byte;
        }
        if let Ok(change) = serde_json::from_slice::<TicketChange>(&mutated) {
            let _ = (change.kind.validate(), Ticket::fold([opening_change(), change]));
        }
    }
}
