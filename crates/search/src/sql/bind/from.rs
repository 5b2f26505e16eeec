//! Binds `FROM`: tables, table functions and joins.

use super::call::arguments;
use super::stage::Stage;
use super::{Attribute, Binder, ELEMENT, Relation, find, simple_name, table_name};
use crate::sql::decorrelate::{decorrelate, outer_columns};
use crate::sql::plan;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::term::{Form, JSON, KEY, Kind, Style, Term, coalesce};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{JoinType, Result, TableReference};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Operator, cast, ident};
use datafusion::sql::sqlparser::ast::{
    self, Expr as Sql, JoinConstraint, JoinOperator, TableAlias, TableFactor, TableWithJoins,
};
use model::decimal;

impl Binder<'_> {
    pub(super) fn sources(&mut self, all: &[TableWithJoins]) -> Result<Relation> {
        let [first, others @ ..] = all else { return Ok(Relation { plan: plan::one_row()?, attributes: Vec::new() }) };
        others.iter().try_fold(self.joined(first, &[])?, |left, next| {
            let right = self.joined(next, &left.attributes)?;
            self.join(left, JoinType::Inner, right, &JoinConstraint::None)
        })
    }

    /// `LATERAL` can refer to the `preceding` attributes.
    fn joined(&mut self, tables: &TableWithJoins, before: &[Attribute]) -> Result<Relation> {
        let TableWithJoins { relation: first, joins } = tables;
        joins.iter().try_fold(self.factor(first, before)?, |left, join| {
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
            let right = self.factor(relation, &[before, &left.attributes].concat())?;
            self.join(left, kind, right, on)
        })
    }

    fn factor(&mut self, factor: &TableFactor, before: &[Attribute]) -> Result<Relation> {
        let mut elements = |name, lists: Vec<&Sql>, alias: &Option<TableAlias>| {
            self.scoped(before.to_vec(), |binder| binder.elements(name, lists, alias.as_ref()))
        };
        let (relation, alias) = match factor {
            #[rustfmt::skip]
            TableFactor::Table {
                name, alias, args, with_hints, partitions, index_hints,
                version: None, with_ordinality: false, json_path: None, sample: None,
            } if with_hints.iter().all(is_nolock) && partitions.is_empty() && index_hints.is_empty() => match args {
                None => (self.table(name)?, alias),
                Some(ast::TableFunctionArgs { args, settings: None }) => {
                    (elements(simple_name(name)?, arguments(args)?, alias)?, alias)
                }
                Some(_) => return Err(unsupported(factor, SEE_MANUAL)),
            },
            // A function sees the tables before it, with or without `LATERAL`.
            TableFactor::Function { lateral: _, name, alias, args, with_ordinality: false } => {
                (elements(simple_name(name)?, arguments(args)?, alias)?, alias)
            }
            #[rustfmt::skip]
            TableFactor::UNNEST {
                alias, array_exprs, with_offset: false, with_offset_alias: None, with_ordinality: false,
            } => (elements("unnest", array_exprs.iter().collect(), alias)?, alias),
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                let visible = if *lateral { before.to_vec() } else { Vec::new() };
                (self.scoped(visible, |binder| binder.query(subquery))?, alias)
            }
            TableFactor::NestedJoin { table_with_joins, alias } => (self.joined(table_with_joins, before)?, alias),
            _ if factor.to_string().contains(" WITH ORDINALITY") => {
                return Err(unsupported("WITH ORDINALITY", "write generate_subscripts(a, 1) AS n, and a[n]"));
            }
            _ if factor.to_string().contains("SAMPLE ") => {
                return Err(unsupported("TABLESAMPLE", "narrow the rows with WHERE or LIMIT"));
            }
            _ => return Err(unsupported(factor, SEE_MANUAL)),
        };
        alias.iter().try_fold(relation, aliased)
    }

    fn table(&mut self, written: &ast::ObjectName) -> Result<Relation> {
        let name = table_name(written)?;
        if written.0.len() == 1 {
            if let Some((_, defined)) = self.defined.iter().rfind(|(defined, _)| defined == name) {
                return self.project(defined.plan.clone(), defined.attributes.clone());
            } else if let Some(relation) = self.catalog_table(name)? {
                return Ok(relation);
            }
        }
        let Some(table) = self.environment.tables.get(name) else { refuse!("there is no table '{name}'") };
        let scan =
            LogicalPlanBuilder::scan(TableReference::bare(name), provider_as_source(table.clone()), None)?.build()?;
        let attributes = scan.schema().fields().iter().zip(plan::columns(&scan)).map(|(field, column)| Attribute {
            table: Some(name.into()),
            ..Attribute::new(field.name(), stored(column, field, self.scalars.is_legacy()))
        });
        let attributes = attributes.collect();
        let has_key = table.schema().fields().first().is_some_and(|first| first.metadata().contains_key(KEY));
        let relation = self.project(scan, attributes)?;
        self.keyed_rows.extend(has_key.then(|| relation.attributes.iter().map(|one| one.term.clone()).collect()));
        Ok(relation)
    }

    /// Returns a row for each element of a list that belongs to the enclosing query, or one row for any other value.
    pub(super) fn elements<'s>(
        &mut self,
        function: &str,
        arguments: impl IntoIterator<Item = &'s Sql>,
        alias: Option<&TableAlias>,
    ) -> Result<Relation> {
        let mut stage = Stage::new(plan::one_row()?);
        let name = self.names.fresh("");
        let value = self.scoped(Vec::new(), |binder| {
            let value = binder.exprs(arguments).and_then(|arguments| binder.scalar(function, arguments))?;
            Ok(value.with(binder.provide(&mut stage, value.expr.clone())?))
        })?;
        let mut plan = plan::project(stage.plan, [value.expr.clone().alias(&name)])?;
        let mut element = value.in_column(&name);
        if function.contains([' ', ':']) {
            return Err(unsupported(function, SEE_MANUAL));
        } else if value.kind == Kind::Texts {
            plan = plan::unnest(plan, &[name])?;
            element = self.scalars.input(element.expr, value.element())?;
        }
        let name = alias.map_or(function, |alias| &alias.name.value);
        self.project(
            plan,
            vec![Attribute::new(if function == "jsonb_array_elements_text" { ELEMENT } else { name }, element)],
        )
    }

    fn join(&mut self, left: Relation, kind: JoinType, right: Relation, on: &JoinConstraint) -> Result<Relation> {
        let (right_plan, mut conditions) = decorrelate(right.plan, &left.plan, &self.names)?;
        if !conditions.is_empty() && !matches!(kind, JoinType::Inner | JoinType::Left) {
            refuse!("LATERAL needs an inner or a LEFT JOIN");
        }
        let sides = [&left.attributes, &right.attributes];
        let names =
            sides.map(|side| side.iter().filter(|one| !one.is_merged).map(|one| one.name.as_str()).collect::<Vec<_>>());
        let shared: Vec<&str> = match on {
            JoinConstraint::Using(names) => names.iter().map(simple_name).collect::<Result<_>>()?,
            JoinConstraint::Natural => names[0].iter().copied().filter(|name| names[1].contains(name)).collect(),
            JoinConstraint::On(_) | JoinConstraint::None => Vec::new(),
        };
        let mut merged = Vec::new();
        let mut definitions = Vec::new();
        for name in &shared {
            let (Some(a), Some(b)) = (find(sides[0], None, name)?, find(sides[1], None, name)?) else {
                refuse!("USING needs the column '{name}' on both sides: join with ON")
            };
            conditions.push(self.compare(&a.term, Operator::Eq, &b.term)?);
            let mut both = self.scalars.alike(vec![a.term.clone(), b.term.clone()])?;
            let mut term = match kind {
                JoinType::Full => both[0].with(coalesce(both[0].expr.clone(), both[1].expr.clone())),
                JoinType::Right | JoinType::RightSemi | JoinType::RightAnti => both.remove(1),
                _ => both.remove(0),
            };
            // A column that stays as it is keeps its name, so that `GROUP BY a.x` also covers `x`.
            definitions.extend(term.expr.try_as_col().is_none().then(|| self.rename(&mut term.expr, name)));
            merged.push(Attribute::new(name, term));
        }
        let mut attributes = [&sides[0][..], sides[1]].concat();
        attributes.iter_mut().for_each(|one| one.is_merged |= shared.contains(&one.name.as_str()));
        let plan = match on {
            JoinConstraint::On(on) => {
                self.scoped(attributes.clone(), |binder| binder.join_on([left.plan, right_plan], kind, conditions, on))?
            }
            _ => plan::join(left.plan, kind, right_plan, conditions)?,
        };
        attributes.retain(|one| one.term.expr.column_refs().iter().all(|column| plan::has(&plan, &column.name)));
        Ok(Relation { plan: plan::extend(plan, definitions)?, attributes: [merged, attributes].concat() })
    }

    /// In an outer join, each subquery of the condition is computed beforehand, on the side that it refers to.
    fn join_on(&mut self, sides: [LogicalPlan; 2], kind: JoinType, keys: Vec<Expr>, on: &Sql) -> Result<LogicalPlan> {
        let on = self.condition(on)?;
        let [mut left, mut right] = sides.map(Stage::new);
        if kind == JoinType::Inner && !self.scope.pending.is_empty() {
            let mut stage = Stage::new(plan::join(left.plan, kind, right.plan, keys)?);
            return self.filter(&mut stage, on).map(|()| stage.plan);
        }
        for name in self.scope.pending.keys().filter(|name| on.column_refs().iter().any(|used| used.name == **name)) {
            let attempt = |side: &Stage, other: &Stage| {
                let mut side = side.clone();
                self.provide(&mut side, ident(name)).ok()?;
                outer_columns(&side.plan).ok()?.keys().all(|name| !plan::has(&other.plan, name)).then_some(side)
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
        let on = self.provide_beside(&mut left, on, &right.plan)?;
        plan::join(left.plan, kind, right.plan, keys.into_iter().chain([on]))
    }
}

pub(super) fn aliased(mut relation: Relation, alias: &TableAlias) -> Result<Relation> {
    relation.attributes.retain(|one| !one.is_merged);
    let TableAlias { explicit: _, name, columns, at } = alias;
    if columns.len() > relation.attributes.len() || at.is_some() {
        return Err(unsupported(alias, "give one name at most for each column"));
    }
    for (attribute, column) in relation.attributes.iter_mut().zip(columns) {
        let ast::TableAliasColumnDef { name, data_type: None } = column else {
            return Err(unsupported(column, "give the name without a type"));
        };
        attribute.name = name.value.clone();
        attribute.text = None;
    }
    relation.attributes.iter_mut().for_each(|one| (one.table, one.origin) = (Some(name.value.clone()), None));
    Ok(relation)
}

/// A query reads a snapshot, and so waits for no lock anyway.
fn is_nolock(hint: &Sql) -> bool {
    hint.to_string() == "nolock"
}

/// Returns the term for a stored column. It uses the engine's own casts, so that indexes and file statistics still
/// apply.
fn stored(column: Expr, field: &Field, is_legacy: bool) -> Term {
    let data_type = field.data_type();
    let kind = match data_type {
        DataType::Boolean => Kind::Bool,
        DataType::Int32 => Kind::Int,
        DataType::Int64 => Kind::BigInt,
        DataType::Float64 => Kind::Float,
        DataType::Decimal256(..) => {
            let style =
                Style { form: Form::Decimal, scale: is_legacy.then_some(decimal::SCALE_MAX), ..Style::default() };
            return Term { expr: column, kind: Kind::Numeric, style };
        }
        DataType::Binary => Kind::Bytes,
        DataType::Date32 => Kind::Date,
        DataType::Timestamp(..) => Kind::Instant,
        _ if field.metadata().contains_key(JSON) && !is_legacy => {
            let style = Style { form: Form::Json, is_stored_json: true, ..Style::default() };
            return Term { expr: column, kind: Kind::Text, style };
        }
        _ => Kind::Text,
    };
    Term::new(if *data_type == kind.data_type() { column } else { cast(column, kind.data_type()) }, kind)
}
