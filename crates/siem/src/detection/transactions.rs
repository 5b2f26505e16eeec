//! Converts the detector's results into transactions on the platform's tables of alerts and match records.
//!
//! Invariant: a record's key is derived from its content (the alert's id, or the event and rule), so evaluating the
//! same events again, in any region, never creates a second record.

use crate::defects;
use crate::ingest::streams;
use detection::engine::{Effect, coverage_degraded_alert};
use detection::{Alert, EntityCounts, EntityKind, MatchRecord};
use machine::command::{RecordSelection, RecordTransaction, WriteCondition, platform_upsert};
use machine::control::platform::{self, JSON_FIELD};
use model::{FieldId, MergeRule, Value};
use replica::Node;
use replica::audit_log::record::platform_draft;
use std::sync::Arc;

/// The field with the id of the alert that supersedes this one and covers its events.
pub const SUPERSEDED_BY: FieldId = FieldId::new(2);
/// The field with the number of events in a burst that continues after its alert.
pub const COUNT: FieldId = FieldId::new(3);
/// The field with the time of the burst's last event, in milliseconds since 1970.
pub const LAST_MS: FieldId = FieldId::new(4);
/// The field with the entities of the burst's events: the zero-padded event count, followed by JSON.
pub const ENTITIES: FieldId = FieldId::new(5);
/// The width of that count. `MergeRule::Max` keeps the largest text, which is therefore the one with the most events.
const COUNT_DIGITS: usize = 20;
/// The largest JSON of an alert in bytes, slightly below the limit of a field.
const ALERT_BYTES_MAX: usize = model::limit::VALUE_BYTES_MAX - 1024;
/// The number of events that an oversized alert keeps until everything else has been shortened.
const EVENTS_MIN: usize = 16;
/// The number of entities that an oversized alert keeps until everything else has been shortened.
const ENTITIES_MIN: usize = 64;
/// The longest text of an oversized alert.
const TEXT_CHARACTERS_MAX: usize = 128;
/// The maximum number of tags, and of fields in the group key, of an oversized alert.
const NAMES_MAX: usize = 16;

/// Returns the transaction that stores an effect, or `None` if it cannot be stored.
pub(crate) fn effect_transaction(node: &Node, effect: Effect) -> Option<RecordTransaction> {
    let (alert, condition, set, action) = match effect {
        Effect::Alert(alert) => return alert_transaction(node, &alert),
        Effect::Superseded { old, by } => {
            let by = Value::Text(by.to_string());
            (old, WriteCondition::Exists, vec![(SUPERSEDED_BY, MergeRule::Lww, by)], audit::Action::AlertSuperseded)
        }
        Effect::Extended { alert, count, last_ms, entities } => {
            let number = |number: u64| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
            let entities = Value::Text(format!("{count:0COUNT_DIGITS$}{}", serde_json::to_string(&entities).ok()?));
            let numbers =
                [(COUNT, count), (LAST_MS, last_ms)].map(|(field, value)| (field, MergeRule::Max, number(value)));
            let set = numbers.into_iter().chain([(ENTITIES, MergeRule::Max, entities)]).collect();
            (alert, WriteCondition::Exists, set, audit::Action::AlertExtended)
        }
    };
    Some(platform_upsert(
        platform::ALERTS,
        alert.to_string(),
        condition,
        set,
        platform_draft(node, action, format!("alerts/{alert}")),
    ))
}

/// Decodes the entities that a burst's events concern. Returns none if the field is missing or invalid.
pub(crate) fn decode_entities(text: Option<&str>) -> EntityCounts {
    let json = text.and_then(|text| text.get(COUNT_DIGITS..));
    let decoded = json.map(serde_json::from_str).transpose();
    decoded
        .inspect_err(|error| tracing::error!(%error, "the entities that an alert concerns cannot be decoded"))
        .ok()
        .flatten()
        .unwrap_or_default()
}

/// Returns the transaction that stores an alert, or `None` if it cannot be stored.
pub fn alert_transaction(node: &Node, alert: &Alert) -> Option<RecordTransaction> {
    let draft = platform_draft(node, audit::Action::AlertRaised, format!("alerts/{}", alert.id));
    let set = vec![(JSON_FIELD, MergeRule::Lww, Value::Text(json_within_limit(alert)?))];
    // A region notifies its sinks only of alerts that it has stored itself, so it stores this alert even if another
    // region stored it first.
    let must_overwrite = is_control_plane_alert(node, alert) && !is_stored_by_this_region(node, alert);
    let condition = if must_overwrite { WriteCondition::Always } else { WriteCondition::Absent };
    Some(platform_upsert(platform::ALERTS, alert.id.to_string(), condition, set, draft))
}

/// Returns whether an alert is about the control plane's audit log, which several regions read. Only the last day
/// counts, because a new region reads all of that log.
pub(crate) fn is_control_plane_alert(node: &Node, alert: &Alert) -> bool {
    streams::has_match_records(node)
        && alert.entities.iter().any(|entity| entity.kind == EntityKind::Region && &*entity.name == "control")
        && node.now_ms().saturating_sub(alert.last_ms) < model::duration::DAY_MS
}

fn is_stored_by_this_region(node: &Node, alert: &Alert) -> bool {
    let selected = node.platform_records(platform::ALERTS, &RecordSelection::Key(alert.id.to_string())).ok();
    let stamp = selected.and_then(|selected| Some(selected.records.first()?.1.fields.get(&JSON_FIELD)?.stamp()));
    stamp.is_some_and(|stamp| stamp.origin.region == node.region.id)
}

/// Returns the transaction that stores a match record. The key depends only on event and rule, so an event that all
/// regions see, such as one in the control plane's audit log, leads to one record.
pub(crate) fn match_transaction(node: &Node, match_record: &MatchRecord) -> Option<RecordTransaction> {
    if node.home_group().machine.has_defect(defects::MATCH_RECORD_LOST)
        && match_record.event.as_bytes()[0].is_multiple_of(2)
    {
        return None;
    }
    let json = serde_json::to_string(match_record).ok()?;
    let key = format!("{}-{}", match_record.event, &blake3::hash(match_record.rule.as_bytes()).to_hex()[..16]);
    let draft = platform_draft(node, audit::Action::MatchRecordSent, format!("tuples/{key}"));
    Some(platform_upsert(
        platform::MATCH_RECORDS,
        key,
        WriteCondition::Absent,
        vec![(JSON_FIELD, MergeRule::Lww, Value::Text(json))],
        draft,
    ))
}

/// Returns an alert's JSON, shortened if it does not fit into a field. Events in the middle are dropped first, since
/// the first and last ones show how the alert began and was completed. Entities follow, and then the ends of long
/// texts. Dropped events and entities are counted.
fn json_within_limit(alert: &Alert) -> Option<String> {
    let mut alert = alert.clone();
    loop {
        let json = match serde_json::to_string(&alert) {
            Ok(json) => json,
            Err(error) => {
                tracing::error!(%error, alert = %alert.id, "an alert cannot be encoded as JSON");
                return None;
            }
        };
        if json.len() <= ALERT_BYTES_MAX {
            return Some(json);
        }
        // Apply the first step that still removes something, and check the size again. `truncate_texts` is itself such
        // a step, hence its empty branch.
        let events = alert.events.len();
        let entities = alert.entities.len();
        if events > EVENTS_MIN {
            drop_events(&mut alert, (events / 4).max(EVENTS_MIN / 2));
        } else if entities > ENTITIES_MIN {
            drop_entities(&mut alert, (entities / 2).max(ENTITIES_MIN));
        } else if truncate_texts(&mut alert) {
        } else if events > 2 {
            drop_events(&mut alert, 1);
        } else if entities > 0 {
            drop_entities(&mut alert, entities / 2);
        } else if alert.events.iter().any(|event| !event.entities.is_empty()) {
            alert.events.iter_mut().for_each(|event| Arc::make_mut(event).entities.clear());
        } else {
            tracing::error!(alert = %alert.id, "an alert is too large to be stored");
            return None;
        }
    }
}

/// Keeps the first `keep` and the last `keep` events.
fn drop_events(alert: &mut Alert, keep: usize) {
    let count = alert.events.len();
    alert.events.drain(keep..count - keep);
    alert.events_left_out += (count - alert.events.len()) as u64;
}

fn drop_entities(alert: &mut Alert, keep: usize) {
    let count = alert.entities.len();
    while alert.entities.len() > keep {
        alert.entities.pop_last();
    }
    alert.entities_left_out += (count - alert.entities.len()) as u64;
}

/// Shortens long texts and long lists. Returns whether anything changed.
fn truncate_texts(alert: &mut Alert) -> bool {
    let before = alert.clone();
    let group_key = std::mem::take(&mut alert.group_key).into_iter().take(NAMES_MAX);
    alert.group_key =
        group_key.map(|(field, value)| (truncate_with_hash(&field), truncate_with_hash(&value))).collect();
    alert.rule.title = truncate_with_hash(&alert.rule.title).into();
    alert.rule.id = truncate_with_hash(&alert.rule.id).into();
    alert.rule.tags.truncate(NAMES_MAX);
    alert.rule.tags.iter_mut().for_each(|tag| *tag = truncate_with_hash(tag).into());
    for event in &mut alert.events {
        let event = Arc::make_mut(event);
        event.text = truncate_with_hash(&event.text);
    }
    *alert != before
}

/// Truncates a long text. The last 18 characters of the result are `…#` and 16 digits of the text's hash.
fn truncate_with_hash(text: &str) -> String {
    if text.chars().nth(TEXT_CHARACTERS_MAX).is_none() {
        return text.to_owned();
    }
    let hash = blake3::hash(text.as_bytes()).to_hex();
    let prefix: String = text.chars().take(TEXT_CHARACTERS_MAX - 18).collect();
    format!("{prefix}…#{}", &hash.as_str()[..16])
}

/// Returns the transaction that raises an alert about a leased task which has lost results.
pub fn degraded_transaction(node: &Node, task: &str, text: String) -> Option<RecordTransaction> {
    alert_transaction(node, &coverage_degraded_alert("platform".into(), node.world.clock.wall_ms(), task, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::alert::RuleReference;
    use detection::{Entity, EventId, EventSummary, SemanticHash, Severity};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn alert(events: usize, name: &str, value: &str, title: &str) -> Alert {
        let event = |number: usize| EventSummary {
            id: EventId::from_bytes((number as u128).to_be_bytes()),
            time_ms: number as u64,
            class_uid: 0,
            activity_id: 0,
            text: String::new(),
            entities: [Entity { kind: EntityKind::User, name: format!("{number}-{name}").into() }].into(),
        };
        let rule = RuleReference {
            id: "rule".into(),
            title: title.into(),
            semantic_hash: SemanticHash::from_bytes([7; 32]),
            tags: vec![title.into()],
        };
        let key = BTreeMap::from([("user".to_owned(), value.to_owned())]);
        Alert::new("platform".into(), rule, Severity::High, key, (0..events).map(event))
    }

    fn round_trip(alert: &Alert) -> Alert {
        let json = json_within_limit(alert).unwrap();
        assert!(json.len() <= ALERT_BYTES_MAX);
        serde_json::from_str(&json).unwrap()
    }

    #[test]
    fn truncated_alert_counts_omitted_events_and_entities() {
        let large = alert(1_200, "a-rather-long-name@of-a-user.example.org", "x", "t");
        let stored = round_trip(&large);
        assert_eq!((stored.id, stored.first_ms, stored.last_ms), (large.id, large.first_ms, large.last_ms));
        assert_eq!(stored.events.len() as u64 + stored.events_left_out, 1_200);
        assert_eq!(stored.entities.len() as u64 + stored.entities_left_out, 1_200);
        assert!(stored.events.len() >= EVENTS_MIN && stored.entities.len() >= ENTITIES_MIN);
    }

    #[test]
    fn truncated_group_keys_of_alerts_stay_distinct() {
        let first = round_trip(&alert(3, "ann", &"a".repeat(200_000), "t"));
        let second = round_trip(&alert(3, "ann", &("a".repeat(199_999) + "b"), "t"));
        assert_ne!(first.group_key, second.group_key, "truncated texts differ in their hash");
        assert_eq!(first.events.len(), 3);
    }

    #[test]
    fn small_alert_is_stored_unchanged() {
        let small = alert(100, "ann", "x", "t");
        assert_eq!(round_trip(&small), small);
    }

    proptest! {
        #[test]
        fn any_alert_can_be_shortened_to_size_limit(
            events in 1..2_000_usize,
            name in "[a\u{1}]{0,250}",
            value in (0..300_000_usize, "[b\u{1}\"]"),
            title in (0..300_000_usize, "[c\u{1}]"),
        ) {
            round_trip(&alert(events, &name, &value.1.repeat(value.0), &title.1.repeat(title.0)));
        }
    }
}
