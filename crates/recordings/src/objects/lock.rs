//! Requests that read and change the retention and the legal hold of a version.

use super::buckets::Bucket;
use super::listen::{require_content, resolve_version};

use crate::Recordings;
use crate::error::{Error, Result};
use crate::lifecycle::home::{self, HomeCommand};
use crate::lifecycle::lock::LockChange;
use api::types::Requester;
use identity::{Action, Resource};

impl Recordings {
    /// Changes the lock of a version, by its id or else the current one. Every writer may tighten a lock. Releasing a
    /// hold needs the permission `lock.bypass`; shortening a governance retention needs that and `bypass_governance`.
    pub async fn change_lock(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        (name, version): (&str, Option<&str>),
        change: LockChange,
        bypass_governance: bool,
    ) -> Result<()> {
        let rows = self.bucket_rows(bucket, Action::RecordWrite)?;
        if !bucket.settings.has_lock {
            return Err(Error::ObjectLockDisabled);
        }
        if let LockChange::Retain(Some(retention)) = change {
            self.check_new_retention(bucket, retention)?;
        }
        let id = require_content(resolve_version(&rows, name, version).await?, version.is_some())?.id;
        let bypass_governance =
            (bypass_governance || change == LockChange::Hold(false)) && self.may_bypass_locks(requester);
        let draft = self.audit_draft(requester, audit::Action::RecordingLock, &rows, "*");
        home::run_at_home(&rows, HomeCommand::Lock { id, change, bypass_governance }, draft).await.map(drop)
    }

    /// Returns whether a session may loosen locks. Clients request a bypass that they do not need, so a missing
    /// permission is an error only if a lock is in the way.
    pub(super) fn may_bypass_locks(&self, requester: &Requester) -> bool {
        let tenant = requester.session.tenant();
        let is_permitted = self.node.capability(&requester.session).check_tenant(Action::LockBypass, tenant).is_ok();
        if is_permitted {
            self.node.auth.permission_uses.record(&requester.session, Action::LockBypass, Resource::Tenant(tenant));
        }
        is_permitted
    }
}
