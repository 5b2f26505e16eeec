//! Logins and connections in CEF, the Common Event Format. The names of its extension are kept.

use super::text::{add_device_fields, is_name, write_firewall_connection_from_fields};
use crate::event::{FIELDS_MAX, Fields, HOST_FIELD};
use crate::normalise::draft::EventDraft;
use crate::normalise::products::action::UserAction;
use crate::normalise::products::fields::{first_text, parse_outcome};

const HEADER_FIELDS: [&str; 7] = ["version", "vendor", "product", "product_version", "event_class", "name", "severity"];
/// CEF has no field for the kind of an event, so these words are sought in its name, category and action.
const LOGIN_WORDS: [&str; 7] = ["login", "logon", "log in", "logged in", "sign-in", "authenticat", "auth-"];
const FAILURE_WORDS: [&str; 7] = ["fail", "denied", "reject", "invalid", "refused", "unsuccessful", "incorrect"];
const SUCCESS_WORDS: [&str; 4] = ["succe", "accept", "log in", "logged in"];

pub(super) fn parse_message(message: &str, draft: &mut EventDraft) -> bool {
    let Some(fields) = message.strip_prefix("CEF:").and_then(parse_fields) else { return false };
    let has_zone = fields.get("rt").and_then(|time| time.as_str()).is_some_and(|time| time.parse::<u64>().is_ok());
    add_device_fields(draft, fields, has_zone);
    let words =
        ["cef.name", "cat", "act"].map(|field| draft.get_text(field).unwrap_or_default()).join(" ").to_lowercase();
    let contains_any = |candidates: &[&str]| candidates.iter().any(|word| words.contains(*word));
    let implied_outcome =
        if contains_any(&FAILURE_WORDS) { Some(false) } else { contains_any(&SUCCESS_WORDS).then_some(true) };
    let outcome = draft.get_text("outcome").and_then(|outcome| parse_outcome(outcome.trim_start_matches('/')));
    let is_login = contains_any(&LOGIN_WORDS) && outcome.or(implied_outcome).is_some();
    let user_fields = if is_login { ["duser", "suser"] } else { ["suser", "duser"] };
    let action = UserAction {
        user: first_text(draft, &user_fields),
        address: first_text(draft, &["src", "c6a2"]),
        has_succeeded: if is_login { outcome.or(implied_outcome) } else { outcome },
        detail: first_text(draft, &["reason"]),
        ..UserAction::default()
    };
    if is_login {
        let product = first_text(draft, &["cef.product"]);
        action.write_login(draft, product.as_deref().unwrap_or("cef"), true);
    } else {
        action.write_fields(draft);
        if draft.get_text("dst").is_some() {
            write_firewall_connection_from_fields(draft, ["src", "spt", "dst", "dpt", "act"]);
        }
    }
    let host = first_text(draft, &["dvchost"]);
    draft.add_device_field(HOST_FIELD, host.as_deref());
    draft.add_log_source(Some("cef"), None, &[]);
    true
}

/// Reads the seven parts of the header and the extension, in which a value reaches to the next name.
fn parse_fields(text: &str) -> Option<Fields> {
    let mut is_escaped = false;
    let mut parts = text.splitn(HEADER_FIELDS.len() + 1, move |character: char| {
        let is_end = character == '|' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    });
    let mut fields: Vec<(String, String)> = Vec::new();
    for name in HEADER_FIELDS {
        fields.push((format!("cef.{name}"), parts.next()?.to_owned()));
    }
    for word in parts.next()?.split(' ') {
        match word.split_once('=').filter(|(name, _)| is_name(&name.replace('.', "_"))) {
            Some(_) if fields.len() >= FIELDS_MAX => break,
            // A dotted name could pass for one of OCSF's.
            Some((name, value)) => fields.push((name.replace('.', "_"), value.to_owned())),
            None if fields.len() > HEADER_FIELDS.len() => fields.last_mut()?.1.extend([" ", word]),
            None => {}
        }
    }
    let unescape = |value: &str| value.trim().replace("\\=", "=").replace("\\|", "|").replace("\\\\", "\\");
    Some(fields.into_iter().map(|(name, value)| (name, unescape(&value).into())).collect())
}
