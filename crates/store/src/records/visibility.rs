//! The state, other than changes, that decides how a session sees a table's records: its field mask, restrictions, and
//! lost regions. The change feed cannot deliver it, so a position carries its digests, and a live view is refused once
//! they differ.
//!
//! No digest depends on a record's key, or on a field that the session may not see.

use api::types::Requester;
use model::codec::encode;
use replica::Node;
use replica::auth::authorize::AuthorizedTable;
use serde::Serialize;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Visibility {
    user: u64,
    /// The highest id of a visible field.
    last_field: u64,
    /// The digest of the visible fields.
    fields: u64,
    /// The digest of restrictions, and of the losses of regions.
    records: u64,
    /// The time of the last beginning or end of a restriction that the consumer knows.
    pub(super) restrictions_ms: u64,
}

impl Visibility {
    pub(super) fn of(node: &Node, who: &Requester, target: &AuthorizedTable) -> Self {
        let last_field = target.table.fields.iter().map(|field| u64::from(field.id.get())).max().unwrap_or(0);
        let fields = fields_digest(target, last_field);
        let records = records_digest(node, target);
        let restrictions_ms = target.restricted.changes().map(|(at_ms, _)| at_ms).max().unwrap_or(0);
        Self { user: who.session.user().get(), last_field, fields, records, restrictions_ms }
    }

    pub(super) const fn knowing(self, restrictions_ms: u64) -> Self {
        Self { restrictions_ms, ..self }
    }

    /// Returns whether records that were read with `self` still look the same. The field digest is ignored if the
    /// position was handed over by another user.
    pub(super) fn holds(self, now: Self, target: &AuthorizedTable) -> bool {
        self.records == now.records && (self.user != now.user || self.fields == fields_digest(target, self.last_field))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let numbers: Option<Vec<u64>> = text.split('.').map(|number| u64::from_str_radix(number, 16).ok()).collect();
        let [user, last_field, fields, records, restrictions_ms] = numbers?.try_into().ok()?;
        Some(Self { user, last_field, fields, records, restrictions_ms })
    }
}

impl fmt::Display for Visibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:x}.{:x}.{:x}.{:x}.{:x}",
            self.user, self.last_field, self.fields, self.records, self.restrictions_ms
        )
    }
}

/// Leaves out later fields if the session sees all: these are new, so their values come as changes.
fn fields_digest(target: &AuthorizedTable, last_field: u64) -> u64 {
    let is_whole = target.mask.allows_all();
    let fields = target.table.fields.iter().filter(|field| !is_whole || u64::from(field.id.get()) <= last_field);
    digest(&(is_whole, fields.collect::<Vec<_>>()))
}

/// Includes lifted restrictions, since a page may have been read while they held.
fn records_digest(node: &Node, target: &AuthorizedTable) -> u64 {
    let control = node.control();
    let tenant = &target.tenant;
    let restrictions: Vec<u64> = target.restricted.changes().map(|(at_ms, _)| at_ms).collect();
    let begun_anew = control.incarnations.iter().filter(|(region, _)| tenant.allowed_regions.contains(region));
    let forgotten = control.topology.former_regions.values().filter(|region| region.cuts.is_some());
    digest(&(restrictions, begun_anew.collect::<Vec<_>>(), forgotten.count()))
}

fn digest(facts: &impl Serialize) -> u64 {
    u64::from_be_bytes(*blake3::hash(&encode(facts)).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
