//! Logins and connections in CEF, the Common Event Format. The names of its extension are kept.

use super::text::{filtered_by_fields, is_name, keep};
use crate::event::{FIELDS_MAX, Fields, HOST_FIELD};
use crate::normalise::draft::Draft;
use crate::normalise::products::action::Action;
use crate::normalise::products::fields::{first, outcome_of};

const HEADER: [&str; 7] = ["version", "vendor", "product", "product_version", "event_class", "name", "severity"];
/// CEF has no field for the kind of an event, so these words are sought in its name, category and action.
const LOGINS: [&str; 7] = ["login", "logon", "log in", "logged in", "sign-in", "authenticat", "auth-"];
const FAILURES: [&str; 7] = ["fail", "denied", "reject", "invalid", "refused", "unsuccessful", "incorrect"];
const SUCCESSES: [&str; 4] = ["succe", "accept", "log in", "logged in"];

pub(super) fn read(message: &str, draft: &mut Draft) -> bool {
    let Some(fields) = message.strip_prefix("CEF:").and_then(parse) else { return false };
    let has_zone = fields.get("rt").and_then(|time| time.as_str()).is_some_and(|time| time.parse::<u64>().is_ok());
    keep(draft, fields, has_zone);
    let words = ["cef.name", "cat", "act"].map(|field| draft.get(field).unwrap_or_default()).join(" ").to_lowercase();
    let says = |any: &[&str]| any.iter().any(|word| words.contains(*word));
    let in_words = if says(&FAILURES) { Some(false) } else { says(&SUCCESSES).then_some(true) };
    let outcome = draft.get("outcome").and_then(|outcome| outcome_of(outcome.trim_start_matches('/')));
    let is_login = says(&LOGINS) && outcome.or(in_words).is_some();
    let users = if is_login { ["duser", "suser"] } else { ["suser", "duser"] };
    let action = Action {
        user: first(draft, &users),
        address: first(draft, &["src", "c6a2"]),
        has_succeeded: if is_login { outcome.or(in_words) } else { outcome },
        detail: first(draft, &["reason"]),
        ..Action::default()
    };
    if is_login {
        let product = first(draft, &["cef.product"]);
        action.login(draft, product.as_deref().unwrap_or("cef"), true);
    } else {
        action.describe(draft);
        if draft.get("dst").is_some() {
            filtered_by_fields(draft, ["src", "spt", "dst", "dpt", "act"]);
        }
    }
    let host = first(draft, &["dvchost"]);
    draft.device(HOST_FIELD, host.as_deref());
    draft.label(Some("cef"), None, &[]);
    true
}

/// Reads the seven parts of the header and the extension, in which a value reaches to the next name.
fn parse(text: &str) -> Option<Fields> {
    let mut is_escaped = false;
    let mut parts = text.splitn(HEADER.len() + 1, move |character: char| {
        let is_end = character == '|' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    });
    let mut found: Vec<(String, String)> = Vec::new();
    for name in HEADER {
        found.push((format!("cef.{name}"), parts.next()?.to_owned()));
    }
    for word in parts.next()?.split(' ') {
        match word.split_once('=').filter(|(name, _)| is_name(&name.replace('.', "_"))) {
            Some(_) if found.len() >= FIELDS_MAX => break,
            // A dotted name could pass for one of OCSF's.
            Some((name, value)) => found.push((name.replace('.', "_"), value.to_owned())),
            None if found.len() > HEADER.len() => found.last_mut()?.1.extend([" ", word]),
            None => {}
        }
    }
    let plain = |value: &str| value.trim().replace("\\=", "=").replace("\\|", "|").replace("\\\\", "\\");
    Some(found.into_iter().map(|(name, value)| (name, plain(&value).into())).collect())
}
