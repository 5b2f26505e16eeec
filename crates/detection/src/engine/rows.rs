//! The detector's state as rows. The caller stores them together with the read position and the effects.
//!
//! Only state that cannot be derived is stored: streams, deduplication ids, quotas, and the keys of each correlation
//! with their entries. The first byte of a row's key is its kind.
//!
//! Invariant: a detector that is restored from all rows continues as if it had never stopped, and reports nothing
//! twice. A damaged row of a correlation costs only its group key.

use super::streams::{Remembered, Stream};
use super::{Detector, Loss, Options};
use crate::correlation::{Correlator, NAME_BYTES, Name, ROW_KIND, Stored};
use crate::id::EventId;
use crate::rules::RuleSet;
use model::codec::{CodecError, decode, encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The key and the bytes of a row; `None` deletes the row.
pub type Row = (Vec<u8>, Option<Vec<u8>>);

// The kinds of rows. A number is never used again for another kind.
const CLOCK: u8 = 5;
const STREAM: u8 = 6;
const REMEMBERED: u8 = 2;
const QUOTA: u8 = 4;

/// The result of restoring a detector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The number of correlations that continue with their state.
    pub carried: usize,
    /// The number of keys of these correlations.
    pub keys: usize,
    /// The number of rows whose rule was removed or changed. The next [`Detector::take_rows`] deletes them.
    pub dropped: usize,
    /// The number of rows that cannot be read or that lack another row, with all other rows of their keys. They are
    /// deleted in the same way, and the next tick reports the loss.
    pub damaged: usize,
}

/// The reason why state cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// All rows are damaged.
    #[error("none of the {rows} rows of detection's state can be read")]
    Unreadable { rows: usize },
}

/// The reason why a row is not restored.
enum Refused {
    /// It belongs to no rule.
    Obsolete,
    /// It cannot be read.
    Damaged,
}

impl From<CodecError> for Refused {
    fn from(_: CodecError) -> Self {
        Self::Damaged
    }
}

/// Identifies a group key: the index of its correlation and the hash of its values.
type KeyId = (usize, Name);

/// The part of a correlation's state that a state id stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    State,
    Bursts,
}

/// Rows that were decoded but not yet assigned.
#[derive(Default)]
struct Decoded {
    by_name: BTreeMap<Name, (usize, Part)>,
    memory: Vec<Remembered>,
    keys: BTreeMap<KeyId, Stored>,
}

impl Decoded {
    /// Splits a correlation's row key, without its kind, into group key, part and the rest (an entry's order key).
    fn locate<'a>(&self, suffix: &'a [u8]) -> Result<(KeyId, Part, &'a [u8]), Refused> {
        let (name, rest) = suffix.split_first_chunk().ok_or(Refused::Damaged)?;
        let (group, rest) = rest.split_first_chunk().ok_or(Refused::Damaged)?;
        let (correlation, part) = self.by_name.get(name).ok_or(Refused::Obsolete)?;
        Ok(((*correlation, *group), *part, rest))
    }
}

/// The row with the state that belongs to no stream and no correlation.
#[derive(Debug, Serialize, Deserialize)]
struct Clock {
    swept_ms: u64,
    blind: BTreeMap<Arc<str>, Loss>,
    next_number: u32,
}

impl Detector {
    /// Returns the rows that changed since the last call, ordered by key; `None` deletes a row. Together with the rows
    /// stored before, they form the whole state. If the caller fails to store them, it must drop the detector and
    /// restore a new one.
    pub fn take_rows(&mut self) -> Vec<Row> {
        let mut rows: BTreeMap<Vec<u8>, Option<Vec<u8>>> =
            std::mem::take(&mut self.obsolete_rows).into_iter().map(|key| (key, None)).collect();
        let clock = encode(&Clock {
            swept_ms: self.swept_ms,
            blind: self.losses.clone(),
            next_number: self.streams.next_number,
        });
        if clock != self.stored_clock {
            self.stored_clock.clone_from(&clock);
            rows.insert(vec![CLOCK], Some(clock));
        }
        let mut memory = Vec::new();
        self.streams.take(
            |number, stream| {
                rows.insert([&[STREAM][..], &number.to_be_bytes()].concat(), stream.map(encode));
            },
            |(number, time_ms, id), is_added| {
                memory.push((remembered_key((number, time_ms, id)), is_added.then(|| encode(&()))));
            },
        );
        rows.extend(memory);
        for (name, used) in self.quotas.take() {
            rows.insert([&[QUOTA][..], &name].concat(), used.as_ref().map(encode));
        }
        for correlator in &mut self.correlators {
            correlator.take_rows(&mut rows);
        }
        rows.into_iter().collect()
    }

    /// Restores a detector from stored rows, in any order. A damaged row affects only the state that it belongs to.
    ///
    /// # Errors
    /// Returns an error if there are rows and all of them are damaged.
    pub fn restore(
        rules: impl Into<Arc<RuleSet>>,
        options: Options,
        rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(Self, Restored), RestoreError> {
        let rows: Vec<(Vec<u8>, Vec<u8>)> = rows.into_iter().collect();
        let mut detector = Self::new(rules, options);
        let by_name =
            detector.correlators.iter().enumerate().flat_map(|(index, one)| {
                [(one.name(), (index, Part::State)), (one.bursts_name(), (index, Part::Bursts))]
            });
        let mut decoded = Decoded { by_name: by_name.collect(), ..Decoded::default() };
        let mut restored = Restored::default();
        let mut damaged: BTreeSet<KeyId> = BTreeSet::new();
        // Decode all rows first: deduplication ids and group keys wait in `decoded` until their other rows are read. A
        // damaged row of a correlation (`ROW_KIND`) marks its group key, and any other is discarded alone.
        for (key, bytes) in &rows {
            match detector.read_row(&mut decoded, key, bytes) {
                Ok(()) => {}
                Err(Refused::Obsolete) => {
                    restored.dropped += 1;
                    detector.obsolete_rows.push(key.clone());
                }
                Err(Refused::Damaged) => match decoded.locate(key.get(1..).unwrap_or_default()) {
                    Ok((id, ..)) if key[0] == ROW_KIND => drop(damaged.insert(id)),
                    _ => detector.discard(key, &mut restored),
                },
            }
        }
        // New streams must not reuse an id that a key refers to, even if that stream's row is lost.
        let number = decoded.keys.values().filter_map(Stored::highest_stream).max();
        let number = number.map_or(0, |number| number.saturating_add(1));
        detector.streams.next_number = detector.streams.next_number.max(number);
        for event in decoded.memory.split_off(0) {
            if !detector.streams.remember(event) {
                detector.discard(&remembered_key(event), &mut restored);
            }
        }
        // Keys are sorted by correlation, so each change of the index is one more correlation that keeps its state.
        let mut last = None;
        for (id, stored) in std::mem::take(&mut decoded.keys) {
            if damaged.contains(&id) || detector.correlators[id.0].restore(stored).is_err() {
                damaged.insert(id);
                continue;
            }
            restored.keys += 1;
            restored.carried += usize::from(last.replace(id.0) != Some(id.0));
        }
        // One damaged row invalidates all rows of its group key.
        if !damaged.is_empty() {
            let of_damaged = |key: &&(Vec<u8>, Vec<u8>)| {
                let (kind, suffix) = key.0.split_first().unwrap_or((&0, &[]));
                *kind == ROW_KIND && decoded.locate(suffix).is_ok_and(|(id, ..)| damaged.contains(&id))
            };
            for (key, _) in rows.iter().filter(of_damaged) {
                detector.discard(key, &mut restored);
            }
        }
        detector.usage = detector.correlators.iter().map(Correlator::usage).sum();
        detector.streams.tick(detector.swept_ms);
        if restored.damaged == rows.len() && !rows.is_empty() {
            return Err(RestoreError::Unreadable { rows: rows.len() });
        }
        Ok((detector, restored))
    }

    fn read_row(&mut self, decoded: &mut Decoded, key: &[u8], bytes: &[u8]) -> Result<(), Refused> {
        let (kind, suffix) = key.split_first().ok_or(Refused::Damaged)?;
        match *kind {
            CLOCK => {
                let clock: Clock = decode(bytes)?;
                self.swept_ms = clock.swept_ms;
                self.losses = clock.blind;
                self.streams.next_number = self.streams.next_number.max(clock.next_number);
                self.stored_clock = bytes.to_vec();
            }
            STREAM => {
                let number = suffix.try_into().map_err(|_| Refused::Damaged)?;
                self.streams.restore(u32::from_be_bytes(number), decode::<Stream>(bytes)?);
            }
            REMEMBERED => {
                decode::<()>(bytes)?;
                decoded.memory.push(remembered(suffix).ok_or(Refused::Damaged)?);
            }
            QUOTA => self.quotas.restore(decode(bytes)?),
            ROW_KIND => {
                let (key, part, rest) = decoded.locate(suffix)?;
                let stored = decoded.keys.entry(key).or_default();
                match part {
                    Part::State => stored.read(rest, bytes)?,
                    Part::Bursts => stored.read_bursts(bytes)?,
                }
            }
            _ => return Err(Refused::Damaged),
        }
        Ok(())
    }

    /// Counts a damaged row and lists it for deletion and for the next report of lost state.
    fn discard(&mut self, key: &[u8], restored: &mut Restored) {
        restored.damaged += 1;
        let name = key.get(1..).and_then(|suffix| suffix.split_first_chunk::<NAME_BYTES>());
        let name = name.filter(|_| key[0] == ROW_KIND).map(|(name, _)| *name);
        let has = |one: &&Correlator| name.is_some_and(|name| name == one.name() || name == one.bursts_name());
        let of = self.correlators.iter().find(has);
        let reference = of.map(|correlator| &correlator.plan.header.reference);
        let rule = reference.map_or_else(
            || ("state".into(), "State of the detector".into()),
            |reference| (reference.id.clone(), reference.title.clone()),
        );
        self.damaged_rows.entry(rule).or_default().rows += 1;
        self.obsolete_rows.push(key.to_vec());
    }

    /// Returns the rules, to be shared with another detector.
    pub fn shared_rules(&self) -> Arc<RuleSet> {
        Arc::clone(&self.rules)
    }
}

fn remembered_key((number, time_ms, id): Remembered) -> Vec<u8> {
    [&[REMEMBERED][..], &number.to_be_bytes(), &time_ms.to_be_bytes(), id.as_bytes()].concat()
}

fn remembered(suffix: &[u8]) -> Option<(u32, u64, EventId)> {
    let (number, rest) = suffix.split_first_chunk()?;
    let (time, rest) = rest.split_first_chunk()?;
    let id: [u8; 16] = rest.try_into().ok()?;
    Some((u32::from_be_bytes(*number), u64::from_be_bytes(*time), EventId::from_bytes(id)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::correlation::EvictionCounts;
    use std::fmt::Debug;

    /// Checks that a row is encoded as expected and decodes to the same value.
    #[track_caller]
    fn check<T: Serialize + for<'a> Deserialize<'a> + Debug>(row: &T, golden: &str) {
        let hex: String = encode(row).iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden, "row encoding changed: add a new row kind and keep decoding the old format");
        let read: T = decode(&encode(row)).expect("encoded row decodes");
        assert_eq!(format!("{read:?}"), format!("{row:?}"));
    }

    #[test]
    fn rows_are_written_as_they_were() {
        let lost =
            EvictionCounts { keys: 1, entries: 2, early: 3, remembered: 4, streams: 5, late: 6, stalled: 7, rows: 8 };
        let blind = BTreeMap::from([("x".into(), Loss::example(lost))]);
        check(&Clock { swept_ms: 300, blind, next_number: 3 }, "01ac02010178015801010203040506070803");
        check(&Stream::example(), "01096576656e74732f657501689003ac02f403f303020109");
        assert_eq!((CLOCK, STREAM, REMEMBERED, ROW_KIND, QUOTA), (5, 6, 2, 3, 4));
    }
}
