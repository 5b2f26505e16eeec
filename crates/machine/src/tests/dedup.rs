//! Tests of deduplication: each event is stored once, however often it is delivered.

use super::Fixture;
use crate::command::{Command, DedupKey, Idempotency, Identity, Ingest, Outcome, Refusal};
use crate::compat::Edition;
use crate::dedup::{POSITION_KEPT_MS, REMEMBERED_MAX, REMEMBERED_MS};
use crate::draft::AuditDraft;
use model::codec::{decode, encode};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

fn ingest(events: &[&str], dedup: DedupKey) -> Command {
    let events = events.iter().map(|event| event.as_bytes().to_vec()).collect();
    Command::Ingest(Ingest { events, dedup, draft: AuditDraft::new(audit::Action::Ingest) })
}

fn by_identity(events: &[&str]) -> Command {
    ingest(events, DedupKey::Identities(events.iter().map(|event| Some(of(event))).collect()))
}

fn of(event: &str) -> Identity {
    Identity::of("test", &[event.as_bytes()])
}

fn request(key: &str, events: &[&str]) -> Command {
    let digest = *blake3::hash(events.concat().as_bytes()).as_bytes();
    ingest(events, DedupKey::Request(Idempotency { key: key.into(), digest }))
}

fn took(applied: u32) -> Outcome {
    Outcome::Taken { applied, refused: None }
}

impl Fixture {
    fn events(&self) -> Vec<String> {
        let kept = self.machine.events(0, usize::MAX).unwrap();
        assert!(kept.iter().map(|(number, _)| *number).eq(0..kept.len() as u64), "event numbers have a gap");
        kept.into_iter().map(|(_, event)| String::from_utf8(event).expect("these events are text")).collect()
    }
}

// Invariant (detection): An event that is delivered again is stored once.
#[test]
fn events_that_their_source_delivers_again_are_kept_once() {
    let mut fixture = Fixture::new(1);
    let places = |stream: &str, places: &[u64]| {
        let events: Vec<String> = places.iter().map(u64::to_string).collect();
        let events: Vec<&str> = events.iter().map(String::as_str).collect();
        ingest(&events, DedupKey::Positions(stream.into(), places.to_vec()))
    };
    fixture.one(places("file/a", &[0, 17, 40]));
    assert_eq!(fixture.one(places("file/a", &[17, 40, 77])), took(1));
    fixture.one(places("file/b", &[17]));
    fixture.one(ingest(&["17"], DedupKey::Off));
    assert_eq!(fixture.events(), ["0", "17", "40", "77", "17", "17"]);
    assert_eq!(fixture.leaves().len(), 4, "redeliveries are audited too");
}

#[test]
fn new_files_purge_the_positions_of_those_that_are_long_silent() {
    let mut fixture = Fixture::new(1);
    // Returns how many of the files were unknown.
    let deliver = |fixture: &mut Fixture, name: &str, files: usize| {
        let file = |number| ingest(&["a"], DedupKey::Positions(format!("{name}/{number}"), vec![0]));
        (0..files).filter(|number| fixture.one(file(*number)) == took(1)).count()
    };
    fixture.edition = Edition::Fourth;
    assert_eq!([deliver(&mut fixture, "old", 20), deliver(&mut fixture, "upgraded", 5)], [20, 5]);
    fixture.edition = Edition::NEWEST;
    fixture.wall_ms += 2 * POSITION_KEPT_MS;
    assert_eq!([deliver(&mut fixture, "january", 20), deliver(&mut fixture, "upgraded", 5)], [20, 0]);
    fixture.wall_ms += POSITION_KEPT_MS / 2;
    assert_eq!(deliver(&mut fixture, "recent", 20), 20);
    fixture.wall_ms += POSITION_KEPT_MS / 2 + 1;
    assert_eq!(deliver(&mut fixture, "march", 20), 20);
    assert_eq!(["recent", "january", "old"].map(|name| deliver(&mut fixture, name, 20)), [0, 20, 20]);
}

#[test]
fn an_event_that_comes_again_by_its_identity_is_kept_once_also_after_a_restart() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.one(by_identity(&["a", "b", "a"])), took(2));
    assert_eq!(fixture.one(by_identity(&["b", "c"])), took(1));
    fixture.reopen();
    assert_eq!(fixture.one(by_identity(&["a", "c", "d"])), took(1));
    assert_eq!(
        fixture.one(ingest(&["a", "a"], DedupKey::Identities(vec![None, None]))),
        took(2),
        "events without an identity are always stored"
    );
    assert_eq!(fixture.events(), ["a", "b", "c", "d", "a", "a"]);
}

#[test]
fn a_request_that_comes_again_is_kept_once_and_its_key_is_no_other_s() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.one(request("k", &["a", "a"])), took(2));
    assert_eq!(fixture.one(request("k", &["a", "a"])), took(0));
    fixture.reopen();
    assert_eq!(fixture.one(request("k", &["b"])), Outcome::Refused(Refusal::IdempotencyReuse));
    assert_eq!(fixture.one(request("l", &["a", "a"])), took(2));
    assert_eq!(fixture.events(), ["a", "a", "a", "a"]);
    let refused = fixture.leaves().into_iter().filter(|leaf| leaf.outcome == audit::Outcome::Failure);
    assert_eq!(refused.count(), 1, "a refusal is recorded");
}

#[test]
fn identities_are_remembered_for_a_bounded_time_and_no_longer() {
    let mut fixture = Fixture::new(1);
    fixture.one(by_identity(&["a"]));
    fixture.wall_ms += REMEMBERED_MS - 10;
    assert_eq!(fixture.one(by_identity(&["a", "b"])), took(1));
    fixture.wall_ms += 1;
    fixture.one(by_identity(&["c"]));
    assert_eq!(fixture.one(by_identity(&["a", "b"])), took(1), "a has expired, b has not");
    fixture.reopen();
    assert_eq!(fixture.one(by_identity(&["a", "b", "c"])), took(0));
}

#[test]
fn a_flood_makes_the_door_forget_the_oldest_and_nothing_else() {
    let mut fixture = Fixture::new(1);
    fixture.one(by_identity(&["first"]));
    fixture.one(by_identity(&["second"]));
    let flood: Vec<String> = (0..REMEMBERED_MAX - 1).map(|number| number.to_string()).collect();
    fixture.one(by_identity(&flood.iter().map(String::as_str).collect::<Vec<_>>()));
    assert_eq!(fixture.one(by_identity(&["second", "0", "1"])), took(0));
    assert_eq!(fixture.one(by_identity(&["first"])), took(1));
}

#[test]
fn what_earlier_versions_wrote_of_a_door_is_read() {
    #[derive(Serialize, Deserialize)]
    struct Before {
        events: Vec<Vec<u8>>,
        dedup: Option<(String, Vec<u64>)>,
        draft: AuditDraft,
    }
    let before =
        |dedup| encode(&Before { events: vec![b"a".to_vec()], dedup, draft: AuditDraft::new(audit::Action::Ingest) });
    let now = |dedup| Ok(Ingest { events: vec![b"a".to_vec()], dedup, draft: AuditDraft::new(audit::Action::Ingest) });
    assert_eq!(decode(&before(None)), now(DedupKey::Off));
    assert_eq!(decode(&before(Some(("s".into(), vec![3])))), now(DedupKey::Positions("s".into(), vec![3])));
}

proptest! {
    /// Tests this with arbitrary batches, repetitions and restarts.
    #[test]
    fn each_identity_is_there_once(batches in proptest::collection::vec(
        (proptest::collection::vec(0u8..20, 1..6), any::<bool>()), 1..30))
    {
        let mut fixture = Fixture::new(1);
        let mut expected: Vec<String> = Vec::new();
        for (batch, reopens) in batches {
            let events: Vec<String> = batch.iter().map(u8::to_string).collect();
            fixture.one(by_identity(&events.iter().map(String::as_str).collect::<Vec<_>>()));
            for event in events {
                if !expected.contains(&event) {
                    expected.push(event);
                }
            }
            if reopens {
                fixture.reopen();
            }
        }
        prop_assert_eq!(fixture.events(), expected);
    }
}
