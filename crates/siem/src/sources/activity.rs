//! Learns the usual activity of a source and of its hosts, and detects when they fall silent or lag. Does no I/O.
//!
//! Time is counted in the minutes in which the region was watching, so its own downtime does not count as silence.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const DAY_MINUTES: u32 = 24 * 60;
/// The number of minutes with events from which a sender can be steady.
const ACTIVE_MINUTES_MIN: u32 = 15;
/// The minutes for which a silence or a delay must last at least.
const GRACE_MINUTES: u32 = 10;
/// A pause counts as silence once it lasts this many times the usual pause. So for a sender that is known to pause
/// every night, a weekend is no silence.
const PAUSE_FACTOR: u32 = 5;
/// The minutes for which a pause, and a steady sender, are remembered at least.
const HISTORY_MINUTES: u32 = 14 * DAY_MINUTES;
/// Events count as late if their delay exceeds twice the usual one by this many minutes.
const DELAY_MARGIN_MINUTES: f32 = 15.0;
/// The number of minutes over which the usual delay rises, and over which it falls.
const DELAY_RISE_MINUTES: u32 = 1_024;
const DELAY_FALL_MINUTES: u32 = 16;
/// The most hosts of a source. Further ones count only for the source as a whole.
pub(super) const HOSTS_MAX: usize = 10_000;
/// The most hosts that a reason names.
const LISTED_HOSTS_MAX: usize = 5;

/// The least delay of each host's events, in minutes. Events without a host have the empty name.
pub(super) type HostDelays = BTreeMap<String, u32>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SourceActivity {
    overall: SenderActivity,
    hosts: BTreeMap<String, SenderActivity>,
}

#[derive(Default, Serialize, Deserialize)]
struct SenderActivity {
    /// The minutes since the first event, those with events, and those since the last one.
    age_minutes: u32,
    active_minutes: u32,
    idle_minutes: u32,
    /// The longest usual pause and the longest silence, in this period of [`HISTORY_MINUTES`] and in the one before.
    pauses: [u32; 2],
    silences: [u32; 2],
    is_silent: bool,
    usual_delay: f32,
    /// The number of minutes in a row whose events were all late.
    late_minutes: u32,
}

#[derive(PartialEq)]
enum Anomaly {
    Silent,
    Behind,
}

impl SenderActivity {
    /// Advances by one minute, with the least delay of its events, if any. Returns the anomaly that starts in it.
    fn tick(&mut self, delay: Option<u32>) -> Option<Anomaly> {
        self.age_minutes += 1;
        if self.age_minutes.is_multiple_of(HISTORY_MINUTES) {
            self.pauses = [0, self.pauses[0]];
            self.silences = [0, self.silences[0]];
        }
        let Some(delay) = delay else {
            self.idle_minutes += 1;
            let turns_silent = !self.is_silent
                && self.is_steady()
                && self.idle_minutes >= GRACE_MINUTES.max(self.usual_pause() * PAUSE_FACTOR);
            self.is_silent |= turns_silent;
            return turns_silent.then_some(Anomaly::Silent);
        };
        let mut pause = std::mem::take(&mut self.idle_minutes);
        // One silence is an outage. Only a second one raises the usual pause.
        if std::mem::take(&mut self.is_silent) {
            let [current, previous] = self.silences;
            (self.silences[0], pause) = (current.max(pause), pause.min(current.max(previous)));
        }
        (self.pauses[0], self.active_minutes) = (self.pauses[0].max(pause), self.active_minutes + 1);
        let delay = delay as f32;
        self.late_minutes =
            if self.active_minutes > ACTIVE_MINUTES_MIN && delay > 2.0 * self.usual_delay + DELAY_MARGIN_MINUTES {
                self.late_minutes + 1
            } else {
                0
            };
        let window = if delay < self.usual_delay || self.active_minutes <= ACTIVE_MINUTES_MIN {
            self.active_minutes.min(DELAY_FALL_MINUTES)
        } else {
            DELAY_RISE_MINUTES
        };
        self.usual_delay += (delay - self.usual_delay) / window as f32;
        (self.late_minutes == GRACE_MINUTES).then_some(Anomaly::Behind)
    }

    fn usual_pause(&self) -> u32 {
        self.pauses[0].max(self.pauses[1])
    }

    /// Returns whether the sender's rhythm is known. For a sender that pauses, that takes a whole day, so that a night
    /// is included.
    fn is_steady(&self) -> bool {
        self.active_minutes >= ACTIVE_MINUTES_MIN
            && (self.usual_pause() <= 1 || self.age_minutes - self.idle_minutes >= DAY_MINUTES)
    }

    fn is_expired(&self) -> bool {
        self.idle_minutes
            > if self.is_steady() { HISTORY_MINUTES.max(self.usual_pause() * PAUSE_FACTOR) } else { 3 * DAY_MINUTES }
    }
}

impl SourceActivity {
    /// Advances by one minute, and describes the anomalies that start. `others` are the other sources of the tenant.
    pub fn tick(&mut self, delays: &HostDelays, others: &[&Self]) -> Vec<String> {
        for host in delays.keys().filter(|host| !host.is_empty()) {
            if self.hosts.len() < HOSTS_MAX {
                self.hosts.entry(host.clone()).or_default();
            }
        }
        let mut silent = Vec::new();
        let mut behind = Vec::new();
        let mut has_moved = false;
        self.hosts.retain(|host, sender| {
            match sender.tick(delays.get(host).copied()) {
                Some(Anomaly::Silent) if others.iter().any(|other| other.has_taken_over(host, sender.idle_minutes)) => {
                    has_moved = true;
                    return false;
                }
                Some(Anomaly::Silent) => silent.push(host.clone()),
                Some(Anomaly::Behind) => behind.push(host.clone()),
                None => {}
            }
            !sender.is_expired()
        });
        let overall = self.overall.tick(delays.values().min().copied());
        let mut reasons = Vec::new();
        if overall == Some(Anomaly::Silent) && !has_moved {
            reasons.push(format!("silent: no event for {} minutes", self.overall.idle_minutes));
        } else if !silent.is_empty() {
            reasons.push(format!("silent: no more events of {}", list_hosts(&silent)));
        }
        if overall == Some(Anomaly::Behind) {
            reasons.push(format!("behind: events arrive {} minutes late", delays.values().min().unwrap_or(&0)));
        } else if !behind.is_empty() {
            reasons.push(format!("behind: events of {} arrive late", list_hosts(&behind)));
        }
        reasons
    }

    /// Returns whether a host has started to send here at about the time when it stopped elsewhere.
    fn has_taken_over(&self, host: &str, idle_minutes: u32) -> bool {
        self.hosts.get(host).is_some_and(|sender| {
            sender.age_minutes <= idle_minutes + GRACE_MINUTES && sender.idle_minutes + 1 < idle_minutes
        })
    }

    pub fn is_expired(&self) -> bool {
        self.overall.is_expired() && self.hosts.is_empty()
    }
}

fn list_hosts(hosts: &[String]) -> String {
    let (first, rest) = hosts.split_at(hosts.len().min(LISTED_HOSTS_MAX));
    if rest.is_empty() { first.join(", ") } else { format!("{} and {} more", first.join(", "), rest.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_minutes(activity: &mut SourceActivity, minutes: u32, hosts: &[(&str, u32)]) -> Vec<String> {
        let delays = hosts.iter().map(|(host, delay)| ((*host).to_owned(), *delay)).collect();
        (0..minutes).flat_map(|_| activity.tick(&delays, &[])).collect()
    }

    #[test]
    fn regularly_sending_host_that_falls_silent_is_reported_once() {
        let mut activity = SourceActivity::default();
        run_minutes(&mut activity, 5, &[("guest", 0)]);
        for outage in [DAY_MINUTES, GRACE_MINUTES] {
            assert!(run_minutes(&mut activity, 60, &[("a", 0), ("b", 0)]).is_empty());
            assert_eq!(run_minutes(&mut activity, outage, &[("a", 0)]), ["silent: no more events of b"]);
        }
        assert_eq!(run_minutes(&mut activity, HISTORY_MINUTES + 1, &[]), ["silent: no event for 10 minutes"]);
        assert!(activity.is_expired());
    }

    #[test]
    fn source_idle_at_night_and_weekends_is_not_reported() {
        let mut activity = SourceActivity::default();
        for minute in 0..60 * DAY_MINUTES {
            let is_call = minute / DAY_MINUTES % 7 < 5 && minute % DAY_MINUTES < 9 * 60 && minute % 7 == 0;
            assert!(run_minutes(&mut activity, 1, if is_call { &[("pbx", 0)] } else { &[] }).is_empty(), "{minute}");
        }
        assert_eq!(run_minutes(&mut activity, HISTORY_MINUTES, &[]).len(), 1);
    }

    #[test]
    fn log_source_delay_is_reported_only_if_unusual_and_sustained() {
        let mut activity = SourceActivity::default();
        for (minutes, delay) in [(60, 0), (GRACE_MINUTES - 1, 90), (1, 0)] {
            assert!(run_minutes(&mut activity, minutes, &[("a", 0), ("b", delay), ("west", 300)]).is_empty());
        }
        assert_eq!(
            run_minutes(&mut activity, DAY_MINUTES, &[("a", 0), ("b", 30), ("west", 300)]),
            ["behind: events of b arrive late"]
        );
    }

    #[test]
    fn host_that_moves_to_another_log_source_is_not_reported_as_silent() {
        for (minutes_on_new, alerts) in [(GRACE_MINUTES, 0), (70, 1)] {
            let mut old_source = SourceActivity::default();
            let mut new_source = SourceActivity::default();
            run_minutes(&mut old_source, 60, &[("a", 0)]);
            run_minutes(&mut new_source, minutes_on_new, &[("a", 0)]);
            assert_eq!((0..60).flat_map(|_| old_source.tick(&HostDelays::new(), &[&new_source])).count(), alerts);
        }
    }
}
