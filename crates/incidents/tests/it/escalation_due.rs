//! On-call schedules and due notifications: the right people at the right time, and nobody twice.

use crate::incident_support;
use model::duration::MINUTE_MS;

use detection::EntityKind::User;
use detection::{IncidentId, NotificationId, Severity};
use incident_support::{HOUR_MS, alert, engine, run_command, step};
use incidents::escalation::{
    DuePage, DuePages, EscalationConfig, EscalationState, RunStatus, StopReason, due_pages, parse,
};
use incidents::{AlarmCause, IncidentCommand, IncidentEngine, IncidentInput, LifecycleStatus};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

fn parse_ms(text: &str) -> u64 {
    let timestamp: jiff::Timestamp = text.parse().expect("valid timestamp");
    u64::try_from(timestamp.as_millisecond()).expect("after 1970")
}

fn config(schedule: &str, policy: &str) -> EscalationConfig {
    let text = format!(
        "version = 1\n\
         [[webhook]]\nname = \"pager\"\nurl = \"https://pager.example/in\"\n\
         [[person]]\nlogin = \"ann\"\nemail = \"ann@example.org\"\n\
         [[person]]\nlogin = \"bob\"\nemail = \"bob@example.org\"\n\
         [[person]]\nlogin = \"eve\"\nemail = \"eve@example.org\"\nwebhook = \"pager\"\n\
         [[team]]\nname = \"soc\"\nmembers = [\"ann\", \"bob\", \"eve\"]\n\
         [[schedule]]\nname = \"primary\"\n{schedule}\n\
         [[policy]]\nname = \"all\"\nseverity_min = \"low\"\nfallback = [\"person:eve\"]\n{policy}\n"
    );
    parse("test.toml", text.as_bytes()).unwrap_or_else(|errors| panic!("{errors:?}"))
}

const WEEKLY: &str = "time_zone = \"Europe/Berlin\"\n[[schedule.layer]]\nmembers = [\"ann\", \"bob\"]\n\
     from = \"2026-03-02\"\nhand_over = \"09:00\"\nevery_days = 7";
const STEPS: &str = "repeats = 1\n[[policy.step]]\nnotify = [\"schedule:primary\"]\nacknowledge_within = \"10m\"\n\
     [[policy.step]]\nnotify = [\"team:soc\"]\nacknowledge_within = \"20m\"";

fn on_call(config: &EscalationConfig, text: &str) -> Option<String> {
    config.schedules["primary"].on_call(parse_ms(text)).map(str::to_owned)
}

#[test]
fn on_call_handover_keeps_local_time_across_dst() {
    let config = config(WEEKLY, STEPS);
    assert_eq!(on_call(&config, "2026-03-02T07:59:59Z"), None, "before the first turn");
    assert_eq!(on_call(&config, "2026-03-02T08:00:00Z").as_deref(), Some("ann"), "nine in Berlin's winter");
    assert_eq!(on_call(&config, "2026-03-09T07:59:59Z").as_deref(), Some("ann"));
    assert_eq!(on_call(&config, "2026-03-09T08:00:00Z").as_deref(), Some("bob"));
    // The clocks change on the 29th; the turn of the 30th begins at nine in the new local time.
    assert_eq!(on_call(&config, "2026-03-30T06:59:59Z").as_deref(), Some("bob"));
    assert_eq!(on_call(&config, "2026-03-30T07:00:00Z").as_deref(), Some("ann"));
    let next = config.schedules["primary"].next_hand_over(parse_ms("2026-03-28T12:00:00Z"));
    assert_eq!(next, Some((parse_ms("2026-03-30T07:00:00Z"), Some("ann"))));
}

#[test]
fn overnight_schedule_layer_takes_precedence_over_earlier_layer() {
    let night = "\n[[schedule.layer]]\nmembers = [\"eve\"]\nfrom = \"2026-03-02\"\nhand_over = \"09:00\"\nevery_days = 1\n\
         days = [\"friday\"]\nhours = [\"22:00\", \"06:00\"]";
    let config = config(&format!("{WEEKLY}{night}"), STEPS);
    assert_eq!(on_call(&config, "2026-03-06T20:59:00Z").as_deref(), Some("ann"));
    assert_eq!(on_call(&config, "2026-03-06T21:00:00Z").as_deref(), Some("eve"), "Friday, ten at night");
    assert_eq!(on_call(&config, "2026-03-07T04:59:00Z").as_deref(), Some("eve"), "still Friday's shift");
    assert_eq!(on_call(&config, "2026-03-07T05:00:00Z").as_deref(), Some("ann"));
    assert_eq!(on_call(&config, "2026-03-06T04:00:00Z").as_deref(), Some("ann"), "Thursday's night is not covered");
    let next = config.schedules["primary"].next_hand_over(parse_ms("2026-03-06T12:00:00Z"));
    assert_eq!(next, Some((parse_ms("2026-03-06T21:00:00Z"), Some("eve"))));
}

#[test]
fn on_call_override_takes_precedence_over_schedule_layers() {
    let override_toml =
        "\n[[schedule.override]]\nlogin = \"eve\"\nfrom = \"2026-03-04T09:00\"\nto = \"2026-03-05T09:00\"";
    let config = config(&format!("{WEEKLY}{override_toml}"), STEPS);
    assert_eq!(on_call(&config, "2026-03-04T07:59:59Z").as_deref(), Some("ann"));
    assert_eq!(on_call(&config, "2026-03-04T08:00:00Z").as_deref(), Some("eve"));
    assert_eq!(on_call(&config, "2026-03-05T08:00:00Z").as_deref(), Some("ann"));
    assert_eq!(config.schedules["primary"].on_call(u64::MAX), None, "timestamp out of range");
}

#[test]
fn on_call_handover_during_dst_change_happens_once() {
    let daily = |from: &str| {
        format!(
            "time_zone = \"Europe/Berlin\"\n[[schedule.layer]]\nmembers = [\"ann\", \"bob\"]\nfrom = \"{from}\"\n\
             hand_over = \"02:30\"\nevery_days = 1"
        )
    };
    for (from, before, after) in [
        ("2026-03-28", "2026-03-29T01:29:59Z", "2026-03-29T01:30:00Z"),
        ("2026-10-24", "2026-10-25T00:29:59Z", "2026-10-25T00:30:00Z"),
    ] {
        let config = config(&daily(from), STEPS);
        assert_eq!(on_call(&config, before).as_deref(), Some("ann"), "{from}");
        assert_eq!(on_call(&config, after).as_deref(), Some("bob"), "{from}");
        let hour_later = parse_ms(after) + HOUR_MS;
        assert_eq!(config.schedules["primary"].on_call(hour_later), Some("bob"), "{from}");
    }
}

fn open_incident(engine: &mut IncidentEngine, severity: Severity) -> (IncidentId, u64) {
    let started_ms = parse_ms("2026-03-03T12:00:00Z");
    let (incident, _) =
        step(engine, started_ms, IncidentInput::Alert(alert(1, started_ms, severity, &[(User, "mallory")])));
    (incident.id, incident.alarm.started_ms)
}

fn pages_at(config: &EscalationConfig, engine: &IncidentEngine, id: IncidentId, now_ms: u64) -> DuePages {
    due_pages(config, &EscalationState::from_incident(engine.get(id).expect("incident exists")), now_ms)
}

fn page_targets(due: &DuePages) -> Vec<(u32, u32, &str)> {
    due.notifications.iter().map(|page| (page.round, page.step, page.target.as_str())).collect()
}

fn record_sent(engine: &mut IncidentEngine, now_ms: u64, page: &DuePage) {
    let command = IncidentCommand::Notified { notification: page.id, target: page.target.clone() };
    incident_support::run_command(engine, now_ms, page.incident, command).expect("not sent before");
}

#[test]
fn escalation_repeats_steps_in_order_then_pages_fallback() {
    let config = config(WEEKLY, STEPS);
    let mut engine = engine(1);
    let (id, started_ms) = open_incident(&mut engine, Severity::High);
    let mut sent_minutes = Vec::new();
    let mut now_ms = started_ms;
    loop {
        let due = pages_at(&config, &engine, id, now_ms);
        for page in &due.notifications {
            sent_minutes.push((now_ms - started_ms) / MINUTE_MS);
            record_sent(&mut engine, now_ms, page);
        }
        assert!(pages_at(&config, &engine, id, now_ms).notifications.is_empty(), "sent pages are not due again");
        match due.next_ms {
            Some(next_ms) => now_ms = next_ms,
            None => break assert_eq!(due.status, RunStatus::Exhausted),
        }
    }
    // Ann; then the whole team, with Eve by e-mail and pager; both steps again; then Eve as the fallback.
    assert_eq!(sent_minutes, [0, 10, 10, 10, 10, 30, 40, 40, 40, 40, 60, 60]);
}

#[test]
fn acknowledgement_stops_pages_until_severity_rises() {
    let config = config(WEEKLY, STEPS);
    let mut engine = engine(1);
    let (id, started_ms) = open_incident(&mut engine, Severity::Medium);
    assert_eq!(page_targets(&pages_at(&config, &engine, id, started_ms)), [(0, 0, "schedule:primary")]);
    run_command(&mut engine, started_ms + 1, id, IncidentCommand::Acknowledge).unwrap();
    for later_ms in [1, 10 * MINUTE_MS, 1_000 * HOUR_MS] {
        let due = pages_at(&config, &engine, id, started_ms + later_ms);
        assert_eq!((due.notifications.len(), due.next_ms), (0, None));
        assert_eq!(due.status, RunStatus::Stopped(StopReason::Acknowledged));
    }
    let more_severe = alert(2, started_ms, Severity::Critical, &[(User, "mallory")]);
    let (incident, _) = step(&mut engine, started_ms + HOUR_MS, IncidentInput::Alert(more_severe));
    assert_eq!(incident.alarm.cause, AlarmCause::SeverityRaised { severity: Severity::Critical });
    assert_eq!(page_targets(&pages_at(&config, &engine, id, started_ms + HOUR_MS)), [(0, 0, "schedule:primary")]);
    run_command(&mut engine, started_ms + HOUR_MS, id, IncidentCommand::SetStatus { to: LifecycleStatus::Resolved })
        .unwrap();
    assert_eq!(pages_at(&config, &engine, id, started_ms + HOUR_MS).status, RunStatus::Stopped(StopReason::Ended));
}

#[test]
fn paging_resumes_when_incident_mute_expires() {
    let config = config(WEEKLY, STEPS);
    let mut engine = engine(1);
    let (id, started_ms) = open_incident(&mut engine, Severity::Medium);
    let until_ms = started_ms + HOUR_MS;
    run_command(&mut engine, started_ms + 1, id, IncidentCommand::Mute { until_ms }).unwrap();
    let muted = pages_at(&config, &engine, id, started_ms + MINUTE_MS);
    assert_eq!((muted.status, muted.next_ms, muted.notifications.len()), (RunStatus::Muted, Some(until_ms), 0));
    assert!(!pages_at(&config, &engine, id, until_ms).notifications.is_empty());
    step(
        &mut engine,
        started_ms + 2,
        IncidentInput::Alert(alert(2, started_ms, Severity::Critical, &[(User, "mallory")])),
    );
    assert!(
        !pages_at(&config, &engine, id, started_ms + MINUTE_MS).notifications.is_empty(),
        "a more severe alert overrides the mute"
    );
}

#[test]
fn fallback_is_paged_when_nobody_is_on_call() {
    let gap = "time_zone = \"UTC\"\n[[schedule.layer]]\nmembers = [\"ann\"]\nfrom = \"2099-01-01\"\nhand_over = \"09:00\"\nevery_days = 1";
    let config = config(gap, STEPS);
    let mut engine = engine(1);
    let (id, started_ms) = open_incident(&mut engine, Severity::High);
    assert_eq!(page_targets(&pages_at(&config, &engine, id, started_ms)), [(0, 0, "person:eve"), (0, 0, "person:eve")]);
    let (info, _) = step(
        &mut engine,
        started_ms,
        IncidentInput::Alert(alert(9, started_ms, Severity::Informational, &[(User, "x")])),
    );
    assert_eq!(pages_at(&config, &engine, info.id, started_ms).status, RunStatus::NoPolicy);
}

#[test]
fn only_latest_escalation_step_is_paged_after_outage() {
    let config = config(WEEKLY, STEPS);
    let mut engine = engine(1);
    let (id, started_ms) = open_incident(&mut engine, Severity::High);
    let late = pages_at(&config, &engine, id, started_ms + 45 * MINUTE_MS);
    let mut targets: Vec<_> = page_targets(&late);
    targets.sort_unstable();
    assert_eq!(
        targets,
        [(1, 1, "team:soc/ann"), (1, 1, "team:soc/bob"), (1, 1, "team:soc/eve"), (1, 1, "team:soc/eve")]
    );
}

#[test]
fn on_call_handover_does_not_repeat_escalation_step() {
    let config = config(WEEKLY, STEPS);
    let mut engine = engine(1);
    let started_ms = parse_ms("2026-03-09T07:55:00Z");
    let (incident, _) =
        step(&mut engine, started_ms, IncidentInput::Alert(alert(1, started_ms, Severity::High, &[(User, "m")])));
    let first = pages_at(&config, &engine, incident.id, started_ms);
    let taken_over = pages_at(&config, &engine, incident.id, started_ms + 6 * MINUTE_MS);
    assert_eq!(first.notifications[0].id, taken_over.notifications[0].id, "the id ignores the hand-over");
    assert_ne!(first.notifications[0].channel, taken_over.notifications[0].channel, "the new person is paged");
    record_sent(&mut engine, started_ms + 1, &first.notifications[0]);
    assert!(pages_at(&config, &engine, incident.id, started_ms + 6 * MINUTE_MS).notifications.is_empty());
}

proptest! {
    /// Nodes poll at random times, send, and crash before or after they record the sent notifications.
    #[test]
    fn escalation_notification_ids_are_stable_across_failover(
        polls in prop::collection::vec((0..90 * MINUTE_MS, any::<bool>()), 1..40),
        acknowledged_after in prop::option::of(0..90 * MINUTE_MS),
    ) {
        // Both steps notify the person on call, each under its own id.
        let steps = STEPS.replace("[\"team:soc\"]", "[\"schedule:primary\", \"team:soc\"]");
        let config = config(WEEKLY, &steps);
        let mut engine = engine(1);
        let (id, started_ms) = open_incident(&mut engine, Severity::High);
        let mut received: BTreeMap<NotificationId, (u32, u32, String)> = BTreeMap::new();
        let mut recorded: BTreeSet<NotificationId> = BTreeSet::new();
        let mut polls = polls;
        polls.sort_unstable();
        let mut is_acknowledged = false;
        for (after_ms, is_recorded) in polls {
            if acknowledged_after.is_some_and(|stop_ms| after_ms >= stop_ms) && !is_acknowledged {
                is_acknowledged = true;
                run_command(&mut engine, started_ms + after_ms, id, IncidentCommand::Acknowledge).unwrap();
            }
            let due = pages_at(&config, &engine, id, started_ms + after_ms);
            prop_assert!(!is_acknowledged || due.notifications.is_empty());
            prop_assert_eq!(&pages_at(&config, &engine, id, started_ms + after_ms), &due, "concurrent polls agree");
            for page in due.notifications {
                prop_assert!(!recorded.contains(&page.id), "sent again though it was recorded");
                prop_assert!(page.due_ms <= started_ms + after_ms);
                let page_key = (page.round, page.step, page.target.clone());
                let previous = received.insert(page.id, page_key.clone());
                prop_assert!(previous.is_none_or(|previous| previous == page_key), "two different pages share an id");
                if is_recorded {
                    recorded.insert(page.id);
                    record_sent(&mut engine, started_ms + after_ms, &page);
                }
            }
        }
        let page_keys: BTreeSet<_> = received.values().collect();
        // Eve gets e-mail and pager: two ids for the same target, in the team's step of each round and in the fallback.
        prop_assert!(received.len() <= page_keys.len() + 3);
    }
}
