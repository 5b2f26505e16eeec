//! The detector's state as rows. The caller stores them together with the read position and the effects.
//!
//! Only state that cannot be derived is stored: streams, deduplication ids, quotas, and the keys of each correlation
//! with their entries. The first byte of a row's key is its kind.
//!
//! Invariant: a detector that is restored from all rows continues as if it had never stopped, and reports nothing
//! twice. A damaged row of a correlation costs only its group key.

use super::streams::{DedupEntry, StreamState};
use super::{Detector, DetectorOptions, RuleLoss};
use crate::correlation::{Correlator, ROW_KIND, STATE_ID_BYTES, StateId, StoredKey};
use crate::id::EventId;
use crate::rules::RuleSet;
use model::codec::{CodecError, decode, encode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The key and the bytes of a row; `None` deletes the row.
pub type RowChange = (Vec<u8>, Option<Vec<u8>>);

// The kinds of rows. A number is never used again for another kind.
const META_ROW: u8 = 5;
const STREAM_ROW: u8 = 6;
const DEDUP_ROW: u8 = 2;
const QUOTA_ROW: u8 = 4;

/// The result of restoring a detector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreSummary {
    /// The number of correlations that continue with their state.
    pub retained: usize,
    /// The number of keys of these correlations.
    pub keys: usize,
    /// The number of rows whose rule was removed or changed. The next [`Detector::take_changed_rows`] deletes them.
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
enum RowError {
    /// It belongs to no rule.
    Obsolete,
    /// It cannot be read.
    Damaged,
}

impl From<CodecError> for RowError {
    fn from(_: CodecError) -> Self {
        Self::Damaged
    }
}

/// Identifies a group key: the index of its correlation and the hash of its values.
type KeyId = (usize, StateId);

/// The part of a correlation's state that a state id stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StatePart {
    Entries,
    Bursts,
}

/// Rows that were decoded but not yet assigned.
#[derive(Default)]
struct DecodedRows {
    by_state_id: BTreeMap<StateId, (usize, StatePart)>,
    dedup_entries: Vec<DedupEntry>,
    keys: BTreeMap<KeyId, StoredKey>,
}

impl DecodedRows {
    /// Splits a correlation's row key, without its kind, into group key, part and the rest (an entry's order key).
    fn locate<'a>(&self, suffix: &'a [u8]) -> Result<(KeyId, StatePart, &'a [u8]), RowError> {
        let (state_id, rest) = suffix.split_first_chunk().ok_or(RowError::Damaged)?;
        let (group, rest) = rest.split_first_chunk().ok_or(RowError::Damaged)?;
        let (correlation, part) = self.by_state_id.get(state_id).ok_or(RowError::Obsolete)?;
        Ok(((*correlation, *group), *part, rest))
    }
}

/// The row with the state that belongs to no stream and no correlation.
#[derive(Debug, Serialize, Deserialize)]
struct MetaRow {
    last_sweep_ms: u64,
    losses: BTreeMap<Arc<str>, RuleLoss>,
    next_stream_id: u32,
}

impl Detector {
    /// Returns the rows that changed since the last call, ordered by key; `None` deletes a row. Together with the rows
    /// stored before, they form the whole state. If the caller fails to store them, it must drop the detector and
    /// restore a new one.
    pub fn take_changed_rows(&mut self) -> Vec<RowChange> {
        let mut rows: BTreeMap<Vec<u8>, Option<Vec<u8>>> =
            std::mem::take(&mut self.obsolete_rows).into_iter().map(|key| (key, None)).collect();
        let meta_row = encode(&MetaRow {
            last_sweep_ms: self.last_sweep_ms,
            losses: self.losses.clone(),
            next_stream_id: self.streams.next_id,
        });
        if meta_row != self.stored_meta_row {
            self.stored_meta_row.clone_from(&meta_row);
            rows.insert(vec![META_ROW], Some(meta_row));
        }
        let mut dedup_rows = Vec::new();
        self.streams.take_changes(
            |stream_id, stream| {
                rows.insert([&[STREAM_ROW][..], &stream_id.to_be_bytes()].concat(), stream.map(encode));
            },
            |(stream_id, time_ms, id), is_added| {
                dedup_rows.push((dedup_row_key((stream_id, time_ms, id)), is_added.then(|| encode(&()))));
            },
        );
        rows.extend(dedup_rows);
        for (counter_id, counter) in self.quotas.take_changes() {
            rows.insert([&[QUOTA_ROW][..], &counter_id].concat(), counter.as_ref().map(encode));
        }
        for correlator in &mut self.correlators {
            correlator.take_changed_rows(&mut rows);
        }
        rows.into_iter().collect()
    }

    /// Restores a detector from stored rows, in any order. A damaged row affects only the state that it belongs to.
    ///
    /// # Errors
    /// Returns an error if there are rows and all of them are damaged.
    pub fn restore(
        rules: impl Into<Arc<RuleSet>>,
        options: DetectorOptions,
        rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<(Self, RestoreSummary), RestoreError> {
        let rows: Vec<(Vec<u8>, Vec<u8>)> = rows.into_iter().collect();
        let mut detector = Self::new(rules, options);
        let by_state_id = detector.correlators.iter().enumerate().flat_map(|(index, correlator)| {
            [(correlator.state_id(), (index, StatePart::Entries)), (correlator.bursts_id(), (index, StatePart::Bursts))]
        });
        let mut decoded = DecodedRows { by_state_id: by_state_id.collect(), ..DecodedRows::default() };
        let mut summary = RestoreSummary::default();
        let mut damaged: BTreeSet<KeyId> = BTreeSet::new();
        // Decode all rows first: deduplication ids and group keys wait in `decoded` until their other rows are read. A
        // damaged row of a correlation (`ROW_KIND`) marks its group key, and any other is discarded alone.
        for (key, bytes) in &rows {
            match detector.read_row(&mut decoded, key, bytes) {
                Ok(()) => {}
                Err(RowError::Obsolete) => {
                    summary.dropped += 1;
                    detector.obsolete_rows.push(key.clone());
                }
                Err(RowError::Damaged) => match decoded.locate(key.get(1..).unwrap_or_default()) {
                    Ok((id, ..)) if key[0] == ROW_KIND => drop(damaged.insert(id)),
                    _ => detector.discard(key, &mut summary),
                },
            }
        }
        // New streams must not reuse an id that a key refers to, even if that stream's row is lost.
        let next_stream_id = decoded.keys.values().filter_map(StoredKey::highest_stream).max();
        let next_stream_id = next_stream_id.map_or(0, |next_stream_id| next_stream_id.saturating_add(1));
        detector.streams.next_id = detector.streams.next_id.max(next_stream_id);
        for dedup_entry in decoded.dedup_entries.split_off(0) {
            if !detector.streams.restore_dedup_entry(dedup_entry) {
                detector.discard(&dedup_row_key(dedup_entry), &mut summary);
            }
        }
        // Keys are sorted by correlation, so each change of the index is one more correlation that keeps its state.
        let mut last_correlation = None;
        for (id, stored) in std::mem::take(&mut decoded.keys) {
            if damaged.contains(&id) || detector.correlators[id.0].restore(stored).is_err() {
                damaged.insert(id);
                continue;
            }
            summary.keys += 1;
            summary.retained += usize::from(last_correlation.replace(id.0) != Some(id.0));
        }
        // One damaged row invalidates all rows of its group key.
        if !damaged.is_empty() {
            let belongs_to_damaged = |key: &&(Vec<u8>, Vec<u8>)| {
                let (kind, suffix) = key.0.split_first().unwrap_or((&0, &[]));
                *kind == ROW_KIND && decoded.locate(suffix).is_ok_and(|(id, ..)| damaged.contains(&id))
            };
            for (key, _) in rows.iter().filter(belongs_to_damaged) {
                detector.discard(key, &mut summary);
            }
        }
        detector.usage = detector.correlators.iter().map(Correlator::usage).sum();
        detector.streams.tick(detector.last_sweep_ms);
        if summary.damaged == rows.len() && !rows.is_empty() {
            return Err(RestoreError::Unreadable { rows: rows.len() });
        }
        Ok((detector, summary))
    }

    fn read_row(&mut self, decoded: &mut DecodedRows, key: &[u8], bytes: &[u8]) -> Result<(), RowError> {
        let (kind, suffix) = key.split_first().ok_or(RowError::Damaged)?;
        match *kind {
            META_ROW => {
                let meta_row: MetaRow = decode(bytes)?;
                self.last_sweep_ms = meta_row.last_sweep_ms;
                self.losses = meta_row.losses;
                self.streams.next_id = self.streams.next_id.max(meta_row.next_stream_id);
                self.stored_meta_row = bytes.to_vec();
            }
            STREAM_ROW => {
                let stream_id = suffix.try_into().map_err(|_| RowError::Damaged)?;
                self.streams.restore(u32::from_be_bytes(stream_id), decode::<StreamState>(bytes)?);
            }
            DEDUP_ROW => {
                decode::<()>(bytes)?;
                decoded.dedup_entries.push(parse_dedup_key(suffix).ok_or(RowError::Damaged)?);
            }
            QUOTA_ROW => self.quotas.restore(decode(bytes)?),
            ROW_KIND => {
                let (key, part, rest) = decoded.locate(suffix)?;
                let stored = decoded.keys.entry(key).or_default();
                match part {
                    StatePart::Entries => stored.decode_row(rest, bytes)?,
                    StatePart::Bursts => stored.decode_bursts(bytes)?,
                }
            }
            _ => return Err(RowError::Damaged),
        }
        Ok(())
    }

    /// Counts a damaged row and lists it for deletion and for the next report of lost state.
    fn discard(&mut self, key: &[u8], summary: &mut RestoreSummary) {
        summary.damaged += 1;
        let state_id = key.get(1..).and_then(|suffix| suffix.split_first_chunk::<STATE_ID_BYTES>());
        let state_id = state_id.filter(|_| key[0] == ROW_KIND).map(|(state_id, _)| *state_id);
        let owns_row = |candidate: &&Correlator| {
            state_id.is_some_and(|state_id| state_id == candidate.state_id() || state_id == candidate.bursts_id())
        };
        let owner = self.correlators.iter().find(owns_row);
        let reference = owner.map(|correlator| &correlator.plan.header.reference);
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

fn dedup_row_key((stream_id, time_ms, id): DedupEntry) -> Vec<u8> {
    [&[DEDUP_ROW][..], &stream_id.to_be_bytes(), &time_ms.to_be_bytes(), id.as_bytes()].concat()
}

fn parse_dedup_key(suffix: &[u8]) -> Option<(u32, u64, EventId)> {
    let (stream_id, rest) = suffix.split_first_chunk()?;
    let (time, rest) = rest.split_first_chunk()?;
    let id: [u8; 16] = rest.try_into().ok()?;
    Some((u32::from_be_bytes(*stream_id), u64::from_be_bytes(*time), EventId::from_bytes(id)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::correlation::LossCounts;
    use std::fmt::Debug;

    /// Checks that a row is encoded as expected and decodes to the same value.
    #[track_caller]
    fn assert_encoding<T: Serialize + for<'a> Deserialize<'a> + Debug>(row: &T, golden: &str) {
        let hex: String = encode(row).iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden, "row encoding changed: add a new row kind and keep decoding the old format");
        let decoded: T = decode(&encode(row)).expect("encoded row decodes");
        assert_eq!(format!("{decoded:?}"), format!("{row:?}"));
    }

    #[test]
    fn detector_state_row_encoding_is_stable() {
        let lost = LossCounts {
            keys: 1,
            entries: 2,
            finalised_early: 3,
            dedup_ids: 4,
            streams: 5,
            late: 6,
            stalled: 7,
            rows: 8,
        };
        let losses = BTreeMap::from([("x".into(), RuleLoss::example(lost))]);
        assert_encoding(
            &MetaRow { last_sweep_ms: 300, losses, next_stream_id: 3 },
            "01ac02010178015801010203040506070803",
        );
        assert_encoding(&StreamState::example(), "01096576656e74732f657501689003ac02f403f303020109");
        assert_eq!((META_ROW, STREAM_ROW, DEDUP_ROW, ROW_KIND, QUOTA_ROW), (5, 6, 2, 3, 4));
    }
}
