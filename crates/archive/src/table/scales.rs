//! The trailing zeros of decimals. A Parquet column has one scale, but `12.50` and `12.5` are different values here,
//! so an export lists the scales of its rows in the footer, which other programs ignore.

use model::decimal::SCALE_MAX;
use std::collections::VecDeque;

/// The number of runs of a column beyond which an export fails. Other programs refuse a footer entry of 100 MB.
const RUNS_MAX: usize = 10_000_000;

/// The least number of digits after the point in each row, as runs of (digits, rows).
#[derive(Default)]
pub(super) struct Scales(VecDeque<(usize, u64)>);

impl Scales {
    /// Returns the name of a column's entry in the footer.
    pub(super) fn footer_key(column: &str) -> String {
        format!("holdfast.scales.{column}")
    }

    /// Parses runs such as `2x1000 0x3`.
    pub(super) fn parse(text: &str) -> Self {
        let run = |run: &str| {
            let (scale, rows) = run.split_once('x')?;
            let scale = scale.parse::<u8>().ok().filter(|scale| *scale <= SCALE_MAX)?;
            Some((usize::from(scale), rows.parse::<u64>().ok().filter(|rows| *rows > 0)?))
        };
        Self(text.split(' ').take(RUNS_MAX).map_while(run).collect())
    }

    /// Returns the entry in the footer; `None` if no zeros need to be kept.
    pub(super) fn to_footer_value(&self) -> Result<Option<String>, &'static str> {
        if self.0.len() > RUNS_MAX {
            return Err("the trailing zeros of a decimal field vary too often for Parquet: export CSV or NDJSON");
        }
        let mut runs = String::new();
        runs.extend(self.0.iter().map(|(scale, rows)| format!("{scale}x{rows} ")));
        runs.pop();
        Ok(self.0.iter().any(|(scale, _)| *scale > 0).then_some(runs))
    }

    /// Adds a row.
    pub(super) fn push(&mut self, number: Option<&str>) {
        let fraction = number.map(|number| number.split_once('.').map_or("", |(_, fraction)| fraction));
        // Without a trailing zero, a number also fits every smaller scale.
        let fits = |scale: usize| {
            fraction.is_none_or(|digits| scale == digits.len() || scale < digits.len() && !digits.ends_with('0'))
        };
        if self.0.len() > RUNS_MAX {
            return;
        }
        match self.0.back_mut() {
            Some((scale, rows)) if fits(*scale) => *rows += 1,
            _ => self.0.push_back((fraction.filter(|digits| digits.ends_with('0')).map_or(0, str::len), 1)),
        }
    }

    /// Restores the trailing zeros of the next row's number.
    pub(super) fn restore(&mut self, number: Option<String>) -> Option<String> {
        let Some((scale, rows)) = self.0.front_mut() else { return number };
        let scale = *scale;
        *rows -= 1;
        if *rows == 0 {
            self.0.pop_front();
        }
        let number = number?;
        let (integer, fraction) = number.split_once('.').unwrap_or((number.as_str(), ""));
        Some(if fraction.len() < scale { format!("{integer}.{fraction:0<scale$}") } else { number })
    }
}
