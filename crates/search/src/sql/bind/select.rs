//! One `SELECT`, clause by clause.

use super::stage::Stage;
use super::window::order_key;
use super::{Attribute, Binder, Relation, check_distinct, find, simple_name, table_name};
use crate::sql::plan;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::undo_reading;
use crate::sql::term::{Form, Kind, Term};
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
pub(super) struct Tail<'s> {
    pub(super) order: &'s [ast::OrderByExpr],
    pub(super) skip: usize,
    pub(super) fetch: Option<usize>,
    pub(super) has_ties: bool,
}

impl Binder<'_> {
    pub(super) fn select(&mut self, select: &Select, tail: &Tail<'_>) -> Result<Relation> {
        check(select)?;
        let Relation { plan, attributes } = self.sources(&select.from)?;
        self.scoped(attributes, |binder| binder.clauses(select, Stage::new(plan), tail))
    }

    fn clauses(&mut self, select: &Select, mut stage: Stage, tail: &Tail<'_>) -> Result<Relation> {
        check_distinct(select.named_window.iter().map(|ast::NamedWindowDefinition(name, _)| name))?;
        self.scope.windows.clone_from(&select.named_window);
        if let Some(condition) = self.row_condition(select.selection.as_ref())? {
            self.filter(&mut stage, condition)?;
        }
        let all = [SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        let items = if select.flavor == ast::SelectFlavor::FromFirstNoSelect { &all[..] } else { &select.projection };
        let mut items = items.iter().map(|item| self.items(item)).collect::<Result<Vec<_>>>()?.concat();
        self.scope.aliases.clone_from(&items);
        let having = self.row_condition(select.having.as_ref())?;
        let qualify = self.row_condition(select.qualify.as_ref())?;
        if let Some(grouping) = self.grouping(&select.group_by, &items, having.is_some())? {
            self.scope.shadowing = items.iter().filter(|one| self.drops(&grouping, &one.name)).cloned().collect();
        }
        let mut order = self.order_by(tail, &items)?;
        self.scope.shadowing.clear();
        let (first_by, is_distinct) = match &select.distinct {
            Some(Distinct::On(keys)) => (&keys[..], false),
            Some(Distinct::Distinct) => (&[][..], true),
            Some(Distinct::All) | None => (&[][..], false),
        };
        let first_by = first_by.iter().map(|key| self.item_or_expr(key, &items).and_then(|key| self.scalars.key(key)));
        let mut first_by = first_by.map(|key| Ok(key?.expr)).collect::<Result<Vec<_>>>()?;
        if let Some(mut grouping) = self.grouping(&select.group_by, &items, having.is_some())? {
            let selected = items.iter().map(|one| &one.term.expr).chain(order.iter().map(|one| &one.expr));
            self.add_dependents(&mut grouping, selected.chain(&first_by).chain(&having).chain(&qualify))?;
            stage = self.group(stage, &grouping)?;
        }
        having.map_or(Ok(()), |having| self.filter(&mut stage, having))?;
        stage.allows_windows = true;
        stage.lists = Some(Vec::new());
        let mut qualify = Vec::from_iter(qualify);
        for item in &mut items {
            item.term.expr = self.provide(&mut stage, take(&mut item.term.expr))?;
        }

        for expr in order.iter_mut().map(|one| &mut one.expr).chain(&mut first_by).chain(&mut qualify) {
            *expr = self.provide(&mut stage, take(expr))?;
        }
        if let Some(lists) = stage.lists.as_mut().filter(|lists| !lists.is_empty()) {
            if !first_by.is_empty() {
                refuse!("DISTINCT ON does not go with a function that gives rows: put it into a subquery");
            }
            // PostgreSQL sorts before it makes the rows, so the elements of a list stay in their order.
            let is_sorted = !order.is_empty() && !is_distinct && !tail.has_ties;
            for (list, name) in lists.clone().into_iter().filter(|_| is_sorted) {
                let places = self.scalars.call("places of", [Term::new(list, Kind::Texts)])?;
                let name = format!("{name} place");
                order.push(ident(&name).sort(true, false));
                lists.push((places.expr, name));
            }
        }
        stage.unnest()?;
        let mut plan = plan::filter(stage.plan, qualify)?;
        if !first_by.is_empty() {
            plan = self.first_rows(plan, first_by, &order)?;
        } else if is_distinct {
            plan = self.without_duplicates(plan, &mut items, &mut order)?;
        }
        // The outermost query returns instants instead of local times, except on the PostgreSQL port.
        if self.enclosing.len() == 1 && self.depth == 1 && self.environment.session.is_none() {
            items.iter_mut().for_each(|item| item.term = undo_reading(item.term.clone()));
        }
        self.finish(plan, items, order, tail)
    }

    fn row_condition(&mut self, sql: Option<&Sql>) -> Result<Option<Expr>> {
        self.scope.is_in_where = true;
        let condition = sql.map(|sql| self.condition(sql)).transpose();
        self.scope.is_in_where = false;
        condition
    }

    fn items(&mut self, item: &SelectItem) -> Result<Vec<Attribute>> {
        match item {
            SelectItem::ExprWithAlias { expr, alias } => Ok(vec![Attribute::new(&alias.value, self.expr(expr)?)]),
            SelectItem::UnnamedExpr(expr) => {
                let text = (!matches!(expr, Sql::Identifier(_) | Sql::CompoundIdentifier(_))).then(|| expr.to_string());
                let term = self.expr(expr)?;
                let source = self.scope.attributes.iter().rfind(|one| one.term.expr == term.expr);
                let origin = source.and_then(|one| one.selected().origin);
                Ok(vec![Attribute { text, origin, ..Attribute::new(implied_name(expr), term) }])
            }
            SelectItem::Wildcard(options) => self.wildcard(None, options),
            SelectItem::QualifiedWildcard(Qualifier::ObjectName(table), options) => {
                self.wildcard(Some(table_name(table)?), options)
            }
            _ => Err(unsupported(item, SEE_MANUAL)),
        }
    }

    fn wildcard(&mut self, table: Option<&str>, options: &WildcardAdditionalOptions) -> Result<Vec<Attribute>> {
        #[rustfmt::skip]
        let WildcardAdditionalOptions {
            wildcard_token: _, opt_exclude, opt_except, opt_replace, opt_ilike: None, opt_rename: None, opt_alias: None,
        } = options else {
            return Err(unsupported(options, "name the columns"));
        };
        let all = self.scope.attributes.iter().filter(|one| one.is_in(table));
        let mut all: Vec<_> = all.map(Attribute::selected).collect();
        if all.is_empty() {
            refuse!("* needs its table in FROM");
        }
        let mut left_out = match opt_exclude {
            Some(ExcludeSelectItem::Single(name)) => vec![simple_name(name)?],
            Some(ExcludeSelectItem::Multiple(names)) => names.iter().map(simple_name).collect::<Result<_>>()?,
            None => Vec::new(),
        };
        if let Some(ExceptSelectItem { first_element, additional_elements }) = opt_except {
            left_out.extend(additional_elements.iter().chain([first_element]).map(|one| &*one.value));
        }
        left_out.iter().try_for_each(|name| self.column(table, name).map(drop))?;
        all.retain(|one| !left_out.contains(&one.name.as_str()));
        for new in opt_replace.iter().flat_map(|ReplaceSelectItem { items }| items) {
            let ReplaceSelectElement { expr, column_name, as_keyword: _ } = &**new;
            let term = self.column(table, &column_name.value).and(self.expr(expr))?;
            all.iter_mut().filter(|one| one.name == column_name.value).for_each(|one| one.term = term.clone());
        }
        Ok(all)
    }

    /// Binds the position or the name of a column of the result, or else an expression.
    pub(super) fn item_or_expr(&mut self, sql: &Sql, items: &[Attribute]) -> Result<Term> {
        let item = match sql {
            Sql::Nested(inner) => return self.item_or_expr(inner, items),
            Sql::Identifier(name) => find(items, None, &name.value)?,
            Sql::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), span: _ }) => {
                let item = digits.parse::<usize>().ok().and_then(|position| items.get(position.checked_sub(1)?));
                Some(item.ok_or_else(|| unsupported(digits, "the result has no column at this position"))?)
            }
            _ => None,
        };
        item.map_or_else(|| self.expr(sql), |item| Ok(item.term.clone()))
    }

    pub(super) fn order_by(&mut self, tail: &Tail<'_>, items: &[Attribute]) -> Result<Vec<SortExpr>> {
        let sort = |key| {
            let (sql, options) = order_key(key)?;
            let term = self.item_or_expr(sql, items)?;
            let is_column = |name| items.iter().chain(&self.scope.attributes).any(|one| one.name == name);
            if matches!(sql, Sql::Value(_))
                && term.style.form != Form::Parameter
                && term.as_text().is_some_and(is_column)
                && items.iter().all(|item| item.term.expr != term.expr)
                && !self.scalars.is_legacy()
            {
                refuse!("ORDER BY {sql} is a constant, and sorts nothing: write the column without single quotes");
            }
            self.sorted(term, options)
        };
        tail.order.iter().map(sort).collect()
    }

    /// Plans `DISTINCT ON` as an aggregation, which holds one row per group in memory, where a sort would hold all
    /// rows. If rows tie, every column comes from the first of them.
    fn first_rows(&self, plan: LogicalPlan, mut keys: Vec<Expr>, order: &[SortExpr]) -> Result<LogicalPlan> {
        let mut order: Vec<SortExpr> = order.iter().filter(|one| !keys.contains(&one.expr)).cloned().collect();
        let computed = keys.iter_mut().chain(order.iter_mut().map(|one| &mut one.expr));
        let definitions: Vec<Expr> = computed.map(|one| self.rename(one, "")).collect();
        let names = plan.schema().field_names();
        let firsts = names.iter().map(|name| first_value(ident(name), order.clone()).alias(name));
        plan::aggregate(plan::extend(plan, definitions)?, keys, firsts.collect())
    }

    pub(super) fn without_duplicates(
        &self,
        plan: LogicalPlan,
        items: &mut [Attribute],
        order: &mut [SortExpr],
    ) -> Result<LogicalPlan> {
        let (plan, columns) = self.distinct(plan, items.iter().map(|one| one.term.clone()).collect(), Vec::new())?;
        let mut stage = Stage::new(plan);
        for (item, column) in items.iter_mut().zip(columns) {
            stage.computed.push((std::mem::replace(&mut item.term.expr, column.clone()), column));
        }
        for key in order {
            let Ok(expr) = self.provide(&mut stage, take(&mut key.expr)) else {
                refuse!("with SELECT DISTINCT, ORDER BY takes only what is selected")
            };
            key.expr = expr;
        }
        Ok(stage.plan)
    }

    /// Sorts and limits the rows, and computes the result.
    pub(super) fn finish(
        &self,
        mut plan: LogicalPlan,
        items: Vec<Attribute>,
        order: Vec<SortExpr>,
        tail: &Tail<'_>,
    ) -> Result<Relation> {
        let Tail { skip, mut fetch, has_ties, order: _ } = *tail;
        if let Some(count) = fetch.take_if(|count| has_ties && *count > 0) {
            let (ranked, rank) = plan::number(plan, rank_udwf(), (Vec::new(), order.clone()), &self.names)?;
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

/// Refuses the clauses that [`Binder::clauses`] does not read. Hints are comments.
fn check(select: &Select) -> Result<()> {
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
