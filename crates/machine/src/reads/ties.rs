//! Reads an index as if it had only its leading fields, so that hidden fields do not determine the order of records.
//!
//! Entries with equal values in the leading fields form a run. Each run is read whole, and sorted by record key.

use crate::records::index::record_of;
use model::index::{encoded_values_size, prefix_end};
use std::io;
use std::iter::Peekable;

/// The highest number of entries in a run. A read that meets a longer one fails with [`TOO_MANY`].
const RUN_ENTRIES_MAX: usize = 50_000;
/// The kind of error for a run that is too long to sort. Reads of storage never return it.
pub(crate) const TOO_MANY: io::ErrorKind = io::ErrorKind::QuotaExceeded;

/// An index entry: its key, and the offset at which the record's key begins in it.
pub(crate) type Entry = (Vec<u8>, Vec<u8>);

/// The order of an index by its leading fields, then by record key.
#[derive(Clone, Copy)]
pub(crate) struct Ties {
    /// The size of the prefix that all entries of the index share.
    pub(crate) prefix_bytes: usize,
    /// The number of leading fields.
    pub(crate) fields: usize,
    pub(crate) descending: bool,
}

/// The entries of a run that are still to come.
#[derive(Default)]
struct Run {
    shared: Vec<u8>,
    /// The keys of their records; the next one is last.
    keys: Vec<String>,
}

impl Ties {
    /// Returns the exclusive bound from which a scan of the stored entries gets the whole run of this entry.
    pub(crate) fn before_run(self, entry: &[u8]) -> Vec<u8> {
        let shared = self.shared(entry).to_vec();
        if self.descending { prefix_end(shared).unwrap_or_default() } else { shared }
    }

    /// Converts stored entries to those of an index on the leading fields, and skips the ones up to `after`.
    pub(crate) fn sort(
        self,
        stored: impl Iterator<Item = io::Result<Entry>>,
        after: Option<Vec<u8>>,
    ) -> impl Iterator<Item = io::Result<Entry>> {
        let mut stored = stored.peekable();
        let mut run = Run::default();
        let entries = std::iter::from_fn(move || {
            if run.keys.is_empty() {
                match self.next_run(&mut stored) {
                    Ok(next) => run = next,
                    Err(error) => return Some(Err(error)),
                }
            }
            let key = run.keys.pop()?;
            let offset = u16::try_from(run.shared.len()).expect("index limits keep an entry's size within u16");
            Some(Ok(([run.shared.as_slice(), key.as_bytes()].concat(), offset.to_be_bytes().to_vec())))
        });
        entries.skip_while(move |entry: &io::Result<Entry>| match (entry, &after) {
            (Ok((key, _)), Some(after)) if self.descending => key >= after,
            (Ok((key, _)), Some(after)) => key <= after,
            _ => false,
        })
    }

    /// Returns the part of an entry's key that its run shares.
    fn shared(self, entry: &[u8]) -> &[u8] {
        let size = entry.get(self.prefix_bytes..).and_then(|values| encoded_values_size(values, self.fields));
        size.map_or(entry, |size| &entry[..self.prefix_bytes + size])
    }

    /// Reads the next run, which is empty at the end.
    fn next_run(self, stored: &mut Peekable<impl Iterator<Item = io::Result<Entry>>>) -> io::Result<Run> {
        let Some((first, offset)) = stored.next().transpose()? else { return Ok(Run::default()) };
        let key_of = |entry: &[u8], offset: &[u8]| record_of(entry, offset).unwrap_or_default().to_owned();
        let shared = self.shared(&first).to_vec();
        let mut keys = vec![key_of(&first, &offset)];
        // An error is taken too: a run that lacks entries must not be returned.
        let belongs = |entry: &io::Result<Entry>| entry.as_ref().ok().is_none_or(|(key, _)| key.starts_with(&shared));
        while let Some(entry) = stored.next_if(belongs) {
            if keys.len() == RUN_ENTRIES_MAX {
                return Err(io::Error::new(TOO_MANY, "too many records with equal values to sort"));
            }
            let (entry, offset) = entry?;
            keys.push(key_of(&entry, &offset));
        }
        keys.sort_unstable();
        if !self.descending {
            keys.reverse();
        }
        Ok(Run { shared, keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Value;
    use model::index::append_value;
    use proptest::prelude::*;

    fn entry(values: &[&Value], key: &str) -> Entry {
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
        fn entries_continue_like_those_of_an_index_on_the_leading_fields(
            records in proptest::collection::btree_map("[a-c]{1,2}", (value(), value()), 1..12),
            last in 0..12_usize,
            descending in any::<bool>(),
        ) {
            let mut stored: Vec<Entry> = records.iter().map(|(key, (lead, tail))| entry(&[lead, tail], key)).collect();
            let mut expected: Vec<Entry> = records.iter().map(|(key, (lead, _))| entry(&[lead], key)).collect();
            for entries in [&mut stored, &mut expected] {
                entries.sort_by(|one, other| if descending { other.cmp(one) } else { one.cmp(other) });
            }
            let ties = Ties { prefix_bytes: 1, fields: 1, descending };
            let after = expected.get(last).map(|(key, _)| key.clone());
            if let Some(after) = &after {
                let bound = ties.before_run(after);
                stored.retain(|(key, _)| if descending { *key < bound } else { *key > bound });
                expected.drain(..=last);
            }
            let sorted: Vec<Entry> = ties.sort(stored.into_iter().map(Ok), after).map(Result::unwrap).collect();
            prop_assert_eq!(sorted, expected);
        }
    }

    #[test]
    fn a_run_that_is_too_long_is_refused() {
        let ties = Ties { prefix_bytes: 1, fields: 1, descending: false };
        let first = |count: usize| {
            let stored = (0..count).map(|key| Ok(entry(&[&Value::Null, &Value::Null], &key.to_string())));
            ties.sort(stored, None).next().unwrap().map_err(|error| error.kind())
        };
        assert_eq!(first(RUN_ENTRIES_MAX), Ok(entry(&[&Value::Null], "0")));
        assert_eq!(first(RUN_ENTRIES_MAX + 1), Err(TOO_MANY));
    }
}
