//! Lists of records: by a range of keys, or by a filter and an order.

use super::Records;
use super::cursor::{CursorScope, FeedPosition, decode_cursor, encode_cursor, outdated_token, parse_index_position};
use super::find::{IndexSelector, PLAN_CURSOR_PREFIX, ParsedQuery, fields_scope, prefix_end, with_mask};
use super::read::{FetchedRecords, ReadAuditEntry, requested_fields, to_record_view, unsortable_error};
use super::visibility::Visibility;
use crate::defects;
use crate::replication::home;
use crate::types::{Level, ReadOptions, ReadResponse, RecordListOptions, RecordPage};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use machine::command::{IndexRange, RecordSelection, SearchPlan, TextOrder};
use machine::compat::since;
use machine::records::mask::first_hidden;
use model::{FieldId, Record};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::internal_problem;
use replica::release::mask::visible_ids;
use replica::release::table_read::TableRead;
use replica::telemetry::trace;
use std::collections::BTreeSet;
use tracing::Instrument as _;

/// The request for a page.
struct ListRequest<'a> {
    target: &'a AuthorizedTable,
    range: &'a RecordListOptions,
    /// The position after which the list continues, without its scopes.
    after: Option<&'a str>,
    /// The key of the record to continue with, if the previous page ended among long texts with a common prefix.
    resume_key: Option<&'a str>,
    options: &'a ReadOptions,
    /// The field mask of the session.
    fields: Option<BTreeSet<FieldId>>,
}

impl Records {
    /// Reads a page of records by key or by index. `range.limit` is validated; `range.after` is from the page token.
    pub async fn list_records(
        &self,
        requester: &Requester,
        tenant: &str,
        table: &str,
        range: &RecordListOptions,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordPage>> {
        let span = trace::child_of_request(
            tracing::debug_span!("query", node = %self.node.local.name),
            requester.caller.trace,
        );
        let handler = async {
            let mut reading = TableRead::start(&self.node, requester, tenant, table).await?;
            loop {
                let response = self.read_page(&reading, range, options).await;
                if reading.is_current().await? {
                    return response;
                }
            }
        };
        handler.instrument(span).await
    }

    async fn read_page(
        &self,
        reading: &TableRead<'_>,
        range: &RecordListOptions,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordPage>> {
        let TableRead { requester, target, .. } = reading;
        let parsed = ParsedQuery::parse(range)?;
        let scopes = [CursorScope::for_table(target), fields_scope(target, &parsed.field_names())];
        let after = range.after.as_deref().map(|cursor| decode_cursor(&scopes, cursor)).transpose()?;
        let is_whole_table = range.filter.is_none() && range.prefix.as_deref().is_none_or(str::is_empty);
        if after.is_some() && is_whole_table && !self.node.has_budgets(target.tenant.id) {
            self.node.require_recipient(requester, &target.tenant).await?;
        }
        let selected_fields = requested_fields(target, options)?;
        let resource = format!("{}*", target.record_resource(range.prefix.as_deref().unwrap_or("")));
        let audit_entry = self.read_audit_entry(
            requester,
            target,
            self.read_draft(requester, audit::Action::RecordQuery, resource, &selected_fields),
        );
        let fields = visible_ids(target);
        let ((page, draft), cursor_prefix) = if range.filter.is_none() && range.order.is_none() {
            let (from, to) = key_bounds(range);
            let after = after.map(str::to_owned);
            let select = with_mask(RecordSelection::Range { from, to, after, limit: page_limit(range) }, fields);
            (self.read_at_level(target, select, options, audit_entry).await?, String::new())
        } else {
            let (position, resume_key) = after.and_then(|after| after.split_once(TextOrder::SEPARATOR)).unzip();
            let request = ListRequest { target, range, after: position.or(after), resume_key, options, fields };
            let (page, cursor_prefix) = Box::pin(self.read_filtered_page(&request, &parsed, audit_entry)).await?;
            let tenant = target.tenant.id;
            let is_remote =
                options.level == Level::Home && home::home_region(&self.node, &target.tenant) != self.node.region.id;
            let local_vector = || self.node.tenant_group(tenant).machine.vector(self.node.tenant_partition(tenant));
            self.node.require_fields(target, is_remote && !local_vector().covers(&page.0.vector)).await?;
            (page, cursor_prefix)
        };
        reading.require_schema(&page.records).await?;
        let visibility = Visibility::capture(&self.node, requester, target);
        let view =
            |(key, record): &(String, Record)| to_record_view(target, &selected_fields, options.values, key, record);
        let records = page.records.iter().filter_map(view).collect();
        let mut value =
            RecordPage { records, next: page.next_cursor.map(|last| encode_cursor(&scopes, &(cursor_prefix + &last))) };
        let released = self.node.export_table(requester, target, &selected_fields, &mut value.records).await;
        self.node.audit_release(target, draft, released).await?;
        Ok(ReadResponse { value, token: self.sign_position(target, FeedPosition::new(page.vector, visibility))? })
    }

    /// Reads a page by a filter or an order. Also returns the prefix of the list's cursors.
    async fn read_filtered_page(
        &self,
        request: &ListRequest<'_>,
        parsed: &ParsedQuery<'_>,
        audit_entry: ReadAuditEntry,
    ) -> ApiResult<(FetchedRecords, String)> {
        let ListRequest { target, range, .. } = *request;
        let query = parsed.resolve(target)?;
        let has_keys = range.from.is_some() || range.to.is_some() || range.prefix.is_some();
        if has_keys && (range.filter.is_some() || !query.order.columns.is_empty()) {
            return Err(Problem::invalid("filter", "records are listed by keys or by fields, not by both"));
        }
        let index_states = self.node.tenant_group(target.tenant.id).machine.indexes(target.tenant.id, target.table.id);
        let index_states = index_states.map_err(|error| internal_problem("the indexes cannot be read", &error))?;
        let selector = IndexSelector { target, index_states: &index_states, query: &query };
        let Some((range, cursor_prefix)) = self.select_index(request, &selector)? else {
            return Box::pin(self.read_planned_page(request, &selector, audit_entry)).await;
        };
        Ok((self.read_in_order(request, &selector, RecordSelection::Index(range), audit_entry).await?, cursor_prefix))
    }

    async fn read_in_order(
        &self,
        request: &ListRequest<'_>,
        selector: &IndexSelector<'_>,
        select: RecordSelection,
        audit_entry: ReadAuditEntry,
    ) -> ApiResult<FetchedRecords> {
        // If this node lags behind the node that served the previous page, it may not know the feature version yet.
        let is_supported =
            request.resume_key.is_some() || self.node.control().feature_version >= since::FULL_TEXT_ORDER;
        let select = match selector.text_order(request.resume_key).filter(|_| is_supported) {
            Some(order) => RecordSelection::Ordered(Box::new(select), order),
            None => select,
        };
        let select = with_mask(select, request.fields.clone());
        self.read_at_level(request.target, select, request.options, audit_entry).await.map_err(|problem| {
            let has_changed = request.resume_key.is_some() && problem == unsortable_error();
            if has_changed { outdated_token("records with long texts that begin alike have changed") } else { problem }
        })
    }

    /// Returns the single index range that serves a list, if there is one, and the prefix of its cursors: `INDEX `, or
    /// `COUNT/INDEX ` if the field mask allows only COUNT leading fields of the index.
    fn select_index(
        &self,
        request: &ListRequest<'_>,
        selector: &IndexSelector<'_>,
    ) -> ApiResult<Option<(IndexRange, String)>> {
        if request.after.is_some_and(|after| after.starts_with(PLAN_CURSOR_PREFIX)) {
            return Ok(None);
        }
        let (previous_count, after) =
            request.after.map(|after| after.split_at(after.find('/').map_or(0, |slash| slash + 1))).unzip();
        let (pinned_index, after) = after.map(parse_index_position).transpose()?.unzip();
        let pinned_index = pinned_index
            .filter(|_| !self.node.tenant_group(request.target.tenant.id).machine.has_defect(defects::INDEX_RECHOSEN));
        let Some((range, index)) = selector.simple_range(pinned_index)? else { return Ok(None) };
        let count = first_hidden(request.fields.as_ref(), index).map(|count| format!("{count}/")).unwrap_or_default();
        if previous_count.is_some_and(|previous| previous != count) {
            return Err(outdated_token("the order of this list has changed with the fields that the session may see"));
        }
        let after = after.filter(|after| !after.is_empty());
        Ok(Some((IndexRange { after, limit: page_limit(request.range), ..range }, format!("{count}{} ", index.id))))
    }

    /// Reads a page with the plan of the earlier pages, or else with the best plan that does not sort too many records.
    async fn read_planned_page(
        &self,
        request: &ListRequest<'_>,
        selector: &IndexSelector<'_>,
        audit_entry: ReadAuditEntry,
    ) -> ApiResult<(FetchedRecords, String)> {
        let (plans, after) = match request.after {
            Some(position) => selector.resume(position).map(|(plan, after)| (vec![plan], Some(after)))?,
            None => (selector.plans(), None),
        };
        let may_sort = plans.is_empty();
        for mut plan in plans {
            let cursor_prefix = selector.cursor_prefix(&plan);
            let is_sort = plan.is_sort();
            if let (SearchPlan::Table { from, to, .. }, None) = (&mut plan, &request.range.filter) {
                (*from, *to) = key_bounds(request.range);
            }
            let search =
                selector.build_search(plan, after.clone().filter(|after| !after.is_empty()), request.range.limit);
            let result = self
                .read_in_order(request, selector, RecordSelection::Search(Box::new(search)), audit_entry.clone())
                .await;
            if !is_sort || result.as_ref().err() != Some(&unsortable_error()) {
                return Ok((result?, cursor_prefix));
            }
        }
        Err(if after.is_some() {
            outdated_token("too many records match now to sort them")
        } else {
            selector.no_plan_error(may_sort)
        })
    }
}

fn page_limit(range: &RecordListOptions) -> u32 {
    u32::try_from(range.limit).unwrap_or(u32::MAX)
}

/// Returns the first key of a list, and the end of its keys.
fn key_bounds(range: &RecordListOptions) -> (String, Option<String>) {
    let prefix = range.prefix.as_deref().unwrap_or("");
    let to = match (range.to.clone(), prefix_end(prefix)) {
        (Some(to), Some(end)) => Some(to.min(end)),
        (to, end) => to.or(end),
    };
    (range.from.as_deref().unwrap_or("").max(prefix).to_owned(), to)
}
