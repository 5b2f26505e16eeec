//! Beginnings: of the cluster, and of a region that lost its disks.

use super::state::Control;
use super::{ControlOutcome, user};
use crate::keys;
use crate::view::View;
use identity::{Account, SessionKey};
use model::RegionId;
use model::codec::encode;

pub(super) fn bootstrap(
    control: &mut Control,
    view: &mut View,
    key: SessionKey,
    account: Account,
    since: user::Since,
) -> ControlOutcome {
    if !control.keys.is_empty() {
        return ControlOutcome::Exists;
    }
    view.put(keys::DATA, [b"k".as_slice(), &0u64.to_be_bytes()].concat(), encode(&key));
    control.keys.push(key);
    user::create(control, view, account, since)
}

pub(super) fn begin_anew(control: &mut Control, view: &mut View, region: RegionId, described: u16) -> ControlOutcome {
    let last = control.incarnations.get(&region).copied().unwrap_or(0).max(described);
    let Some(next) = last.checked_add(1) else {
        return ControlOutcome::Invalid("the region has begun anew too often".into());
    };
    keep_incarnation(control, view, region, next);
    ControlOutcome::Incarnation(next)
}

pub(super) fn keep_incarnation(control: &mut Control, view: &mut View, region: RegionId, incarnation: u16) {
    view.put(keys::DATA, [b"r".as_slice(), &region.get().to_be_bytes()].concat(), encode(&(region, incarnation)));
    control.incarnations.insert(region, incarnation);
}
