//! The versions of the stored settings.

use super::state::{Control, ControlOutcome, SettingsVersion};
use crate::keys;
use crate::view::View;
use model::codec::encode;
use std::sync::Arc;

/// The number and the size of the versions that are kept. Every node has them in memory, and backups repeat them.
const VERSIONS_MAX: usize = 100;
const BYTES_MAX: usize = 8 << 20;
/// The size of the versions that one command may delete. Its log entry has the deleted rows too, for restores.
const FREED_BYTES_MAX: usize = 1_800 << 10;

impl Control {
    /// Returns the number of the settings in force; 0 if none are stored.
    pub fn settings_version(&self) -> u64 {
        self.settings.last_key_value().map_or(0, |(number, _)| *number)
    }
}

pub(super) fn store(control: &mut Control, view: &mut View, version: SettingsVersion) -> ControlOutcome {
    if version.number != control.settings_version() + 1 {
        return ControlOutcome::Exists;
    }
    put(control, view, Arc::new(version));
    let size_bytes = control.settings.values().map(|one| one.packed.len()).sum::<usize>();
    let mut freed_bytes = 0;
    while (control.settings.len() > VERSIONS_MAX || size_bytes - freed_bytes > BYTES_MAX)
        && let Some(oldest) = control.settings.first_entry()
        && freed_bytes + oldest.get().packed.len() <= FREED_BYTES_MAX
    {
        view.delete(keys::DATA, key(*oldest.key()));
        freed_bytes += oldest.remove().packed.len();
    }
    ControlOutcome::Noted
}

/// Gives a restored state the `latest` settings, or it would send backups and events where they must not go any more.
pub(super) fn carry(control: &mut Control, view: &mut View, latest: &Control) {
    std::mem::take(&mut control.settings).into_keys().for_each(|number| view.delete(keys::DATA, key(number)));
    latest.settings.values().for_each(|version| put(control, view, Arc::clone(version)));
}

fn put(control: &mut Control, view: &mut View, version: Arc<SettingsVersion>) {
    view.put(keys::DATA, key(version.number), encode(&(version.number, &version)));
    control.settings.insert(version.number, version);
}

fn key(number: u64) -> Vec<u8> {
    [b"V".as_slice(), &number.to_be_bytes()].concat()
}
