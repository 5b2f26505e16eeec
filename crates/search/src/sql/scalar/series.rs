//! `generate_series`. Its values are texts, like the elements of an array.

use super::interval::Span;
use super::kernel::overloads;
use super::numeric::Exact;
use super::time::{add, instant_text, local_text};
use super::values::{Elements, Outcome};
use std::cmp::Ordering;

const VALUES_MAX: usize = 1_000_000;
const TOO_LONG: &str =
    "a series has more than a million values: take a larger step, or leave such rows out in a subquery";

overloads! { zone;
    "generate_series"(first: BigInt, last: BigInt, step: BigInt) -> Texts =
        series((first, last), step.cmp(&0), |n| n.checked_add(step), |n| Ok(n.to_string()))?;
    "generate_series"(first: Numeric, last: Numeric, step: Numeric) -> Texts =
        series((first, last), step.cmp(&Exact::default()), |n| n.plus(step), |n| Ok(n.text()))?;
    "generate_series"(first: Instant, last: Instant, step: Interval) -> Texts = series(
        (first, last),
        direction(step),
        |t| add(t, step, Some(zone)).ok(),
        |t| instant_text(t, zone),
    )?;
    "generate_series"(first: Local, last: Local, step: Interval) -> Texts =
        series((first, last), direction(step), |t| add(t, step, None).ok(), local_text)?;
}

fn direction(step: Span) -> Ordering {
    step.length().cmp(&0)
}

fn series<T: Copy + Ord>(
    (first, last): (T, T),
    direction: Ordering,
    next: impl Fn(T) -> Option<T>,
    text: impl Fn(T) -> Outcome<String>,
) -> Outcome<Elements> {
    if direction.is_eq() {
        return Err("the step of a series cannot be zero: leave such rows out in a subquery");
    }
    let values = std::iter::successors(Some(first), |at| next(*at)).take_while(|at| at.cmp(&last) != direction);
    let values: Vec<T> = values.take(VALUES_MAX + 1).collect();
    if values.len() > VALUES_MAX {
        return Err(TOO_LONG);
    }
    values.into_iter().map(|at| text(at).map(Some)).collect()
}
