//! Parses the schedules of a policy document: time zones, days, times of day, rotations and overrides.

use super::raw::{RawLayer, RawOverride, RawSchedule};
use super::{DocumentReader, SpannedText, excerpt};
use crate::escalation::error::PolicyErrorKind;
use crate::escalation::schedule::{Layer, Override, Schedule, to_epoch_ms};
use crate::escalation::{LAYERS_MAX, OVERRIDES_MAX, ROTATION_DAYS_MAX};
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use toml::Spanned;

impl DocumentReader<'_> {
    pub(super) fn read_schedule(&mut self, raw: Spanned<RawSchedule>) {
        let span = raw.span();
        let raw = raw.into_inner();
        let Some(zone) = find_time_zone(raw.time_zone.get_ref()) else {
            return self
                .report(raw.time_zone.span(), PolicyErrorKind::BadZone { name: excerpt(raw.time_zone.get_ref()) });
        };
        if !self.check_count(span.clone(), raw.layer.len(), LAYERS_MAX, "layers") {
            return;
        }
        if raw.overrides.len() > OVERRIDES_MAX {
            return self.report(span, PolicyErrorKind::TooMany { what: "overrides", max: OVERRIDES_MAX });
        }
        let layers: Vec<Layer> = raw.layer.into_iter().filter_map(|layer| self.read_layer(layer)).collect();
        let overrides =
            raw.overrides.into_iter().filter_map(|raw_override| self.read_override(&zone, raw_override)).collect();
        let Some(name) = self.read_name(&raw.name, "the schedule's name") else { return };
        if self.config.schedules.insert(name.clone(), Schedule { name, zone, layers, overrides }).is_some() {
            self.report_duplicate(&raw.name);
        }
    }

    fn read_layer(&mut self, raw: Spanned<RawLayer>) -> Option<Layer> {
        let raw = raw.into_inner();
        let members = self.read_members(raw.members.span(), raw.members.get_ref());
        let every_days = *raw.every_days.get_ref();
        if !(1..=ROTATION_DAYS_MAX).contains(&every_days) {
            self.report(raw.every_days.span(), PolicyErrorKind::OutOfRange { what: "every_days", range: "1 to 366" });
        }
        let mut days = [raw.days.is_none(); 7];
        for name in raw.days.iter().flatten() {
            const DAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
            match DAYS.iter().position(|day| day == name.get_ref()) {
                Some(day) => days[day] = true,
                None => self.report_bad_time(name, "a day such as monday"),
            }
        }
        let hours = match raw.hours.as_ref().map(|hours| (hours.span(), hours.get_ref().as_slice())) {
            None => None,
            Some((_, [from, to])) => {
                let from = self.read_time(from)?;
                let to = self.read_time(to)?;
                (from != to).then_some((from, to))
            }
            Some((span, _)) => {
                self.report(
                    span,
                    PolicyErrorKind::OutOfRange { what: "hours", range: "two times of day, such as 08:00 and 18:00" },
                );
                None
            }
        };
        if !days.contains(&true) {
            let span = raw.days.as_ref().and_then(|days| days.first()).map_or(raw.members.span(), Spanned::span);
            self.report(span, PolicyErrorKind::Empty { what: "days" });
        }
        let from = parse_exact::<Date>(raw.from.get_ref(), 10);
        if from.is_none() {
            self.report_bad_time(&raw.from, "a day such as 2026-01-05");
        }
        Some(Layer { members, from: from?, hand_over: self.read_time(&raw.hand_over)?, every_days, days, hours })
    }

    fn read_override(&mut self, zone: &TimeZone, raw: Spanned<RawOverride>) -> Option<Override> {
        let raw = raw.into_inner();
        let mut read_timestamp = |name: &SpannedText| {
            let local = parse_exact::<DateTime>(name.get_ref(), 16).and_then(|local| zone.to_timestamp(local).ok());
            let timestamp_ms = local.and_then(to_epoch_ms);
            if timestamp_ms.is_none() {
                self.report_bad_time(name, "a day and time such as 2026-12-24T09:00");
            }
            timestamp_ms
        };
        let from_ms = read_timestamp(&raw.from)?;
        let to_ms = read_timestamp(&raw.to)?;
        if to_ms <= from_ms {
            self.report(raw.to.span(), PolicyErrorKind::EndBeforeStart);
        }
        let Some((login, _)) = self.config.people.get_key_value(raw.login.get_ref().as_str()) else {
            self.report_unknown("person", &raw.login);
            return None;
        };
        Some(Override { login: login.clone(), from_ms, to_ms })
    }

    fn report_bad_time(&mut self, name: &SpannedText, expected: &'static str) {
        self.report(name.span(), PolicyErrorKind::BadTime { text: excerpt(name.get_ref()), expected });
    }

    fn read_time(&mut self, name: &SpannedText) -> Option<Time> {
        let time = parse_exact::<Time>(name.get_ref(), 5);
        if time.is_none() {
            self.report_bad_time(name, "a time of day such as 09:00");
        }
        time
    }
}

/// Returns a time zone by name, from the compiled-in database.
fn find_time_zone(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok()
}

/// Parses a date or time if the text has exactly `length` bytes, so that partial and longer forms are refused.
fn parse_exact<T: std::str::FromStr>(text: &str, length: usize) -> Option<T> {
    (text.len() == length).then(|| text.parse().ok()).flatten()
}
