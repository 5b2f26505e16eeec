//! Generates the activity of a made-up provider of contact centres and its two customers from a seed.
//!
//! Each day depends only on the seed and its date, so any span can be generated without the ones before it. Ordinary
//! days must raise no alert above low; the attacks are in [`scenarios`]. Times are Unix seconds, and the company works
//! in UTC. IP addresses and callers' numbers are from the ranges that are reserved for documentation and fiction.

mod act;
mod day;
mod draw;
mod logs;
mod people;
pub mod plots;
mod systems;

pub use act::{Act, Call, Happening, Queue};
pub use people::{Agent, CUSTOMERS, Caller, OFFICE, PROVIDER, callers};

use day::{DAY_S, Day};
use std::ops::Range;
use systems::Systems;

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
    pub fn life(&self, span_s: Range<u64>) -> Vec<Happening> {
        // A call may end after its day.
        let dates = (span_s.start / DAY_S).saturating_sub(1)..=span_s.end / DAY_S;
        let days = dates.flat_map(|date| Day::draw(self.seed, self.seats, self.calls, date));
        let mut life: Vec<Happening> = days.filter(|one| span_s.contains(&one.at_s)).collect();
        life.sort_by_key(|one| one.at_s);
        life
    }

    /// Returns the logs of the provider's own clouds and servers in a span of time, oldest first.
    pub fn systems(&self, span_s: Range<u64>) -> Vec<Happening> {
        let days = (span_s.start / DAY_S..=span_s.end / DAY_S).flat_map(|date| Systems::draw(self.seed, date));
        let mut logs: Vec<Happening> = days.filter(|one| span_s.contains(&one.at_s)).collect();
        logs.sort_by_key(|one| one.at_s);
        logs
    }

    /// Returns the agents that each customer has at the end of the day of this time.
    pub fn staff(&self, at_s: u64) -> Vec<Agent> {
        (0..self.seats).map(|seat| Agent::on(seat, at_s / DAY_S)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const COMPANY: Company = Company { seed: 1, seats: 12, calls: 4 };
    const START_S: u64 = 20_000 * DAY_S;

    #[test]
    fn a_span_is_the_same_however_it_is_cut_and_another_seed_differs() {
        let cut_s = START_S + DAY_S + 40_000;
        let end_s = START_S + 3 * DAY_S;
        let whole = COMPANY.life(START_S..end_s);
        assert_eq!(whole, [COMPANY.life(START_S..cut_s), COMPANY.life(cut_s..end_s)].concat());
        assert_ne!(whole, Company { seed: 2, ..COMPANY }.life(START_S..end_s));
    }

    #[test]
    fn only_those_work_who_have_joined_and_not_left() {
        let names = |at_s| BTreeSet::from_iter(COMPANY.staff(at_s).into_iter().map(|agent| agent.name));
        let mut staff = names(START_S - 1);
        let mut left = BTreeSet::new();
        let end_s = START_S + 500 * DAY_S;
        for one in COMPANY.life(START_S..end_s).into_iter().filter(|one| one.tenant == CUSTOMERS[0]) {
            match one.act {
                Act::Join { agent } => assert!(!left.contains(&agent.name) && staff.insert(agent.name)),
                Act::Leave { agent } => assert!(staff.remove(&agent.name) && left.insert(agent.name)),
                Act::Login { agent, .. } | Act::Call(Call { agent: Some(agent), .. }) => {
                    assert!(staff.contains(&agent))
                }
                _ => {}
            }
        }
        assert_eq!(staff, names(end_s - 1));
        assert!(left.len() >= 12, "each seat has changed hands");
    }
}
