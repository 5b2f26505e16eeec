//! Pages of lists, and names of resources.

use api::ApiResult;
use api::list::{check_name, unknown_tenant_note};
use api::problem::Problem;
use api::types::PageBounds;
use replica::Node;

/// Returns the name of an object in the audit log. Limits the length of the id, which is not checked yet.
pub(crate) fn resource(kind: &str, id: &str) -> String {
    format!("{kind}/{}", id.chars().take(64).collect::<String>())
}

/// Explains an empty list by its filters on a tenant and an entity. `session_tenant` is the only tenant that the session sees.
pub(crate) fn empty_list_note(
    node: &Node,
    session_tenant: Option<&str>,
    tenant: Option<&str>,
    entity: Option<&(String, String)>,
) -> ApiResult<Option<String>> {
    check_name("tenant", tenant)?;
    let is_pattern = entity.is_some_and(|(kind, name)| name.contains('*') || kind == "address" && name.contains('/'));
    let pattern =
        is_pattern.then(|| "an entity is one whole name: search the events for a pattern or a network".into());
    Ok(unknown_tenant_note(tenant, session_tenant, |name| node.control().tenant_ids.contains_key(name)).or(pattern))
}

/// Returns a page of a list that is sorted by descending `sort_key`, and the page token: the key of its last item.
pub(crate) fn paginate_by_key<T>(
    items: Vec<T>,
    page: &PageBounds,
    sort_key: impl Fn(&T) -> String,
) -> (Vec<T>, Option<String>) {
    let after = page.after.as_deref();
    let mut rest = items.into_iter().skip_while(|item| after.is_some_and(|after| *sort_key(item) >= *after)).peekable();
    let items: Vec<T> = rest.by_ref().take(page.limit).collect();
    let next = rest.peek().and(items.last()).map(&sort_key);
    (items, next)
}

/// Returns a page of a list in memory. The page token is the number of items on previous pages.
pub(crate) fn paginate<T>(items: Vec<T>, page: &PageBounds) -> ApiResult<(Vec<T>, Option<String>)> {
    let skip = match &page.after {
        Some(after) => after.parse::<usize>().map_err(|_| Problem::invalid("page_token", "invalid token"))?,
        None => 0,
    };
    let total = items.len();
    let items: Vec<T> = items.into_iter().skip(skip).take(page.limit).collect();
    let next = (skip + items.len() < total).then(|| (skip + items.len()).to_string());
    Ok((items, next))
}
