//! Common parts of lists: their parameters and page tokens.

use crate::extract::page_limit;
use crate::page::PageSealer;
use crate::problem::Problem;
use crate::types::PageBounds;
use serde::Deserialize;
use std::ops::Range;
use utoipa::IntoParams;

/// The size limit of search texts and names, in bytes.
const SEARCH_BYTES_MAX: usize = 512;
/// The Unix times from 2001 to 2286 in other units than milliseconds.
const PLAUSIBLE_SECONDS: Range<u64> = 1_000_000_000..10_000_000_000;
const PLAUSIBLE_MICROSECONDS: Range<u64> = PLAUSIBLE_SECONDS.start * 1_000_000..PLAUSIBLE_SECONDS.end * 1_000_000;

/// The parameters of a page.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    /// The highest number of items to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "crate::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// Returns the requested page, with its token unsealed.
pub fn parse_page(sealer: &PageSealer, limit: Option<usize>, token: Option<&str>) -> Result<PageBounds, Problem> {
    Ok(PageBounds { limit: page_limit(limit)?, after: sealer.open(token)? })
}

/// Refuses parameters, given as name and value, that are longer than the limit of search texts.
pub fn check_lengths<const N: usize>(parameters: [(&str, &Option<String>); N]) -> Result<(), Problem> {
    match parameters.iter().find(|(_, text)| text.as_ref().is_some_and(|text| text.len() > SEARCH_BYTES_MAX)) {
        Some((name, _)) => Err(Problem::invalid(*name, format!("at most {SEARCH_BYTES_MAX} bytes"))),
        None => Ok(()),
    }
}

/// Refuses a name that is empty or too long.
pub fn check_name_length(parameter: &'static str, name: Option<&str>) -> Result<(), Problem> {
    match name {
        Some(name) if name.is_empty() || name.len() > SEARCH_BYTES_MAX => {
            Err(Problem::invalid(parameter, format!("1 to {SEARCH_BYTES_MAX} bytes")))
        }
        _ => Ok(()),
    }
}

/// Rejects a period that would match nothing because its ends look like seconds or microseconds, not milliseconds.
pub fn check_period_units(from_ms: Option<u64>, to_ms: Option<u64>) -> Result<(), Problem> {
    let wrong_unit = |parameter, likely_unit| {
        Err(Problem::invalid(parameter, format!("this seems to be in {likely_unit}: give milliseconds, or RFC 3339")))
    };
    match (from_ms, to_ms) {
        (_, Some(to_ms)) if PLAUSIBLE_SECONDS.contains(&to_ms) => wrong_unit("to_ms", "seconds"),
        (Some(from_ms), _) if PLAUSIBLE_MICROSECONDS.contains(&from_ms) => wrong_unit("from_ms", "microseconds"),
        _ => Ok(()),
    }
}

/// Returns a note for the response if the period is empty. That is not an error: a poller's position may be ahead.
pub fn reversed_period_note(from_ms: Option<u64>, to_ms: Option<u64>) -> Option<String> {
    (from_ms? >= to_ms?).then(|| "from_ms is not before to_ms".to_owned())
}

/// Refuses a text that cannot be the name of a tenant or table, or a login.
pub fn check_name(parameter: &'static str, name: Option<&str>) -> Result<(), Problem> {
    let advice = "one whole name, in lower-case letters, digits, '_' and '-'; leave the parameter out for all";
    name.map_or(Ok(()), model::schema::check_name).map_err(|_| Problem::invalid(parameter, advice))
}

/// Returns a note for an empty list whose filter names something that does not exist. That is not an error, because
/// entries outlive the objects that they name. `exists` must know only what the session may see.
pub fn unknown_name_note(kind: &str, name: Option<&str>, exists: impl Fn(&str) -> bool) -> Option<String> {
    let name = name.filter(|name| !exists(name))?;
    let lowercase = name.trim().to_lowercase();
    Some(match exists(&lowercase) {
        true => format!("there is no {kind} '{name}': write '{lowercase}'"),
        false => format!("there is no {kind} '{name}' now"),
    })
}

/// Like [`unknown_name_note`], for a tenant. `own_tenant` is the only one that the session sees, if it is limited to one.
pub fn unknown_tenant_note(
    name: Option<&str>,
    own_tenant: Option<&str>,
    exists: impl Fn(&str) -> bool,
) -> Option<String> {
    match own_tenant {
        Some(own_tenant) => {
            name.filter(|name| *name != own_tenant).map(|_| format!("this session sees only the tenant {own_tenant}"))
        }
        None => unknown_name_note("tenant", name, exists),
    }
}

/// Splits an entity into its kind and name.
pub fn parse_entity(text: &str) -> Result<(String, String), Problem> {
    let (kind, name) =
        text.split_once(':').ok_or_else(|| Problem::invalid("entity", "kind and name, such as user:ann"))?;
    Ok((kind.to_owned(), name.to_owned()))
}

/// Replaces the plain position of the next page, if there is one, with its page token.
pub fn seal_next_position(sealer: &PageSealer, next: &mut Option<String>) {
    if let Some(position) = next.take() {
        *next = Some(sealer.seal(&position));
    }
}

impl ListQuery {
    /// Returns the requested page.
    pub fn page(&self, sealer: &PageSealer) -> Result<PageBounds, Problem> {
        parse_page(sealer, self.limit, self.page_token.as_deref())
    }
}
