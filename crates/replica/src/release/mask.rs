//! Applies a session's field mask, and the restrictions of data subjects, to stored records.

use crate::auth::authorize::Target;
use model::{FieldId, Record};
use replication::evolve::seen;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Returns the ids under which records store the fields that the session may see, or `None` if it may see all.
pub fn visible_ids(target: &Target) -> Option<BTreeSet<FieldId>> {
    (!target.mask.is_whole()).then(|| target.names().into_keys().collect())
}

/// Returns a record as the session sees it: with converted values, and as if hidden fields had never been written.
/// A restricted record looks as if it had never existed.
pub fn masked<'a>(target: &Target, key: &str, record: &'a Record) -> Cow<'a, Record> {
    if target.restricted.has(key) {
        return Cow::Owned(Record::default());
    }
    let mut record = seen(record, target.evolved());
    // The table decides, not the mask, which may still name a retired field. Entity tags of writes go by it too.
    let is_visible = |id: &FieldId| target.table.field_by_id(*id).is_some();
    if !target.mask.is_whole() && !record.fields.keys().all(is_visible) {
        record.to_mut().fields.retain(|id, _| is_visible(id));
    }
    record
}
