//! Tests of deduplication: each event is stored once, however often it is delivered.

use super::Fixture;
use crate::command::{Command, DedupKey, EventIdentity, IdempotencyToken, IngestCommand, Outcome, TransactionRefusal};
use crate::compat::FeatureVersion;
use crate::dedup::{IDENTITIES_MAX, IDENTITY_TTL_MS, POSITION_TTL_MS};
use crate::draft::AuditDraft;
use model::codec::{decode, encode};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

fn ingest(events: &[&str], dedup: DedupKey) -> Command {
    let events = events.iter().map(|event| event.as_bytes().to_vec()).collect();
    Command::Ingest(IngestCommand { events, dedup, draft: AuditDraft::new(audit::Action::Ingest) })
}

fn ingest_by_identity(events: &[&str]) -> Command {
    ingest(events, DedupKey::Identities(events.iter().map(|event| Some(identity(event))).collect()))
}

fn identity(event: &str) -> EventIdentity {
    EventIdentity::from_parts("test", &[event.as_bytes()])
}

fn ingest_request(key: &str, events: &[&str]) -> Command {
    let digest = *blake3::hash(events.concat().as_bytes()).as_bytes();
    ingest(events, DedupKey::Request(IdempotencyToken { key: key.into(), digest }))
}

fn stored_events(count: u32) -> Outcome {
    Outcome::Applied { count, refused: None }
}

impl Fixture {
    fn events(&self) -> Vec<String> {
        let stored = self.machine.events(0, usize::MAX).unwrap();
        assert!(stored.iter().map(|(number, _)| *number).eq(0..stored.len() as u64), "event numbers have a gap");
        stored.into_iter().map(|(_, event)| String::from_utf8(event).expect("these events are text")).collect()
    }
}

// Invariant (detection): An event that is delivered again is stored once.
#[test]
fn events_redelivered_at_same_stream_position_are_stored_once() {
    let mut fixture = Fixture::new(1);
    let positions = |stream: &str, positions: &[u64]| {
        let events: Vec<String> = positions.iter().map(u64::to_string).collect();
        let events: Vec<&str> = events.iter().map(String::as_str).collect();
        ingest(&events, DedupKey::Positions(stream.into(), positions.to_vec()))
    };
    fixture.execute(positions("file/a", &[0, 17, 40]));
    assert_eq!(fixture.execute(positions("file/a", &[17, 40, 77])), stored_events(1));
    fixture.execute(positions("file/b", &[17]));
    fixture.execute(ingest(&["17"], DedupKey::Off));
    assert_eq!(fixture.events(), ["0", "17", "40", "77", "17", "17"]);
    assert_eq!(fixture.audit_events().len(), 4, "redeliveries are audited too");
}

#[test]
fn deduplication_state_of_idle_event_streams_is_purged() {
    let mut fixture = Fixture::new(1);
    // Returns how many of the files were unknown.
    let deliver = |fixture: &mut Fixture, name: &str, files: usize| {
        let file = |number| ingest(&["a"], DedupKey::Positions(format!("{name}/{number}"), vec![0]));
        (0..files).filter(|number| fixture.execute(file(*number)) == stored_events(1)).count()
    };
    fixture.feature_version = FeatureVersion::Fourth;
    assert_eq!([deliver(&mut fixture, "old", 20), deliver(&mut fixture, "upgraded", 5)], [20, 5]);
    fixture.feature_version = FeatureVersion::NEWEST;
    fixture.wall_ms += 2 * POSITION_TTL_MS;
    assert_eq!([deliver(&mut fixture, "january", 20), deliver(&mut fixture, "upgraded", 5)], [20, 0]);
    fixture.wall_ms += POSITION_TTL_MS / 2;
    assert_eq!(deliver(&mut fixture, "recent", 20), 20);
    fixture.wall_ms += POSITION_TTL_MS / 2 + 1;
    assert_eq!(deliver(&mut fixture, "march", 20), 20);
    assert_eq!(["recent", "january", "old"].map(|name| deliver(&mut fixture, name, 20)), [0, 20, 20]);
}

#[test]
fn events_are_deduplicated_by_id_across_restart() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.execute(ingest_by_identity(&["a", "b", "a"])), stored_events(2));
    assert_eq!(fixture.execute(ingest_by_identity(&["b", "c"])), stored_events(1));
    fixture.reopen();
    assert_eq!(fixture.execute(ingest_by_identity(&["a", "c", "d"])), stored_events(1));
    assert_eq!(
        fixture.execute(ingest(&["a", "a"], DedupKey::Identities(vec![None, None]))),
        stored_events(2),
        "events without an identity are always stored"
    );
    assert_eq!(fixture.events(), ["a", "b", "c", "d", "a", "a"]);
}

#[test]
fn event_ingest_stores_one_batch_per_idempotency_key() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.execute(ingest_request("k", &["a", "a"])), stored_events(2));
    assert_eq!(fixture.execute(ingest_request("k", &["a", "a"])), stored_events(0));
    fixture.reopen();
    assert_eq!(fixture.execute(ingest_request("k", &["b"])), Outcome::Refused(TransactionRefusal::IdempotencyReuse));
    assert_eq!(fixture.execute(ingest_request("l", &["a", "a"])), stored_events(2));
    assert_eq!(fixture.events(), ["a", "a", "a", "a"]);
    let refused = fixture.audit_events().into_iter().filter(|leaf| leaf.outcome == audit::Outcome::Failure);
    assert_eq!(refused.count(), 1, "a refusal is recorded");
}

#[test]
fn event_dedup_identities_expire_after_ttl() {
    let mut fixture = Fixture::new(1);
    fixture.execute(ingest_by_identity(&["a"]));
    fixture.wall_ms += IDENTITY_TTL_MS - 10;
    assert_eq!(fixture.execute(ingest_by_identity(&["a", "b"])), stored_events(1));
    fixture.wall_ms += 1;
    fixture.execute(ingest_by_identity(&["c"]));
    assert_eq!(fixture.execute(ingest_by_identity(&["a", "b"])), stored_events(1), "a has expired, b has not");
    fixture.reopen();
    assert_eq!(fixture.execute(ingest_by_identity(&["a", "b", "c"])), stored_events(0));
}

#[test]
fn full_event_dedup_cache_evicts_only_oldest_entries() {
    let mut fixture = Fixture::new(1);
    fixture.execute(ingest_by_identity(&["first"]));
    fixture.execute(ingest_by_identity(&["second"]));
    let flood: Vec<String> = (0..IDENTITIES_MAX - 1).map(|number| number.to_string()).collect();
    fixture.execute(ingest_by_identity(&flood.iter().map(String::as_str).collect::<Vec<_>>()));
    assert_eq!(fixture.execute(ingest_by_identity(&["second", "0", "1"])), stored_events(0));
    assert_eq!(fixture.execute(ingest_by_identity(&["first"])), stored_events(1));
}

#[test]
fn ingest_command_with_legacy_dedup_encoding_is_decoded() {
    #[derive(Serialize, Deserialize)]
    struct LegacyIngest {
        events: Vec<Vec<u8>>,
        dedup: Option<(String, Vec<u64>)>,
        draft: AuditDraft,
    }
    let legacy = |dedup| {
        encode(&LegacyIngest { events: vec![b"a".to_vec()], dedup, draft: AuditDraft::new(audit::Action::Ingest) })
    };
    let current =
        |dedup| Ok(IngestCommand { events: vec![b"a".to_vec()], dedup, draft: AuditDraft::new(audit::Action::Ingest) });
    assert_eq!(decode(&legacy(None)), current(DedupKey::Off));
    assert_eq!(decode(&legacy(Some(("s".into(), vec![3])))), current(DedupKey::Positions("s".into(), vec![3])));
}

proptest! {
    /// Tests this with arbitrary batches, repetitions and restarts.
    #[test]
    fn redelivered_events_are_stored_only_once(batches in proptest::collection::vec(
        (proptest::collection::vec(0u8..20, 1..6), any::<bool>()), 1..30))
    {
        let mut fixture = Fixture::new(1);
        let mut expected: Vec<String> = Vec::new();
        for (batch, should_reopen) in batches {
            let events: Vec<String> = batch.iter().map(u8::to_string).collect();
            fixture.execute(ingest_by_identity(&events.iter().map(String::as_str).collect::<Vec<_>>()));
            for event in events {
                if !expected.contains(&event) {
                    expected.push(event);
                }
            }
            if should_reopen {
                fixture.reopen();
            }
        }
        prop_assert_eq!(fixture.events(), expected);
    }
}
