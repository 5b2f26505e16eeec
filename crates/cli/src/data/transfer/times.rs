//! Times that are written as numbers, and local times.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, TimeZone};
use model::Decimal;

/// The number 1 in the scale of [`Decimal::sort_key`].
const ONE: i128 = 10_i128.pow(model::decimal::SCALE_MAX as u32);
/// Day 0 of spreadsheets, for days after February 1900.
const SPREADSHEET_EPOCH: DateTime = DateTime::constant(1899, 12, 30, 0, 0, 0, 0);
/// The milliseconds of 1973 to 2286, which are no plausible time in another unit.
const UNAMBIGUOUS_MS: std::ops::Range<i128> = 100_000_000_000..10_000_000_000_000;

/// The meaning of a number in a column of times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TimeUnit {
    /// 1797555600, since 1970 UTC
    Seconds,
    /// 1797555600000
    Milliseconds,
    /// 1797555600000000
    Microseconds,
    /// 1797555600000000000
    Nanoseconds,
    /// 46374.5, days since 1900 in local time
    Spreadsheet,
    /// 20261218134500, in local time
    Digits,
}

/// The unit in which a field holds durations. Its value is the number of decimal places of a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DurationUnit {
    Seconds = 0,
    Milliseconds = 3,
    Microseconds = 6,
    Nanoseconds = 9,
}

/// The evidence that the numbers of a column give about their unit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimeUnitEvidence {
    /// Whether some number is a plausible time only in milliseconds.
    has_milliseconds: bool,
    /// Whether some number is a present-day time in another unit.
    has_other_unit: bool,
    has_ambiguous: bool,
}

impl TimeUnitEvidence {
    pub(super) fn add(&mut self, text: &str) {
        let Ok(number) = text.parse::<Decimal>().map(Decimal::sort_key) else { return };
        let whole = number / ONE;
        let is_ambiguous = is_ambiguous(text);
        // Such small numbers are neither days of spreadsheets nor seconds of the years 1989 to 2103.
        let is_early = number % ONE == 0
            && whole.abs() < 10_000_000_000
            && !(20_000..60_000).contains(&whole)
            && !(600_000_000..4_200_000_000).contains(&whole)
            && parse_digits(text).is_none();
        self.has_milliseconds |= UNAMBIGUOUS_MS.contains(&whole) && !is_ambiguous;
        self.has_other_unit |= is_ambiguous && !is_early;
        self.has_ambiguous |= is_ambiguous;
    }
}

/// One of the two instants of a local time in the hour in which clocks go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RepeatedTime {
    /// Before the clocks go back.
    Earlier,
    /// After it.
    Later,
}

/// Whether a text is a number that is more likely a time in another unit than in milliseconds, the unit of the API.
fn is_ambiguous(text: &str) -> bool {
    let Ok(number) = text.parse::<Decimal>().map(Decimal::sort_key) else { return false };
    let whole = number / ONE;
    // These are the years 1989 to 2103 in microseconds and in nanoseconds.
    let is_finer =
        [whole, whole / 1_000].iter().any(|count| (600_000_000_000_000..4_200_000_000_000_000).contains(count));
    number % ONE != 0 || (10_000..10_000_000_000).contains(&whole.abs()) || is_finer || parse_digits(text).is_some()
}

/// Rewrites a number as milliseconds or as a local time; `None` if the text is no number.
pub(super) fn from_number(
    text: &str,
    unit: Option<TimeUnit>,
    column: TimeUnitEvidence,
) -> Result<Option<String>, String> {
    let Ok(number) = text.replace(',', ".").parse::<Decimal>().map(Decimal::sort_key) else { return Ok(None) };
    let is_column_ambiguous = column.has_ambiguous && !UNAMBIGUOUS_MS.contains(&(number / ONE)) || text.contains(',');
    let unit = match unit {
        Some(unit) => unit,
        // ISO 8601 has this form of a date.
        None if text.len() == "20261218".len() && parse_digits(text).is_some() => TimeUnit::Digits,
        None if column.has_milliseconds && !column.has_other_unit && !text.contains(',') => TimeUnit::Milliseconds,
        None if is_column_ambiguous || is_ambiguous(text) => {
            return Err(format!("'{text}': --times says how such numbers count time, for example --times seconds"));
        }
        None => TimeUnit::Milliseconds,
    };
    let to_ms = |per_ms: i128| Some(number.div_euclid(per_ms).to_string());
    let time = match unit {
        TimeUnit::Seconds => to_ms(ONE / 1_000),
        TimeUnit::Milliseconds => to_ms(ONE),
        TimeUnit::Microseconds => to_ms(ONE * 1_000),
        TimeUnit::Nanoseconds => to_ms(ONE * 1_000_000),
        TimeUnit::Spreadsheet => from_spreadsheet_serial(number).map(|local| local.to_string()),
        TimeUnit::Digits => parse_digits(text).map(|local| local.to_string()),
    };
    time.map(Some).ok_or_else(|| format!("'{text}' is not a time of the kind that --times names"))
}

/// Converts a duration, which counts 10 to the power of `-digits` seconds, to the unit of `--durations`.
pub(super) fn convert_duration(count: &str, digits: Option<i32>, unit: Option<DurationUnit>) -> Result<String, String> {
    let unit = unit.ok_or("it is a duration: --durations names the unit to store, for example --durations seconds")?;
    let digits = digits.ok_or("its durations have different units: store them as numbers in the file")?;
    if count.starts_with(['[', '{']) {
        let file_unit = ["seconds", "milliseconds", "microseconds", "nanoseconds"][digits as usize / 3];
        let reason = || format!("durations in lists and maps keep the unit of the file: give --durations {file_unit}");
        return (unit as i32 == digits).then(|| count.to_owned()).ok_or_else(reason);
    }
    let number = format!("{count}e{}", unit as i32 - digits).parse::<Decimal>();
    let number = number.map_err(|_| "the duration is too long for the unit of --durations")?.to_string();
    Ok(if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.').to_owned() } else { number })
}

fn from_spreadsheet_serial(days: i128) -> Option<DateTime> {
    let since_ms = days.checked_mul(86_400_000).filter(|_| days >= 61 * ONE)?.checked_add(ONE / 2)? / ONE;
    SPREADSHEET_EPOCH.checked_add(SignedDuration::from_millis(i64::try_from(since_ms).ok()?)).ok()
}

/// Parses `YYYYMMDD`, `YYYYMMDDhhmm` or `YYYYMMDDhhmmss`.
fn parse_digits(text: &str) -> Option<DateTime> {
    if ![8, 12, 14].contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (date, time) = text.split_at(8);
    format!("{date}T{time:0<6}").parse::<DateTime>().ok().filter(|local| (1900..2100).contains(&local.year()))
}

/// Converts a local time to UTC. Any other text is returned unchanged.
pub(super) fn to_utc(text: &str, zone: Option<&TimeZone>, repeated: Option<RepeatedTime>) -> Result<String, String> {
    let Ok(local) = text.parse::<DateTime>() else { return Ok(text.to_owned()) };
    if text.parse::<i64>().is_ok() || Pieces::parse(text).is_ok_and(|pieces| pieces.offset().is_some()) {
        return Ok(text.to_owned());
    }
    let Some(zone) = zone else {
        return Err(format!("'{text}' has no zone; --zone names that of all such times, for example --zone UTC"));
    };
    let candidates = zone.to_ambiguous_timestamp(local);
    let timestamp = match (candidates.offset(), repeated) {
        (AmbiguousOffset::Gap { .. }, _) => {
            return Err(format!("'{text}' does not exist in this zone, whose clocks go forward then: check --zone"));
        }
        (AmbiguousOffset::Fold { .. }, None) => {
            return Err(format!(
                "'{text}' occurs twice, as the clocks go back: add its offset, or --repeated-times earlier or later"
            ));
        }
        (_, Some(RepeatedTime::Later)) => candidates.later(),
        _ => candidates.earlier(),
    };
    timestamp.map(|timestamp| timestamp.to_string()).map_err(|error| format!("'{text}': {error}"))
}
