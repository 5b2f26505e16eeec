//! Checks entries and evidence against their kinds, and returns them in their normal form.

use super::kinds::{ENTRY_REVIEW, Expiry, Field, Form, Kind};
use super::rules;
use super::values::{self, Context, quoted, wrong};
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
const SKEW_MS: u64 = 5 * MINUTE_MS;
/// The end of the year 9999.
const EXPIRY_MS_MAX: u64 = 253_402_300_800_000;

/// Returns an id as it is stored. It is not checked.
pub fn stored_id(kind: &Kind, id: &str) -> String {
    let id = id.trim();
    match kind.name.as_str() {
        kind::EXCEPTION => crate::catalogue::measure(id).map_or_else(|| id.to_owned(), |measure| measure.id.clone()),
        kind::AGREEMENT | kind::APPLICATION | kind::CATEGORIES | kind::IDENTIFIERS | kind::SAFEGUARD => {
            id.to_lowercase()
        }
        _ => id.to_owned(),
    }
}

pub fn entry(ctx: &Context<'_>, kind: &Kind, id: &str, input: &RegisterEntryInput) -> Result<EntryContent, Violation> {
    let id = stored_id(kind, id);
    check_id(kind, &id).map_err(|reason| wrong("id", reason))?;
    let stored = ctx.stored(&kind.name, &id).map(|entry| &entry.content);
    let title = match values::line(&input.title).map_err(|reason| wrong("title", reason))? {
        title if title.is_empty() => stored.map_or(&id, |stored| &stored.title).clone(),
        title if title.chars().count() <= TITLE_CHARACTERS_MAX => title,
        _ => return Err(wrong("title", format!("at most {TITLE_CHARACTERS_MAX} characters"))),
    };
    match (kind.expiry, input.expires_ms) {
        (Expiry::Required, None) => return Err(wrong("expires", format!("every {} needs an end", kind.name))),
        (Expiry::None, Some(_)) => return Err(wrong("expires", "such an entry lasts until it is closed: omit it")),
        (_, Some(ms)) if ms > EXPIRY_MS_MAX => return Err(wrong("expires", "this is not a time in milliseconds")),
        _ => {}
    }
    let mut content = EntryContent {
        kind: kind.name.clone(),
        title,
        owner: owner(ctx, input.owner.as_deref(), stored).map_err(|reason| wrong("owner", reason))?,
        fields: fields(ctx, kind, &input.fields)?,
        expires_ms: input.expires_ms,
        is_sample: input.sample,
        id,
    };
    rules::apply(ctx, kind, &mut content)?;
    Ok(content)
}

/// Checks evidence. Its expiry follows from its date, so that an old document does not count as new.
pub fn evidence(ctx: &Context<'_>, kind: &Kind, input: &RegisterEvidenceInput) -> Result<Evidence, Violation> {
    let Some(topic) = kind.topic(&input.topic) else {
        let topics = listed(kind.topics.iter().map(|topic| topic.name.as_str()));
        return Err(wrong("topic", format!("{} is no topic of this kind; it has {topics}", quoted(&input.topic))));
    };
    if topic.name == ENTRY_REVIEW {
        return Err(wrong("topic", "a review signs the visits that it covers: use `holdfast sites review`"));
    }
    let dated_ms = input.dated_ms.unwrap_or(ctx.now_ms);
    if dated_ms > ctx.now_ms.saturating_add(SKEW_MS) {
        return Err(wrong("dated", "evidence cannot be dated in the future; dates are in UTC"));
    }
    let dated_ms = dated_ms.min(ctx.now_ms);
    Ok(Evidence {
        topic: topic.name.clone(),
        text: values::line(&input.text).map_err(|reason| wrong("text", reason))?,
        sha256: input.sha256.as_deref().map(values::sha256).transpose().map_err(|reason| wrong("sha256", reason))?,
        is_passed: input.passed.unwrap_or(true),
        dated_ms,
        expires_ms: dated_ms.saturating_add(topic.freshness_ms),
        arrived_ms: 0,
        by: ctx.author.to_owned(),
    })
}

fn check_id(kind: &Kind, id: &str) -> Result<(), String> {
    if !kind.ids.is_empty() && kind.ids.iter().all(|known| known != id) {
        return Err(format!("{} is not one of {}", quoted(id), kind.ids.join(", ")));
    }
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte));
    if is_plain && id.len() <= ID_BYTES_MAX && id.starts_with(|letter: char| letter.is_ascii_alphanumeric()) {
        return Ok(());
    }
    Err(format!("{} is no id: use 1 to {ID_BYTES_MAX} letters, digits and - _ . : @, without spaces", quoted(id)))
}

/// Returns the named owner; else the current one, the author, or the owner of the service account that writes.
fn owner(ctx: &Context<'_>, named: Option<&str>, stored: Option<&EntryContent>) -> Result<String, String> {
    let is_present = |login: &&str| ctx.person(login).is_some_and(|person| !person.disabled);
    if let Some(named) = named.map(|login| login.trim().to_lowercase()) {
        let reason = format!("{} is not the login of an enabled person of the tenant", quoted(&named));
        return if is_present(&named.as_str()) { Ok(named) } else { Err(reason) };
    }
    let author = ctx.account(ctx.author);
    let keeper =
        author.and_then(|author| ctx.control.profile(author.id).service_account.as_ref().map(|program| program.owner));
    let keeper = keeper.and_then(|id| ctx.control.account(id)).map(|account| account.login.as_str());
    let candidates = [stored.map(|stored| stored.owner.as_str()), Some(ctx.author), keeper];
    let found = candidates.into_iter().flatten().find(is_present);
    found.map(str::to_owned).ok_or_else(|| "name the person of the tenant who is responsible for it".to_owned())
}

fn fields(
    ctx: &Context<'_>,
    kind: &Kind,
    given: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Violation> {
    if given.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > FIELDS_BYTES_MAX {
        return Err(wrong("fields", format!("at most {FIELDS_BYTES_MAX} bytes in all")));
    }
    let free = Field { form: Form::Word, ..Field::default() };
    let mut fields = BTreeMap::new();
    for (name, text) in given {
        let (name, field) = match kind.field(name) {
            Some(field) => (field.name.clone(), field),
            None if kind.has_free_fields => (name.trim().to_lowercase(), &free),
            None => {
                let known = listed(kind.fields.iter().map(|field| field.name.as_str()));
                return Err(wrong("fields", format!("{} is no field of this kind; it has {known}", quoted(name))));
            }
        };
        let value = values::normal(ctx, field, text).map_err(|reason| wrong(&name, reason))?;
        if !value.is_empty() && fields.insert(name.clone(), value).is_some() {
            return Err(wrong(&name, "it is given twice"));
        }
    }
    let missing = Vec::from_iter(kind.fields.iter().filter(|one| one.is_required && !fields.contains_key(&one.name)));
    let Some((field, others)) = missing.split_first() else { return Ok(fields) };
    let demand = match field.choices.is_empty() {
        true => format!("every {} needs it", kind.name),
        false => format!("give one of {}", field.choices.join(", ")),
    };
    let others: String = others.iter().map(|other| format!("; {} is missing too", other.name)).collect();
    Err(wrong(&field.name, demand + &others))
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}
