//! One `SELECT`, clause by clause.

use super::stage::ClauseInput;
use super::window::order_key;
use super::{Attribute, Binder, Relation, check_distinct, find_attribute, simple_name, table_name};
use crate::sql::plan;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::undo_local_cast;
use crate::sql::term::{OutputForm, SqlType, Term};
use datafusion::common::Result;
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::functions_window::rank::rank_udwf;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Sort, SortExpr, ident, lit};
use datafusion::sql::sqlparser::ast::{
    self, Distinct, ExceptSelectItem, ExcludeSelectItem, Expr as Sql, ReplaceSelectElement, ReplaceSelectItem, Select,
    SelectItem, SelectItemQualifiedWildcardKind as Qualifier, WildcardAdditionalOptions,
};
use std::mem::take;

/// The clauses that follow a `SELECT` or a set operation.
#[derive(Default)]
pub(super) struct QueryTail<'s> {
    pub(super) order: &'s [ast::OrderByExpr],
    pub(super) skip: usize,
    pub(super) fetch: Option<usize>,
    pub(super) with_ties: bool,
}

impl Binder<'_> {
    pub(super) fn bind_select(&mut self, select: &Select, tail: &QueryTail<'_>) -> Result<Relation> {
        check_supported_clauses(select)?;
        let Relation { plan, attributes } = self.bind_from(&select.from)?;
        self.with_scope(attributes, |binder| binder.bind_clauses(select, ClauseInput::new(plan), tail))
    }

    fn bind_clauses(&mut self, select: &Select, mut input: ClauseInput, tail: &QueryTail<'_>) -> Result<Relation> {
        check_distinct(select.named_window.iter().map(|ast::NamedWindowDefinition(name, _)| name))?;
        self.scope.windows.clone_from(&select.named_window);
        if let Some(condition) = self.bind_filter_clause(select.selection.as_ref())? {
            self.apply_filter(&mut input, condition)?;
        }
        let wildcard = [SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        let items =
            if select.flavor == ast::SelectFlavor::FromFirstNoSelect { &wildcard[..] } else { &select.projection };
        let mut items = items.iter().map(|item| self.bind_select_item(item)).collect::<Result<Vec<_>>>()?.concat();
        self.scope.aliases.clone_from(&items);
        let having = self.bind_filter_clause(select.having.as_ref())?;
        let qualify = self.bind_filter_clause(select.qualify.as_ref())?;
        if let Some(grouping) = self.bind_group_by(&select.group_by, &items, having.is_some())? {
            self.scope.shadowing_aliases =
                items.iter().filter(|item| self.is_ungrouped(&grouping, &item.name)).cloned().collect();
        }
        let mut order = self.bind_order_by(tail, &items)?;
        self.scope.shadowing_aliases.clear();
        let (distinct_on, is_distinct) = match &select.distinct {
            Some(Distinct::On(keys)) => (&keys[..], false),
            Some(Distinct::Distinct) => (&[][..], true),
            Some(Distinct::All) | None => (&[][..], false),
        };
        let distinct_on = distinct_on
            .iter()
            .map(|key| self.bind_item_or_expr(key, &items).and_then(|key| self.scalars.equality_key(key)));
        let mut distinct_on = distinct_on.map(|key| Ok(key?.expr)).collect::<Result<Vec<_>>>()?;
        if let Some(mut grouping) = self.bind_group_by(&select.group_by, &items, having.is_some())? {
            let selected = items.iter().map(|item| &item.term.expr).chain(order.iter().map(|item| &item.expr));
            self.add_dependent_fields(&mut grouping, selected.chain(&distinct_on).chain(&having).chain(&qualify))?;
            input = self.plan_grouping(input, &grouping)?;
        }
        having.map_or(Ok(()), |having| self.apply_filter(&mut input, having))?;
        input.allows_windows = true;
        input.unnest_lists = Some(Vec::new());
        let mut qualify = Vec::from_iter(qualify);
        for item in &mut items {
            item.term.expr = self.resolve_pending(&mut input, take(&mut item.term.expr))?;
        }

        for expr in order.iter_mut().map(|item| &mut item.expr).chain(&mut distinct_on).chain(&mut qualify) {
            *expr = self.resolve_pending(&mut input, take(expr))?;
        }
        if let Some(lists) = input.unnest_lists.as_mut().filter(|lists| !lists.is_empty()) {
            if !distinct_on.is_empty() {
                refuse!("DISTINCT ON does not go with a function that gives rows: put it into a subquery");
            }
            // PostgreSQL sorts before it makes the rows, so the elements of a list stay in their order.
            let is_sorted = !order.is_empty() && !is_distinct && !tail.with_ties;
            for (list, name) in lists.clone().into_iter().filter(|_| is_sorted) {
                let positions = self.scalars.call("places of", [Term::new(list, SqlType::Texts)])?;
                let name = format!("{name} place");
                order.push(ident(&name).sort(true, false));
                lists.push((positions.expr, name));
            }
        }
        input.unnest()?;
        let mut plan = plan::filter(input.plan, qualify)?;
        if !distinct_on.is_empty() {
            plan = self.plan_distinct_on(plan, distinct_on, &order)?;
        } else if is_distinct {
            plan = self.remove_duplicates(plan, &mut items, &mut order)?;
        }
        // The outermost query returns instants instead of local times, except on the PostgreSQL port.
        if self.outer_scopes.len() == 1 && self.depth == 1 && self.environment.port_session.is_none() {
            items.iter_mut().for_each(|item| item.term = undo_local_cast(item.term.clone()));
        }
        self.sort_limit_project(plan, items, order, tail)
    }

    fn bind_filter_clause(&mut self, sql: Option<&Sql>) -> Result<Option<Expr>> {
        self.scope.is_in_where = true;
        let condition = sql.map(|sql| self.bind_condition(sql)).transpose();
        self.scope.is_in_where = false;
        condition
    }

    fn bind_select_item(&mut self, item: &SelectItem) -> Result<Vec<Attribute>> {
        match item {
            SelectItem::ExprWithAlias { expr, alias } => Ok(vec![Attribute::new(&alias.value, self.bind_expr(expr)?)]),
            SelectItem::UnnamedExpr(expr) => {
                let expr_text =
                    (!matches!(expr, Sql::Identifier(_) | Sql::CompoundIdentifier(_))).then(|| expr.to_string());
                let term = self.bind_expr(expr)?;
                let source = self.scope.attributes.iter().rfind(|attribute| attribute.term.expr == term.expr);
                let origin_table = source.and_then(|attribute| attribute.to_output().origin_table);
                Ok(vec![Attribute { expr_text, origin_table, ..Attribute::new(implied_name(expr), term) }])
            }
            SelectItem::Wildcard(options) => self.bind_wildcard(None, options),
            SelectItem::QualifiedWildcard(Qualifier::ObjectName(table), options) => {
                self.bind_wildcard(Some(table_name(table)?), options)
            }
            _ => Err(unsupported(item, SEE_MANUAL)),
        }
    }

    fn bind_wildcard(&mut self, table: Option<&str>, options: &WildcardAdditionalOptions) -> Result<Vec<Attribute>> {
        #[rustfmt::skip]
        let WildcardAdditionalOptions {
            wildcard_token: _, opt_exclude, opt_except, opt_replace, opt_ilike: None, opt_rename: None, opt_alias: None,
        } = options else {
            return Err(unsupported(options, "name the columns"));
        };
        let columns = self.scope.attributes.iter().filter(|column| column.is_visible_in(table));
        let mut columns: Vec<_> = columns.map(Attribute::to_output).collect();
        if columns.is_empty() {
            refuse!("* needs its table in FROM");
        }
        let mut excluded = match opt_exclude {
            Some(ExcludeSelectItem::Single(name)) => vec![simple_name(name)?],
            Some(ExcludeSelectItem::Multiple(names)) => names.iter().map(simple_name).collect::<Result<_>>()?,
            None => Vec::new(),
        };
        if let Some(ExceptSelectItem { first_element, additional_elements }) = opt_except {
            excluded.extend(additional_elements.iter().chain([first_element]).map(|column| &*column.value));
        }
        excluded.iter().try_for_each(|name| self.resolve_column(table, name).map(drop))?;
        columns.retain(|column| !excluded.contains(&column.name.as_str()));
        for replacement in opt_replace.iter().flat_map(|ReplaceSelectItem { items }| items) {
            let ReplaceSelectElement { expr, column_name, as_keyword: _ } = &**replacement;
            let term = self.resolve_column(table, &column_name.value).and(self.bind_expr(expr))?;
            columns
                .iter_mut()
                .filter(|column| column.name == column_name.value)
                .for_each(|column| column.term = term.clone());
        }
        Ok(columns)
    }

    /// Binds the position or the name of a column of the result, or else an expression.
    pub(super) fn bind_item_or_expr(&mut self, sql: &Sql, items: &[Attribute]) -> Result<Term> {
        let item = match sql {
            Sql::Nested(inner) => return self.bind_item_or_expr(inner, items),
            Sql::Identifier(name) => find_attribute(items, None, &name.value)?,
            Sql::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), span: _ }) => {
                let item = digits.parse::<usize>().ok().and_then(|position| items.get(position.checked_sub(1)?));
                Some(item.ok_or_else(|| unsupported(digits, "the result has no column at this position"))?)
            }
            _ => None,
        };
        item.map_or_else(|| self.bind_expr(sql), |item| Ok(item.term.clone()))
    }

    pub(super) fn bind_order_by(&mut self, tail: &QueryTail<'_>, items: &[Attribute]) -> Result<Vec<SortExpr>> {
        let sort = |key| {
            let (sql, options) = order_key(key)?;
            let term = self.bind_item_or_expr(sql, items)?;
            let is_column = |name| items.iter().chain(&self.scope.attributes).any(|attribute| attribute.name == name);
            if matches!(sql, Sql::Value(_))
                && term.style.form != OutputForm::Parameter
                && term.as_text().is_some_and(is_column)
                && items.iter().all(|item| item.term.expr != term.expr)
                && !self.scalars.is_legacy()
            {
                refuse!("ORDER BY {sql} is a constant, and sorts nothing: write the column without single quotes");
            }
            self.to_sort_expr(term, options)
        };
        tail.order.iter().map(sort).collect()
    }

    /// Plans `DISTINCT ON` as an aggregation, which holds one row per group in memory, where a sort would hold all
    /// rows. If rows tie, every column comes from the first of them.
    fn plan_distinct_on(&self, plan: LogicalPlan, mut keys: Vec<Expr>, order: &[SortExpr]) -> Result<LogicalPlan> {
        let mut order: Vec<SortExpr> = order.iter().filter(|key| !keys.contains(&key.expr)).cloned().collect();
        let computed = keys.iter_mut().chain(order.iter_mut().map(|key| &mut key.expr));
        let definitions: Vec<Expr> = computed.map(|key| self.alias_as_column(key, "")).collect();
        let names = plan.schema().field_names();
        let first_values = names.iter().map(|name| first_value(ident(name), order.clone()).alias(name));
        plan::aggregate(plan::extend(plan, definitions)?, keys, first_values.collect())
    }

    pub(super) fn remove_duplicates(
        &self,
        plan: LogicalPlan,
        items: &mut [Attribute],
        order: &mut [SortExpr],
    ) -> Result<LogicalPlan> {
        let (plan, columns) =
            self.plan_distinct(plan, items.iter().map(|attribute| attribute.term.clone()).collect(), Vec::new())?;
        let mut input = ClauseInput::new(plan);
        for (item, column) in items.iter_mut().zip(columns) {
            input.computed.push((std::mem::replace(&mut item.term.expr, column.clone()), column));
        }
        for key in order {
            let Ok(expr) = self.resolve_pending(&mut input, take(&mut key.expr)) else {
                refuse!("with SELECT DISTINCT, ORDER BY takes only what is selected")
            };
            key.expr = expr;
        }
        Ok(input.plan)
    }

    /// Sorts and limits the rows, and computes the result.
    pub(super) fn sort_limit_project(
        &self,
        mut plan: LogicalPlan,
        items: Vec<Attribute>,
        order: Vec<SortExpr>,
        tail: &QueryTail<'_>,
    ) -> Result<Relation> {
        let QueryTail { skip, mut fetch, with_ties, order: _ } = *tail;
        if let Some(count) = fetch.take_if(|count| with_ties && *count > 0) {
            let (ranked, rank) = plan::number_rows(plan, rank_udwf(), (Vec::new(), order.clone()), &self.names)?;
            plan = plan::filter(ranked, [rank.lt_eq(lit((skip + count) as u64))])?;
        }
        if fetch == Some(0) {
            return self.project(plan::filter(plan, [lit(false)])?, items);
        } else if !order.is_empty() {
            plan = LogicalPlan::Sort(Sort { expr: order, input: plan.into(), fetch: None });
        }
        if skip > 0 || fetch.is_some() {
            plan = LogicalPlanBuilder::new(plan).limit(skip, fetch)?.build()?;
        }
        self.project(plan, items)
    }
}

/// Returns the name by which other clauses can refer to an expression without `AS`.
fn implied_name(sql: &Sql) -> &str {
    match sql {
        Sql::Identifier(name) => &name.value,
        Sql::CompoundIdentifier(names) => names.last().map_or("", |name| &name.value),
        Sql::Cast { expr, kind: _, data_type: _, array: _, format: _ } | Sql::Nested(expr) => implied_name(expr),
        Sql::Case { else_result, case_token: _, end_token: _, operand: _, conditions: _ } => {
            else_result.as_deref().map(implied_name).filter(|name| *name != "?column?").unwrap_or("case")
        }
        Sql::Subquery(query) => match query.body.as_select().and_then(|select| select.projection.first()) {
            Some(SelectItem::ExprWithAlias { expr: _, alias }) => &alias.value,
            Some(SelectItem::UnnamedExpr(expr)) => implied_name(expr),
            _ => "?column?",
        },
        Sql::Function(function) => simple_name(&function.name).unwrap_or_default(),
        Sql::Extract { field: _, expr: _, syntax: _ } => "extract",
        Sql::AtTimeZone { timestamp: _, time_zone: _ } => "timezone",
        Sql::Exists { subquery: _, negated: false } => "exists",
        Sql::Floor { expr: _, field: _ } => "floor",
        Sql::Ceil { expr: _, field: _ } => "ceil",
        Sql::Array(_) => "array",
        _ => "?column?",
    }
}

/// Refuses the clauses that [`Binder::bind_clauses`] does not read. Hints are comments.
fn check_supported_clauses(select: &Select) -> Result<()> {
    #[rustfmt::skip]
    let Select {
        select_token: _, optimizer_hints: _, top_before_distinct: _, window_before_qualify: _, flavor: _, distinct: _,
        projection: _, from: _, selection: _, group_by: _, having: _, named_window: _, qualify: _,
        select_modifiers: None, top: None, exclude: None, into: None, prewhere: None, value_table_mode: None,
        lateral_views, connect_by, cluster_by, distribute_by, sort_by,
    } = select else {
        refuse!("SELECT takes no TOP or INTO: write LIMIT at the end, and store the result in your program")
    };
    match lateral_views.len() + connect_by.len() + cluster_by.len() + distribute_by.len() + sort_by.len() {
        0 => Ok(()),
        _ => refuse!("SELECT has a clause that PostgreSQL lacks: write ORDER BY, or a join"),
    }
}
