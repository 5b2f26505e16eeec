//! `generate_series`. Its values are texts, like the elements of an array.

use super::interval::IntervalValue;
use super::kernel::overloads;
use super::numeric::NumericValue;
use super::time::{add_interval, format_instant, format_local};
use super::values::{ArrayElements, ScalarResult};
use std::cmp::Ordering;

const VALUES_MAX: usize = 1_000_000;
const SERIES_TOO_LONG: &str =
    "a series has more than a million values: take a larger step, or leave such rows out in a subquery";

overloads! { zone;
    "generate_series"(first: BigInt, last: BigInt, step: BigInt) -> Texts =
        series((first, last), step.cmp(&0), |n| n.checked_add(step), |n| Ok(n.to_string()))?;
    "generate_series"(first: Numeric, last: Numeric, step: Numeric) -> Texts =
        series((first, last), step.cmp(&NumericValue::default()), |n| n.checked_add(step), |n| Ok(n.to_text()))?;
    "generate_series"(first: Instant, last: Instant, step: Interval) -> Texts = series(
        (first, last),
        direction(step),
        |t| add_interval(t, step, Some(zone)).ok(),
        |t| format_instant(t, zone),
    )?;
    "generate_series"(first: Local, last: Local, step: Interval) -> Texts =
        series((first, last), direction(step), |t| add_interval(t, step, None).ok(), format_local)?;
}

fn direction(step: IntervalValue) -> Ordering {
    step.total_micros().cmp(&0)
}

fn series<T: Copy + Ord>(
    (first, last): (T, T),
    direction: Ordering,
    next: impl Fn(T) -> Option<T>,
    to_text: impl Fn(T) -> ScalarResult<String>,
) -> ScalarResult<ArrayElements> {
    if direction.is_eq() {
        return Err("the step of a series cannot be zero: leave such rows out in a subquery");
    }
    let values =
        std::iter::successors(Some(first), |value| next(*value)).take_while(|value| value.cmp(&last) != direction);
    let values: Vec<T> = values.take(VALUES_MAX + 1).collect();
    if values.len() > VALUES_MAX {
        return Err(SERIES_TOO_LONG);
    }
    values.into_iter().map(|value| to_text(value).map(Some)).collect()
}
