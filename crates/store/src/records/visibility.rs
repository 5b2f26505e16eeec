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
    fields_digest: u64,
    /// The digest of restrictions, and of the losses of regions.
    records_digest: u64,
    /// The time of the last beginning or end of a restriction that the consumer knows.
    pub(super) restrictions_ms: u64,
}

impl Visibility {
    pub(super) fn capture(node: &Node, requester: &Requester, target: &AuthorizedTable) -> Self {
        let last_field = target.table.fields.iter().map(|field| u64::from(field.id.get())).max().unwrap_or(0);
        let fields = fields_digest(target, last_field);
        let records = records_digest(node, target);
        let restrictions_ms = target.restricted.changes().map(|(time_ms, _)| time_ms).max().unwrap_or(0);
        Self {
            user: requester.session.user().get(),
            last_field,
            fields_digest: fields,
            records_digest: records,
            restrictions_ms,
        }
    }

    pub(super) const fn with_restrictions_ms(self, restrictions_ms: u64) -> Self {
        Self { restrictions_ms, ..self }
    }

    /// Returns whether records that were read with `self` still look the same. The field digest is ignored if the
    /// position was handed over by another user.
    pub(super) fn is_still_valid(self, current: Self, target: &AuthorizedTable) -> bool {
        self.records_digest == current.records_digest
            && (self.user != current.user || self.fields_digest == fields_digest(target, self.last_field))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let numbers: Option<Vec<u64>> = text.split('.').map(|number| u64::from_str_radix(number, 16).ok()).collect();
        let [user, last_field, fields, records, restrictions_ms] = numbers?.try_into().ok()?;
        Some(Self { user, last_field, fields_digest: fields, records_digest: records, restrictions_ms })
    }
}

impl fmt::Display for Visibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:x}.{:x}.{:x}.{:x}.{:x}",
            self.user, self.last_field, self.fields_digest, self.records_digest, self.restrictions_ms
        )
    }
}

/// Leaves out later fields if the session sees all: these are new, so their values come as changes.
fn fields_digest(target: &AuthorizedTable, last_field: u64) -> u64 {
    let sees_all_fields = target.mask.allows_all();
    let fields = target.table.fields.iter().filter(|field| !sees_all_fields || u64::from(field.id.get()) <= last_field);
    digest(&(sees_all_fields, fields.collect::<Vec<_>>()))
}

/// Includes lifted restrictions, since a page may have been read while they held.
fn records_digest(node: &Node, target: &AuthorizedTable) -> u64 {
    let control = node.control();
    let tenant = &target.tenant;
    let restrictions: Vec<u64> = target.restricted.changes().map(|(time_ms, _)| time_ms).collect();
    let incarnations = control.incarnations.iter().filter(|(region, _)| tenant.allowed_regions.contains(region));
    let forgotten = control.topology.former_regions.values().filter(|region| region.cuts.is_some());
    digest(&(restrictions, incarnations.collect::<Vec<_>>(), forgotten.count()))
}

fn digest(value: &impl Serialize) -> u64 {
    u64::from_be_bytes(*blake3::hash(&encode(value)).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
