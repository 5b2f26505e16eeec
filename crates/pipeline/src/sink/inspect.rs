//! Masks card, bank account and social insurance numbers in the forms that sinks take. Pure.

use super::Notification;
use archive::export::ExportRow;
use events::source::text;
use model::sensitive::Masker;
use serde_json::Value;

/// Masks the subject and the body. Returns whether anything was masked.
pub fn mask_notification(notification: &mut Notification, masker: &mut Masker) -> bool {
    if masker.is_disabled() {
        return false;
    }
    let is_body_masked = match serde_json::from_str::<Value>(&notification.body) {
        Ok(mut body) => {
            let is_masked = masker.mask_json(&mut body);
            if is_masked {
                notification.body = body.to_string();
            }
            is_masked
        }
        Err(_) => masker.mask_text(&mut notification.body),
    };
    masker.mask_text(&mut notification.subject) || is_body_masked
}

/// Masks the fields and the line of an event. Returns whether anything was masked.
pub fn mask_row(row: &mut ExportRow, masker: &mut Masker) -> bool {
    if masker.is_disabled() {
        return false;
    }
    let mut is_masked = false;
    for value in row.entry.event.fields.values_mut() {
        is_masked |= masker.mask_json(value);
    }
    for bytes in row.line.iter_mut().chain([&mut row.entry.event.raw]) {
        let mut line = text::decode_line(&bytes[..]).into_owned();
        if masker.mask_text(&mut line) {
            *bytes = line.into();
            is_masked = true;
        }
    }
    is_masked
}
