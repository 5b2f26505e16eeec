//! Bootstrapping the cluster, and new incarnations of regions that lost their disks.

use super::retention::{self, RetentionChange};
use super::state::{Control, ControlOutcome, Kept};
use super::user;
use crate::compat::{Edition, replay, since};
use crate::keys;
use crate::view::View;
use identity::{Account, SessionKey};
use model::RegionId;
use model::codec::encode;

/// Creates the first session key (row `k` 0) and the first administrator, once: a cluster with a key is set up.
pub(super) fn bootstrap(
    control: &mut Control,
    view: &mut View,
    key: SessionKey,
    account: Account,
    since: user::Since,
    edition: Edition,
) -> ControlOutcome {
    if !control.keys.is_empty() {
        return ControlOutcome::Exists;
    }
    view.put(keys::DATA, [b"k".as_slice(), &0u64.to_be_bytes()].concat(), encode(&key));
    control.keys.push(key);
    if edition >= replay::FOURTH {
        view.put(keys::DATA, b"H", encode(&()));
        control.heals_by_default = true;
    }
    if edition >= since::JOINED_CALLS {
        view.put(keys::DATA, b"J", encode(&()));
        control.joins_calls_by_default = true;
    }
    if edition >= since::BOUNDED_AUDIT_LOG {
        retention::change(control, view, vec![RetentionChange::Time(Kept::AuditLog, Kept::AuditLog.least_ms())]);
    }
    user::create(control, view, account, since)
}

/// Gives a region an incarnation above both the stored one and the one `configured` in the cluster description.
pub(super) fn begin_anew(control: &mut Control, view: &mut View, region: RegionId, described: u16) -> ControlOutcome {
    let last = control.incarnations.get(&region).copied().unwrap_or(0).max(described);
    let Some(next) = last.checked_add(1) else {
        return ControlOutcome::Invalid("the region has begun anew too often".into());
    };
    put_incarnation(control, view, region, next);
    ControlOutcome::Incarnation(next)
}

pub(super) fn put_incarnation(control: &mut Control, view: &mut View, region: RegionId, incarnation: u16) {
    view.put(keys::DATA, [b"r".as_slice(), &region.get().to_be_bytes()].concat(), encode(&(region, incarnation)));
    control.incarnations.insert(region, incarnation);
}
