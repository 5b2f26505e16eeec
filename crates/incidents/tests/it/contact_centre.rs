//! A generated week of a contact centre, from Asterisk's lines through the built-in rules to incidents.

use detection::engine::{self, Detector};
use detection::rules::load_dir;
use detection::{Position, RawEvent, Severity, SourceKind, entity};
use incidents::{Incident, IncidentEngine, Input, Options};
use std::collections::BTreeSet;
use std::path::Path;

/// Monday, 2026-11-23 00:00:00 UTC.
const MONDAY_S: u64 = 1_795_392_000;
const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;
const WEEK_S: u64 = 7 * DAY_S;
const AGENTS: u64 = 200;
/// The proxy through which all phones register.
const OFFICE: &str = "192.0.2.10";
const BRANCH: &str = "192.0.2.20";
const ATTACKER: &str = "198.51.100.23";
const TICK_S: u64 = 600;

/// Messages with their times, in seconds since Monday.
struct Week {
    seed: u64,
    messages: Vec<(u64, String)>,
}

impl Week {
    fn normal(seed: u64) -> Self {
        let mut week = Self { seed, messages: Vec::new() };
        week.registrations();
        week.mishaps();
        for hour in 0..WEEK_S / HOUR_S {
            week.calls_of_hour(hour);
        }
        week
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % bound
    }

    fn registrations(&mut self) {
        for extension in 2_000..2_000 + AGENTS {
            for at_s in (self.below(6 * HOUR_S)..WEEK_S).step_by(6 * HOUR_S as usize) {
                self.security(at_s, "ChallengeSent", extension, OFFICE);
                if self.below(50) == 0 {
                    self.security(at_s, "ChallengeResponseFailed", extension, OFFICE);
                }
                self.security(at_s + 5, "SuccessfulAuth", extension, OFFICE);
            }
        }
        // A phone has an outdated password until Sunday. On Monday it retries faster, and notices are logged too.
        for at_s in (0..DAY_S).step_by(30).chain((DAY_S..6 * DAY_S).step_by(60)) {
            self.security(at_s, "ChallengeResponseFailed", 2_999, OFFICE);
            if at_s < DAY_S {
                let notice = format!(
                    "NOTICE[845]: res_pjsip/pjsip_distributor.c:676 in log_failed_request: Request 'REGISTER' from \
                     '<sip:2999@pbx>' failed for '{OFFICE}:5060' (callid: {at_s}) - Failed to authenticate"
                );
                self.messages.push((at_s, notice));
            }
        }
        self.security(6 * DAY_S, "SuccessfulAuth", 2_999, OFFICE);
    }

    fn mishaps(&mut self) {
        for phone in 0..100 {
            // After an outage, the phones of the office and those of a new branch fail once.
            for (extension, address) in [(2_000 + phone, OFFICE), (4_000 + phone, BRANCH)] {
                self.security(DAY_S + phone / 2, "ChallengeResponseFailed", extension, address);
                self.security(DAY_S + phone / 2 + 30, "SuccessfulAuth", extension, address);
            }
            // Passwords are changed, and people take their time to enter them.
            self.security(2 * DAY_S + phone / 2, "ChallengeResponseFailed", 2_000 + phone, OFFICE);
            self.security(2 * DAY_S + 600 + phone * 20, "SuccessfulAuth", 2_000 + phone, OFFICE);
            // Endpoints that are identified by their credentials are unknown until they are challenged.
            for event in ["InvalidAccountID", "ChallengeSent", "SuccessfulAuth"] {
                self.security(3 * DAY_S + phone, event, 5_000 + phone, BRANCH);
            }
        }
        for phone in 0..16 {
            self.security(4 * DAY_S + phone * 100, "ChallengeResponseFailed", 6_000 + phone, BRANCH);
            self.security(4 * DAY_S + phone * 100 + 20, "SuccessfulAuth", 6_000 + phone, BRANCH);
        }
    }

    fn calls_of_hour(&mut self, hour: u64) {
        let is_day = hour / 24 < 5 && (8..18).contains(&(hour % 24));
        let calls = if is_day { 60 } else { 8 };
        for _ in 0..calls {
            let (at_s, agent) = (hour * HOUR_S + self.below(HOUR_S), (2_000 + self.below(AGENTS)).to_string());
            let (talk_s, subscriber) = (20 + self.below(600), 5_550_000 + self.below(10_000));
            let abroad = ["0044207", "00331", "0090212", "009714"][self.below(4) as usize];
            match self.below(20) {
                0..=5 => self.call(at_s, &agent, &format!("030{subscriber}"), 6, talk_s),
                6 | 7 => self.call(at_s, &agent, &format!("030{subscriber}"), 3, 0),
                8 => self.call(at_s, &agent, &format!("{abroad}{subscriber}"), 8, talk_s),
                9 => self.call(at_s, &agent, "08005550100", 1, talk_s),
                10..=12 => self.call(at_s, &format!("+4930{subscriber}"), &agent, 1, 0),
                13 => self.call(at_s, &format!("{abroad}{subscriber}"), &agent, 2, 0),
                _ => self.call(at_s, &format!("+4930{subscriber}"), &agent, 10, talk_s),
            }
        }
        // A conference with guests abroad, of whom one is then transferred.
        if hour % 24 == 14 {
            for guest in 0..3 {
                self.call(hour * HOUR_S + guest * 20, "2500", &format!("0090212555010{guest}"), 5, 1_500);
            }
            self.call(hour * HOUR_S + 1_400, "2500", "2002", 5, 300);
        }
        // A predictive dialler, which writes national numbers in international form.
        if hour % 24 == 22 {
            for call in 0..150 {
                self.call(hour * HOUR_S + call * 2, "3000", &format!("+49305551{call:03}"), 9, call % 3 * 100);
            }
        }
    }

    fn security(&mut self, at_s: u64, event: &str, extension: u64, address: &str) {
        let message = format!(
            "SECURITY[845]: res_security_log.c:114 in security_event_stasis_cb: SecurityEvent=\"{event}\",\
             EventTV=\"{}.000+0000\",Severity=\"Informational\",Service=\"PJSIP\",EventVersion=\"1\",\
             AccountID=\"{extension}\",SessionID=\"{at_s}\",LocalAddress=\"IPV4/UDP/192.0.2.5/5060\",\
             RemoteAddress=\"IPV4/UDP/{address}/5060\"",
            stamp(at_s, "%Y-%m-%dT%H:%M:%S")
        );
        self.messages.push((at_s, message));
    }

    /// Adds a line of `Master.csv`. A call without time to talk was not answered.
    fn call(&mut self, start_s: u64, from: &str, to: &str, ring_s: u64, talk_s: u64) {
        let (id, duration_s) = (self.messages.len(), ring_s + talk_s);
        let [caller, callee] = [from, to].map(|number| if number.len() == 4 { number } else { "trunk" });
        let context = if caller == "trunk" { "from-trunk" } else { "from-internal" };
        let [start, answer, end] = [0, ring_s, duration_s].map(|after_s| stamp(start_s + after_s, "%Y-%m-%d %H:%M:%S"));
        let (answer, disposition) =
            if talk_s > 0 { (format!("\"{answer}\""), "ANSWERED") } else { (String::new(), "NO ANSWER") };
        let line = format!(
            "\"\",\"{from}\",\"{to}\",\"{context}\",\"<{from}>\",\"PJSIP/{caller}-{id:08x}\",\
             \"PJSIP/{callee}-1{id:07x}\",\"Dial\",\"PJSIP/{to}\",\"{start}\",{answer},\"{end}\",\
             {duration_s},{talk_s},\"{disposition}\",\"DOCUMENTATION\",\"{}.{id}\",\"\"",
            MONDAY_S + start_s
        );
        self.messages.push((start_s + duration_s, line));
    }

    fn incidents(mut self) -> Vec<Incident> {
        let (rules, errors) = load_dir(Path::new("../../cluster/rules"));
        assert!(errors.is_empty(), "{errors:?}");
        let mut detector = Detector::new(rules, engine::Options::default());
        let (mut grouping, mut effects, mut ticked_s) = (IncidentEngine::new(Options::default()), Vec::new(), 0);
        self.messages.sort_by_key(|(at_s, _)| *at_s);
        for (sequence, (at_s, message)) in (0..).zip(self.messages) {
            let now_ms = (MONDAY_S + at_s) * 1_000;
            let line = format!("<37>1 {} pbx asterisk 812 - - {message}", stamp(at_s, "%Y-%m-%dT%H:%M:%SZ"));
            let position = Some(Position { stream: "events/eu".into(), sequence });
            let raw = RawEvent { source: SourceKind::Syslog, received_ms: now_ms, position, bytes: line.into() };
            detector.raw(now_ms, &raw, &mut effects).unwrap();
            if at_s >= ticked_s + TICK_S {
                ticked_s = at_s;
                detector.step(now_ms, engine::Input::Tick, &mut effects);
            }
            effects.drain(..).for_each(|effect| grouping.step(now_ms, input(effect), &mut Vec::new()));
        }
        grouping.iter().filter(|incident| incident.merged_into.is_none()).cloned().collect()
    }
}

fn stamp(at_s: u64, format: &str) -> String {
    jiff::Timestamp::from_second(i64::try_from(MONDAY_S + at_s).unwrap()).unwrap().strftime(format).to_string()
}

fn input(effect: engine::Effect) -> Input {
    match effect {
        engine::Effect::Alert(alert) => Input::Alert(alert.as_ref().clone()),
        engine::Effect::Superseded { old, by } => Input::Superseded { old, by },
        engine::Effect::Extended { alert, count, last_ms, whom } => Input::Extended { alert, count, last_ms, whom },
    }
}

fn rules_of(incident: &Incident) -> impl Iterator<Item = &str> {
    incident.alerts.values().map(|line| &*line.rule)
}

#[test]
fn a_normal_week_raises_no_incident_above_low() {
    let incidents = Week::normal(1).incidents();
    let rules: BTreeSet<&str> = incidents.iter().flat_map(rules_of).collect();
    assert_eq!(rules, BTreeSet::from(["first_call_to_country", "sip_guessing_slow", "sip_many_phones_refused"]));
    assert!(incidents.iter().all(|incident| incident.severity == Severity::Low));
}

#[test]
fn guessing_a_registration_and_costly_calls_in_that_week_are_one_incident() {
    let (mut week, night_s) = (Week::normal(2), 5 * DAY_S + 2 * HOUR_S);
    for guess in 0..60 {
        week.security(night_s + guess, "ChallengeResponseFailed", 2_042, ATTACKER);
    }
    week.security(night_s + 60, "SuccessfulAuth", 2_042, ATTACKER);
    for call in 0..6 {
        week.call(night_s + 120 + call, "2042", &format!("00882130000000{call}"), 4, 900);
    }
    let incidents = week.incidents();
    let grave: Vec<&Incident> = incidents.iter().filter(|incident| incident.severity > Severity::Low).collect();
    let [incident] = grave[..] else { panic!("{:?}", grave.iter().map(|one| &one.title).collect::<Vec<_>>()) };
    assert_eq!((&*incident.title, incident.severity), ("SIP password guessing succeeded", Severity::Critical));
    for rule in ["sip_guessing", "toll_fraud_costly_calls", "toll_fraud_parallel_calls"] {
        assert!(rules_of(incident).any(|raised| raised == rule), "{rule}");
    }
    let named: Vec<String> = incident.entities.iter().map(entity::text).collect();
    for name in ["user:2042", "address:198.51.100.23", "number:+8821300000000", "number:+8821300000005"] {
        assert!(named.iter().any(|one| one == name), "{name} in {named:?}");
    }
}
