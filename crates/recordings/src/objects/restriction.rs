//! Refuses access to restricted versions. Every read passes `find_version` or a list, and every write or deletion by
//! name passes `add_version`, so no route checks for itself.

use crate::error::{Error, Result};
use crate::row::{Row, RowKind, Version};
use crate::rows::BucketRows;
use api::Problem;
use api::types::Requester;
use blobs::Id;
use machine::control::erasure::ErasureScope;
use model::register::kind;

impl BucketRows<'_> {
    /// Returns whether a restriction covers a version of this bucket.
    pub(crate) fn is_restricted(&self, version: &Version) -> bool {
        version.is_restricted(&self.node.control(), self.tenant.id, self.table)
    }

    /// Returns whether a restriction names an open upload, whose version will have the same id.
    pub(crate) fn is_upload_restricted(&self, id: Id) -> bool {
        self.node.control().restrictions(self.tenant.id, self.table).contains(&id.to_string())
    }

    /// Audits the refusal of a request for a restricted version, and returns its error.
    pub(super) async fn deny_restricted(&self, requester: &Requester, id: Id) -> Error {
        let problem = Problem::NotInstructed { detail: "a data subject has had this recording restricted".into() };
        Box::pin(self.node.deny(requester, self.audit_resource(&id.to_string()), "restricted", problem)).await.into()
    }

    /// Returns the restricted version that a new one would hide or replace: the current one, or the version `null`.
    pub(super) async fn find_displaced_restricted(&self, new: &Version) -> Result<Option<Id>> {
        if self.node.control().register(self.tenant.id).open_entries(kind::RESTRICTION).next().is_none() {
            return Ok(None);
        }
        let mut scan = self.scan(RowKind::Version.name_span(&new.name));
        let mut is_current = true;
        while let Some(Row::Version(old)) = scan.next().await?.map(|stored| stored.row) {
            if (is_current || old.is_null) && self.is_restricted(&old) {
                return Ok(Some(old.id));
            }
            if old.is_null || !new.is_null {
                break;
            }
            is_current = false;
        }
        Ok(None)
    }

    /// Fails if a version that is being sent was restricted or erased.
    pub(super) async fn check_still_readable(&self, requester: &Requester, version: &Version) -> Result<()> {
        if self.is_restricted(version) {
            return Err(self.deny_restricted(requester, version.id).await);
        }
        let control = self.node.control();
        let key = version.id.to_string();
        let names_version = |subject: &ErasureScope| match subject {
            ErasureScope::Records(keys_by_table) => {
                keys_by_table.get(&self.table).is_some_and(|keys| keys.contains(&key))
            }
            ErasureScope::Tenant => false,
        };
        let is_erased = control
            .erasures
            .values()
            .any(|erasure| erasure.tenant == self.tenant.id && names_version(&erasure.subject));
        // After a restore, erasures need a while to find what has come back.
        let mut restarted = control.pre_restore_progress.keys().filter_map(|id| control.erasures.get(id));
        let is_erasure_rerunning =
            restarted.any(|erasure| erasure.tenant == self.tenant.id && erasure.ended_ms.is_none());
        if is_erased || is_erasure_rerunning && self.is_covered_by_erasure(version) {
            Err(Error::NoSuchVersion)
        } else {
            Ok(())
        }
    }
}
