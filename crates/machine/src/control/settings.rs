//! The versions of the stored settings.

use super::state::{ControlOutcome, ControlState, SettingsVersion};
use crate::keys;
use crate::view::StateView;
use model::codec::encode;
use std::sync::Arc;

/// The number and the size of the versions that are kept. Every node has them in memory, and backups repeat them.
const VERSIONS_MAX: usize = 100;
const TOTAL_BYTES_MAX: usize = 8 << 20;
/// The size of the versions that one command may delete. Its log entry has the deleted rows too, for restores.
const FREED_BYTES_MAX: usize = 1_800 << 10;

impl ControlState {
    /// Returns the number of the settings in force; 0 if none are stored.
    pub fn settings_version(&self) -> u64 {
        self.settings.last_key_value().map_or(0, |(number, _)| *number)
    }
}

pub(super) fn store(control: &mut ControlState, view: &mut StateView, version: SettingsVersion) -> ControlOutcome {
    if version.number != control.settings_version() + 1 {
        return ControlOutcome::Exists;
    }
    put(control, view, Arc::new(version));
    let size_bytes = control.settings.values().map(|stored| stored.compressed.len()).sum::<usize>();
    let mut freed_bytes = 0;
    while (control.settings.len() > VERSIONS_MAX || size_bytes - freed_bytes > TOTAL_BYTES_MAX)
        && let Some(oldest) = control.settings.first_entry()
        && freed_bytes + oldest.get().compressed.len() <= FREED_BYTES_MAX
    {
        view.delete(keys::DATA, row_key(*oldest.key()));
        freed_bytes += oldest.remove().compressed.len();
    }
    ControlOutcome::Done
}

/// Gives a restored state the `latest` settings, or it would send backups and events where they must not go any more.
pub(super) fn carry_over(control: &mut ControlState, view: &mut StateView, latest: &ControlState) {
    std::mem::take(&mut control.settings).into_keys().for_each(|number| view.delete(keys::DATA, row_key(number)));
    latest.settings.values().for_each(|version| put(control, view, Arc::clone(version)));
}

fn put(control: &mut ControlState, view: &mut StateView, version: Arc<SettingsVersion>) {
    view.put(keys::DATA, row_key(version.number), encode(&(version.number, &version)));
    control.settings.insert(version.number, version);
}

fn row_key(number: u64) -> Vec<u8> {
    [b"V".as_slice(), &number.to_be_bytes()].concat()
}
