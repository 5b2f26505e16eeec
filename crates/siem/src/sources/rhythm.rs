//! Learns the usual activity of a source and of its hosts, and detects when they fall silent or lag. Does no I/O.
//!
//! Time is counted in the minutes in which the region was watching, so its own downtime does not count as silence.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const DAY: u32 = 24 * 60;
/// The number of minutes with events from which a sender can be steady.
const HEARD_MIN: u32 = 15;
/// The minutes for which a silence or a delay must last at least.
const PATIENCE: u32 = 10;
/// A pause counts as silence from this multiple of the usual pause, so that a weekend does not once nights are known.
const PAUSE_FACTOR: u32 = 5;
/// The minutes for which a pause, and a steady sender, are remembered at least.
const MEMORY: u32 = 14 * DAY;
/// Events count as late if their delay exceeds twice the usual one by this many minutes.
const DELAY_MIN: f32 = 15.0;
/// The number of minutes over which the usual delay rises, and over which it falls.
const DELAY_RISE: u32 = 1_024;
const DELAY_FALL: u32 = 16;
/// The most hosts of a source. Further ones count only for the source as a whole.
pub(super) const HOSTS_MAX: usize = 10_000;
/// The most hosts that a reason names.
const NAMED_MAX: usize = 5;

/// The least delay of each host's events, in minutes. Events without a host have the empty name.
pub(super) type Heard = BTreeMap<String, u32>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Habits {
    whole: Rhythm,
    hosts: BTreeMap<String, Rhythm>,
}

#[derive(Default, Serialize, Deserialize)]
struct Rhythm {
    /// The minutes since the first event, those with events, and those since the last one.
    age: u32,
    heard: u32,
    quiet: u32,
    /// The longest usual pause and the longest silence, in this period of [`MEMORY`] and in the one before.
    pauses: [u32; 2],
    silences: [u32; 2],
    is_silent: bool,
    usual_delay: f32,
    /// The number of minutes in a row whose events were all late.
    late: u32,
}

#[derive(PartialEq)]
enum Trouble {
    Silent,
    Behind,
}

impl Rhythm {
    /// Advances by one minute, with the least delay of its events, if any. Returns the anomaly that starts in it.
    fn pass(&mut self, delay: Option<u32>) -> Option<Trouble> {
        self.age += 1;
        if self.age.is_multiple_of(MEMORY) {
            self.pauses = [0, self.pauses[0]];
            self.silences = [0, self.silences[0]];
        }
        let Some(delay) = delay else {
            self.quiet += 1;
            let begins = !self.is_silent && self.is_steady() && self.quiet >= PATIENCE.max(self.pause() * PAUSE_FACTOR);
            self.is_silent |= begins;
            return begins.then_some(Trouble::Silent);
        };
        let mut pause = std::mem::take(&mut self.quiet);
        // One silence is an outage. Only a second one raises the usual pause.
        if std::mem::take(&mut self.is_silent) {
            let [now, before] = self.silences;
            (self.silences[0], pause) = (now.max(pause), pause.min(now.max(before)));
        }
        (self.pauses[0], self.heard) = (self.pauses[0].max(pause), self.heard + 1);
        let delay = delay as f32;
        self.late =
            if self.heard > HEARD_MIN && delay > 2.0 * self.usual_delay + DELAY_MIN { self.late + 1 } else { 0 };
        let span =
            if delay < self.usual_delay || self.heard <= HEARD_MIN { self.heard.min(DELAY_FALL) } else { DELAY_RISE };
        self.usual_delay += (delay - self.usual_delay) / span as f32;
        (self.late == PATIENCE).then_some(Trouble::Behind)
    }

    fn pause(&self) -> u32 {
        self.pauses[0].max(self.pauses[1])
    }

    /// A sender that pauses is known only after it has been through a night.
    fn is_steady(&self) -> bool {
        self.heard >= HEARD_MIN && (self.pause() <= 1 || self.age - self.quiet >= DAY)
    }

    fn is_forgotten(&self) -> bool {
        self.quiet > if self.is_steady() { MEMORY.max(self.pause() * PAUSE_FACTOR) } else { 3 * DAY }
    }
}

impl Habits {
    /// Advances by one minute, and describes the anomalies that start. `others` are the other sources of the tenant.
    pub fn pass(&mut self, heard: &Heard, others: &[&Self]) -> Vec<String> {
        for host in heard.keys().filter(|host| !host.is_empty()) {
            if self.hosts.len() < HOSTS_MAX {
                self.hosts.entry(host.clone()).or_default();
            }
        }
        let mut silent = Vec::new();
        let mut behind = Vec::new();
        let mut has_moved = false;
        self.hosts.retain(|host, rhythm| {
            match rhythm.pass(heard.get(host).copied()) {
                Some(Trouble::Silent) if others.iter().any(|other| other.has_taken_over(host, rhythm.quiet)) => {
                    has_moved = true;
                    return false;
                }
                Some(Trouble::Silent) => silent.push(host.clone()),
                Some(Trouble::Behind) => behind.push(host.clone()),
                None => {}
            }
            !rhythm.is_forgotten()
        });
        let whole = self.whole.pass(heard.values().min().copied());
        let mut reasons = Vec::new();
        if whole == Some(Trouble::Silent) && !has_moved {
            reasons.push(format!("silent: no event for {} minutes", self.whole.quiet));
        } else if !silent.is_empty() {
            reasons.push(format!("silent: no more events of {}", named(&silent)));
        }
        if whole == Some(Trouble::Behind) {
            reasons.push(format!("behind: events arrive {} minutes late", heard.values().min().unwrap_or(&0)));
        } else if !behind.is_empty() {
            reasons.push(format!("behind: events of {} arrive late", named(&behind)));
        }
        reasons
    }

    /// Returns whether a host has started to send here at about the time when it stopped elsewhere.
    fn has_taken_over(&self, host: &str, quiet: u32) -> bool {
        self.hosts.get(host).is_some_and(|here| here.age <= quiet + PATIENCE && here.quiet + 1 < quiet)
    }

    pub fn is_forgotten(&self) -> bool {
        self.whole.is_forgotten() && self.hosts.is_empty()
    }
}

fn named(hosts: &[String]) -> String {
    let (first, rest) = hosts.split_at(hosts.len().min(NAMED_MAX));
    if rest.is_empty() { first.join(", ") } else { format!("{} and {} more", first.join(", "), rest.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(habits: &mut Habits, minutes: u32, hosts: &[(&str, u32)]) -> Vec<String> {
        let heard = hosts.iter().map(|(host, delay)| ((*host).to_owned(), *delay)).collect();
        (0..minutes).flat_map(|_| habits.pass(&heard, &[])).collect()
    }

    #[test]
    fn a_steady_host_among_others_is_missed_once_for_each_outage_and_a_guest_is_not() {
        let mut habits = Habits::default();
        pass(&mut habits, 5, &[("guest", 0)]);
        for outage in [DAY, PATIENCE] {
            assert!(pass(&mut habits, 60, &[("a", 0), ("b", 0)]).is_empty());
            assert_eq!(pass(&mut habits, outage, &[("a", 0)]), ["silent: no more events of b"]);
        }
        assert_eq!(pass(&mut habits, MEMORY + 1, &[]), ["silent: no event for 10 minutes"]);
        assert!(habits.is_forgotten());
    }

    #[test]
    fn the_nights_and_weekends_of_an_office_are_no_silence() {
        let mut habits = Habits::default();
        for minute in 0..60 * DAY {
            let is_call = minute / DAY % 7 < 5 && minute % DAY < 9 * 60 && minute % 7 == 0;
            assert!(pass(&mut habits, 1, if is_call { &[("pbx", 0)] } else { &[] }).is_empty(), "{minute}");
        }
        assert_eq!(pass(&mut habits, MEMORY, &[]).len(), 1);
    }

    #[test]
    fn a_delay_counts_if_it_is_new_and_lasts() {
        let mut habits = Habits::default();
        for (minutes, delay) in [(60, 0), (PATIENCE - 1, 90), (1, 0)] {
            assert!(pass(&mut habits, minutes, &[("a", 0), ("b", delay), ("west", 300)]).is_empty());
        }
        assert_eq!(pass(&mut habits, DAY, &[("a", 0), ("b", 30), ("west", 300)]), ["behind: events of b arrive late"]);
    }

    #[test]
    fn a_host_that_moves_to_another_source_is_not_missed_but_one_that_sent_to_both_is() {
        for (minutes_there, alerts) in [(PATIENCE, 0), (70, 1)] {
            let mut here = Habits::default();
            let mut there = Habits::default();
            pass(&mut here, 60, &[("a", 0)]);
            pass(&mut there, minutes_there, &[("a", 0)]);
            assert_eq!((0..60).flat_map(|_| here.pass(&Heard::new(), &[&there])).count(), alerts);
        }
    }
}
