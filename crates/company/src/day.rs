//! Generates one ordinary day, with harmless mishaps that resemble attacks.

use crate::act::{Act, Call, Happening, Queue};
use crate::draw::Draw;
use crate::logs::Diary;
use crate::people::{Agent, CUSTOMERS, Caller, OFFICE, PROVIDER, callers};

const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 60 * MINUTE_S;
pub(crate) const DAY_S: u64 = 24 * HOUR_S;
const SHIFT_S: u64 = 8 * HOUR_S;
/// The number of seats from which a customer has a dialler, and always some phone with an outdated password.
const LARGE: u64 = 100;
const BRANCH: &str = "192.0.2.20";
const BUILD_SERVER: &str = "192.0.2.30";
const QUEUES: [Queue; 4] = [Queue::Support, Queue::Support, Queue::Sales, Queue::Billing];

/// The day of one customer.
pub(crate) struct Day<'a> {
    draw: &'a mut Draw,
    diary: Diary,
    callers: &'a [Caller],
    seats: u64,
    /// Days since 1970.
    date: u64,
}

impl Day<'_> {
    /// Returns the events of all tenants on a date, in any order.
    pub fn draw(seed: u64, seats: u64, calls: u64, date: u64) -> Vec<Happening> {
        let draw = &mut Draw::new(seed, date);
        let callers = &callers();
        let mut all = deployments(draw, date);
        for customer in CUSTOMERS {
            let mut day = Day { draw, diary: Diary::of(customer), callers, seats, date };
            day.systems();
            day.turnover();
            day.shifts(calls);
            day.registrations();
            day.mishaps();
            day.calls_abroad();
            all.append(&mut day.diary.all);
        }
        all
    }

    const fn at(&self, hour: u64) -> u64 {
        self.date * DAY_S + hour * HOUR_S
    }

    /// The nightly import, and the router, which also reads between calls.
    fn systems(&mut self) {
        self.diary.add(self.at(2), Act::Import { callers: self.callers.to_vec() });
        for at_s in (self.at(0)..self.at(24)).step_by(15 * MINUTE_S as usize) {
            self.diary.add(at_s, Act::Lookup { key: self.draw.pick(self.callers).key.clone() });
        }
    }

    fn turnover(&mut self) {
        for seat in 0..self.seats {
            let [old, new] = [self.date.saturating_sub(1), self.date].map(|date| Agent::on(seat, date));
            if old != new {
                self.diary.add(self.at(5), Act::Leave { agent: old });
                self.diary.add(self.at(6), Act::Join { agent: new });
            }
        }
    }

    /// Two thirds of the agents start at 07:00, and the others at 13:00; at weekends only every fourth works.
    fn shifts(&mut self, calls: u64) {
        // On some days an update has reset the keyboard layout at the first desks, whose agents then mistype once.
        let surprised = if self.draw.one_in(3) { 8 } else { 0 };
        let is_weekend = weekday(self.date) >= 5;
        for seat in (0..self.seats).filter(|seat| !is_weekend || seat % 4 == 0) {
            let agent = Agent::on(seat, self.date);
            let start_s = self.at(if seat % 3 == 2 { 13 } else { 7 });
            let typos = if self.draw.one_in(20) { 1 + self.draw.below(3) } else { u64::from(seat < surprised) };
            self.diary.add(start_s - self.draw.below(4 * MINUTE_S), Act::Login { agent: agent.name.clone(), typos });
            for turn in 0..calls {
                let start_s = start_s + turn * SHIFT_S / calls + self.draw.below(SHIFT_S / calls / 2 + 1);
                self.call(start_s, &agent);
            }
        }
    }

    fn call(&mut self, start_s: u64, agent: &Agent) {
        let caller = self.draw.pick(self.callers).clone();
        let queue = *self.draw.pick(&QUEUES);
        let is_missed = self.draw.one_in(9);
        let talk_s = 20 + self.draw.below(30) * self.draw.below(30);
        if is_missed {
            self.diary.dial(start_s + 5 * MINUTE_S, &agent.extension.to_string(), &caller.phones[0], talk_s);
        }
        let (name, seconds) = if is_missed { (None, 0) } else { (Some(agent.name.clone()), talk_s) };
        self.diary.receive(Call { start_s, caller, queue, agent: name, seconds }, agent.extension);
    }

    fn registrations(&mut self) {
        for extension in 2_000..2_000 + self.seats {
            for at_s in (self.at(0) + self.draw.below(6 * HOUR_S)..self.at(24)).step_by(6 * HOUR_S as usize) {
                self.diary.security(at_s, "ChallengeSent", extension, OFFICE);
                if self.draw.one_in(50) {
                    self.diary.security(at_s, "ChallengeResponseFailed", extension, OFFICE);
                }
                self.diary.security(at_s + 5, "SuccessfulAuth", extension, OFFICE);
            }
        }
    }

    /// Each weekday has its own trouble with half of the phones.
    fn mishaps(&mut self) {
        let midnight_s = self.at(0);
        let weekday = weekday(self.date);
        for phone in 0..self.seats / 2 {
            let mut retry = |failed_s, succeeded_s, extension, address| {
                self.diary.security(midnight_s + failed_s, "ChallengeResponseFailed", extension + phone, address);
                self.diary.security(midnight_s + succeeded_s, "SuccessfulAuth", extension + phone, address);
            };
            match weekday {
                // After an outage, the phones of the office and those of a branch fail once.
                1 => {
                    retry(phone / 2, phone / 2 + 30, 2_000, OFFICE);
                    retry(phone / 2, phone / 2 + 30, 4_000, BRANCH);
                }
                // Passwords are changed, and people take their time to enter them.
                2 => retry(phone / 2, 600 + phone * 20, 2_000, OFFICE),
                // Endpoints that are identified by their credentials are unknown until they are challenged.
                3 => {
                    for event in ["InvalidAccountID", "ChallengeSent", "SuccessfulAuth"] {
                        self.diary.security(midnight_s + phone, event, 5_000 + phone, BRANCH);
                    }
                }
                4 if phone < 16 => retry(phone * 100, phone * 100 + 20, 6_000, BRANCH),
                _ => {}
            }
        }
        if self.seats >= LARGE {
            self.outdated_phone(weekday);
        }
    }

    /// A phone has a wrong password until Sunday. On Monday it retries faster, and notices are logged too.
    fn outdated_phone(&mut self, weekday: u64) {
        if weekday == 6 {
            return self.diary.security(self.at(0), "SuccessfulAuth", 2_999, OFFICE);
        }
        for at_s in (self.at(0)..self.at(24)).step_by(if weekday == 0 { 30 } else { 60 }) {
            self.diary.security(at_s, "ChallengeResponseFailed", 2_999, OFFICE);
            if weekday == 0 {
                self.diary.notice(at_s, 2_999, OFFICE);
            }
        }
    }

    fn calls_abroad(&mut self) {
        for _ in 0..self.seats / 6 {
            let at_s = self.at(8) + self.draw.below(10 * HOUR_S);
            let agent = 2_000 + self.draw.below(self.seats);
            let number =
                format!("{}555{:04}", self.draw.pick(&["00331", "0090212", "009714"]), self.draw.below(10_000));
            self.diary.dial(at_s, &agent.to_string(), &number, 20 + self.draw.below(600));
        }
        // A conference with guests abroad, of whom one is then transferred.
        for guest in 0..3 {
            self.diary.dial(self.at(14) + guest * 20, "3500", &format!("0090212555010{guest}"), 1_500);
        }
        self.diary.dial(self.at(14) + 1_400, "3500", "2002", 300);
        // A predictive dialler, which writes national numbers in international form.
        for call in (0..150).filter(|_| self.seats >= LARGE) {
            self.diary.dial(self.at(22) + call * 2, "3000", &format!("+49305551{call:03}"), call % 3 * 100);
        }
    }
}

/// On working days the build server deploys over SSH, in several connections. It offers a retired key first.
fn deployments(draw: &mut Draw, date: u64) -> Vec<Happening> {
    let mut diary = Diary::of(PROVIDER);
    for hour in [10, 16].into_iter().filter(|_| weekday(date) < 5) {
        let start_s = date * DAY_S + hour * HOUR_S + draw.below(HOUR_S);
        let first_port = 40_000 + draw.below(20_000);
        for (at_s, port) in (0..8).map(|step| (start_s + step * 5, first_port + step * 4)) {
            diary.ssh(at_s, "Failed publickey", "deploy", BUILD_SERVER, port);
            diary.ssh(at_s, "Accepted publickey", "deploy", BUILD_SERVER, port);
        }
    }
    diary.all
}

/// Returns 0 for a Monday, and 6 for a Sunday.
const fn weekday(date: u64) -> u64 {
    (date + 3) % 7
}
