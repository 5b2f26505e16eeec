//! Applies a session's field mask, and the restrictions of data subjects, to stored records.
//!
//! Invariant: a masked record reveals neither hidden fields nor restricted records, and no negative stock that an
//! erasure has caused.

use crate::auth::authorize::AuthorizedTable;
use model::codec::encode;
use model::counter::Totals;
use model::{FieldId, FieldState, Record, Value};
use replication::evolve::resolve_record;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Returns the ids under which records store the fields that the session may see, or `None` if it may see all.
pub fn visible_ids(target: &AuthorizedTable) -> Option<BTreeSet<FieldId>> {
    (!target.mask.allows_all()).then(|| target.field_names().into_keys().collect())
}

/// Returns a record as the session sees it: with converted values, and as if hidden fields had never been written.
/// A restricted record looks as if it had never existed.
pub fn mask_record<'a>(target: &AuthorizedTable, key: &str, record: &'a Record) -> Cow<'a, Record> {
    if target.restricted.contains(key) {
        return Cow::Owned(Record::default());
    }
    let mut record = resolve_record(record, target.field_histories());
    // Use the masked table instead of the mask, which may still name a retired field. The entity tags of writes are
    // also based on the table.
    let is_visible = |id: &FieldId| target.table.field_by_id(*id).is_some();
    if !target.mask.allows_all() && !record.fields.keys().all(is_visible) {
        record.to_mut().fields.retain(|id, _| is_visible(id));
    }
    for field in target.details.iter().flat_map(|details| details.stock_fields(&target.table)) {
        let negative = record.fields.get(&field).filter(|state| matches!(state.value(), Value::Int(..0)));
        // Regions erase one after the other, so a decrement can outlast the units that it took, until its write-off.
        if let Some(stamp) = negative.map(FieldState::stamp)
            && erased_stock_keys(target, field).any(|keys| keys.contains(key))
        {
            let zero = FieldState::Counter { added: Totals::new(), removed: Totals::new(), stamp };
            record.to_mut().fields.insert(field, zero);
        }
    }
    record
}

/// Encodes all that [`mask_record`] reads of a target. Caches of masked records rely on that being complete.
pub fn encode_masking(target: &AuthorizedTable) -> Vec<u8> {
    let stock = target.details.iter().flat_map(|details| details.stock_fields(&target.table));
    let erased = Vec::from_iter(stock.map(|field| (field, Vec::from_iter(erased_stock_keys(target, field)))));
    encode(&(&target.table.fields, visible_ids(target), target.restricted.keys(), target.field_histories(), erased))
}

/// Returns whether [`mask_record`] changes no value of a record that is not restricted.
pub fn preserves_values(target: &AuthorizedTable) -> bool {
    let mut stock = target.details.iter().flat_map(|details| details.stock_fields(&target.table));
    target.field_histories().is_empty() && stock.all(|field| erased_stock_keys(target, field).next().is_none())
}

/// Returns the keys under which each erasure may have overdrawn a stock.
fn erased_stock_keys(target: &AuthorizedTable, field: FieldId) -> impl Iterator<Item = &BTreeSet<String>> {
    let was_stock = move |erasure| target.details.as_ref().is_some_and(|details| details.was_stock_at(field, erasure));
    let erasures = target.control.table_erasures(target.tenant.id, target.table.id);
    erasures.filter_map(move |(erasure, _, keys)| was_stock(erasure).then_some(keys))
}
