//! Common parts of lists: their parameters and page tokens.

use crate::extract::page_limit;
use crate::page::Seal;
use crate::problem::Problem;
use crate::types::Page;
use serde::Deserialize;
use utoipa::IntoParams;

/// The size limit of search texts and names, in bytes.
const SEARCH_BYTES_MAX: usize = 512;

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
pub fn page(seal: &Seal, limit: Option<usize>, token: Option<&str>) -> Result<Page, Problem> {
    Ok(Page { limit: page_limit(limit)?, after: seal.open(token)? })
}

/// Refuses parameters, given as name and value, that are longer than the limit of search texts.
pub fn bounded<const N: usize>(parameters: [(&str, &Option<String>); N]) -> Result<(), Problem> {
    match parameters.iter().find(|(_, text)| text.as_ref().is_some_and(|text| text.len() > SEARCH_BYTES_MAX)) {
        Some((name, _)) => Err(Problem::invalid(*name, format!("at most {SEARCH_BYTES_MAX} bytes"))),
        None => Ok(()),
    }
}

/// Refuses a name that is empty or too long.
pub fn named(at: &'static str, name: Option<&str>) -> Result<(), Problem> {
    match name {
        Some(name) if name.is_empty() || name.len() > SEARCH_BYTES_MAX => {
            Err(Problem::invalid(at, format!("1 to {SEARCH_BYTES_MAX} bytes")))
        }
        _ => Ok(()),
    }
}

/// Splits an entity into its kind and name.
pub fn entity(text: &str) -> Result<(String, String), Problem> {
    let (kind, name) =
        text.split_once(':').ok_or_else(|| Problem::invalid("entity", "kind and name, such as user:ann"))?;
    Ok((kind.to_owned(), name.to_owned()))
}

/// Replaces the plain position of the next page, if there is one, with its page token.
pub fn seal_next(seal: &Seal, next: &mut Option<String>) {
    if let Some(position) = next.take() {
        *next = Some(seal.seal(&position));
    }
}

impl ListQuery {
    /// Returns the requested page.
    pub fn page(&self, seal: &Seal) -> Result<Page, Problem> {
        page(seal, self.limit, self.page_token.as_deref())
    }
}
