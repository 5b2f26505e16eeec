//! Failover during an escalation: each step is sent once, none is lost, and an acknowledgement stops everything.

use crate::incident_support;
use model::duration::MINUTE_MS;

use detection::EntityKind::{Host, User};
use detection::{IncidentId, NotificationId, Severity};
use incident_support::{HOUR_MS, NOW_MS, alert, engine, entity, run_command, step};
use incidents::breach::DeadlineKind;
use incidents::escalation::{
    EscalationConfig, EscalationRun, EscalationState, ReminderMark, RunStatus, StopReason, advance, due_reminders,
    parse,
};
use incidents::risk::{Criticality, RiskWeights};
use incidents::{IncidentCommand, IncidentEngine, IncidentInput};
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
struct FakeStore {
    run: Option<(u64, EscalationRun)>,
    sent: BTreeMap<NotificationId, (u32, u32, String)>,
}

/// A node that holds the lease, or believes that it does.
struct Leader {
    version: u64,
    run: Option<EscalationRun>,
}

impl Leader {
    fn take_over(store: &FakeStore) -> Self {
        Self {
            version: store.run.as_ref().map_or(0, |(version, _)| *version),
            run: store.run.clone().map(|(_, run)| run),
        }
    }

    /// Runs one step. Returns `false` if another leader stored a run first. The run and its notifications are stored in
    /// one transaction.
    fn poll(&mut self, store: &mut FakeStore, config: &EscalationConfig, state: &EscalationState, now_ms: u64) -> bool {
        let update = advance(self.run.as_ref(), config, state, now_ms);
        let Some(run) = update.run else {
            assert!(update.notifications.is_empty(), "pages are sent only with a stored run");
            return true;
        };
        if self.version != store.run.as_ref().map_or(0, |(version, _)| *version) {
            return false;
        }
        self.version += 1;
        self.run = Some(run.clone());
        store.run = Some((self.version, run));
        for page in update.notifications {
            let previous = store.sent.insert(page.id, (page.round, page.step, page.target));
            assert_eq!(previous, None, "step sent twice");
        }
        true
    }
}

fn open_incident(engine: &mut IncidentEngine) -> IncidentId {
    step(engine, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::High, &[(User, "mallory")]))).0.id
}

fn escalation_state(engine: &IncidentEngine, id: IncidentId) -> EscalationState {
    EscalationState::from_incident(engine.get(id).expect("incident exists"))
}

#[test]
fn new_leader_resumes_escalation() {
    let config = config();
    let mut engine = engine(1);
    let id = open_incident(&mut engine);
    let mut store = FakeStore::default();
    let mut first = Leader::take_over(&store);
    assert!(first.poll(&mut store, &config, &escalation_state(&engine, id), NOW_MS));
    let steps = |store: &FakeStore| store.sent.values().map(|(round, step, _)| (*round, *step)).collect::<Vec<_>>();
    assert_eq!(steps(&store), [(0, 0)]);
    let mut second = Leader::take_over(&store);
    assert!(second.poll(&mut store, &config, &escalation_state(&engine, id), NOW_MS + MINUTE_MS), "nothing is due");
    assert_eq!(store.sent.len(), 1);
    assert!(second.poll(&mut store, &config, &escalation_state(&engine, id), NOW_MS + 5 * MINUTE_MS));
    assert_eq!(store.sent.len(), 3, "the deadline has passed: the team");
    assert!(
        !first.poll(&mut store, &config, &escalation_state(&engine, id), NOW_MS + 5 * MINUTE_MS),
        "the first is fenced off"
    );
    let run = &store.run.as_ref().unwrap().1;
    assert_eq!((run.status, run.notified.len()), (RunStatus::Running, 2));
    assert_eq!(run.reached.map(|reached| (reached.round, reached.step)), Some((0, 1)));

    run_command(&mut engine, NOW_MS + 6 * MINUTE_MS, id, IncidentCommand::Acknowledge).unwrap();
    let mut third = Leader::take_over(&store);
    for later_ms in [6, 15, 20, 600] {
        assert!(third.poll(&mut store, &config, &escalation_state(&engine, id), NOW_MS + later_ms * MINUTE_MS));
    }
    assert_eq!(store.sent.len(), 3, "an acknowledgement stops everything");
    assert_eq!(store.run.as_ref().unwrap().1.status, RunStatus::Stopped(StopReason::Acknowledged));
}

/// Advances the run. Returns it with the round and step of each page that is sent.
fn advance_steps(
    stored: Option<&EscalationRun>,
    config: &EscalationConfig,
    state: &EscalationState,
    now_ms: u64,
) -> (Option<EscalationRun>, Vec<(u32, u32)>) {
    let update = advance(stored, config, state, now_ms);
    (update.run, update.notifications.iter().map(|page| (page.round, page.step)).collect())
}

#[test]
fn policy_applied_after_incident_opened_starts_at_first_step() {
    let mut engine = engine(1);
    let id = open_incident(&mut engine);
    let applied_ms = NOW_MS + 100 * HOUR_MS;
    let config = EscalationConfig { applied_ms, ..config() };
    let (run, steps) = advance_steps(None, &config, &escalation_state(&engine, id), applied_ms + 1_000);
    assert_eq!(steps, [(0, 0)], "steps before the policy applied are not due");
    // A later revision of the policy does not restart the escalation.
    let later = EscalationConfig { applied_ms: applied_ms + 4 * MINUTE_MS, ..config };
    let steps_after = |minutes: u64| {
        advance_steps(run.as_ref(), &later, &escalation_state(&engine, id), applied_ms + minutes * MINUTE_MS).1
    };
    assert_eq!((steps_after(4), steps_after(5)), (vec![], vec![(0, 1), (0, 1)]));
}

#[test]
fn policy_conditions_prevent_paging_for_old_or_low_risk_incidents() {
    let mut engine = engine(1);
    let old_ms = NOW_MS - 2_400 * HOUR_MS;
    let old = step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, old_ms, Severity::High, &[(User, "ann")]))).0.id;
    let fresh =
        step(&mut engine, NOW_MS, IncidentInput::Alert(alert(2, NOW_MS, Severity::High, &[(User, "eve")]))).0.id;
    let parse_with = |condition: &str| {
        let document = DOCUMENT.replace("severity_min = \"low\"", &format!("severity_min = \"low\"\n{condition}"));
        parse("test.toml", document.as_bytes()).unwrap_or_else(|errors| panic!("{errors:?}"))
    };
    let is_paged = |config: &EscalationConfig, id: IncidentId, now_ms: u64| {
        let state = EscalationState::with_risk(engine.get(id).unwrap(), &RiskWeights::default(), now_ms);
        !advance(None, config, &state, now_ms).notifications.is_empty()
    };
    let pages = |condition: &str| [old, fresh].map(|id| is_paged(&parse_with(condition), id, NOW_MS));
    assert_eq!(pages(""), [true, true], "no conditions");
    for condition in ["events_within = \"1d\"", "risk_min = 10", "priority_min = \"medium\""] {
        assert_eq!(pages(condition), [false, true], "{condition}");
    }
    assert_eq!(pages("priority_min = \"critical\""), [false, false]);
    // An escalation that has notified people continues although the risk has decayed.
    let config = parse_with("risk_min = 60");
    let state = |now_ms: u64| EscalationState::with_risk(engine.get(fresh).unwrap(), &RiskWeights::default(), now_ms);
    let (run, _) = advance_steps(None, &config, &state(NOW_MS), NOW_MS);
    let later_ms = NOW_MS + 48 * HOUR_MS;
    assert!(!is_paged(&config, fresh, later_ms));
    assert!(!advance_steps(run.as_ref(), &config, &state(later_ms), later_ms).1.is_empty());
}

#[test]
fn escalation_state_is_not_stored_when_nobody_is_notified() {
    let mut engine = engine(1);
    let id = open_incident(&mut engine);
    let update = advance(None, &EscalationConfig::default(), &escalation_state(&engine, id), NOW_MS);
    assert_eq!((update.run, update.notifications.len()), (None, 0));
}

#[test]
fn escalation_state_round_trips_through_json() {
    let mut engine = engine(1);
    let id = open_incident(&mut engine);
    let run = advance(None, &config(), &escalation_state(&engine, id), NOW_MS).run.unwrap();
    let json = serde_json::to_string(&run).unwrap();
    assert_eq!(serde_json::from_str::<EscalationRun>(&json).unwrap(), run);
}

#[test]
fn reminders_are_due_at_50_75_and_100_percent_of_deadline() {
    let config = config();
    let mut engine = engine(1);
    let id = open_incident(&mut engine);
    let deadline = DeadlineKind::GdprAuthority;
    let start = IncidentCommand::StartDeadline { deadline, subject: "CNIL".into(), aware_ms: NOW_MS, limit_ms: None };
    run_command(&mut engine, NOW_MS, id, start).unwrap();
    run_command(&mut engine, NOW_MS, id, IncidentCommand::Acknowledge).unwrap();
    let reminders_after =
        |engine: &IncidentEngine, hours: u64| due_reminders(&config, engine.get(id).unwrap(), NOW_MS + hours * HOUR_MS);
    let marks = |engine: &IncidentEngine, hours| {
        reminders_after(engine, hours).0.iter().map(|item| item.mark).collect::<Vec<_>>()
    };
    assert_eq!((marks(&engine, 35), reminders_after(&engine, 35).1), (vec![], Some(NOW_MS + 36 * HOUR_MS)));
    assert_eq!(marks(&engine, 36), [ReminderMark::Half], "an acknowledgement does not end a deadline");
    assert_eq!(
        reminders_after(&engine, 37).0[0].id,
        reminders_after(&engine, 53).0[0].id,
        "the id does not depend on the time"
    );
    assert_eq!(
        (marks(&engine, 54), marks(&engine, 100)),
        (vec![ReminderMark::ThreeQuarters], vec![ReminderMark::Over])
    );
    assert_eq!(reminders_after(&engine, 100).1, None);
    let met =
        IncidentCommand::MeetDeadline { deadline, subject: "CNIL".into(), at_ms: NOW_MS, reference: "C-1".into() };
    run_command(&mut engine, NOW_MS + 1, id, met).unwrap();
    assert_eq!(reminders_after(&engine, 100), (vec![], None));
}

#[test]
fn escalation_document_rejects_invalid_and_duplicate_assets() {
    let parse_with = |asset: &str| {
        let policy = "[[policy]]\nname = \"p\"\nseverity_min = \"low\"\n[[policy.step]]\nnotify = [\"person:a\"]\n\
             acknowledge_within = \"1m\"\n[[person]]\nlogin = \"a\"\nemail = \"a@b.c\"\n";
        parse("test.toml", format!("version = 1\n{policy}{asset}").as_bytes())
    };
    let vital = "[[asset]]\nentity = \"host:DB-1.\"\ncriticality = \"vital\"\n";
    let assets = parse_with(vital).unwrap().assets;
    assert_eq!(assets.into_iter().collect::<Vec<_>>(), [(entity(Host, "db-1"), Criticality::Vital)]);
    let invalid = [
        ("[[asset]]\nentity = \"db-1\"\ncriticality = \"vital\"\n", "test.toml:12: db-1 is not an entity"),
        ("[[asset]]\nentity = \"host:x\"\ncriticality = \"much\"\n", "test.toml:13: unknown criticality"),
        (&format!("{vital}{vital}"), "test.toml:15: duplicate name 'host:DB-1.'"),
    ];
    for (asset, expected) in invalid {
        let errors = parse_with(asset).unwrap_err();
        assert!(errors[0].to_string().starts_with(expected), "{errors:?}");
    }
}

proptest! {
    /// Two nodes both believe that they hold the lease and take over from each other at random times.
    #[test]
    fn competing_leaders_send_each_escalation_step_once(
        polls in prop::collection::vec((0..2usize, 0..40 * MINUTE_MS, any::<bool>()), 1..60),
        acknowledged_after in prop::option::of(0..40 * MINUTE_MS),
    ) {
        let config = config();
        let mut engine = engine(1);
        let id = open_incident(&mut engine);
        let mut store = FakeStore::default();
        let mut leaders = [Leader::take_over(&store), Leader::take_over(&store)];
        let mut polls = polls;
        polls.sort_unstable_by_key(|(_, after_ms, _)| *after_ms);
        let mut sent_when_acknowledged = None;
        for (leader_index, after_ms, takes_over) in polls {
            if acknowledged_after.is_some_and(|stop_ms| after_ms >= stop_ms) && sent_when_acknowledged.is_none() {
                run_command(&mut engine, NOW_MS + after_ms, id, IncidentCommand::Acknowledge).unwrap();
                sent_when_acknowledged = Some(store.sent.len());
            }
            if takes_over {
                leaders[leader_index] = Leader::take_over(&store);
            }
            leaders[leader_index].poll(&mut store, &config, &escalation_state(&engine, id), NOW_MS + after_ms);
        }
        if let Some(count) = sent_when_acknowledged {
            prop_assert_eq!(store.sent.len(), count);
            return Ok(());
        }
        // The last leaseholder notifies everyone who is still due, whatever happened before.
        let mut last = Leader::take_over(&store);
        let end_ms = NOW_MS + 30 * MINUTE_MS;
        prop_assert!(last.poll(&mut store, &config, &escalation_state(&engine, id), end_ms + 10 * MINUTE_MS));
        let fallback = store.sent.values().filter(|(round, _, target)| *round == 2 && target == "person:bob").count();
        prop_assert_eq!(fallback, 1, "the final fallback is paged exactly once");
        let mut page_keys: Vec<_> = store.sent.values().collect();
        let count = page_keys.len();
        page_keys.dedup();
        prop_assert_eq!(page_keys.len(), count);
    }
}

#[test]
fn undelivered_notification_times_out_once() {
    let config = config();
    let mut engine = engine(1);
    let id = step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::High, &[(User, "ann")]))).0.id;
    let state = |engine: &IncidentEngine| EscalationState::from_incident(engine.get(id).unwrap());
    let first_update = advance(None, &config, &state(&engine), NOW_MS);
    let run = first_update.run.unwrap();
    assert_eq!(first_update.next_ms, Some(NOW_MS + 5 * MINUTE_MS));
    let (waiting, timed_out) = run.settle_deliveries(NOW_MS + 1, |_| false);
    assert_eq!((&waiting, timed_out.len()), (&run, 0), "there is time left");
    let (delivered, timed_out) = run.settle_deliveries(NOW_MS + 10 * MINUTE_MS, |_| true);
    assert_eq!((delivered.waiting.len(), timed_out.len()), (0, 0));
    let (after, timed_out) = run.settle_deliveries(NOW_MS + 5 * MINUTE_MS, |_| false);
    assert_eq!((after.waiting.len(), timed_out.len()), (0, 1));
    run_command(&mut engine, NOW_MS + 1, id, IncidentCommand::Acknowledge).unwrap();
    let stopped = advance(Some(&run), &config, &state(&engine), NOW_MS + 2).run.unwrap();
    assert!(stopped.waiting.is_empty(), "an acknowledgement ends delivery tracking");
}

/// A run stored before delivery was tracked.
const LEGACY_RUN_JSON: &str = r#"{"version":1,"incident":"01010101010101010101010101010101","cause":{"kind":"opened"},"begun_ms":5,"policy":"all","standing":"running","reached":null,"told":["person:ann"],"sent":[]}"#;

#[test]
fn legacy_escalation_state_is_still_readable() {
    let run: EscalationRun = serde_json::from_str(LEGACY_RUN_JSON).unwrap();
    assert!(run.waiting.is_empty() && run.status == RunStatus::Running);
}
