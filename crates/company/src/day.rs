//! Generates one ordinary day, with harmless mishaps that resemble attacks.

use crate::event::{CallQueue, CompanyAction, CompanyEvent, PhoneCall};
use crate::logs::EventLog;
use crate::people::{Agent, CUSTOMERS, Caller, OFFICE, PROVIDER, callers};
use crate::rng::Rng;

const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 60 * MINUTE_S;
pub(crate) const DAY_S: u64 = 24 * HOUR_S;
const SHIFT_S: u64 = 8 * HOUR_S;
/// The number of seats from which a customer has a dialler, and always some phone with an outdated password.
const LARGE_CUSTOMER_SEATS: u64 = 100;
const BRANCH_ADDRESS: &str = "192.0.2.20";
const BUILD_SERVER_ADDRESS: &str = "192.0.2.30";
const QUEUES: [CallQueue; 4] = [CallQueue::Support, CallQueue::Support, CallQueue::Sales, CallQueue::Billing];

/// The day of one customer.
pub(crate) struct CustomerDay<'a> {
    rng: &'a mut Rng,
    log: EventLog,
    callers: &'a [Caller],
    seats: u64,
    /// Days since 1970.
    date: u64,
}

impl CustomerDay<'_> {
    /// Returns the events of all tenants on a date, in any order.
    pub fn generate(seed: u64, seats: u64, calls: u64, date: u64) -> Vec<CompanyEvent> {
        let rng = &mut Rng::new(seed, date);
        let callers = &callers();
        let mut events = deployments(rng, date);
        for customer in CUSTOMERS {
            let mut day = CustomerDay { rng, log: EventLog::new(customer), callers, seats, date };
            day.add_imports_and_lookups();
            day.add_turnover();
            day.add_shifts(calls);
            day.add_registrations();
            day.add_mishaps();
            day.add_calls_abroad();
            events.append(&mut day.log.events);
        }
        events
    }

    const fn hour_s(&self, hour: u64) -> u64 {
        self.date * DAY_S + hour * HOUR_S
    }

    /// The nightly import, and the router, which also reads between calls.
    fn add_imports_and_lookups(&mut self) {
        self.log.add(self.hour_s(2), CompanyAction::Import { callers: self.callers.to_vec() });
        for at_s in (self.hour_s(0)..self.hour_s(24)).step_by(15 * MINUTE_S as usize) {
            self.log.add(at_s, CompanyAction::Lookup { key: self.rng.pick(self.callers).key.clone() });
        }
    }

    fn add_turnover(&mut self) {
        for seat in 0..self.seats {
            let [old, new] = [self.date.saturating_sub(1), self.date].map(|date| Agent::at_seat(seat, date));
            if old != new {
                self.log.add(self.hour_s(5), CompanyAction::Leave { agent: old });
                self.log.add(self.hour_s(6), CompanyAction::Join { agent: new });
            }
        }
    }

    /// Two thirds of the agents start at 07:00, and the others at 13:00; at weekends only every fourth works.
    fn add_shifts(&mut self, calls: u64) {
        // On some days an update has reset the keyboard layout at the first desks, whose agents then mistype once.
        let affected_seats = if self.rng.one_in(3) { 8 } else { 0 };
        let is_weekend = weekday(self.date) >= 5;
        for seat in (0..self.seats).filter(|seat| !is_weekend || seat % 4 == 0) {
            let agent = Agent::at_seat(seat, self.date);
            let start_s = self.hour_s(if seat % 3 == 2 { 13 } else { 7 });
            let typos = if self.rng.one_in(20) { 1 + self.rng.below(3) } else { u64::from(seat < affected_seats) };
            self.log
                .add(start_s - self.rng.below(4 * MINUTE_S), CompanyAction::Login { agent: agent.name.clone(), typos });
            for call_index in 0..calls {
                let start_s = start_s + call_index * SHIFT_S / calls + self.rng.below(SHIFT_S / calls / 2 + 1);
                self.add_call(start_s, &agent);
            }
        }
    }

    fn add_call(&mut self, start_s: u64, agent: &Agent) {
        let caller = self.rng.pick(self.callers).clone();
        let queue = *self.rng.pick(&QUEUES);
        let is_missed = self.rng.one_in(9);
        let talk_s = 20 + self.rng.below(30) * self.rng.below(30);
        if is_missed {
            self.log.add_call_record(start_s + 5 * MINUTE_S, &agent.extension.to_string(), &caller.phones[0], talk_s);
        }
        let (name, seconds) = if is_missed { (None, 0) } else { (Some(agent.name.clone()), talk_s) };
        self.log.add_incoming_call(PhoneCall { start_s, caller, queue, agent: name, seconds }, agent.extension);
    }

    fn add_registrations(&mut self) {
        for extension in 2_000..2_000 + self.seats {
            for at_s in (self.hour_s(0) + self.rng.below(6 * HOUR_S)..self.hour_s(24)).step_by(6 * HOUR_S as usize) {
                self.log.add_security_event(at_s, "ChallengeSent", extension, OFFICE);
                if self.rng.one_in(50) {
                    self.log.add_security_event(at_s, "ChallengeResponseFailed", extension, OFFICE);
                }
                self.log.add_security_event(at_s + 5, "SuccessfulAuth", extension, OFFICE);
            }
        }
    }

    /// Each weekday has its own trouble with half of the phones.
    fn add_mishaps(&mut self) {
        let midnight_s = self.hour_s(0);
        let weekday = weekday(self.date);
        for phone in 0..self.seats / 2 {
            let mut retry = |failed_s, succeeded_s, extension, address| {
                self.log.add_security_event(
                    midnight_s + failed_s,
                    "ChallengeResponseFailed",
                    extension + phone,
                    address,
                );
                self.log.add_security_event(midnight_s + succeeded_s, "SuccessfulAuth", extension + phone, address);
            };
            match weekday {
                // After an outage, the phones of the office and those of a branch fail once.
                1 => {
                    retry(phone / 2, phone / 2 + 30, 2_000, OFFICE);
                    retry(phone / 2, phone / 2 + 30, 4_000, BRANCH_ADDRESS);
                }
                // Passwords are changed, and people take their time to enter them.
                2 => retry(phone / 2, 600 + phone * 20, 2_000, OFFICE),
                // Endpoints that are identified by their credentials are unknown until they are challenged.
                3 => {
                    for event in ["InvalidAccountID", "ChallengeSent", "SuccessfulAuth"] {
                        self.log.add_security_event(midnight_s + phone, event, 5_000 + phone, BRANCH_ADDRESS);
                    }
                }
                4 if phone < 16 => retry(phone * 100, phone * 100 + 20, 6_000, BRANCH_ADDRESS),
                _ => {}
            }
        }
        if self.seats >= LARGE_CUSTOMER_SEATS {
            self.add_outdated_phone(weekday);
        }
    }

    /// A phone has a wrong password until Sunday. On Monday it retries faster, and notices are logged too.
    fn add_outdated_phone(&mut self, weekday: u64) {
        if weekday == 6 {
            return self.log.add_security_event(self.hour_s(0), "SuccessfulAuth", 2_999, OFFICE);
        }
        for at_s in (self.hour_s(0)..self.hour_s(24)).step_by(if weekday == 0 { 30 } else { 60 }) {
            self.log.add_security_event(at_s, "ChallengeResponseFailed", 2_999, OFFICE);
            if weekday == 0 {
                self.log.add_auth_notice(at_s, 2_999, OFFICE);
            }
        }
    }

    fn add_calls_abroad(&mut self) {
        for _ in 0..self.seats / 6 {
            let at_s = self.hour_s(8) + self.rng.below(10 * HOUR_S);
            let agent = 2_000 + self.rng.below(self.seats);
            let number = format!("{}555{:04}", self.rng.pick(&["00331", "0090212", "009714"]), self.rng.below(10_000));
            self.log.add_call_record(at_s, &agent.to_string(), &number, 20 + self.rng.below(600));
        }
        // A conference with guests abroad, of whom one is then transferred.
        for guest in 0..3 {
            self.log.add_call_record(self.hour_s(14) + guest * 20, "3500", &format!("0090212555010{guest}"), 1_500);
        }
        self.log.add_call_record(self.hour_s(14) + 1_400, "3500", "2002", 300);
        // A predictive dialler, which writes national numbers in international form.
        for call in (0..150).filter(|_| self.seats >= LARGE_CUSTOMER_SEATS) {
            self.log.add_call_record(
                self.hour_s(22) + call * 2,
                "3000",
                &format!("+49305551{call:03}"),
                call % 3 * 100,
            );
        }
    }
}

/// On working days the build server deploys over SSH, in several connections. It offers a retired key first.
fn deployments(rng: &mut Rng, date: u64) -> Vec<CompanyEvent> {
    let mut log = EventLog::new(PROVIDER);
    for hour in [10, 16].into_iter().filter(|_| weekday(date) < 5) {
        let start_s = date * DAY_S + hour * HOUR_S + rng.below(HOUR_S);
        let first_port = 40_000 + rng.below(20_000);
        for (at_s, port) in (0..8).map(|step| (start_s + step * 5, first_port + step * 4)) {
            log.add_ssh(at_s, "Failed publickey", "deploy", BUILD_SERVER_ADDRESS, port);
            log.add_ssh(at_s, "Accepted publickey", "deploy", BUILD_SERVER_ADDRESS, port);
        }
    }
    log.events
}

/// Returns 0 for a Monday, and 6 for a Sunday.
const fn weekday(date: u64) -> u64 {
    (date + 3) % 7
}
