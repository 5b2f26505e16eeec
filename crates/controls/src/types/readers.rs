//! The accounts that have read a data subject's records and recordings.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The readers in a part of the audit logs. The same reader can be on several pages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubjectReaders {
    /// The readers, by account.
    pub readers: Vec<SubjectReader>,
    /// The regions and periods that may have further readers. The answer is complete only if no page names any.
    pub unsearched: Vec<UnsearchedLog>,
    /// The token of the next page, for `page_token`; `null` at the end. An empty page can have one.
    pub next_page_token: Option<String>,
}

/// The reads of one account in one table and region, by one route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubjectReader {
    /// The login.
    pub account: String,
    /// The name that the table or bucket had at the time.
    pub table: String,
    /// The route: `record`, `list`, `changes`, `conflicts`, `duplicates`, `check`, `audit`, `sql`, `listen` or
    /// `metadata`.
    pub route: String,
    /// The region that served the reads.
    pub region: String,
    /// The reason why these reads may have been of other people only; `null` if they were of this person.
    pub doubt: Option<ReaderDoubt>,
    /// The number of entries in the audit log.
    pub reads: u64,
    /// The time of the first read, in Unix milliseconds.
    pub first_ms: u64,
    /// The time of the last read, in Unix milliseconds.
    pub last_ms: u64,
}

/// The reason why a reader is listed as an upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReaderDoubt {
    /// The entry of a query in SQL names the table, and no records.
    NoKeys,
    /// An erasure has removed the entry's list of records.
    KeysErased,
    /// An unrelated table has had the same name.
    NameReused,
    /// The recording has been purged, and with it the metadata that said whose it was.
    Purged,
}

/// A part of a region's audit logs that was not searched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct UnsearchedLog {
    /// The region.
    pub region: String,
    /// The reason, in words.
    pub reason: String,
    /// The end of the period, in Unix milliseconds; `null` if it has none, or that is not known.
    pub until_ms: Option<u64>,
}

impl SubjectReader {
    /// Sorts readers, and adds up those that differ only in their numbers and times.
    pub fn merge(readers: &mut Vec<Self>) {
        readers.sort_by(|left, right| left.identity().cmp(&right.identity()));
        readers.dedup_by(|next, merged| {
            let is_same = next.identity() == merged.identity();
            if is_same {
                merged.reads += next.reads;
                merged.first_ms = merged.first_ms.min(next.first_ms);
                merged.last_ms = merged.last_ms.max(next.last_ms);
            }
            is_same
        });
    }

    fn identity(&self) -> ([&str; 4], Option<ReaderDoubt>) {
        ([&self.account, &self.table, &self.route, &self.region], self.doubt)
    }
}
