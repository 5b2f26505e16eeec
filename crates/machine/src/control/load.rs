//! Loads the control plane's state from its rows. The first byte of a key names the kind (`docs/data-on-disk.md`).

use super::state::{Control, Cut, Discarded, Erasure, Source};
use super::table;
use crate::compat::{Edition, stored_edition};
use crate::keys;
use crate::view::stored;
use identity::Profile;
use identity::access::AccessPolicy;
use identity::strict::{Proposal, StrictMode};
use model::UserId;
use model::cluster::Cluster;
use model::{RegionId, TableId, TenantId, VersionVector};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::StateStore;

impl Control {
    /// Reads all objects.
    pub fn load(space: &dyn StateStore, cluster: &Cluster) -> io::Result<Self> {
        let mut control = Self::default();
        control.set_topology(model::Topology::seed(cluster));
        for (key, value) in space.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)? {
            control.load_row(&key, &value)?;
        }
        // The objects of a backup come without the keyspace `meta`, so only their row `E` tells the feature version.
        control.edition = control.edition.max(stored_edition(space)?);
        Ok(control)
    }

    /// Reads for how many days each table keeps earlier versions. Copies keep none before they have all records.
    pub fn history_days(space: &dyn StateStore) -> io::Result<BTreeMap<(TenantId, TableId), u16>> {
        let mut control = Self::default();
        for (_, row) in space.scan(keys::DATA, Bound::Included(b"d"), Bound::Excluded(b"e"), false, usize::MAX)? {
            table::load_details(&mut control, &row)?;
        }
        for (_, row) in space.scan(keys::DATA, Bound::Included(b"ph"), Bound::Excluded(b"pi"), false, usize::MAX)? {
            control.retention.load_row(&row)?;
        }
        control.edition = Edition::NEWEST;
        let complete = control.table_details.iter().filter(|(_, details)| details.copying.is_none());
        Ok(complete.map(|(of, _)| (*of, control.version_days(of.0, of.1))).collect())
    }

    /// Decodes a row and inserts its object, replacing an earlier version.
    pub(super) fn load_row(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        match key.first() {
            Some(b'E') if key == super::dialect::ROW => self.has_legacy_sql = true,
            Some(b'E') => self.edition = stored(value)?,
            Some(b'p') => self.retention.load_row(value)?,
            Some(b't') => self.insert_tenant(stored(value)?),
            Some(b'u') => self.insert_user(stored(value)?),
            Some(b'a') => {
                let (user, profile): (_, Profile) = stored(value)?;
                self.profiles.insert(user, Arc::new(profile));
            }
            Some(b'c') => {
                let (tenant, concept): (_, AccessPolicy) = stored(value)?;
                self.access.concepts.insert(tenant, Arc::new(concept));
            }
            Some(b'l') => {
                let unmarked = |_| stored(value).map(|(key, until_ms)| (key, until_ms, Arc::default()));
                let (key, until_ms, marks) = stored(value).or_else(unmarked)?;
                self.access.marks.insert(key, marks);
                self.access.reviewed.insert(key, until_ms);
            }
            Some(b'x') => self.access.insert(stored(value)?),
            Some(b'y') => {
                let (id, roles) = stored(value)?;
                self.access.signed.insert(id, Arc::new(roles));
            }
            Some(b'b') => self.access.bound.extend([stored::<(TenantId, Option<UserId>)>(value)?]),
            Some(b'h') => {
                let (user, secrets) = stored(value)?;
                self.access.exposed.insert(user, secrets);
            }
            Some(b'm') => self.strict.extend([stored::<(TenantId, StrictMode)>(value)?]),
            Some(b'v') => {
                let proposal: Proposal = stored(value)?;
                self.proposals.insert(proposal.id, Arc::new(proposal));
            }
            Some(b'R') => {
                let (tenant, entry) = stored(value)?;
                self.insert_entry(tenant, entry);
            }
            Some(b'A') => self.earlier_attestations.extend([stored::<(UserId, Arc<_>)>(value)?]),
            Some(b'B') => self.earlier_entries.extend([stored::<(model::register::EntryKey, Arc<_>)>(value)?]),
            Some(b'C') => self.pasts.extend([stored::<((TenantId, TableId), Arc<_>)>(value)?]),
            Some(b'V') => self.settings.extend([stored::<(u64, Arc<_>)>(value)?]),
            Some(b'D') => self.drill_tenant = Some(stored(value)?),
            Some(b'i') => self.probe_tenant = Some(stored(value)?),
            Some(b'k') => self.keys.push(stored(value)?),
            Some(b'r') => {
                let (region, incarnation) = stored(value)?;
                self.incarnations.insert(region, incarnation);
            }
            Some(b'd') => table::load_details(self, value)?,
            Some(b'q') => {
                let longer = stored(value)
                    .map(|(tenant, quota, bytes)| (tenant, model::Quota { stored_bytes: Some(bytes), ..quota }));
                let (tenant, quota) = longer.or_else(|_| stored(value))?;
                self.quotas.insert(tenant, quota);
            }
            Some(b'g') => {
                let (id, erasure) = Erasure::of_row(value)?;
                self.insert_erasure(id, erasure);
            }
            Some(b'e') => self.destroyed.extend([stored::<Discarded>(value)?]),
            Some(b'f') => self.fenced.extend([stored::<((u64, RegionId), VersionVector)>(value)?]),
            Some(b'z') => {
                let (id, rotation) = stored(value)?;
                self.rotations.insert(id, rotation);
            }
            Some(b'S') => self.secrets = Arc::new(stored(value)?),
            Some(b'O') => self.signatures = Arc::new(stored(value)?),
            Some(b'H') => self.heals_by_default = true,
            Some(b'J') => self.joins_calls_by_default = true,
            Some(b'K') => self.has_shared_archive = true,
            Some(b'T') => self.set_topology(stored(value)?),
            Some(b'G') => self.gaps.extend([stored::<(RegionId, Arc<_>)>(value)?]),
            Some(b'L') => self.lost_files.extend([stored::<(TenantId, Arc<_>)>(value)?]),
            Some(b'n') => self.timeline = stored(value)?,
            Some(b'o') => self.cuts.extend([stored::<(u64, Cut)>(value)?]),
            Some(b'w') => self.former_names.extend([stored::<((TenantId, TableId), BTreeSet<String>)>(value)?]),
            Some(b's') => self.sources.extend([stored::<((TenantId, TableId), Source)>(value)?]),
            _ => {
                let reason = "unknown kind of row in the control plane's state";
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
        }
        Ok(())
    }
}
