//! On-call schedules: rotations by local calendar days, with overrides.
//!
//! Times of day are local, so a rotation starts at the same time in summer and winter. If a clock change skips the
//! hand-over time, the hand-over is as long after midnight as it would have been; if the time occurs twice, the first
//! counts. Time zones are compiled in, so that all nodes agree.

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of days ahead in which daily hours are searched for the next hand-over.
const LOOKAHEAD_DAYS: i64 = 15;

/// A layer of a schedule, through whose members the on-call role rotates.
#[derive(Clone, Debug, PartialEq)]
pub struct Layer {
    /// The logins in rotation order; not empty.
    pub members: Vec<Arc<str>>,
    /// The first day of the first rotation.
    pub from: Date,
    /// The local time at which each rotation starts.
    pub hand_over: Time,
    /// The number of days of a rotation; at least one.
    pub every_days: u32,
    /// The days on which someone is on call, from Monday. A shift that passes midnight counts for the day on which it
    /// begins.
    pub days: [bool; 7],
    /// The start and end of the shift on these days; `None` for all day. An end before the start is on the next day.
    pub hours: Option<(Time, Time)>,
}

/// An override: a person is on call instead of the layers' members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    pub login: Arc<str>,
    /// The start, in milliseconds since 1970.
    pub from_ms: u64,
    /// The end, exclusive, in milliseconds since 1970.
    pub to_ms: u64,
}

/// An on-call schedule.
#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    pub name: Arc<str>,
    /// The time zone of its days and times.
    pub zone: TimeZone,
    /// The layers; the last one with someone on call applies.
    pub layers: Vec<Layer>,
    /// The overrides, which precede all layers; the last one that covers a time applies.
    pub overrides: Vec<Override>,
}

impl Schedule {
    /// Returns the login of the person on call; `None` if nobody is.
    pub fn on_call(&self, at_ms: u64) -> Option<&str> {
        let active_override = self.overrides.iter().rev().find(|entry| (entry.from_ms..entry.to_ms).contains(&at_ms));
        if let Some(entry) = active_override {
            return Some(&entry.login);
        }
        let timestamp = from_epoch_ms(at_ms)?;
        self.layers.iter().rev().find_map(|layer| layer.on_call(&self.zone, timestamp))
    }

    /// Returns everyone who can ever be on call.
    pub fn people(&self) -> BTreeSet<Arc<str>> {
        let members = self.layers.iter().flat_map(|layer| &layer.members);
        members.chain(self.overrides.iter().map(|entry| &entry.login)).cloned().collect()
    }

    /// Returns the time of the next hand-over and the person then on call, `None` if nobody is. Searches each member's
    /// next rotation and the daily hours of the next [`LOOKAHEAD_DAYS`] days.
    pub fn next_hand_over(&self, at_ms: u64) -> Option<(u64, Option<&str>)> {
        let current = self.on_call(at_ms);
        let mut boundaries: BTreeSet<u64> =
            self.overrides.iter().flat_map(|entry| [entry.from_ms, entry.to_ms]).collect();
        let timestamp = from_epoch_ms(at_ms)?;
        boundaries.extend(self.layers.iter().flat_map(|layer| layer.boundaries(&self.zone, timestamp)));
        boundaries
            .range(at_ms + 1..)
            .map(|boundary_ms| (*boundary_ms, self.on_call(*boundary_ms)))
            .find(|(_, next)| *next != current)
    }
}

impl Layer {
    fn on_call(&self, zone: &TimeZone, timestamp: Timestamp) -> Option<&str> {
        if !self.covers(zone, timestamp) {
            return None;
        }
        let rotation = self.rotation_index(zone, timestamp)?;
        let index = usize::try_from(rotation).ok()? % self.members.len().max(1);
        self.members.get(index).map(|login| &**login)
    }

    /// Returns the index of the rotation at a time; `None` before the first.
    fn rotation_index(&self, zone: &TimeZone, timestamp: Timestamp) -> Option<i64> {
        let mut day = zone.to_datetime(timestamp).date();
        if timestamp < zone.to_timestamp(day.to_datetime(self.hand_over)).ok()? {
            day = day.yesterday().ok()?;
        }
        let days = days_between(self.from, day);
        (days >= 0).then(|| days / i64::from(self.every_days.max(1)))
    }

    fn covers(&self, zone: &TimeZone, timestamp: Timestamp) -> bool {
        let local = zone.to_datetime(timestamp);
        let is_shift_day = |date: Date| self.days[weekday(date)];
        match self.hours {
            None => is_shift_day(local.date()),
            Some((from, to)) if from < to => is_shift_day(local.date()) && (from..to).contains(&local.time()),
            // The shift passes midnight: before its end it belongs to the previous day.
            Some((from, _)) if local.time() >= from => is_shift_day(local.date()),
            Some((_, to)) => local.time() < to && local.date().yesterday().is_ok_and(is_shift_day),
        }
    }

    /// Returns the times at which the person on call may change.
    fn boundaries(&self, zone: &TimeZone, timestamp: Timestamp) -> Vec<u64> {
        let today = zone.to_datetime(timestamp).date();
        let every_days = i64::from(self.every_days.max(1));
        let rotation = days_between(self.from, today).max(0) / every_days;
        let hand_overs = (rotation..=rotation + self.members.len() as i64 + 1)
            .map(|rotation| (rotation * every_days, self.hand_over));
        let hand_overs = hand_overs.filter_map(|(days, time)| Some(add_days(self.from, days)?.to_datetime(time)));
        let times = self.hours.map_or([Time::midnight(); 2], |(from, to)| [from, to]);
        let days = (0..=LOOKAHEAD_DAYS).filter_map(|days| add_days(today, days));
        let days = days.flat_map(|day| times.map(|time| day.to_datetime(time)));
        hand_overs.chain(days).filter_map(|local| to_epoch_ms(zone.to_timestamp(local).ok()?)).collect()
    }
}

/// Returns the day of the week, from 0 for Monday.
pub(super) fn weekday(date: Date) -> usize {
    usize::try_from(date.weekday().to_monday_zero_offset()).unwrap_or(0) % 7
}

fn add_days(date: Date, days: i64) -> Option<Date> {
    date.checked_add(jiff::SignedDuration::from_hours(days.checked_mul(24)?)).ok()
}

fn days_between(from: Date, to: Date) -> i64 {
    to.duration_since(from).as_hours() / 24
}

fn from_epoch_ms(at_ms: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(at_ms).ok()?).ok()
}

pub(super) fn to_epoch_ms(timestamp: Timestamp) -> Option<u64> {
    u64::try_from(timestamp.as_millisecond()).ok()
}
