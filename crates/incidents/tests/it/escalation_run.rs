//! Failover during an escalation: each step is sent once, none is lost, and an acknowledgement stops everything.

use crate::incident_support;
use model::duration::MINUTE_MS;

use detection::EntityKind::{Host, User};
use detection::{IncidentId, NotificationId, Severity};
use incident_support::{HOUR_MS, NOW_MS, alert, command, engine, entity, step};
use incidents::breach::ClockKind;
use incidents::escalation::{EscalationConfig, Mark, Run, RunStatus, State, Stop, advance, parse, remind};
use incidents::risk::{Criticality, Weights};
use incidents::{IncidentCommand, IncidentEngine, Input};
use proptest::prelude::*;
use std::collections::BTreeMap;

const DOCUMENT: &str = "version = 1\n\
         [[person]]\nlogin = \"ann\"\nemail = \"ann@example.org\"\n\
         [[person]]\nlogin = \"bob\"\nemail = \"bob@example.org\"\n\
         [[team]]\nname = \"soc\"\nmembers = [\"ann\", \"bob\"]\n\
         [[policy]]\nname = \"all\"\nseverity_min = \"low\"\nrepeats = 1\nfallback = [\"person:bob\"]\n\
         [[policy.step]]\nnotify = [\"person:ann\"]\nacknowledge_within = \"5m\"\n\
         [[policy.step]]\nnotify = [\"team:soc\"]\nacknowledge_within = \"10m\"\n";

fn config() -> EscalationConfig {
    parse("test.toml", DOCUMENT.as_bytes()).unwrap_or_else(|errors| panic!("{errors:?}"))
}

/// The region's store: a versioned run, and the notifications sent after it was stored.
#[derive(Default)]
struct Store {
    run: Option<(u64, Run)>,
    left: BTreeMap<NotificationId, (u32, u32, String)>,
}

/// A node that holds the lease, or believes that it does.
struct Leader {
    seen: u64,
    run: Option<Run>,
}

impl Leader {
    fn take_over(store: &Store) -> Self {
        Self { seen: store.run.as_ref().map_or(0, |(version, _)| *version), run: store.run.clone().map(|(_, run)| run) }
    }

    /// Runs one step. Returns `false` if another leader stored a run first. The run and its notifications are stored in
    /// one transaction.
    fn turn(&mut self, store: &mut Store, config: &EscalationConfig, state: &State, now_ms: u64) -> bool {
        let next = advance(self.run.as_ref(), config, state, now_ms);
        let Some(run) = next.run else {
            assert!(next.notifications.is_empty(), "pages are sent only with a stored run");
            return true;
        };
        if self.seen != store.run.as_ref().map_or(0, |(version, _)| *version) {
            return false;
        }
        self.seen += 1;
        self.run = Some(run.clone());
        store.run = Some((self.seen, run));
        for one in next.notifications {
            let known = store.left.insert(one.id, (one.round, one.step, one.target));
            assert_eq!(known, None, "step sent twice");
        }
        true
    }
}

fn opened(engine: &mut IncidentEngine) -> IncidentId {
    step(engine, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::High, &[(User, "mallory")]))).0.id
}

fn state(engine: &IncidentEngine, id: IncidentId) -> State {
    State::of(engine.get(id).expect("incident exists"))
}

#[test]
fn whoever_takes_over_goes_on_where_the_other_was() {
    let config = config();
    let mut engine = engine(1);
    let id = opened(&mut engine);
    let mut store = Store::default();
    let mut first = Leader::take_over(&store);
    assert!(first.turn(&mut store, &config, &state(&engine, id), NOW_MS));
    let steps = |store: &Store| store.left.values().map(|(round, step, _)| (*round, *step)).collect::<Vec<_>>();
    assert_eq!(steps(&store), [(0, 0)]);
    let mut second = Leader::take_over(&store);
    assert!(second.turn(&mut store, &config, &state(&engine, id), NOW_MS + MINUTE_MS), "nothing is due");
    assert_eq!(store.left.len(), 1);
    assert!(second.turn(&mut store, &config, &state(&engine, id), NOW_MS + 5 * MINUTE_MS));
    assert_eq!(store.left.len(), 3, "the deadline has passed: the team");
    assert!(!first.turn(&mut store, &config, &state(&engine, id), NOW_MS + 5 * MINUTE_MS), "the first is fenced off");
    let run = &store.run.as_ref().unwrap().1;
    assert_eq!((run.status, run.told.len()), (RunStatus::Running, 2));
    assert_eq!(run.reached.map(|reached| (reached.round, reached.step)), Some((0, 1)));

    command(&mut engine, NOW_MS + 6 * MINUTE_MS, id, IncidentCommand::Acknowledge).unwrap();
    let mut third = Leader::take_over(&store);
    for later_ms in [6, 15, 20, 600] {
        assert!(third.turn(&mut store, &config, &state(&engine, id), NOW_MS + later_ms * MINUTE_MS));
    }
    assert_eq!(store.left.len(), 3, "an acknowledgement stops everything");
    assert_eq!(store.run.as_ref().unwrap().1.status, RunStatus::Stopped(Stop::Acknowledged));
}

/// Advances the run. Returns it with the round and step of each page that is sent.
fn leaving(
    known: Option<&Run>,
    config: &EscalationConfig,
    state: &State,
    now_ms: u64,
) -> (Option<Run>, Vec<(u32, u32)>) {
    let next = advance(known, config, state, now_ms);
    (next.run, next.notifications.iter().map(|one| (one.round, one.step)).collect())
}

#[test]
fn a_policy_that_comes_later_begins_with_its_first_step_and_goes_on_from_there() {
    let mut engine = engine(1);
    let id = opened(&mut engine);
    let applied_ms = NOW_MS + 100 * HOUR_MS;
    let config = EscalationConfig { applied_ms, ..config() };
    let (run, steps) = leaving(None, &config, &state(&engine, id), applied_ms + 1_000);
    assert_eq!(steps, [(0, 0)], "steps before the policy applied are not due");
    // A later revision of the policy does not restart the escalation.
    let later = EscalationConfig { applied_ms: applied_ms + 4 * MINUTE_MS, ..config };
    let at = |minutes: u64| leaving(run.as_ref(), &later, &state(&engine, id), applied_ms + minutes * MINUTE_MS).1;
    assert_eq!((at(4), at(5)), (vec![], vec![(0, 1), (0, 1)]));
}

#[test]
fn conditions_keep_what_is_old_or_not_urgent_from_calling_anybody() {
    let mut engine = engine(1);
    let old_ms = NOW_MS - 2_400 * HOUR_MS;
    let old = step(&mut engine, NOW_MS, Input::Alert(alert(1, old_ms, Severity::High, &[(User, "ann")]))).0.id;
    let fresh = step(&mut engine, NOW_MS, Input::Alert(alert(2, NOW_MS, Severity::High, &[(User, "eve")]))).0.id;
    let with = |condition: &str| {
        let document = DOCUMENT.replace("severity_min = \"low\"", &format!("severity_min = \"low\"\n{condition}"));
        parse("test.toml", document.as_bytes()).unwrap_or_else(|errors| panic!("{errors:?}"))
    };
    let is_called = |config: &EscalationConfig, id: IncidentId, now_ms: u64| {
        let state = State::at(engine.get(id).unwrap(), &Weights::default(), now_ms);
        !advance(None, config, &state, now_ms).notifications.is_empty()
    };
    let calls = |condition: &str| [old, fresh].map(|id| is_called(&with(condition), id, NOW_MS));
    assert_eq!(calls(""), [true, true], "no conditions");
    for condition in ["events_within = \"1d\"", "risk_min = 10", "priority_min = \"medium\""] {
        assert_eq!(calls(condition), [false, true], "{condition}");
    }
    assert_eq!(calls("priority_min = \"critical\""), [false, false]);
    // An escalation that has notified people continues although the risk has decayed.
    let config = with("risk_min = 60");
    let state = |now_ms: u64| State::at(engine.get(fresh).unwrap(), &Weights::default(), now_ms);
    let (run, _) = leaving(None, &config, &state(NOW_MS), NOW_MS);
    let later_ms = NOW_MS + 48 * HOUR_MS;
    assert!(!is_called(&config, fresh, later_ms));
    assert!(!leaving(run.as_ref(), &config, &state(later_ms), later_ms).1.is_empty());
}

#[test]
fn an_incident_for_which_nobody_is_called_leaves_no_run() {
    let mut engine = engine(1);
    let id = opened(&mut engine);
    let none = advance(None, &EscalationConfig::default(), &state(&engine, id), NOW_MS);
    assert_eq!((none.run, none.notifications.len()), (None, 0));
}

#[test]
fn a_run_survives_its_stored_form() {
    let mut engine = engine(1);
    let id = opened(&mut engine);
    let run = advance(None, &config(), &state(&engine, id), NOW_MS).run.unwrap();
    let json = serde_json::to_string(&run).unwrap();
    assert_eq!(serde_json::from_str::<Run>(&json).unwrap(), run);
}

#[test]
fn those_on_call_are_reminded_of_a_duty_at_half_three_quarters_and_the_end() {
    let config = config();
    let mut engine = engine(1);
    let id = opened(&mut engine);
    let clock = ClockKind::GdprAuthority;
    let start = IncidentCommand::StartClock { clock, subject: "CNIL".into(), aware_ms: NOW_MS, limit_ms: None };
    command(&mut engine, NOW_MS, id, start).unwrap();
    command(&mut engine, NOW_MS, id, IncidentCommand::Acknowledge).unwrap();
    let asked =
        |engine: &IncidentEngine, hours: u64| remind(&config, engine.get(id).unwrap(), NOW_MS + hours * HOUR_MS);
    let marks = |engine: &IncidentEngine, hours| asked(engine, hours).0.iter().map(|one| one.mark).collect::<Vec<_>>();
    assert_eq!((marks(&engine, 35), asked(&engine, 35).1), (vec![], Some(NOW_MS + 36 * HOUR_MS)));
    assert_eq!(marks(&engine, 36), [Mark::Half], "an acknowledgement does not end a deadline");
    assert_eq!(asked(&engine, 37).0[0].id, asked(&engine, 53).0[0].id, "the id does not depend on the time");
    assert_eq!((marks(&engine, 54), marks(&engine, 100)), (vec![Mark::ThreeQuarters], vec![Mark::Over]));
    assert_eq!(asked(&engine, 100).1, None);
    let met = IncidentCommand::MeetClock { clock, subject: "CNIL".into(), at_ms: NOW_MS, reference: "C-1".into() };
    command(&mut engine, NOW_MS + 1, id, met).unwrap();
    assert_eq!(asked(&engine, 100), (vec![], None));
}

#[test]
fn assets_are_named_once_each_and_by_what_they_are() {
    let with = |asset: &str| {
        let policy = "[[policy]]\nname = \"p\"\nseverity_min = \"low\"\n[[policy.step]]\nnotify = [\"person:a\"]\n\
             acknowledge_within = \"1m\"\n[[person]]\nlogin = \"a\"\nemail = \"a@b.c\"\n";
        parse("test.toml", format!("version = 1\n{policy}{asset}").as_bytes())
    };
    let vital = "[[asset]]\nentity = \"host:DB-1.\"\ncriticality = \"vital\"\n";
    let assets = with(vital).unwrap().assets;
    assert_eq!(assets.into_iter().collect::<Vec<_>>(), [(entity(Host, "db-1"), Criticality::Vital)]);
    let wrong = [
        ("[[asset]]\nentity = \"db-1\"\ncriticality = \"vital\"\n", "test.toml:12: db-1 is not an entity"),
        ("[[asset]]\nentity = \"host:x\"\ncriticality = \"much\"\n", "test.toml:13: unknown criticality"),
        (&format!("{vital}{vital}"), "test.toml:15: duplicate name 'host:DB-1.'"),
    ];
    for (asset, expect) in wrong {
        let errors = with(asset).unwrap_err();
        assert!(errors[0].to_string().starts_with(expect), "{errors:?}");
    }
}

proptest! {
    /// Two nodes both believe that they hold the lease and take over from each other at random times.
    #[test]
    fn each_step_is_made_once_and_none_is_lost(
        turns in prop::collection::vec((0..2usize, 0..40 * MINUTE_MS, any::<bool>()), 1..60),
        acknowledged_after in prop::option::of(0..40 * MINUTE_MS),
    ) {
        let config = config();
        let mut engine = engine(1);
        let id = opened(&mut engine);
        let mut store = Store::default();
        let mut leaders = [Leader::take_over(&store), Leader::take_over(&store)];
        let mut turns = turns;
        turns.sort_unstable_by_key(|(_, after_ms, _)| *after_ms);
        let mut left_when_acknowledged = None;
        for (who, after_ms, takes_over) in turns {
            if acknowledged_after.is_some_and(|stop_ms| after_ms >= stop_ms) && left_when_acknowledged.is_none() {
                command(&mut engine, NOW_MS + after_ms, id, IncidentCommand::Acknowledge).unwrap();
                left_when_acknowledged = Some(store.left.len());
            }
            if takes_over {
                leaders[who] = Leader::take_over(&store);
            }
            leaders[who].turn(&mut store, &config, &state(&engine, id), NOW_MS + after_ms);
        }
        if let Some(count) = left_when_acknowledged {
            prop_assert_eq!(store.left.len(), count);
            return Ok(());
        }
        // The last leaseholder notifies everyone who is still due, whatever happened before.
        let mut last = Leader::take_over(&store);
        let end_ms = NOW_MS + 30 * MINUTE_MS;
        prop_assert!(last.turn(&mut store, &config, &state(&engine, id), end_ms + 10 * MINUTE_MS));
        let fallback = store.left.values().filter(|(round, _, target)| *round == 2 && target == "person:bob").count();
        prop_assert_eq!(fallback, 1, "the final fallback is paged exactly once");
        let mut places: Vec<_> = store.left.values().collect();
        let count = places.len();
        places.dedup();
        prop_assert_eq!(places.len(), count);
    }
}

#[test]
fn a_notification_that_nobody_took_in_time_is_known_and_told_once() {
    let config = config();
    let mut engine = engine(1);
    let id = step(&mut engine, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::High, &[(User, "ann")]))).0.id;
    let state = |engine: &IncidentEngine| State::of(engine.get(id).unwrap());
    let begun = advance(None, &config, &state(&engine), NOW_MS);
    let run = begun.run.unwrap();
    assert_eq!(begun.next_ms, Some(NOW_MS + 5 * MINUTE_MS));
    let (waiting, late) = run.heard(NOW_MS + 1, |_| false);
    assert_eq!((&waiting, late.len()), (&run, 0), "there is time left");
    let (told, late) = run.heard(NOW_MS + 10 * MINUTE_MS, |_| true);
    assert_eq!((told.waiting.len(), late.len()), (0, 0));
    let (after, late) = run.heard(NOW_MS + 5 * MINUTE_MS, |_| false);
    assert_eq!((after.waiting.len(), late.len()), (0, 1));
    command(&mut engine, NOW_MS + 1, id, IncidentCommand::Acknowledge).unwrap();
    let stopped = advance(Some(&run), &config, &state(&engine), NOW_MS + 2).run.unwrap();
    assert!(stopped.waiting.is_empty(), "an acknowledgement ends delivery tracking");
}

/// A run stored before delivery was tracked.
const GOLDEN: &str = r#"{"version":1,"incident":"01010101010101010101010101010101","cause":{"kind":"opened"},"begun_ms":5,"policy":"all","standing":"running","reached":null,"told":["person:ann"],"sent":[]}"#;

#[test]
fn a_run_of_before_is_read() {
    let run: Run = serde_json::from_str(GOLDEN).unwrap();
    assert!(run.waiting.is_empty() && run.status == RunStatus::Running);
}
