//! Refuses access to restricted versions. Every read passes `find_version` or a list, and every write or deletion by
//! name passes `add_version`, so no route checks for itself.

use crate::error::{Error, Result};
use crate::row::{Kind, Row, Version};
use crate::rows::Rows;
use api::Problem;
use api::types::Requester;
use blobs::Id;
use machine::control::erasure::ErasureScope;
use model::register::kind;

impl Rows<'_> {
    /// Returns whether a restriction covers a version of this bucket.
    pub(crate) fn restricts(&self, version: &Version) -> bool {
        version.is_restricted(&self.node.control(), self.tenant.id, self.table)
    }

    /// Returns whether a restriction names an open upload, whose version will have the same id.
    pub(crate) fn restricts_upload(&self, id: Id) -> bool {
        self.node.control().restrictions(self.tenant.id, self.table).contains(&id.to_string())
    }

    /// Audits the refusal of a request for a restricted version, and returns its error.
    pub(super) async fn refusal(&self, who: &Requester, id: Id) -> Error {
        let problem = Problem::NotInstructed { detail: "a data subject has had this recording restricted".into() };
        Box::pin(self.node.deny(who, self.resource(&id.to_string()), "restricted", problem)).await.into()
    }

    /// Returns the restricted version that a new one would hide or replace: the current one, or the version `null`.
    pub(super) async fn displaced_by(&self, new: &Version) -> Result<Option<Id>> {
        if self.node.control().register(self.tenant.id).open_entries(kind::RESTRICTION).next().is_none() {
            return Ok(None);
        }
        let mut scan = self.scan(Kind::Version.named(&new.name));
        let mut is_current = true;
        while let Some(Row::Version(old)) = scan.next().await?.map(|stored| stored.row) {
            if (is_current || old.is_null) && self.restricts(&old) {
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
    pub(super) async fn confirm_version(&self, who: &Requester, version: &Version) -> Result<()> {
        if self.restricts(version) {
            return Err(self.refusal(who, version.id).await);
        }
        let control = self.node.control();
        let key = version.id.to_string();
        let names_it = |subject: &ErasureScope| match subject {
            ErasureScope::Records(all) => all.get(&self.table).is_some_and(|keys| keys.contains(&key)),
            ErasureScope::Tenant => false,
        };
        let is_erased = control.erasures.values().any(|one| one.tenant == self.tenant.id && names_it(&one.subject));
        // After a restore, erasures need a while to find what has come back.
        let mut restarted = control.pre_restore_progress.keys().filter_map(|id| control.erasures.get(id));
        let is_repeated = restarted.any(|one| one.tenant == self.tenant.id && one.ended_ms.is_none());
        if is_erased || is_repeated && self.is_forgotten(version) { Err(Error::NoSuchVersion) } else { Ok(()) }
    }
}
