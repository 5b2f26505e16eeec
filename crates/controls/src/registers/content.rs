//! Checks entries and evidence against their kinds, and returns them in their normal form.

use super::kinds::{ENTRY_REVIEW, ExpiryRule, FieldType, RegisterField, RegisterKind};
use super::rules;
use super::values::{self, ValidationContext, new_violation, quote_excerpt};
use crate::types::{RegisterEntryInput, RegisterEvidenceInput};
use api::problem::Violation;
use model::duration::MINUTE_MS;
use model::register::{EntryContent, Evidence, kind};
use std::collections::BTreeMap;

const ID_BYTES_MAX: usize = 128;
pub const TITLE_CHARACTERS_MAX: usize = 200;
/// The size limit of an entry's fields. Every node keeps all entries in memory.
const FIELDS_BYTES_MAX: usize = 16 * 1024;
/// The time by which a client's clock may be ahead.
const CLOCK_SKEW_MS_MAX: u64 = 5 * MINUTE_MS;
/// The end of the year 9999.
const EXPIRY_MS_MAX: u64 = 253_402_300_800_000;

/// Returns an id as it is stored. It is not checked.
pub fn normalise_id(kind: &RegisterKind, id: &str) -> String {
    let id = id.trim();
    match kind.name.as_str() {
        kind::EXCEPTION => {
            crate::catalogue::find_measure(id).map_or_else(|| id.to_owned(), |measure| measure.id.clone())
        }
        kind::AGREEMENT | kind::APPLICATION | kind::CATEGORIES | kind::IDENTIFIERS | kind::SAFEGUARD => {
            id.to_lowercase()
        }
        _ => id.to_owned(),
    }
}

pub fn validate_entry(
    ctx: &ValidationContext<'_>,
    kind: &RegisterKind,
    id: &str,
    input: &RegisterEntryInput,
) -> Result<EntryContent, Violation> {
    let id = normalise_id(kind, id);
    check_id(kind, &id).map_err(|reason| new_violation("id", reason))?;
    let stored = ctx.stored_entry(&kind.name, &id).map(|entry| &entry.content);
    let title = match values::normalise_line(&input.title).map_err(|reason| new_violation("title", reason))? {
        title if title.is_empty() => stored.map_or(&id, |stored| &stored.title).clone(),
        title if title.chars().count() <= TITLE_CHARACTERS_MAX => title,
        _ => return Err(new_violation("title", format!("at most {TITLE_CHARACTERS_MAX} characters"))),
    };
    match (kind.expiry, input.expires_ms) {
        (ExpiryRule::Required, None) => {
            return Err(new_violation("expires", format!("every {} needs an end", kind.name)));
        }
        (ExpiryRule::None, Some(_)) => {
            return Err(new_violation("expires", "such an entry lasts until it is closed: omit it"));
        }
        (_, Some(ms)) if ms > EXPIRY_MS_MAX => {
            return Err(new_violation("expires", "this is not a time in milliseconds"));
        }
        _ => {}
    }
    let mut content = EntryContent {
        kind: kind.name.clone(),
        title,
        owner: resolve_owner(ctx, input.owner.as_deref(), stored).map_err(|reason| new_violation("owner", reason))?,
        fields: validate_fields(ctx, kind, &input.fields)?,
        expires_ms: input.expires_ms,
        is_sample: input.sample,
        id,
    };
    rules::apply_kind_rules(ctx, kind, &mut content)?;
    Ok(content)
}

/// Checks evidence. Its expiry follows from its date, so that an old document does not count as new.
pub fn validate_evidence(
    ctx: &ValidationContext<'_>,
    kind: &RegisterKind,
    input: &RegisterEvidenceInput,
) -> Result<Evidence, Violation> {
    let Some(topic) = kind.topic(&input.topic) else {
        let topics = join_or_none(kind.topics.iter().map(|topic| topic.name.as_str()));
        return Err(new_violation(
            "topic",
            format!("{} is no topic of this kind; it has {topics}", quote_excerpt(&input.topic)),
        ));
    };
    if topic.name == ENTRY_REVIEW {
        return Err(new_violation("topic", "a review signs the visits that it covers: use `holdfast sites review`"));
    }
    let dated_ms = input.dated_ms.unwrap_or(ctx.now_ms);
    if dated_ms > ctx.now_ms.saturating_add(CLOCK_SKEW_MS_MAX) {
        return Err(new_violation("dated", "evidence cannot be dated in the future; dates are in UTC"));
    }
    let dated_ms = dated_ms.min(ctx.now_ms);
    Ok(Evidence {
        topic: topic.name.clone(),
        text: values::normalise_line(&input.text).map_err(|reason| new_violation("text", reason))?,
        sha256: input
            .sha256
            .as_deref()
            .map(values::parse_sha256)
            .transpose()
            .map_err(|reason| new_violation("sha256", reason))?,
        is_passed: input.passed.unwrap_or(true),
        dated_ms,
        expires_ms: dated_ms.saturating_add(topic.freshness_ms),
        arrived_ms: 0,
        by: ctx.author.to_owned(),
    })
}

fn check_id(kind: &RegisterKind, id: &str) -> Result<(), String> {
    if !kind.ids.is_empty() && kind.ids.iter().all(|allowed| allowed != id) {
        return Err(format!("{} is not one of {}", quote_excerpt(id), kind.ids.join(", ")));
    }
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte));
    if is_plain && id.len() <= ID_BYTES_MAX && id.starts_with(|letter: char| letter.is_ascii_alphanumeric()) {
        return Ok(());
    }
    Err(format!(
        "{} is no id: use 1 to {ID_BYTES_MAX} letters, digits and - _ . : @, without spaces",
        quote_excerpt(id)
    ))
}

/// Returns the named owner; else the current one, the author, or the owner of the service account that writes.
fn resolve_owner(
    ctx: &ValidationContext<'_>,
    requested: Option<&str>,
    stored: Option<&EntryContent>,
) -> Result<String, String> {
    let is_enabled = |login: &&str| ctx.person(login).is_some_and(|person| !person.disabled);
    if let Some(requested) = requested.map(|login| login.trim().to_lowercase()) {
        let reason = format!("{} is not the login of an enabled person of the tenant", quote_excerpt(&requested));
        return if is_enabled(&requested.as_str()) { Ok(requested) } else { Err(reason) };
    }
    let author = ctx.account(ctx.author);
    let service_owner = author.and_then(|author| {
        ctx.control.profile(author.id).service_account.as_ref().map(|service_account| service_account.owner)
    });
    let service_owner = service_owner.and_then(|id| ctx.control.account(id)).map(|account| account.login.as_str());
    let candidates = [stored.map(|stored| stored.owner.as_str()), Some(ctx.author), service_owner];
    let owner = candidates.into_iter().flatten().find(is_enabled);
    owner.map(str::to_owned).ok_or_else(|| "name the person of the tenant who is responsible for it".to_owned())
}

fn validate_fields(
    ctx: &ValidationContext<'_>,
    kind: &RegisterKind,
    supplied: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Violation> {
    if supplied.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > FIELDS_BYTES_MAX {
        return Err(new_violation("fields", format!("at most {FIELDS_BYTES_MAX} bytes in all")));
    }
    let free_field = RegisterField { field_type: FieldType::Word, ..RegisterField::default() };
    let mut fields = BTreeMap::new();
    for (name, text) in supplied {
        let (name, field) = match kind.field(name) {
            Some(field) => (field.name.clone(), field),
            None if kind.has_free_fields => (name.trim().to_lowercase(), &free_field),
            None => {
                let field_names = join_or_none(kind.fields.iter().map(|field| field.name.as_str()));
                return Err(new_violation(
                    "fields",
                    format!("{} is no field of this kind; it has {field_names}", quote_excerpt(name)),
                ));
            }
        };
        let value = values::normalise_value(ctx, field, text).map_err(|reason| new_violation(&name, reason))?;
        if !value.is_empty() && fields.insert(name.clone(), value).is_some() {
            return Err(new_violation(&name, "it is given twice"));
        }
    }
    let missing =
        Vec::from_iter(kind.fields.iter().filter(|field| field.is_required && !fields.contains_key(&field.name)));
    let Some((field, others)) = missing.split_first() else { return Ok(fields) };
    let requirement = match field.choices.is_empty() {
        true => format!("every {} needs it", kind.name),
        false => format!("give one of {}", field.choices.join(", ")),
    };
    let others: String = others.iter().map(|other| format!("; {} is missing too", other.name)).collect();
    Err(new_violation(&field.name, requirement + &others))
}

fn join_or_none<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}
