//! Scenarios of events for runs that kill leaseholders. For each kind of correlation they generate events that satisfy
//! it or just miss it, out of order, late or duplicated.
//!
//! The expected alerts are not stated here: a detector that reads the events in order computes them.
//!
//! Invariant: all events of a scenario happen within the timespan of its correlation, and none is sent before it
//! happens.

use crate::random::Random;

/// An event about a door.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DoorEvent {
    /// The kind of event that the rules match.
    pub kind: &'static str,
    /// The host that reports the event. Each host has its own watermark.
    pub host: u64,
    /// The time of the event, in virtual milliseconds.
    pub time_ms: u64,
    /// The value that correlations count, sum or average.
    pub value: u64,
    /// The event id assigned by the source.
    pub uid: Option<String>,
    /// The number of the copy: 0 for the original, 1 for a duplicate with the same id.
    pub copy: u64,
    /// Whether the request that sends the event has an idempotency key.
    pub has_idempotency_key: bool,
}

/// The events of one door, each with its delay until it is sent, in virtual milliseconds.
pub type EventSchedule = Vec<(u64, DoorEvent)>;

/// The kind of event that a rule of every simulated cluster matches: five at one door raise an alert.
pub const FORCED_KIND: &str = "forced";
/// The number of hosts in a region.
const HOSTS_PER_REGION: u64 = 3;
/// The delay beyond which detection treats an event as late.
const LATENESS_MS: u64 = 60_000;
/// The timespan of the correlations. All events of a scenario lie within it.
const SPAN_MS: u64 = 20_000;

/// The titles of the rules that raise alerts.
pub const ALERTING_RULES: [&str; 10] = [
    "doors_forced",
    "forced_anywhere",
    "many_badges",
    "wedged",
    "way_out",
    "heavy",
    "few_knocks",
    "fast",
    "left_open",
    "cracked",
];

/// The events that satisfy a rule.
struct MatchPattern {
    steps: &'static [&'static str],
    /// The change after which the rule is no longer satisfied.
    near_miss: NearMiss,
    /// Whether the rule is evaluated with each event. Such a rule must also find matches that a late event completes.
    is_eager: bool,
}

enum NearMiss {
    DropLast,
    Append(&'static str),
    SwapFirstTwo,
}

const MATCH_PATTERNS: [MatchPattern; 9] = [
    MatchPattern { steps: &[FORCED_KIND; 5], near_miss: NearMiss::DropLast, is_eager: true },
    MatchPattern { steps: &["badge"; 3], near_miss: NearMiss::DropLast, is_eager: true },
    MatchPattern { steps: &["wedge", "alarm"], near_miss: NearMiss::DropLast, is_eager: true },
    MatchPattern { steps: &["unlock", "open", "leave"], near_miss: NearMiss::SwapFirstTwo, is_eager: true },
    MatchPattern { steps: &["weight"; 3], near_miss: NearMiss::DropLast, is_eager: true },
    MatchPattern { steps: &["knock"; 2], near_miss: NearMiss::Append("knock"), is_eager: false },
    MatchPattern { steps: &["speed"; 2], near_miss: NearMiss::DropLast, is_eager: false },
    MatchPattern { steps: &["opened"], near_miss: NearMiss::Append("closed"), is_eager: false },
    MatchPattern { steps: &["tap", "tap", "tap", "twist", "pull"], near_miss: NearMiss::DropLast, is_eager: false },
];

/// Returns the rules for the scenarios, except those for [`FORCED_KIND`], which every cluster has.
pub fn rules() -> String {
    let kinds = [
        "badge", "wedge", "alarm", "unlock", "open", "leave", "weight", "knock", "speed", "opened", "closed", "tap",
        "twist", "pull",
    ];
    let mut text = String::new();
    for kind in kinds {
        text += &format!(
            "---\ntitle: {kind}\nname: {kind}\nlogsource: {{product: doors}}\nlevel: informational\ndetection: {{s: {{kind: {kind}}}, condition: s}}\n"
        );
    }
    let correlations = [
        ("many_badges", "type: value_count, rules: [badge], condition: {field: value, gte: 3}"),
        ("wedged", "type: temporal, rules: [wedge, alarm]"),
        ("way_out", "type: temporal_ordered, rules: [unlock, open, leave]"),
        ("heavy", "type: value_sum, rules: [weight], condition: {field: value, gt: 5}"),
        ("few_knocks", "type: event_count, rules: [knock], condition: {lt: 3}"),
        ("fast", "type: value_avg, rules: [speed], condition: {field: value, gt: 1}"),
        ("left_open", "type: temporal, rules: [opened, closed], condition: opened and not closed"),
        ("tapped", "type: event_count, rules: [tap], condition: {gte: 3}"),
        ("turned", "type: temporal_ordered, rules: [twist, pull]"),
    ];
    for (name, definition) in correlations {
        text += &format!(
            "---\ntitle: {name}\nname: {name}\ncorrelation: {{{definition}, group-by: [door], timespan: 20s}}\nlevel: medium\n"
        );
    }
    text += "---\ntitle: cracked\nname: cracked\ncorrelation: {type: temporal, rules: [tapped, turned], group-by: [door], timespan: 60s}\nlevel: high\n";
    text
}

/// The order in which the events of a scenario are sent.
enum DeliveryOrder {
    /// All events soon, in order.
    InOrder,
    /// Each event within the allowed lateness, in any order.
    Shuffled,
    /// One event after the allowed lateness.
    Late,
}

/// Generates a random scenario. Its events happen from `now_ms` on.
pub fn generate(random: &mut Random, door: &str, now_ms: u64) -> EventSchedule {
    let index = usize::try_from(random.below(MATCH_PATTERNS.len() as u64)).unwrap_or(0);
    let pattern = &MATCH_PATTERNS[index];
    let mut steps = pattern.steps.to_vec();
    if random.chance(35) {
        match pattern.near_miss {
            NearMiss::DropLast => drop(steps.pop()),
            NearMiss::Append(kind) => steps.push(kind),
            NearMiss::SwapFirstTwo => steps.swap(0, 1),
        }
    }
    let delivery = match random.below(10) {
        0..=3 => DeliveryOrder::InOrder,
        4..=7 => DeliveryOrder::Shuffled,
        _ if pattern.is_eager => DeliveryOrder::Late,
        _ => DeliveryOrder::InOrder,
    };
    let late_step = random.below(steps.len() as u64);
    let first_host = random.below(HOSTS_PER_REGION);
    let has_one_host = random.chance(70);
    let has_uids = random.chance(25);
    let has_uids = has_uids && !matches!(delivery, DeliveryOrder::Late);
    let gap_ms_max = SPAN_MS / (steps.len() as u64 + 2);
    let mut time_ms = now_ms;
    let mut schedule = EventSchedule::new();
    for (step, kind) in steps.into_iter().enumerate() {
        time_ms += random.between(50, gap_ms_max);
        let delay_ms = match delivery {
            DeliveryOrder::InOrder => random.below(500),
            DeliveryOrder::Shuffled => random.below(LATENESS_MS * 2 / 3),
            DeliveryOrder::Late if step as u64 == late_step => LATENESS_MS + random.between(15_000, 25_000),
            DeliveryOrder::Late => random.below(3_000),
        };
        let event = DoorEvent {
            kind,
            host: if has_one_host { first_host } else { random.below(HOSTS_PER_REGION) },
            time_ms,
            value: step as u64 + 1,
            uid: has_uids.then(|| format!("{door}/{step}")),
            copy: 0,
            has_idempotency_key: random.chance(50),
        };
        let send_ms = time_ms - now_ms + delay_ms;
        if event.uid.is_some() && random.chance(40) {
            let resend_ms = send_ms + if random.chance(50) { random.below(20_000) } else { LATENESS_MS + 15_000 };
            schedule.push((resend_ms, DoorEvent { copy: 1, ..event.clone() }));
        }
        schedule.push((send_ms, event));
    }
    schedule.sort_by_key(|(send_ms, _)| *send_ms);
    schedule
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_correlation_scenarios_include_late_and_duplicate_events() {
        let mut random = Random::new(1, 2);
        let mut late_count = 0;
        let mut duplicate_count = 0;
        for _ in 0..1_000 {
            let schedule = generate(&mut random, "d", 1_000_000);
            let times = schedule.iter().map(|(_, event)| event.time_ms);
            assert!(times.clone().max() < times.min().map(|first| first + SPAN_MS));
            assert!(schedule.iter().all(|(send_ms, event)| 1_000_000 + send_ms >= event.time_ms));
            late_count +=
                schedule.iter().filter(|(send_ms, event)| 1_000_000 + send_ms > event.time_ms + LATENESS_MS).count();
            duplicate_count += schedule.iter().filter(|(_, event)| event.copy > 0).count();
        }
        assert!(late_count > 50 && duplicate_count > 50, "{late_count} late, {duplicate_count} copies");
    }
}
