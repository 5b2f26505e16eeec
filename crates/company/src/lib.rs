//! Generates the activity of a made-up provider of contact centres and its two customers from a seed.
//!
//! Each day depends only on the seed and its date, so any span can be generated without the ones before it. Ordinary
//! days must raise no alert above low; the attacks are in [`scenarios`]. Times are Unix seconds, and the company works
//! in UTC. IP addresses and callers' numbers are from the ranges that are reserved for documentation and fiction.

mod day;
mod event;
mod logs;
mod people;
mod rng;
pub mod scenarios;
mod systems;

pub use event::{CallQueue, CompanyAction, CompanyEvent, PhoneCall};
pub use people::{Agent, CUSTOMERS, Caller, OFFICE, PROVIDER, callers};

use day::{CustomerDay, DAY_S};
use std::ops::Range;
use systems::SystemLogs;

/// The seed and the size of the company.
#[derive(Clone, Copy, Debug)]
pub struct Company {
    pub seed: u64,
    /// The number of agents of each customer, at most 900.
    pub seats: u64,
    /// The number of calls that come in for each agent and shift.
    pub calls: u64,
}

impl Company {
    /// Returns the ordinary activity in a span of time, oldest first.
    pub fn activity(&self, span_s: Range<u64>) -> Vec<CompanyEvent> {
        // A call may end after its day.
        let dates = (span_s.start / DAY_S).saturating_sub(1)..=span_s.end / DAY_S;
        let days = dates.flat_map(|date| CustomerDay::generate(self.seed, self.seats, self.calls, date));
        let mut events: Vec<CompanyEvent> = days.filter(|event| span_s.contains(&event.at_s)).collect();
        events.sort_by_key(|event| event.at_s);
        events
    }

    /// Returns the logs of the provider's own clouds and servers in a span of time, oldest first.
    pub fn system_logs(&self, span_s: Range<u64>) -> Vec<CompanyEvent> {
        let days = (span_s.start / DAY_S..=span_s.end / DAY_S).flat_map(|date| SystemLogs::generate(self.seed, date));
        let mut logs: Vec<CompanyEvent> = days.filter(|event| span_s.contains(&event.at_s)).collect();
        logs.sort_by_key(|event| event.at_s);
        logs
    }

    /// Returns the agents that each customer has at the end of the day of this time.
    pub fn staff(&self, at_s: u64) -> Vec<Agent> {
        (0..self.seats).map(|seat| Agent::at_seat(seat, at_s / DAY_S)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const COMPANY: Company = Company { seed: 1, seats: 12, calls: 4 };
    const START_S: u64 = 20_000 * DAY_S;

    #[test]
    fn sample_activity_is_identical_when_generated_in_two_parts() {
        let cut_s = START_S + DAY_S + 40_000;
        let end_s = START_S + 3 * DAY_S;
        let full_span = COMPANY.activity(START_S..end_s);
        assert_eq!(full_span, [COMPANY.activity(START_S..cut_s), COMPANY.activity(cut_s..end_s)].concat());
        assert_ne!(full_span, Company { seed: 2, ..COMPANY }.activity(START_S..end_s));
    }

    #[test]
    fn generated_logins_and_calls_involve_only_current_staff() {
        let names = |at_s| BTreeSet::from_iter(COMPANY.staff(at_s).into_iter().map(|agent| agent.name));
        let mut staff = names(START_S - 1);
        let mut left = BTreeSet::new();
        let end_s = START_S + 500 * DAY_S;
        for event in COMPANY.activity(START_S..end_s).into_iter().filter(|event| event.tenant == CUSTOMERS[0]) {
            match event.act {
                CompanyAction::Join { agent } => assert!(!left.contains(&agent.name) && staff.insert(agent.name)),
                CompanyAction::Leave { agent } => assert!(staff.remove(&agent.name) && left.insert(agent.name)),
                CompanyAction::Login { agent, .. } | CompanyAction::Call(PhoneCall { agent: Some(agent), .. }) => {
                    assert!(staff.contains(&agent))
                }
                _ => {}
            }
        }
        assert_eq!(staff, names(end_s - 1));
        assert!(left.len() >= 12, "each seat has changed hands");
    }
}
