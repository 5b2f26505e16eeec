//! Lists of records: by a range of keys, or by a filter and an order.

use super::Records;
use super::cursor::{Basis, Position, bind, outdated, parse_index_position, unbind};
use super::find::{Asked, Finder, PLAN_MARK, after_prefix, fields_basis, with_mask};
use super::read::{Fetched, ReadEntry, requested_fields, unsortable, view};
use super::visibility::Visibility;
use crate::defects;
use crate::replication::home;
use crate::types::{KeyRange, Level, Read, ReadOptions, RecordPage};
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
struct Request<'a> {
    target: &'a AuthorizedTable,
    range: &'a KeyRange,
    /// The position after which the list continues, without its scopes.
    after: Option<&'a str>,
    /// The key of the record to continue with, if the previous page ended among long texts with a common prefix.
    next: Option<&'a str>,
    options: &'a ReadOptions,
    /// The field mask of the session.
    fields: Option<BTreeSet<FieldId>>,
}

impl Records {
    /// Reads a page of records by key or by index. `range.limit` is validated; `range.after` is from the page token.
    pub async fn query(
        &self,
        who: &Requester,
        tenant: &str,
        table: &str,
        range: &KeyRange,
        options: &ReadOptions,
    ) -> ApiResult<Read<RecordPage>> {
        let span =
            trace::child_of_request(tracing::debug_span!("query", node = %self.node.local.name), who.caller.trace);
        let work = async {
            let mut reading = TableRead::start(&self.node, who, tenant, table).await?;
            loop {
                let response = self.read_page(&reading, range, options).await;
                if reading.is_current().await? {
                    return response;
                }
            }
        };
        work.instrument(span).await
    }

    async fn read_page(
        &self,
        reading: &TableRead<'_>,
        range: &KeyRange,
        options: &ReadOptions,
    ) -> ApiResult<Read<RecordPage>> {
        let TableRead { requester: who, target, .. } = reading;
        let asked = Asked::parse(range)?;
        let bases = [Basis::table(target), fields_basis(target, &asked.names())];
        let after = range.after.as_deref().map(|bound| unbind(&bases, bound)).transpose()?;
        let is_whole = range.filter.is_none() && range.prefix.as_deref().is_none_or(str::is_empty);
        if after.is_some() && is_whole && !self.node.has_budgets(target.tenant.id) {
            self.node.require_recipient(who, &target.tenant).await?;
        }
        let wanted = requested_fields(target, options)?;
        let resource = format!("{}*", target.record_resource(range.prefix.as_deref().unwrap_or("")));
        let entry = self.read_entry(who, target, self.read_draft(who, audit::Action::RecordQuery, resource, &wanted));
        let fields = visible_ids(target);
        let ((found, draft), start) = if range.filter.is_none() && range.order.is_none() {
            let (from, to) = key_bounds(range);
            let after = after.map(str::to_owned);
            let select = with_mask(RecordSelection::Range { from, to, after, limit: limit_of(range) }, fields);
            (self.read_at_level(target, select, options, entry).await?, String::new())
        } else {
            let (before_run, next) = after.and_then(|after| after.split_once(TextOrder::SEPARATOR)).unzip();
            let request = Request { target, range, after: before_run.or(after), next, options, fields };
            let (found, start) = Box::pin(self.find(&request, &asked, entry)).await?;
            let tenant = target.tenant.id;
            let is_remote = options.level == Level::Home && home::of(&self.node, &target.tenant) != self.node.region.id;
            let here = || self.node.tenant_group(tenant).machine.vector(self.node.tenant_partition(tenant));
            self.node.require_fields(target, is_remote && !here().covers(&found.0.vector)).await?;
            (found, start)
        };
        reading.require_schema(&found.records).await?;
        let visibility = Visibility::of(&self.node, who, target);
        let view = |(key, record): &(String, Record)| view(target, &wanted, options.values, key, record);
        let records = found.records.iter().filter_map(view).collect();
        let mut value = RecordPage { records, more: found.next_cursor.map(|last| bind(&bases, &(start + &last))) };
        let released = self.node.export_table(who, target, &wanted, &mut value.records).await;
        self.node.audit_release(target, draft, released).await?;
        Ok(Read { value, token: self.sign_position(target, Position::new(found.vector, visibility))? })
    }

    /// Reads a page by a filter or an order. Also returns the prefix of the list's cursors.
    async fn find(&self, request: &Request<'_>, asked: &Asked<'_>, entry: ReadEntry) -> ApiResult<(Fetched, String)> {
        let Request { target, range, .. } = *request;
        let query = asked.resolve(target)?;
        let has_keys = range.from.is_some() || range.to.is_some() || range.prefix.is_some();
        if has_keys && (range.filter.is_some() || !query.order.columns.is_empty()) {
            return Err(Problem::invalid("filter", "records are listed by keys or by fields, not by both"));
        }
        let states = self.node.tenant_group(target.tenant.id).machine.indexes(target.tenant.id, target.table.id);
        let states = states.map_err(|error| internal_problem("the indexes cannot be read", &error))?;
        let finder = Finder { target, states: &states, query: &query };
        let Some((range, start)) = self.select_index(request, &finder)? else {
            return Box::pin(self.search(request, &finder, entry)).await;
        };
        Ok((self.read_in_order(request, &finder, RecordSelection::Index(range), entry).await?, start))
    }

    async fn read_in_order(
        &self,
        request: &Request<'_>,
        finder: &Finder<'_>,
        select: RecordSelection,
        entry: ReadEntry,
    ) -> ApiResult<Fetched> {
        // A node that is behind the one of the previous page may not know the feature version yet.
        let is_supported = request.next.is_some() || self.node.control().feature_version >= since::FULL_TEXT_ORDER;
        let select = match finder.text_order(request.next).filter(|_| is_supported) {
            Some(order) => RecordSelection::Ordered(Box::new(select), order),
            None => select,
        };
        let select = with_mask(select, request.fields.clone());
        self.read_at_level(request.target, select, request.options, entry).await.map_err(|problem| {
            let has_changed = request.next.is_some() && problem == unsortable();
            if has_changed { outdated("records with long texts that begin alike have changed") } else { problem }
        })
    }

    /// Returns the single index range that serves a list, if there is one, and the prefix of its cursors: `INDEX `, or
    /// `COUNT/INDEX ` if the field mask allows only COUNT leading fields of the index.
    fn select_index(&self, request: &Request<'_>, finder: &Finder<'_>) -> ApiResult<Option<(IndexRange, String)>> {
        if request.after.is_some_and(|after| after.starts_with(PLAN_MARK)) {
            return Ok(None);
        }
        let (count_before, after) =
            request.after.map(|after| after.split_at(after.find('/').map_or(0, |slash| slash + 1))).unzip();
        let (pinned, after) = after.map(parse_index_position).transpose()?.unzip();
        let pinned = pinned
            .filter(|_| !self.node.tenant_group(request.target.tenant.id).machine.has_defect(defects::INDEX_RECHOSEN));
        let Some((found, index)) = finder.range(pinned)? else { return Ok(None) };
        let count = first_hidden(request.fields.as_ref(), index).map(|count| format!("{count}/")).unwrap_or_default();
        if count_before.is_some_and(|before| before != count) {
            return Err(outdated("the order of this list has changed with the fields that the session may see"));
        }
        let after = after.filter(|after| !after.is_empty());
        Ok(Some((IndexRange { after, limit: limit_of(request.range), ..found }, format!("{count}{} ", index.id))))
    }

    /// Reads a page with the plan of the earlier pages, or else with the best plan that does not sort too many records.
    async fn search(
        &self,
        request: &Request<'_>,
        finder: &Finder<'_>,
        entry: ReadEntry,
    ) -> ApiResult<(Fetched, String)> {
        let (plans, after) = match request.after {
            Some(position) => finder.resume(position).map(|(plan, after)| (vec![plan], Some(after)))?,
            None => (finder.plans(), None),
        };
        let may_sort = plans.is_empty();
        for mut plan in plans {
            let start = finder.start(&plan);
            let is_sort = plan.is_sort();
            if let (SearchPlan::Table { from, to, .. }, None) = (&mut plan, &request.range.filter) {
                (*from, *to) = key_bounds(request.range);
            }
            let search = finder.search(plan, after.clone().filter(|after| !after.is_empty()), request.range.limit);
            let found =
                self.read_in_order(request, finder, RecordSelection::Search(Box::new(search)), entry.clone()).await;
            if !is_sort || found.as_ref().err() != Some(&unsortable()) {
                return Ok((found?, start));
            }
        }
        Err(if after.is_some() {
            outdated("too many records match now to sort them")
        } else {
            finder.refusal(may_sort)
        })
    }
}

fn limit_of(range: &KeyRange) -> u32 {
    u32::try_from(range.limit).unwrap_or(u32::MAX)
}

/// Returns the first key of a list, and the end of its keys.
fn key_bounds(range: &KeyRange) -> (String, Option<String>) {
    let prefix = range.prefix.as_deref().unwrap_or("");
    let to = match (range.to.clone(), after_prefix(prefix)) {
        (Some(to), Some(end)) => Some(to.min(end)),
        (to, end) => to.or(end),
    };
    (range.from.as_deref().unwrap_or("").max(prefix).to_owned(), to)
}
