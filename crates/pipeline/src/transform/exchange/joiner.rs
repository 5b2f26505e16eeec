//! The recent calls of a pipeline. Also joins the records that have passed no transform `exchange`, on their way to
//! detection.

use super::join::{CallTracker, JOINED_FIELD};
use crate::last_good::LastGoodStore;
use crate::record::Record;
use events::SourceKind;
use events::event::Fields;
use memchr::memmem::Finder;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// Every call record contains one of these byte strings: a CSV or SQL line one of the first two, and a JSON object one
/// of the last two.
static CALL_RECORD_MARKERS: LazyLock<[Finder<'static>; 4]> =
    LazyLock::new(|| ["\",\"", "\", \"", "illsec", "illableSeconds"].map(Finder::new));

/// The name under which a stop saves the calls.
const SAVED_STATE_NAME: &str = "calls";

/// One tracker of recent calls for each source or transform, because two exchanges may use the same channel names.
#[derive(Default)]
pub struct CallJoiner(Mutex<BTreeMap<String, Arc<Mutex<CallTracker>>>>);

impl CallJoiner {
    /// Loads the calls that [`Self::save`] has stored. Deletes the stored copy, which would be outdated after a crash.
    /// Blocks.
    pub(crate) fn load(store: &LastGoodStore) -> Self {
        let saved =
            store.read(SAVED_STATE_NAME).map(|json| serde_json::from_slice::<BTreeMap<String, CallTracker>>(&json));
        store.retain(&[]);
        let saved = saved.transpose().inspect_err(|error| tracing::warn!(%error, "cannot read the saved calls"));
        let saved = saved.ok().flatten().unwrap_or_default().into_iter();
        Self(Mutex::new(saved.map(|(name, tracker)| (name, Arc::new(Mutex::new(tracker)))).collect()))
    }

    /// Saves the calls of the components that are in use. Blocks.
    pub(crate) fn save(&self, store: &LastGoodStore, is_in_use: impl Fn(&str) -> bool) {
        let trackers = std::mem::take(&mut *self.0.lock()).into_iter().filter(|(name, _)| is_in_use(name));
        let trackers =
            BTreeMap::from_iter(trackers.map(|(name, tracker)| (name, std::mem::take(&mut *tracker.lock()))));
        if !trackers.is_empty() {
            store.save(SAVED_STATE_NAME, serde_json::to_vec(&trackers).expect("all keys are numbers or texts"));
        }
    }

    pub(super) fn tracker_for(&self, component: &str) -> Arc<Mutex<CallTracker>> {
        Arc::clone(self.0.lock().entry(component.to_owned()).or_default())
    }

    /// Joins the records of calls in a batch, and leaves all others as they are.
    pub fn join(&self, source: &str, records: &mut [Record]) {
        let mut call_records = Vec::new();
        for record in records.iter_mut().filter(|record| may_be_call(record)) {
            let view = record.view();
            if is_unjoined(&view) {
                record.fields = Some(view.into_owned());
                call_records.push(record);
            }
        }
        if call_records.is_empty() {
            return;
        }
        let tracker = self.tracker_for(source);
        let mut tracker = tracker.lock();
        call_records.iter().for_each(|record| tracker.observe(record));
        call_records.into_iter().for_each(|record| tracker.apply_join(record));
    }
}

/// Returns whether an event is a record of a call that rules would count as a call of its own.
pub fn is_unjoined(fields: &Fields) -> bool {
    fields.contains_key("call.channel") && !fields.contains_key(JOINED_FIELD)
}

/// Rules out most other events by their bytes, so that they are not parsed twice.
fn may_be_call(record: &Record) -> bool {
    let markers =
        if record.source == SourceKind::Syslog { &CALL_RECORD_MARKERS[..] } else { &CALL_RECORD_MARKERS[2..] };
    record.fields().contains_key("call.channel")
        || markers.iter().any(|marker| marker.find(&record.raw).is_some())
        // A shipper escapes the line that it carries.
        || record.source != SourceKind::Syslog && memchr::memmem::find(&record.raw, b"\\\",\\\"").is_some()
}
