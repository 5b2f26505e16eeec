//! Requests that read and change the retention and the legal hold of a version.

use super::buckets::Bucket;
use super::listen::{resolve, with_content};

use crate::Recordings;
use crate::error::{Error, Result};
use crate::lifecycle::home::{self, Act};
use crate::lifecycle::lock::LockChange;
use api::types::Requester;
use identity::{Action, Resource};

impl Recordings {
    /// Changes the lock of a version, by its id or else the current one. Every writer may tighten a lock. Releasing a
    /// hold needs the permission `lock.bypass`; shortening a governance retention needs that and `bypass_governance`.
    pub async fn lock(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (name, version): (&str, Option<&str>),
        change: LockChange,
        bypasses: bool,
    ) -> Result<()> {
        let rows = self.rows(bucket, Action::RecordWrite)?;
        if !bucket.settings.has_lock {
            return Err(Error::NoLock);
        }
        if let LockChange::Retain(Some(retention)) = change {
            self.check_new_retention(bucket, retention)?;
        }
        let id = with_content(resolve(&rows, name, version).await?, version.is_some())?.id;
        let bypasses = (bypasses || change == LockChange::Hold(false)) && self.may_unlock(who);
        let draft = self.draft(who, audit::Action::RecordingLock, &rows, "*");
        home::decide(&rows, Act::Lock { id, change, bypasses }, draft).await.map(drop)
    }

    /// Returns whether a session may loosen locks. Clients request a bypass that they do not need, so a missing
    /// permission is an error only if a lock is in the way.
    pub(super) fn may_unlock(&self, who: &Requester) -> bool {
        let tenant = who.session.tenant();
        let may = self.node.capability(&who.session).check_tenant(Action::LockBypass, tenant).is_ok();
        if may {
            self.node.auth.permission_uses.record(&who.session, Action::LockBypass, Resource::Tenant(tenant));
        }
        may
    }
}
