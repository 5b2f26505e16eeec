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
pub struct Signal {
    /// The kind of event that the rules match.
    pub kind: &'static str,
    /// The host that reports the event. Each host has its own watermark.
    pub host: u64,
    /// The time of the event, in virtual milliseconds.
    pub at_ms: u64,
    /// The value that correlations count, sum or average.
    pub value: u64,
    /// The event id assigned by the source.
    pub uid: Option<String>,
    /// The number of the copy: 0 for the original, 1 for a duplicate with the same id.
    pub copy: u64,
    /// Whether the request that sends the event has an idempotency key.
    pub is_keyed: bool,
}

/// The events of one door, each with its delay until it is sent, in virtual milliseconds.
pub type Plot = Vec<(u64, Signal)>;

/// The kind of event that a rule of every simulated cluster matches: five at one door raise an alert.
pub const FORCED: &str = "forced";
/// The number of hosts in a region.
const HOSTS: u64 = 3;
/// The delay beyond which detection treats an event as late.
const LATENESS_MS: u64 = 60_000;
/// The timespan of the correlations. All events of a scenario lie within it.
const SPAN_MS: u64 = 20_000;

/// The titles of the rules that raise alerts.
pub const ALERTING: [&str; 10] = [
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
struct Shape {
    steps: &'static [&'static str],
    /// The change after which the rule is no longer satisfied.
    near_miss: NearMiss,
    /// Whether the rule is evaluated with each event. Such a rule must also find matches that a late event completes.
    is_eager: bool,
}

enum NearMiss {
    Drop,
    Add(&'static str),
    Swap,
}

const SHAPES: [Shape; 9] = [
    Shape { steps: &[FORCED; 5], near_miss: NearMiss::Drop, is_eager: true },
    Shape { steps: &["badge"; 3], near_miss: NearMiss::Drop, is_eager: true },
    Shape { steps: &["wedge", "alarm"], near_miss: NearMiss::Drop, is_eager: true },
    Shape { steps: &["unlock", "open", "leave"], near_miss: NearMiss::Swap, is_eager: true },
    Shape { steps: &["weight"; 3], near_miss: NearMiss::Drop, is_eager: true },
    Shape { steps: &["knock"; 2], near_miss: NearMiss::Add("knock"), is_eager: false },
    Shape { steps: &["speed"; 2], near_miss: NearMiss::Drop, is_eager: false },
    Shape { steps: &["opened"], near_miss: NearMiss::Add("closed"), is_eager: false },
    Shape { steps: &["tap", "tap", "tap", "twist", "pull"], near_miss: NearMiss::Drop, is_eager: false },
];

/// Returns the rules for the scenarios, except those for [`FORCED`], which every cluster has.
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
    for (name, what) in correlations {
        text += &format!(
            "---\ntitle: {name}\nname: {name}\ncorrelation: {{{what}, group-by: [door], timespan: 20s}}\nlevel: medium\n"
        );
    }
    text += "---\ntitle: cracked\nname: cracked\ncorrelation: {type: temporal, rules: [tapped, turned], group-by: [door], timespan: 60s}\nlevel: high\n";
    text
}

/// The order in which the events of a scenario are sent.
enum Delivery {
    /// All events soon, in order.
    Straight,
    /// Each event within the allowed lateness, in any order.
    Shuffled,
    /// One event after the allowed lateness.
    Late,
}

/// Generates a random scenario. Its events happen from `now_ms` on.
pub fn generate(random: &mut Random, door: &str, now_ms: u64) -> Plot {
    let index = usize::try_from(random.below(SHAPES.len() as u64)).unwrap_or(0);
    let shape = &SHAPES[index];
    let mut steps = shape.steps.to_vec();
    if random.chance(35) {
        match shape.near_miss {
            NearMiss::Drop => drop(steps.pop()),
            NearMiss::Add(kind) => steps.push(kind),
            NearMiss::Swap => steps.swap(0, 1),
        }
    }
    let delivery = match random.below(10) {
        0..=3 => Delivery::Straight,
        4..=7 => Delivery::Shuffled,
        _ if shape.is_eager => Delivery::Late,
        _ => Delivery::Straight,
    };
    let late = random.below(steps.len() as u64);
    let first_host = random.below(HOSTS);
    let has_one_host = random.chance(70);
    let has_uids = random.chance(25);
    let has_uids = has_uids && !matches!(delivery, Delivery::Late);
    let gap_ms_max = SPAN_MS / (steps.len() as u64 + 2);
    let mut at_ms = now_ms;
    let mut plot = Plot::new();
    for (step, kind) in steps.into_iter().enumerate() {
        at_ms += random.between(50, gap_ms_max);
        let delay_ms = match delivery {
            Delivery::Straight => random.below(500),
            Delivery::Shuffled => random.below(LATENESS_MS * 2 / 3),
            Delivery::Late if step as u64 == late => LATENESS_MS + random.between(15_000, 25_000),
            Delivery::Late => random.below(3_000),
        };
        let signal = Signal {
            kind,
            host: if has_one_host { first_host } else { random.below(HOSTS) },
            at_ms,
            value: step as u64 + 1,
            uid: has_uids.then(|| format!("{door}/{step}")),
            copy: 0,
            is_keyed: random.chance(50),
        };
        let send_ms = at_ms - now_ms + delay_ms;
        if signal.uid.is_some() && random.chance(40) {
            let again_ms = send_ms + if random.chance(50) { random.below(20_000) } else { LATENESS_MS + 15_000 };
            plot.push((again_ms, Signal { copy: 1, ..signal.clone() }));
        }
        plot.push((send_ms, signal));
    }
    plot.sort_by_key(|(send_ms, _)| *send_ms);
    plot
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plots_lie_within_what_their_rules_look_at_and_some_come_late() {
        let mut random = Random::new(1, 2);
        let mut late = 0;
        let mut copies = 0;
        for _ in 0..1_000 {
            let plot = generate(&mut random, "d", 1_000_000);
            let times = plot.iter().map(|(_, signal)| signal.at_ms);
            assert!(times.clone().max() < times.min().map(|first| first + SPAN_MS));
            assert!(plot.iter().all(|(send_ms, signal)| 1_000_000 + send_ms >= signal.at_ms));
            late += plot.iter().filter(|(send_ms, signal)| 1_000_000 + send_ms > signal.at_ms + LATENESS_MS).count();
            copies += plot.iter().filter(|(_, signal)| signal.copy > 0).count();
        }
        assert!(late > 50 && copies > 50, "{late} late, {copies} copies");
    }
}
