//! Bootstrapping the cluster, and new incarnations of regions that lost their disks.

use super::retention::{self, RetentionChange};
use super::state::{ControlOutcome, ControlState, RetentionKind};
use super::user;
use crate::compat::{FeatureVersion, replay, since};
use crate::keys;
use crate::view::StateView;
use identity::{Account, SessionKey};
use model::RegionId;
use model::codec::encode;

/// Creates the first session key (row `k` 0) and the first administrator, once: a cluster with a key is set up.
pub(super) fn bootstrap(
    control: &mut ControlState,
    view: &mut StateView,
    key: SessionKey,
    account: Account,
    profile_time_ms: user::ProfileTime,
    feature_version: FeatureVersion,
) -> ControlOutcome {
    if !control.session_keys.is_empty() {
        return ControlOutcome::Exists;
    }
    view.put(keys::DATA, [b"k".as_slice(), &0u64.to_be_bytes()].concat(), encode(&key));
    control.session_keys.push(key);
    if feature_version >= replay::FOURTH {
        view.put(keys::DATA, b"H", encode(&()));
        control.heals_by_default = true;
    }
    if feature_version >= since::JOINED_CALLS {
        view.put(keys::DATA, b"J", encode(&()));
        control.joins_calls_by_default = true;
    }
    if feature_version >= since::BOUNDED_AUDIT_LOG {
        retention::apply_changes(
            control,
            view,
            vec![RetentionChange::Period(RetentionKind::AuditLog, RetentionKind::AuditLog.min_ms())],
        );
    }
    user::create(control, view, account, profile_time_ms)
}

/// Gives a region an incarnation above both the stored one and the one `configured` in the cluster description.
pub(super) fn start_incarnation(
    control: &mut ControlState,
    view: &mut StateView,
    region: RegionId,
    configured: u16,
) -> ControlOutcome {
    let last = control.incarnations.get(&region).copied().unwrap_or(0).max(configured);
    let Some(next) = last.checked_add(1) else {
        return ControlOutcome::Invalid("the region has begun anew too often".into());
    };
    put_incarnation(control, view, region, next);
    ControlOutcome::Incarnation(next)
}

pub(super) fn put_incarnation(control: &mut ControlState, view: &mut StateView, region: RegionId, incarnation: u16) {
    view.put(keys::DATA, [b"r".as_slice(), &region.get().to_be_bytes()].concat(), encode(&(region, incarnation)));
    control.incarnations.insert(region, incarnation);
}
