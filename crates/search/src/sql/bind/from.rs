//! Binds `FROM`: tables, table functions and joins.

use super::call::positional_arguments;
use super::stage::ClauseInput;
use super::{Attribute, Binder, JSON_ELEMENT_COLUMN, Relation, find_attribute, simple_name, table_name};
use crate::sql::decorrelate::{decorrelate, outer_columns};
use crate::sql::plan;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::term::{JSON_METADATA, KEY_METADATA, OutputForm, SqlType, Term, ValueStyle, coalesce};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{JoinType, Result, TableReference};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Operator, cast, ident};
use datafusion::sql::sqlparser::ast::{
    self, Expr as Sql, JoinConstraint, JoinOperator, TableAlias, TableFactor, TableWithJoins,
};
use model::decimal;

impl Binder<'_> {
    pub(super) fn bind_from(&mut self, tables: &[TableWithJoins]) -> Result<Relation> {
        let [first, others @ ..] = tables else {
            return Ok(Relation { plan: plan::one_row()?, attributes: Vec::new() });
        };
        others.iter().try_fold(self.bind_joined_tables(first, &[])?, |left, next| {
            let right = self.bind_joined_tables(next, &left.attributes)?;
            self.bind_join(left, JoinType::Inner, right, &JoinConstraint::None)
        })
    }

    /// `LATERAL` can refer to the `preceding` attributes.
    fn bind_joined_tables(&mut self, tables: &TableWithJoins, preceding: &[Attribute]) -> Result<Relation> {
        let TableWithJoins { relation: first, joins } = tables;
        joins.iter().try_fold(self.bind_table_factor(first, preceding)?, |left, join| {
            // `GLOBAL` only tells another database how to distribute the work.
            let ast::Join { relation, global: _, join_operator } = join;
            let (kind, on) = match join_operator {
                JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => (JoinType::Inner, on),
                JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (JoinType::Left, on),
                JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (JoinType::Right, on),
                JoinOperator::FullOuter(on) => (JoinType::Full, on),
                JoinOperator::LeftSemi(on) => (JoinType::LeftSemi, on),
                JoinOperator::LeftAnti(on) => (JoinType::LeftAnti, on),
                JoinOperator::RightSemi(on) => (JoinType::RightSemi, on),
                JoinOperator::RightAnti(on) => (JoinType::RightAnti, on),
                _ => return Err(unsupported(join, "write an inner, LEFT, RIGHT, FULL or CROSS JOIN, or EXISTS")),
            };
            let is_cross = matches!(join_operator, JoinOperator::CrossJoin(_));
            if *on == JoinConstraint::None && !is_cross && !self.scalars.is_legacy() {
                return Err(unsupported(join, "a join needs ON or USING; write CROSS JOIN for all pairs"));
            }
            self.has_outer_join |= kind.is_outer();
            let right = self.bind_table_factor(relation, &[preceding, &left.attributes].concat())?;
            self.bind_join(left, kind, right, on)
        })
    }

    fn bind_table_factor(&mut self, factor: &TableFactor, preceding: &[Attribute]) -> Result<Relation> {
        let mut table_function = |name, lists: Vec<&Sql>, alias: &Option<TableAlias>| {
            self.with_scope(preceding.to_vec(), |binder| binder.bind_table_function(name, lists, alias.as_ref()))
        };
        let (relation, alias) = match factor {
            #[rustfmt::skip]
            TableFactor::Table {
                name, alias, args, with_hints, partitions, index_hints,
                version: None, with_ordinality: false, json_path: None, sample: None,
            } if with_hints.iter().all(is_nolock) && partitions.is_empty() && index_hints.is_empty() => match args {
                None => (self.bind_table(name)?, alias),
                Some(ast::TableFunctionArgs { args, settings: None }) => {
                    (table_function(simple_name(name)?, positional_arguments(args)?, alias)?, alias)
                }
                Some(_) => return Err(unsupported(factor, SEE_MANUAL)),
            },
            // A function sees the tables before it, with or without `LATERAL`.
            TableFactor::Function { lateral: _, name, alias, args, with_ordinality: false } => {
                (table_function(simple_name(name)?, positional_arguments(args)?, alias)?, alias)
            }
            #[rustfmt::skip]
            TableFactor::UNNEST {
                alias, array_exprs, with_offset: false, with_offset_alias: None, with_ordinality: false,
            } => (table_function("unnest", array_exprs.iter().collect(), alias)?, alias),
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                let visible = if *lateral { preceding.to_vec() } else { Vec::new() };
                (self.with_scope(visible, |binder| binder.bind_query(subquery))?, alias)
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                (self.bind_joined_tables(table_with_joins, preceding)?, alias)
            }
            _ if factor.to_string().contains(" WITH ORDINALITY") => {
                return Err(unsupported("WITH ORDINALITY", "write generate_subscripts(a, 1) AS n, and a[n]"));
            }
            _ if factor.to_string().contains("SAMPLE ") => {
                return Err(unsupported("TABLESAMPLE", "narrow the rows with WHERE or LIMIT"));
            }
            _ => return Err(unsupported(factor, SEE_MANUAL)),
        };
        alias.iter().try_fold(relation, apply_alias)
    }

    fn bind_table(&mut self, object_name: &ast::ObjectName) -> Result<Relation> {
        let name = table_name(object_name)?;
        if object_name.0.len() == 1 {
            if let Some((_, cte)) = self.ctes.iter().rfind(|(cte, _)| cte == name) {
                return self.project(cte.plan.clone(), cte.attributes.clone());
            } else if let Some(relation) = self.bind_catalog_table(name)? {
                return Ok(relation);
            }
        }
        let Some(table) = self.environment.tables.get(name) else { refuse!("there is no table '{name}'") };
        let scan =
            LogicalPlanBuilder::scan(TableReference::bare(name), provider_as_source(table.clone()), None)?.build()?;
        let attributes = scan.schema().fields().iter().zip(plan::columns(&scan)).map(|(field, column)| Attribute {
            table: Some(name.into()),
            ..Attribute::new(field.name(), stored_column_term(column, field, self.scalars.is_legacy()))
        });
        let attributes = attributes.collect();
        let has_key = table.schema().fields().first().is_some_and(|first| first.metadata().contains_key(KEY_METADATA));
        let relation = self.project(scan, attributes)?;
        self.keyed_tables
            .extend(has_key.then(|| relation.attributes.iter().map(|attribute| attribute.term.clone()).collect()));
        Ok(relation)
    }

    /// Returns a row for each element of a list that belongs to the enclosing query, or one row for any other value.
    pub(super) fn bind_table_function<'s>(
        &mut self,
        function: &str,
        arguments: impl IntoIterator<Item = &'s Sql>,
        alias: Option<&TableAlias>,
    ) -> Result<Relation> {
        let mut input = ClauseInput::new(plan::one_row()?);
        let name = self.names.fresh("");
        let value = self.with_scope(Vec::new(), |binder| {
            let value =
                binder.bind_exprs(arguments).and_then(|arguments| binder.bind_scalar_call(function, arguments))?;
            Ok(value.with_expr(binder.resolve_pending(&mut input, value.expr.clone())?))
        })?;
        let mut plan = plan::project(input.plan, [value.expr.clone().alias(&name)])?;
        let mut element = value.with_column(&name);
        if function.contains([' ', ':']) {
            return Err(unsupported(function, SEE_MANUAL));
        } else if value.kind == SqlType::Texts {
            plan = plan::unnest(plan, &[name])?;
            element = self.scalars.input_text(element.expr, value.element_kind())?;
        }
        let name = alias.map_or(function, |alias| &alias.name.value);
        self.project(
            plan,
            vec![Attribute::new(
                if function == "jsonb_array_elements_text" { JSON_ELEMENT_COLUMN } else { name },
                element,
            )],
        )
    }

    fn bind_join(&mut self, left: Relation, kind: JoinType, right: Relation, on: &JoinConstraint) -> Result<Relation> {
        let (right_plan, mut conditions) = decorrelate(right.plan, &left.plan, &self.names)?;
        if !conditions.is_empty() && !matches!(kind, JoinType::Inner | JoinType::Left) {
            refuse!("LATERAL needs an inner or a LEFT JOIN");
        }
        let sides = [&left.attributes, &right.attributes];
        let names = sides.map(|side| {
            side.iter()
                .filter(|attribute| !attribute.is_merged)
                .map(|attribute| attribute.name.as_str())
                .collect::<Vec<_>>()
        });
        let shared_names: Vec<&str> = match on {
            JoinConstraint::Using(names) => names.iter().map(simple_name).collect::<Result<_>>()?,
            JoinConstraint::Natural => names[0].iter().copied().filter(|name| names[1].contains(name)).collect(),
            JoinConstraint::On(_) | JoinConstraint::None => Vec::new(),
        };
        let mut merged = Vec::new();
        let mut definitions = Vec::new();
        for name in &shared_names {
            let (Some(a), Some(b)) = (find_attribute(sides[0], None, name)?, find_attribute(sides[1], None, name)?)
            else {
                refuse!("USING needs the column '{name}' on both sides: join with ON")
            };
            conditions.push(self.compare(&a.term, Operator::Eq, &b.term)?);
            let mut unified = self.scalars.coerce_to_common_type(vec![a.term.clone(), b.term.clone()])?;
            let mut term = match kind {
                JoinType::Full => unified[0].with_expr(coalesce(unified[0].expr.clone(), unified[1].expr.clone())),
                JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => unified.remove(1),
                _ => unified.remove(0),
            };
            // A column that stays as it is keeps its name, so that `GROUP BY a.x` also covers `x`.
            definitions.extend(term.expr.try_as_col().is_none().then(|| self.alias_as_column(&mut term.expr, name)));
            merged.push(Attribute::new(name, term));
        }
        let mut attributes = [&sides[0][..], sides[1]].concat();
        attributes
            .iter_mut()
            .for_each(|attribute| attribute.is_merged |= shared_names.contains(&attribute.name.as_str()));
        let plan = match on {
            JoinConstraint::On(on) => self.with_scope(attributes.clone(), |binder| {
                binder.bind_join_on([left.plan, right_plan], kind, conditions, on)
            })?,
            _ => plan::join(left.plan, kind, right_plan, conditions)?,
        };
        attributes.retain(|attribute| {
            attribute.term.expr.column_refs().iter().all(|column| plan::has_column(&plan, &column.name))
        });
        Ok(Relation { plan: plan::extend(plan, definitions)?, attributes: [merged, attributes].concat() })
    }

    /// In an outer join, each subquery of the condition is computed beforehand, on the side that it refers to.
    fn bind_join_on(
        &mut self,
        sides: [LogicalPlan; 2],
        kind: JoinType,
        keys: Vec<Expr>,
        on: &Sql,
    ) -> Result<LogicalPlan> {
        let on = self.bind_condition(on)?;
        let [mut left, mut right] = sides.map(ClauseInput::new);
        if kind == JoinType::Inner && !self.scope.pending.is_empty() {
            let mut input = ClauseInput::new(plan::join(left.plan, kind, right.plan, keys)?);
            return self.apply_filter(&mut input, on).map(|()| input.plan);
        }
        for name in self.scope.pending.keys().filter(|name| on.column_refs().iter().any(|used| used.name == **name)) {
            let attempt = |side: &ClauseInput, other: &ClauseInput| {
                let mut side = side.clone();
                self.resolve_pending(&mut side, ident(name)).ok()?;
                outer_columns(&side.plan).ok()?.keys().all(|name| !plan::has_column(&other.plan, name)).then_some(side)
            };
            match (attempt(&left, &right), attempt(&right, &left)) {
                (_, Some(side)) => right = side,
                (Some(side), _) => left = side,
                _ => {
                    refuse!("ON has an aggregate, or a subquery about both sides: write LEFT JOIN LATERAL (…) ON true")
                }
            }
        }
        left.computed.append(&mut right.computed);
        let on = self.resolve_pending_with(&mut left, on, &right.plan)?;
        plan::join(left.plan, kind, right.plan, keys.into_iter().chain([on]))
    }
}

pub(super) fn apply_alias(mut relation: Relation, alias: &TableAlias) -> Result<Relation> {
    relation.attributes.retain(|attribute| !attribute.is_merged);
    let TableAlias { explicit: _, name, columns, at } = alias;
    if columns.len() > relation.attributes.len() || at.is_some() {
        return Err(unsupported(alias, "give one name at most for each column"));
    }
    for (attribute, column) in relation.attributes.iter_mut().zip(columns) {
        let ast::TableAliasColumnDef { name, data_type: None } = column else {
            return Err(unsupported(column, "give the name without a type"));
        };
        attribute.name = name.value.clone();
        attribute.expr_text = None;
    }
    relation
        .attributes
        .iter_mut()
        .for_each(|attribute| (attribute.table, attribute.origin_table) = (Some(name.value.clone()), None));
    Ok(relation)
}

/// A query reads a snapshot, and so waits for no lock anyway.
fn is_nolock(hint: &Sql) -> bool {
    hint.to_string() == "nolock"
}

/// Returns the term for a stored column. It uses the engine's own casts, so that indexes and file statistics still
/// apply.
fn stored_column_term(column: Expr, field: &Field, is_legacy: bool) -> Term {
    let data_type = field.data_type();
    let kind = match data_type {
        DataType::Boolean => SqlType::Bool,
        DataType::Int32 => SqlType::Int,
        DataType::Int64 => SqlType::BigInt,
        DataType::Float64 => SqlType::Float,
        DataType::Decimal256(..) => {
            let style = ValueStyle {
                form: OutputForm::Decimal,
                scale: is_legacy.then_some(decimal::SCALE_MAX),
                ..ValueStyle::default()
            };
            return Term { expr: column, kind: SqlType::Numeric, style };
        }
        DataType::Binary => SqlType::Bytes,
        DataType::Date32 => SqlType::Date,
        DataType::Timestamp(..) => SqlType::Instant,
        _ if field.metadata().contains_key(JSON_METADATA) && !is_legacy => {
            let style = ValueStyle { form: OutputForm::Json, is_stored_json: true, ..ValueStyle::default() };
            return Term { expr: column, kind: SqlType::Text, style };
        }
        _ => SqlType::Text,
    };
    Term::new(if *data_type == kind.data_type() { column } else { cast(column, kind.data_type()) }, kind)
}
