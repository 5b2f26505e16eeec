//! The rules of single kinds, which the types of their fields cannot express.

use super::dates;
use super::kinds::{ENQUIRY, Kind, VULNERABILITY};
use super::values::{Context, quoted, wrong};
use api::problem::Violation;
use machine::control::retention::parse_agreed_period;
use machine::control::transfer::is_in_eea;
use model::TenantId;
use model::duration::DAY_MS;
use model::register::{EntryContent, kind, safeguard, split_list};

/// The longest time for which a measure can be excepted.
const EXCEPTION_MS_MAX: u64 = 366 * DAY_MS;

/// Checks an entry whose fields are in their normal form, and completes it.
pub fn apply(ctx: &Context<'_>, kind: &Kind, content: &mut EntryContent) -> Result<(), Violation> {
    match kind.name.as_str() {
        kind::AGREEMENT => agreement(ctx, content),
        kind::APPLICATION if ctx.account(&content.id).is_none() => {
            Err(wrong("id", format!("{} is not the login of an account of the tenant", quoted(&content.id))))
        }
        kind::APPLICATION => match content.fields.get("recipient") {
            Some(id) if ctx.control.recipient(ctx.tenant, id).is_none() => {
                Err(wrong("recipient", format!("{} is not a registered recipient", quoted(id))))
            }
            Some(_) if field(content, "internal") == "yes" => Err(wrong("internal", "it belongs to a recipient")),
            _ => Ok(()),
        },
        kind::BUDGET
            if ctx.account(&content.id).is_none()
                && !ctx.control.access.policy(ctx.tenant).groups.contains_key(&content.id) =>
        {
            Err(wrong("id", format!("{} is neither a group nor a login of the tenant", quoted(&content.id))))
        }
        kind::TESTER if keyring::VerifyingKey::from_base64(field(content, "key")).is_err() => {
            Err(wrong("key", "give the key that `holdfast releases sign` prints"))
        }
        kind::CATEGORIES => categories(ctx, content),
        kind::EXCEPTION => exception(ctx, content),
        kind::IDENTIFIERS => identifiers(ctx, content),
        kind::RECIPIENT => recipient(content),
        kind::RELEASE => Err(wrong("kind", "a release needs its reports: use `holdfast releases`")),
        kind::SAFEGUARD => safeguard(ctx, content),
        ENQUIRY => enquiry(ctx, kind, content),
        VULNERABILITY => deadline(ctx, kind, content),
        "sensor" => sensor(content),
        _ => Ok(()),
    }
}

fn field<'a>(content: &'a EntryContent, name: &str) -> &'a str {
    content.fields.get(name).map_or("", String::as_str)
}

/// Returns the time of a field that is a date, which must not be in the future.
fn past(ctx: &Context<'_>, content: &EntryContent, name: &str) -> Result<Option<u64>, Violation> {
    // Allows one more day, because east of UTC it has already started.
    match dates::parse(field(content, name), None).ok() {
        Some(ms) if ms > ctx.now_ms.saturating_add(DAY_MS) => Err(wrong(name, "the date is in the future")),
        ms => Ok(ms),
    }
}

fn agreement(ctx: &Context<'_>, content: &mut EntryContent) -> Result<(), Violation> {
    past(ctx, content, "signed")?;
    let is_words =
        |name: &&str| !field(content, name).is_empty() && parse_agreed_period(field(content, name)).is_none();
    if ctx.control.is_bound_by_safeguard(ctx.tenant, safeguard::RETENTION)
        && let Some(name) = ["retention", "event_retention"].into_iter().find(is_words)
    {
        return Err(wrong(name, "data is deleted after this period: write it in days, such as 365d"));
    }
    if let Some(name) = ["audit_values", "backup_retention"].into_iter().find(is_words) {
        return Err(wrong(name, "data is deleted after this period: write it in days, such as 365d"));
    }
    // A misspelt name would have the table purged.
    let is_table = |name: &str| ctx.control.all_tables(ctx.tenant).any(|table| table.name == name);
    if let Some(name) = split_list(field(content, "kept_tables")).find(|name| !is_table(name)) {
        return Err(wrong("kept_tables", format!("{} is not a table of the tenant", quoted(name))));
    }
    let limits = limits(content).map_err(|reason| wrong("limits", reason))?;
    if limits.is_empty() {
        content.fields.remove("limits");
    } else {
        content.fields.insert("limits".to_owned(), limits);
    }
    Ok(())
}

/// Returns the limits in their normal form. The state machine would ignore a misspelt one, and so release too much.
fn limits(content: &EntryContent) -> Result<String, String> {
    let mut purposes = Vec::new();
    let mut limits = Vec::new();
    for limit in field(content, "limits").split(';').filter(|limit| !limit.trim().is_empty()) {
        let (purpose, named) =
            limit.split_once(':').ok_or("write them as `billing: contact, payment; support: contact`")?;
        let purpose = purpose.trim();
        let named = named.to_lowercase();
        if split_list(field(content, "purposes")).all(|known| known != purpose) {
            return Err(format!("{} is not one of the agreement's purposes", quoted(purpose)));
        }
        if purposes.contains(&purpose) {
            return Err(format!("the purpose {} is limited twice", quoted(purpose)));
        }
        let is_unknown = |category: &&str| split_list(field(content, "categories")).all(|known| known != *category);
        if let Some(category) = split_list(&named).find(is_unknown) {
            return Err(format!("{} is not one of the agreement's categories", quoted(category)));
        }
        purposes.push(purpose);
        limits.push(format!("{purpose}: {}", split_list(&named).collect::<Vec<_>>().join(", ")));
    }
    Ok(limits.join("; "))
}

fn identifiers(ctx: &Context<'_>, content: &EntryContent) -> Result<(), Violation> {
    let table = ctx.control.tenants.get(&ctx.tenant).and_then(|tenant| tenant.table(&content.id));
    let table = table.ok_or_else(|| wrong("id", format!("{} is not a table of the tenant", quoted(&content.id))))?;
    match split_list(field(content, "fields")).find(|name| table.field(name).is_none()) {
        Some(name) => Err(wrong("fields", format!("{} is not a field of the table {}", quoted(name), table.name))),
        None => Ok(()),
    }
}

fn categories(ctx: &Context<'_>, content: &EntryContent) -> Result<(), Violation> {
    let table = ctx.control.tenants.get(&ctx.tenant).and_then(|tenant| tenant.table_or_bucket(&content.id));
    let table = table.ok_or_else(|| wrong("id", format!("{} is not a table of the tenant", quoted(&content.id))))?;
    match ctx.control.unknown_field(ctx.tenant, table, content) {
        Some(name) => Err(wrong("fields", format!("{} is not a field of the table {}", quoted(name), table.name))),
        None => Ok(()),
    }
}

fn exception(ctx: &Context<'_>, content: &EntryContent) -> Result<(), Violation> {
    if crate::catalogue::measure(&content.id).is_none() {
        return Err(wrong("id", format!("{} is not a measure: see `holdfast controls status`", quoted(&content.id))));
    }
    let is_soon = content.expires_ms.is_some_and(|ms| ctx.now_ms < ms && ms - ctx.now_ms <= EXCEPTION_MS_MAX);
    if is_soon { Ok(()) } else { Err(wrong("expires", "an exception ends in the future, at most a year ahead")) }
}

fn recipient(content: &EntryContent) -> Result<(), Violation> {
    match field(content, "transfer_tool") {
        _ if is_in_eea(field(content, "country")) => Ok(()),
        "" => Err(wrong("transfer_tool", "a recipient outside the EEA needs one of adequacy, scc, bcr")),
        "scc" | "bcr" if field(content, "assessment").is_empty() => {
            Err(wrong("assessment", "without an adequacy decision, name the transfer impact assessment"))
        }
        _ => Ok(()),
    }
}

fn safeguard(ctx: &Context<'_>, content: &EntryContent) -> Result<(), Violation> {
    let is_of_platform = [safeguard::AGREEMENTS, safeguard::RECIPIENTS, safeguard::RELEASES].contains(&&*content.id);
    let is_safe = safeguard::SAFE_DEFAULTS.contains(&&*content.id);
    if (is_of_platform || is_safe) && ctx.tenant != TenantId::PLATFORM {
        return Err(wrong("id", format!("only the platform has the safeguard {}", content.id)));
    }
    if content.id == safeguard::RECOVERY_POINT {
        recovery_point(ctx, content)?;
    } else if !field(content, "mode").is_empty() {
        return Err(wrong("mode", "only the safeguard recovery-point has a mode"));
    }
    match (content.id == safeguard::RELEASES, field(content, "group").is_empty()) {
        (true, true) => Err(wrong("group", "name the group of the access policy whose members sign releases off")),
        (false, false) => Err(wrong("group", "only the safeguard releases has a group")),
        _ => Ok(()),
    }
}

fn recovery_point(ctx: &Context<'_>, content: &EntryContent) -> Result<(), Violation> {
    if ctx.tenant == TenantId::PLATFORM {
        return Err(wrong("id", "the platform's own records never wait for another region"));
    }
    let regions = ctx.control.tenants.get(&ctx.tenant).into_iter().flat_map(|tenant| &tenant.allowed_regions);
    if regions.filter(|region| ctx.control.topology.is_serving(**region)).count() < 2 {
        return Err(wrong(
            "id",
            "the tenant has only one region that serves: add another with `holdfast tenants move`",
        ));
    }
    if field(content, "mode").is_empty() { Err(wrong("mode", "give one of wait, refuse")) } else { Ok(()) }
}

fn sensor(content: &EntryContent) -> Result<(), Violation> {
    match ["min", "max"].map(|name| field(content, name).parse::<f64>().ok()) {
        [Some(min), Some(max)] if min > max => Err(wrong("max", "it is below min")),
        [None, None] => Err(wrong("max", "give min or max, or no reading is out of range; for an alarm, max=0")),
        _ => Ok(()),
    }
}

fn enquiry(ctx: &Context<'_>, kind: &Kind, content: &mut EntryContent) -> Result<(), Violation> {
    // An answer stays with its entry, and would count for another question.
    if ctx.stored(ENQUIRY, &content.id).is_some_and(|stored| stored.content.fields != content.fields) {
        return Err(wrong("question", "it cannot be changed: ask under a new id"));
    }
    // The tenant cannot set a deadline that the platform has already missed.
    content.expires_ms = None;
    deadline(ctx, kind, content)
}

/// Sets the deadline. Nothing extends one: neither a lower severity, nor closing and reopening the entry.
fn deadline(ctx: &Context<'_>, kind: &Kind, content: &mut EntryContent) -> Result<(), Violation> {
    let stored = ctx.stored(&kind.name, &content.id);
    let sightings = [past(ctx, content, "seen")?, stored.map(|entry| entry.created_ms)];
    let first_ms = sightings.into_iter().flatten().fold(ctx.now_ms, u64::min);
    let period = kind.deadlines.iter().find(|deadline| deadline.severity == field(content, "severity"));
    let derived_ms = period.map(|period| first_ms.saturating_add(period.within_ms));
    let deadlines = [derived_ms, content.expires_ms, stored.and_then(|entry| entry.content.expires_ms)];
    content.expires_ms = deadlines.into_iter().flatten().min();
    Ok(())
}
