//! Loads the control plane's state from its rows. The first byte of a key names the kind (`docs/data-on-disk.md`).

use super::state::{ControlState, DiscardedData, Erasure, PreRestoreProgress, TableProvenance};
use super::table;
use crate::compat::{FeatureVersion, load_feature_version};
use crate::keys;
use crate::view::decode_row;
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

impl ControlState {
    /// Reads all objects.
    pub fn load(state_store: &dyn StateStore, cluster: &Cluster) -> io::Result<Self> {
        let mut control = Self::default();
        control.set_topology(model::Topology::seed(cluster));
        for (key, value) in state_store.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)? {
            control.load_row(&key, &value)?;
        }
        // The objects of a backup come without the keyspace `meta`, so only their row `E` tells the feature version.
        control.feature_version = control.feature_version.max(load_feature_version(state_store)?);
        Ok(control)
    }

    /// Reads for how many days each table keeps earlier versions. Copies keep none before they have all records.
    pub fn history_days(state_store: &dyn StateStore) -> io::Result<BTreeMap<(TenantId, TableId), u16>> {
        let mut control = Self::default();
        for (_, row) in state_store.scan(keys::DATA, Bound::Included(b"d"), Bound::Excluded(b"e"), false, usize::MAX)? {
            table::load_details(&mut control, &row)?;
        }
        for (_, row) in
            state_store.scan(keys::DATA, Bound::Included(b"ph"), Bound::Excluded(b"pi"), false, usize::MAX)?
        {
            control.retention.load_row(&row)?;
        }
        control.feature_version = FeatureVersion::NEWEST;
        let complete = control.table_details.iter().filter(|(_, details)| details.copying.is_none());
        Ok(complete.map(|(table_key, _)| (*table_key, control.version_days(table_key.0, table_key.1))).collect())
    }

    /// Decodes a row and inserts its object, replacing an earlier version.
    pub(super) fn load_row(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        match key.first() {
            Some(b'E') if key == super::dialect::ROW_KEY => self.has_legacy_sql = true,
            Some(b'E') => self.feature_version = decode_row(value)?,
            Some(b'p') => self.retention.load_row(value)?,
            Some(b't') => self.insert_tenant(decode_row(value)?),
            Some(b'u') => self.insert_user(decode_row(value)?),
            Some(b'a') => {
                let (user, profile): (_, Profile) = decode_row(value)?;
                self.profiles.insert(user, Arc::new(profile));
            }
            Some(b'c') => {
                let (tenant, policy): (_, AccessPolicy) = decode_row(value)?;
                self.access.policies.insert(tenant, Arc::new(policy));
            }
            Some(b'l') => {
                let without_marks = |_| decode_row(value).map(|(key, until_ms)| (key, until_ms, Arc::default()));
                let (key, until_ms, marks) = decode_row(value).or_else(without_marks)?;
                self.access.review_marks.insert(key, marks);
                self.access.reviewed_until_ms.insert(key, until_ms);
            }
            Some(b'x') => self.access.insert(decode_row(value)?),
            Some(b'y') => {
                let (id, roles) = decode_row(value)?;
                self.access.signed_roles.insert(id, Arc::new(roles));
            }
            Some(b'b') => self.access.attestation_required.extend([decode_row::<(TenantId, Option<UserId>)>(value)?]),
            Some(b'h') => {
                let (user, secrets) = decode_row(value)?;
                self.access.exposed_secrets.insert(user, secrets);
            }
            Some(b'm') => self.strict_modes.extend([decode_row::<(TenantId, StrictMode)>(value)?]),
            Some(b'v') => {
                let proposal: Proposal = decode_row(value)?;
                self.proposals.insert(proposal.id, Arc::new(proposal));
            }
            Some(b'R') => {
                let (tenant, entry) = decode_row(value)?;
                self.insert_entry(tenant, entry);
            }
            Some(b'A') => self.earlier_attestations.extend([decode_row::<(UserId, Arc<_>)>(value)?]),
            Some(b'B') => self.earlier_entries.extend([decode_row::<(model::register::EntryKey, Arc<_>)>(value)?]),
            Some(b'C') => self.category_histories.extend([decode_row::<((TenantId, TableId), Arc<_>)>(value)?]),
            Some(b'V') => self.settings.extend([decode_row::<(u64, Arc<_>)>(value)?]),
            Some(b'D') => self.drill_tenant = Some(decode_row(value)?),
            Some(b'i') => self.probe_tenant = Some(decode_row(value)?),
            Some(b'k') => self.session_keys.push(decode_row(value)?),
            Some(b'r') => {
                let (region, incarnation) = decode_row(value)?;
                self.incarnations.insert(region, incarnation);
            }
            Some(b'd') => table::load_details(self, value)?,
            Some(b'q') => {
                let with_storage_limit = decode_row(value)
                    .map(|(tenant, quota, bytes)| (tenant, model::Quota { stored_bytes: Some(bytes), ..quota }));
                let (tenant, quota) = with_storage_limit.or_else(|_| decode_row(value))?;
                self.quotas.insert(tenant, quota);
            }
            Some(b'g') => {
                let (id, erasure) = Erasure::from_row(value)?;
                self.insert_erasure(id, erasure);
            }
            Some(b'e') => self.destroyed.extend([decode_row::<DiscardedData>(value)?]),
            Some(b'f') => self.erasure_fences.extend([decode_row::<((u64, RegionId), VersionVector)>(value)?]),
            Some(b'z') => {
                let (id, rotation) = decode_row(value)?;
                self.rotations.insert(id, rotation);
            }
            Some(b'S') => self.secrets = Arc::new(decode_row(value)?),
            Some(b'O') => self.signatures = Arc::new(decode_row(value)?),
            Some(b'H') => self.heals_by_default = true,
            Some(b'J') => self.joins_calls_by_default = true,
            Some(b'K') => self.has_shared_archive = true,
            Some(b'T') => self.set_topology(decode_row(value)?),
            Some(b'G') => self.gaps.extend([decode_row::<(RegionId, Arc<_>)>(value)?]),
            Some(b'L') => self.lost_files.extend([decode_row::<(TenantId, Arc<_>)>(value)?]),
            Some(b'n') => self.timeline = decode_row(value)?,
            Some(b'o') => self.pre_restore_progress.extend([decode_row::<(u64, PreRestoreProgress)>(value)?]),
            Some(b'w') => self.former_names.extend([decode_row::<((TenantId, TableId), BTreeSet<String>)>(value)?]),
            Some(b's') => self.table_sources.extend([decode_row::<((TenantId, TableId), TableProvenance)>(value)?]),
            _ => {
                let reason = "unknown kind of row in the control plane's state";
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
        }
        Ok(())
    }
}
