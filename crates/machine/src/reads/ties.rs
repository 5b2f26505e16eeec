//! Reads an index as if it had only its leading fields, so that hidden fields do not determine the order of records.
//!
//! Entries with equal values in the leading fields form a run. Each run is read whole, and sorted by record key.

use crate::records::index::entry_record_key;
use model::index::{encoded_values_size, prefix_end};
use std::io;
use std::iter::Peekable;

/// The highest number of entries in a run. A read that meets a longer one fails with [`TOO_MANY_TO_SORT`].
const RUN_ENTRIES_MAX: usize = 50_000;
/// The kind of error for a run that is too long to sort. Reads of storage never return it.
pub(crate) const TOO_MANY_TO_SORT: io::ErrorKind = io::ErrorKind::QuotaExceeded;

/// An index entry: its key, and the offset at which the record's key begins in it.
pub(crate) type IndexEntry = (Vec<u8>, Vec<u8>);

/// The order of an index by its leading fields, then by record key.
#[derive(Clone, Copy)]
pub(crate) struct TieSorter {
    /// The size of the prefix that all entries of the index share.
    pub(crate) prefix_bytes: usize,
    /// The number of leading fields.
    pub(crate) leading_fields: usize,
    pub(crate) descending: bool,
}

/// The entries of a run that are still to come.
#[derive(Default)]
struct TieRun {
    prefix: Vec<u8>,
    /// The keys of their records; the next one is last.
    keys: Vec<String>,
}

impl TieSorter {
    /// Returns the exclusive bound from which a scan of the stored entries gets the whole run of this entry.
    pub(crate) fn run_start_bound(self, entry: &[u8]) -> Vec<u8> {
        let prefix = self.run_prefix(entry).to_vec();
        if self.descending { prefix_end(prefix).unwrap_or_default() } else { prefix }
    }

    /// Converts stored entries to those of an index on the leading fields, and skips the ones up to `after`.
    pub(crate) fn sort(
        self,
        stored: impl Iterator<Item = io::Result<IndexEntry>>,
        after: Option<Vec<u8>>,
    ) -> impl Iterator<Item = io::Result<IndexEntry>> {
        let mut stored = stored.peekable();
        let mut run = TieRun::default();
        let entries = std::iter::from_fn(move || {
            if run.keys.is_empty() {
                match self.next_run(&mut stored) {
                    Ok(next) => run = next,
                    Err(error) => return Some(Err(error)),
                }
            }
            let key = run.keys.pop()?;
            let offset = u16::try_from(run.prefix.len()).expect("index limits keep an entry's size within u16");
            Some(Ok(([run.prefix.as_slice(), key.as_bytes()].concat(), offset.to_be_bytes().to_vec())))
        });
        entries.skip_while(move |entry: &io::Result<IndexEntry>| match (entry, &after) {
            (Ok((key, _)), Some(after)) if self.descending => key >= after,
            (Ok((key, _)), Some(after)) => key <= after,
            _ => false,
        })
    }

    /// Returns the part of an entry's key that its run shares.
    fn run_prefix(self, entry: &[u8]) -> &[u8] {
        let size = entry.get(self.prefix_bytes..).and_then(|values| encoded_values_size(values, self.leading_fields));
        size.map_or(entry, |size| &entry[..self.prefix_bytes + size])
    }

    /// Reads the next run, which is empty at the end.
    fn next_run(self, stored: &mut Peekable<impl Iterator<Item = io::Result<IndexEntry>>>) -> io::Result<TieRun> {
        let Some((first, offset)) = stored.next().transpose()? else { return Ok(TieRun::default()) };
        let record_key = |entry: &[u8], offset: &[u8]| entry_record_key(entry, offset).unwrap_or_default().to_owned();
        let prefix = self.run_prefix(&first).to_vec();
        let mut keys = vec![record_key(&first, &offset)];
        // An error is taken too: a run that lacks entries must not be returned.
        let is_in_run =
            |entry: &io::Result<IndexEntry>| entry.as_ref().ok().is_none_or(|(key, _)| key.starts_with(&prefix));
        while let Some(entry) = stored.next_if(is_in_run) {
            if keys.len() == RUN_ENTRIES_MAX {
                return Err(io::Error::new(TOO_MANY_TO_SORT, "too many records with equal values to sort"));
            }
            let (entry, offset) = entry?;
            keys.push(record_key(&entry, &offset));
        }
        keys.sort_unstable();
        if !self.descending {
            keys.reverse();
        }
        Ok(TieRun { prefix, keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Value;
    use model::index::append_value;
    use proptest::prelude::*;

    fn entry(values: &[&Value], key: &str) -> IndexEntry {
        let mut bytes = b"y".to_vec();
        values.iter().for_each(|value| append_value(&mut bytes, value));
        let offset = u16::try_from(bytes.len()).unwrap().to_be_bytes().to_vec();
        ([bytes.as_slice(), key.as_bytes()].concat(), offset)
    }

    fn value() -> impl Strategy<Value = Value> {
        let texts = ["", "\0", "a", "a\0\0b"].map(|text| Value::Text(text.into()));
        let decimal = Value::from_json(model::FieldKind::Decimal, &serde_json::json!("1.5")).unwrap();
        let others = [Value::Null, Value::Bool(false), Value::Int(0), Value::Float(0.5), Value::Date(0), decimal];
        proptest::sample::select([texts.as_slice(), others.as_slice()].concat())
    }

    proptest! {
        #[test]
        fn sorting_by_index_prefix_ignores_remaining_index_fields(
            records in proptest::collection::btree_map("[a-c]{1,2}", (value(), value()), 1..12),
            last in 0..12_usize,
            descending in any::<bool>(),
        ) {
            let mut stored: Vec<IndexEntry> = records.iter().map(|(key, (lead, tail))| entry(&[lead, tail], key)).collect();
            let mut expected: Vec<IndexEntry> = records.iter().map(|(key, (lead, _))| entry(&[lead], key)).collect();
            for entries in [&mut stored, &mut expected] {
                entries.sort_by(|a, b| if descending { b.cmp(a) } else { a.cmp(b) });
            }
            let ties = TieSorter { prefix_bytes: 1, leading_fields: 1, descending };
            let after = expected.get(last).map(|(key, _)| key.clone());
            if let Some(after) = &after {
                let bound = ties.run_start_bound(after);
                stored.retain(|(key, _)| if descending { *key < bound } else { *key > bound });
                expected.drain(..=last);
            }
            let sorted: Vec<IndexEntry> = ties.sort(stored.into_iter().map(Ok), after).map(Result::unwrap).collect();
            prop_assert_eq!(sorted, expected);
        }
    }

    #[test]
    fn sorting_by_index_prefix_fails_with_too_many_ties() {
        let ties = TieSorter { prefix_bytes: 1, leading_fields: 1, descending: false };
        let first = |count: usize| {
            let stored = (0..count).map(|key| Ok(entry(&[&Value::Null, &Value::Null], &key.to_string())));
            ties.sort(stored, None).next().unwrap().map_err(|error| error.kind())
        };
        assert_eq!(first(RUN_ENTRIES_MAX), Ok(entry(&[&Value::Null], "0")));
        assert_eq!(first(RUN_ENTRIES_MAX + 1), Err(TOO_MANY_TO_SORT));
    }
}
