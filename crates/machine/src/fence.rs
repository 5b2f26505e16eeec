//! Fences: decisions of the control plane that a region enforces in the order of its own log.
//!
//! Any node builds transactions, from a copy of the control plane that may be behind. Once a fence stands, a transaction
//! that was built without knowing of the decision is deferred. The answer to a fence names all writes that passed before
//! it, so that whoever has the answers of all regions knows which changes to wait for.

use crate::command::{Deferral, KnownTable, Outcome};
use crate::data::{Step, stored};
use crate::draft::AuditDraft;
use crate::keys;
use model::codec::encode;
use model::{Hlc, Record, TableId, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The place of a whole tenant's fences. No table has this id.
const TENANT: TableId = TableId::new(0);

/// A fence for a tenant's writes. Raising it again changes nothing. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fence {
    /// Writes of the table have to know this version of it.
    Constraints(TableId, u32),
    /// Records of the table that were last changed before this time wait until the home region has judged them.
    Expiry(TableId, Hlc),
    /// The tenant takes no more writes.
    Tenant,
    /// Records are erased, with everything that this region has written to them so far.
    Records(ErasedRecords),
}

/// The records of an erasure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ErasedRecords {
    /// The number of the erasure.
    pub erasure: u64,
    /// The time of the request, in Unix milliseconds.
    pub at_ms: u64,
    /// The keys, by table.
    pub keys: BTreeMap<TableId, BTreeSet<String>>,
    /// The changes that this region had made with its first fence, if the erasure was begun again.
    pub earlier: Option<VersionVector>,
    /// The audit draft.
    pub draft: AuditDraft,
}

/// The fences of a table in this region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fences {
    /// The version of the table that its indexes follow.
    pub(super) defined: u32,
    /// See [`Fence::Constraints`].
    pub(super) constraints: u32,
    /// See [`Fence::Expiry`].
    pub(super) expiry: Hlc,
}

impl Fences {
    /// Returns why a change of a record has to wait, if it has to.
    pub(super) fn defer(self, known: &KnownTable, old: Option<&Record>) -> Option<Deferral> {
        if known.version < self.constraints {
            return Some(Deferral::Outdated);
        }
        // A hold or a longer time may have ended the expiry without lifting its fence.
        let before = self.expiry.min(known.expires_before);
        old.filter(|old| before > Hlc::ZERO && old.exists() && old.version().hlc < before).map(|_| Deferral::Expiring)
    }
}

impl Step<'_> {
    pub(super) fn fence(&mut self, tenant: TenantId, fence: Fence) -> io::Result<Outcome> {
        let (table, constraints, expiry) = match fence {
            Fence::Constraints(table, version) => (table, version, Hlc::ZERO),
            Fence::Expiry(table, before) => (table, 0, before),
            Fence::Tenant => (TENANT, u32::MAX, Hlc::ZERO),
            Fence::Records(records) => return self.erase_once(tenant, &records).map(Outcome::Reached),
        };
        let old = self.fences(tenant, table)?;
        let new = Fences { constraints: old.constraints.max(constraints), expiry: old.expiry.max(expiry), ..old };
        self.keep_fences(tenant, table, new);
        Ok(Outcome::Reached(self.own_changes(tenant)))
    }

    /// Erases records, unless this region has done so. A record that has such a key by now is another one.
    fn erase_once(&mut self, tenant: TenantId, records: &ErasedRecords) -> io::Result<VersionVector> {
        let row = keys::erasure(records.erasure);
        if let Some(done) = self.view.get(keys::DUTY, &row)? {
            return stored(&done);
        }
        let own: Option<Vec<VersionVector>> =
            self.view.get(keys::DUTY, &keys::earlier_erasure(records.erasure))?.as_deref().map(stored).transpose()?;
        let changes = self.state.values.vector(tenant.partition(self.machine.partitions));
        let has_fenced = own.iter().flatten().chain(&records.earlier).any(|earlier| changes.covers(earlier));
        self.erase_records(tenant, records, has_fenced && !self.machine.has(model::Defect::CutForgotten))?;
        let done = self.own_changes(tenant);
        self.view.put(keys::DUTY, row, encode(&done));
        Ok(done)
    }

    /// Returns the changes that this region has made in a tenant's partition, in all its incarnations.
    fn own_changes(&self, tenant: TenantId) -> VersionVector {
        let all = self.state.values.vector(tenant.partition(self.machine.partitions));
        all.iter().filter(|(origin, _)| origin.region == self.machine.origin.region).collect()
    }

    /// Returns whether a tenant takes no more writes.
    pub(super) fn is_closed(&mut self, tenant: TenantId) -> io::Result<bool> {
        Ok(self.fences(tenant, TENANT)?.constraints > 0)
    }

    pub(super) fn fences(&mut self, tenant: TenantId, table: TableId) -> io::Result<Fences> {
        if let Some(known) = self.state.fences.get(&(tenant, table)) {
            return Ok(*known);
        }
        let row = self.view.get(keys::DUTY, &keys::fences(tenant, table))?;
        let found = row.as_deref().map(stored).transpose()?.unwrap_or_default();
        self.state.fences.insert((tenant, table), found);
        Ok(found)
    }

    pub(super) fn keep_fences(&mut self, tenant: TenantId, table: TableId, fences: Fences) {
        self.view.put(keys::DUTY, keys::fences(tenant, table), encode(&fences));
        self.state.fences.insert((tenant, table), fences);
    }
}
