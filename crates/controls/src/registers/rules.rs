//! The rules of single kinds, which the types of their fields cannot express.

use super::dates;
use super::kinds::{ENQUIRY, RegisterKind, VULNERABILITY};
use super::values::{ValidationContext, new_violation, quote_excerpt};
use api::problem::Violation;
use machine::control::retention::parse_agreed_period;
use machine::control::transfer::is_in_eea;
use model::TenantId;
use model::duration::DAY_MS;
use model::register::{EntryContent, kind, safeguard, split_list};

/// The longest time for which a measure can be excepted.
const EXCEPTION_MS_MAX: u64 = 366 * DAY_MS;

/// Checks an entry whose fields are in their normal form, and completes it.
pub fn apply_kind_rules(
    ctx: &ValidationContext<'_>,
    kind: &RegisterKind,
    content: &mut EntryContent,
) -> Result<(), Violation> {
    match kind.name.as_str() {
        kind::AGREEMENT => check_agreement(ctx, content),
        kind::APPLICATION if ctx.account(&content.id).is_none() => Err(new_violation(
            "id",
            format!("{} is not the login of an account of the tenant", quote_excerpt(&content.id)),
        )),
        kind::APPLICATION => match content.fields.get("recipient") {
            Some(id) if ctx.control.recipient(ctx.tenant, id).is_none() => {
                Err(new_violation("recipient", format!("{} is not a registered recipient", quote_excerpt(id))))
            }
            Some(_) if field_value(content, "internal") == "yes" => {
                Err(new_violation("internal", "it belongs to a recipient"))
            }
            _ => Ok(()),
        },
        kind::BUDGET
            if ctx.account(&content.id).is_none()
                && !ctx.control.access.policy(ctx.tenant).groups.contains_key(&content.id) =>
        {
            Err(new_violation(
                "id",
                format!("{} is neither a group nor a login of the tenant", quote_excerpt(&content.id)),
            ))
        }
        kind::TESTER if keyring::VerifyingKey::from_base64(field_value(content, "key")).is_err() => {
            Err(new_violation("key", "give the key that `holdfast releases sign` prints"))
        }
        kind::CATEGORIES => check_categories(ctx, content),
        kind::EXCEPTION => check_exception(ctx, content),
        kind::IDENTIFIERS => check_identifiers(ctx, content),
        kind::RECIPIENT => check_recipient(content),
        kind::RELEASE => Err(new_violation("kind", "a release needs its reports: use `holdfast releases`")),
        kind::SAFEGUARD => check_safeguard(ctx, content),
        ENQUIRY => check_enquiry(ctx, kind, content),
        VULNERABILITY => set_deadline(ctx, kind, content),
        "sensor" => check_sensor(content),
        _ => Ok(()),
    }
}

fn field_value<'a>(content: &'a EntryContent, name: &str) -> &'a str {
    content.fields.get(name).map_or("", String::as_str)
}

/// Returns the time of a field that is a date, which must not be in the future.
fn past_date(ctx: &ValidationContext<'_>, content: &EntryContent, name: &str) -> Result<Option<u64>, Violation> {
    // Allows one more day, because east of UTC it has already started.
    match dates::parse(field_value(content, name), None).ok() {
        Some(ms) if ms > ctx.now_ms.saturating_add(DAY_MS) => Err(new_violation(name, "the date is in the future")),
        ms => Ok(ms),
    }
}

fn check_agreement(ctx: &ValidationContext<'_>, content: &mut EntryContent) -> Result<(), Violation> {
    past_date(ctx, content, "signed")?;
    let is_unparsable = |name: &&str| {
        !field_value(content, name).is_empty() && parse_agreed_period(field_value(content, name)).is_none()
    };
    if ctx.control.is_bound_by_safeguard(ctx.tenant, safeguard::RETENTION)
        && let Some(name) = ["retention", "event_retention"].into_iter().find(is_unparsable)
    {
        return Err(new_violation(name, "data is deleted after this period: write it in days, such as 365d"));
    }
    if let Some(name) = ["audit_values", "backup_retention"].into_iter().find(is_unparsable) {
        return Err(new_violation(name, "data is deleted after this period: write it in days, such as 365d"));
    }
    // A misspelt name would have the table purged.
    let is_table = |name: &str| ctx.control.all_tables(ctx.tenant).any(|table| table.name == name);
    if let Some(name) = split_list(field_value(content, "kept_tables")).find(|name| !is_table(name)) {
        return Err(new_violation("kept_tables", format!("{} is not a table of the tenant", quote_excerpt(name))));
    }
    let limits = normalise_limits(content).map_err(|reason| new_violation("limits", reason))?;
    if limits.is_empty() {
        content.fields.remove("limits");
    } else {
        content.fields.insert("limits".to_owned(), limits);
    }
    Ok(())
}

/// Returns the limits in their normal form. The state machine would ignore a misspelt one, and so release too much.
fn normalise_limits(content: &EntryContent) -> Result<String, String> {
    let mut purposes = Vec::new();
    let mut limits = Vec::new();
    for limit in field_value(content, "limits").split(';').filter(|limit| !limit.trim().is_empty()) {
        let (purpose, categories) =
            limit.split_once(':').ok_or("write them as `billing: contact, payment; support: contact`")?;
        let purpose = purpose.trim();
        let categories = categories.to_lowercase();
        if split_list(field_value(content, "purposes")).all(|agreed| agreed != purpose) {
            return Err(format!("{} is not one of the agreement's purposes", quote_excerpt(purpose)));
        }
        if purposes.contains(&purpose) {
            return Err(format!("the purpose {} is limited twice", quote_excerpt(purpose)));
        }
        let is_unknown =
            |category: &&str| split_list(field_value(content, "categories")).all(|agreed| agreed != *category);
        if let Some(category) = split_list(&categories).find(is_unknown) {
            return Err(format!("{} is not one of the agreement's categories", quote_excerpt(category)));
        }
        purposes.push(purpose);
        limits.push(format!("{purpose}: {}", split_list(&categories).collect::<Vec<_>>().join(", ")));
    }
    Ok(limits.join("; "))
}

fn check_identifiers(ctx: &ValidationContext<'_>, content: &EntryContent) -> Result<(), Violation> {
    let table = ctx.control.tenants.get(&ctx.tenant).and_then(|tenant| tenant.table(&content.id));
    let table = table
        .ok_or_else(|| new_violation("id", format!("{} is not a table of the tenant", quote_excerpt(&content.id))))?;
    match split_list(field_value(content, "fields")).find(|name| table.field(name).is_none()) {
        Some(name) => {
            Err(new_violation("fields", format!("{} is not a field of the table {}", quote_excerpt(name), table.name)))
        }
        None => Ok(()),
    }
}

fn check_categories(ctx: &ValidationContext<'_>, content: &EntryContent) -> Result<(), Violation> {
    let table = ctx.control.tenants.get(&ctx.tenant).and_then(|tenant| tenant.table_or_bucket(&content.id));
    let table = table
        .ok_or_else(|| new_violation("id", format!("{} is not a table of the tenant", quote_excerpt(&content.id))))?;
    match ctx.control.unknown_field(ctx.tenant, table, content) {
        Some(name) => {
            Err(new_violation("fields", format!("{} is not a field of the table {}", quote_excerpt(name), table.name)))
        }
        None => Ok(()),
    }
}

fn check_exception(ctx: &ValidationContext<'_>, content: &EntryContent) -> Result<(), Violation> {
    if crate::catalogue::find_measure(&content.id).is_none() {
        return Err(new_violation(
            "id",
            format!("{} is not a measure: see `holdfast controls status`", quote_excerpt(&content.id)),
        ));
    }
    let is_within_limit = content.expires_ms.is_some_and(|ms| ctx.now_ms < ms && ms - ctx.now_ms <= EXCEPTION_MS_MAX);
    if is_within_limit {
        Ok(())
    } else {
        Err(new_violation("expires", "an exception ends in the future, at most a year ahead"))
    }
}

fn check_recipient(content: &EntryContent) -> Result<(), Violation> {
    match field_value(content, "transfer_tool") {
        _ if is_in_eea(field_value(content, "country")) => Ok(()),
        "" => Err(new_violation("transfer_tool", "a recipient outside the EEA needs one of adequacy, scc, bcr")),
        "scc" | "bcr" if field_value(content, "assessment").is_empty() => {
            Err(new_violation("assessment", "without an adequacy decision, name the transfer impact assessment"))
        }
        _ => Ok(()),
    }
}

fn check_safeguard(ctx: &ValidationContext<'_>, content: &EntryContent) -> Result<(), Violation> {
    let is_platform_only = [safeguard::AGREEMENTS, safeguard::RECIPIENTS, safeguard::RELEASES].contains(&&*content.id);
    let is_safe = safeguard::SAFE_DEFAULTS.contains(&&*content.id);
    if (is_platform_only || is_safe) && ctx.tenant != TenantId::PLATFORM {
        return Err(new_violation("id", format!("only the platform has the safeguard {}", content.id)));
    }
    if content.id == safeguard::RECOVERY_POINT {
        check_recovery_point(ctx, content)?;
    } else if !field_value(content, "mode").is_empty() {
        return Err(new_violation("mode", "only the safeguard recovery-point has a mode"));
    }
    match (content.id == safeguard::RELEASES, field_value(content, "group").is_empty()) {
        (true, true) => {
            Err(new_violation("group", "name the group of the access policy whose members sign releases off"))
        }
        (false, false) => Err(new_violation("group", "only the safeguard releases has a group")),
        _ => Ok(()),
    }
}

fn check_recovery_point(ctx: &ValidationContext<'_>, content: &EntryContent) -> Result<(), Violation> {
    if ctx.tenant == TenantId::PLATFORM {
        return Err(new_violation("id", "the platform's own records never wait for another region"));
    }
    let regions = ctx.control.tenants.get(&ctx.tenant).into_iter().flat_map(|tenant| &tenant.allowed_regions);
    if regions.filter(|region| ctx.control.topology.is_serving(**region)).count() < 2 {
        return Err(new_violation(
            "id",
            "the tenant has only one region that serves: add another with `holdfast tenants move`",
        ));
    }
    if field_value(content, "mode").is_empty() {
        Err(new_violation("mode", "give one of wait, refuse"))
    } else {
        Ok(())
    }
}

fn check_sensor(content: &EntryContent) -> Result<(), Violation> {
    match ["min", "max"].map(|name| field_value(content, name).parse::<f64>().ok()) {
        [Some(min), Some(max)] if min > max => Err(new_violation("max", "it is below min")),
        [None, None] => {
            Err(new_violation("max", "give min or max, or no reading is out of range; for an alarm, max=0"))
        }
        _ => Ok(()),
    }
}

fn check_enquiry(
    ctx: &ValidationContext<'_>,
    kind: &RegisterKind,
    content: &mut EntryContent,
) -> Result<(), Violation> {
    // An answer stays with its entry, and would count for another question.
    if ctx.stored_entry(ENQUIRY, &content.id).is_some_and(|stored| stored.content.fields != content.fields) {
        return Err(new_violation("question", "it cannot be changed: ask under a new id"));
    }
    // The tenant cannot set a deadline that the platform has already missed.
    content.expires_ms = None;
    set_deadline(ctx, kind, content)
}

/// Sets the deadline. Nothing extends one: neither a lower severity, nor closing and reopening the entry.
fn set_deadline(ctx: &ValidationContext<'_>, kind: &RegisterKind, content: &mut EntryContent) -> Result<(), Violation> {
    let stored = ctx.stored_entry(&kind.name, &content.id);
    let sightings = [past_date(ctx, content, "seen")?, stored.map(|entry| entry.created_ms)];
    let first_ms = sightings.into_iter().flatten().fold(ctx.now_ms, u64::min);
    let period = kind.deadlines.iter().find(|deadline| deadline.severity == field_value(content, "severity"));
    let derived_ms = period.map(|period| first_ms.saturating_add(period.within_ms));
    let deadlines = [derived_ms, content.expires_ms, stored.and_then(|entry| entry.content.expires_ms)];
    content.expires_ms = deadlines.into_iter().flatten().min();
    Ok(())
}
