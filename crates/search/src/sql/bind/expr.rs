//! Binds value expressions.

use super::array::build_array;
use super::constant::bind_cast;
use super::{Binder, PendingColumn, Relation};
use crate::sql::parse::SCHEMA;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::ScalarBuilder;
use crate::sql::term::{SqlType, Term, case};
use datafusion::common::Result;
use datafusion::logical_expr::Operator;
use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, CastKind, CeilFloorKind, DateTimeField, Expr as Sql, Subscript, TrimWhereField, UnaryOperator,
};

impl Binder<'_> {
    pub(super) fn bind_expr(&mut self, sql: &Sql) -> Result<Term> {
        self.nested(|binder| match binder.bind_predicate(sql)? {
            Some(predicate) => Ok(Term::bool(predicate)),
            None => binder.bind_value(sql),
        })
    }

    pub(super) fn bind_exprs<'s>(&mut self, exprs: impl IntoIterator<Item = &'s Sql>) -> Result<Vec<Term>> {
        exprs.into_iter().map(|sql| self.bind_expr(sql)).collect()
    }

    pub(super) fn bind_expr_as(&mut self, sql: &Sql, kind: SqlType) -> Result<Term> {
        let term = self.bind_expr(sql)?;
        self.infer_parameter_type(&term, &Term::null(kind));
        self.scalars.cast(term, kind)
    }

    fn bind_value(&mut self, sql: &Sql) -> Result<Term> {
        match sql {
            Sql::Identifier(name) => self.resolve_column(None, &name.value),
            Sql::CompoundIdentifier(names) => match names.as_slice() {
                [table, name] => self.resolve_column(Some(&table.value), &name.value),
                [schema, table, name] if schema.value == SCHEMA => self.resolve_column(Some(&table.value), &name.value),
                _ => Err(unsupported(sql, "write table.column, and column ->> 'name' for a member of a map")),
            },
            Sql::CompoundFieldAccess { root, access_chain } => self.bind_member_access(root, access_chain),
            Sql::Nested(inner) | Sql::UnaryOp { op: UnaryOperator::Plus, expr: inner } => self.bind_expr(inner),
            Sql::Value(value) => self.bind_literal(value),
            Sql::Interval(interval) => self.bind_interval(interval),
            Sql::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: _ }) => {
                bind_cast(self.scalars, self.bind_literal(value)?, data_type)
            }
            Sql::Cast { kind, expr, data_type, array: false, format: None } => {
                let is_lenient = match kind {
                    CastKind::TryCast | CastKind::SafeCast => true,
                    CastKind::Cast | CastKind::DoubleColon => false,
                };
                let term = self.bind_expr(expr)?;
                let result = match self.bind_catalog_cast(&term, data_type)? {
                    Some(result) => result,
                    None => bind_cast(ScalarBuilder { is_lenient, ..self.scalars }, term.clone(), data_type)?,
                };
                self.infer_parameter_type(&term, &result);
                Ok(result)
            }
            Sql::Array(ast::Array { elem, named: true }) => {
                let elements = self.bind_exprs(elem)?;
                build_array(self.scalars, self.scalars.coerce_to_common_type(elements)?)
            }
            Sql::UnaryOp { op: UnaryOperator::Minus, expr } => match &**expr {
                Sql::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), span: _ }) => {
                    self.bind_number(&format!("-{digits}"))
                }
                _ => self.bind_named_call("-", [&**expr]),
            },
            Sql::BinaryOp { op: ast::BinaryOperator::Overlaps, left: _, right: _ } => {
                Err(unsupported("OVERLAPS", "write a.start < b.end AND b.start < a.end"))
            }
            Sql::BinaryOp { left, op, right } => self.bind_named_call(&op.to_string(), [&**left, right]),
            Sql::Function(function) => self.bind_function(function),
            Sql::Case { operand, conditions, else_result, case_token: _, end_token: _ } => {
                self.bind_case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Sql::Subquery(query) => {
                let Relation { plan, attributes } = self.bind_subquery(query)?;
                let [column] = attributes.as_slice() else {
                    refuse!("a subquery used as a value must have one column")
                };
                Ok(column.term.with_expr(self.defer(PendingColumn::ScalarSubquery(plan, column.term.expr.clone()))))
            }
            _ => self.bind_keyword_call(sql),
        }
    }

    /// Binds the functions that have a syntax of their own.
    fn bind_keyword_call(&mut self, sql: &Sql) -> Result<Term> {
        const NO_UNIT: CeilFloorKind = CeilFloorKind::DateTimeField(DateTimeField::NoDateTime);
        match sql {
            Sql::AtTimeZone { timestamp, time_zone } => {
                let legacy_text = self.legacy_timestamp_text(timestamp);
                self.bind_named_call("timezone", [&**time_zone, legacy_text.as_ref().unwrap_or(timestamp)])
            }
            Sql::Extract { field, expr, syntax: _ } => {
                let arguments = [Term::untyped_literal(field.to_string().trim_matches('\'')), self.bind_expr(expr)?];
                self.scalars.call("extract", arguments)
            }
            Sql::Ceil { expr, field } if *field == NO_UNIT => self.bind_named_call("ceil", [&**expr]),
            Sql::Floor { expr, field } if *field == NO_UNIT => self.bind_named_call("floor", [&**expr]),
            Sql::Position { expr, r#in } => self.bind_named_call("strpos", [&**r#in, expr]),
            Sql::Substring { expr, substring_from, substring_for, shorthand, special: _ } => {
                let default_start = Sql::value(ast::Value::Number("1".into(), false));
                let arguments = [expr, substring_from.as_deref().unwrap_or(&default_start)];
                let name = if *shorthand { "substr" } else { "substring" };
                self.bind_named_call(name, arguments.into_iter().chain(substring_for.as_deref()))
            }
            Sql::Overlay { expr, overlay_what, overlay_from, overlay_for } => self.bind_named_call(
                "overlay",
                [&**expr, overlay_what, overlay_from].into_iter().chain(overlay_for.as_deref()),
            ),
            Sql::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    Some(TrimWhereField::Leading) => "ltrim",
                    Some(TrimWhereField::Trailing) => "rtrim",
                    Some(TrimWhereField::Both) | None => "btrim",
                };
                let characters = trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
                self.bind_named_call(name, [&**expr].into_iter().chain(characters))
            }
            Sql::Like { any: true, negated: _, expr: _, pattern: _, escape_char: _ }
            | Sql::ILike { any: true, negated: _, expr: _, pattern: _, escape_char: _ } => {
                Err(unsupported(sql, "join the patterns with OR"))
            }
            Sql::Collate { expr: _, collation: _ } => Err(unsupported(sql, "fold(x) ignores case and accents")),
            _ => Err(unsupported(sql, SEE_MANUAL)),
        }
    }

    fn bind_named_call<'s>(&mut self, name: &str, arguments: impl IntoIterator<Item = &'s Sql>) -> Result<Term> {
        self.bind_exprs(arguments).and_then(|arguments| self.bind_scalar_call(name, arguments))
    }

    fn bind_member_access(&mut self, root: &Sql, path: &[AccessExpr]) -> Result<Term> {
        let (container, path) = match (root, path) {
            (Sql::Identifier(table), [AccessExpr::Dot(Sql::Identifier(name)), path @ ..]) => {
                (self.resolve_column(Some(&table.value), &name.value)?, path)
            }
            _ => (self.bind_expr(root)?, path),
        };
        path.iter().try_fold(container, |container, step| match step {
            AccessExpr::Subscript(Subscript::Index { index }) => {
                let index = self.bind_expr(index)?;
                if container.kind != SqlType::Array {
                    return self.scalars.call("member of", [container, index]);
                }
                let kind = container.element_kind();
                self.scalars.input_text(self.scalars.call("element of", [container, index])?.expr, kind)
            }
            // The catalog has a map where PostgreSQL has a record of numbers.
            AccessExpr::Dot(Sql::Identifier(name))
                if container.style.element_kind == Some(SqlType::Int) && container.kind == SqlType::Json =>
            {
                self.scalars.input_text(
                    self.scalars.call("->>", [container, Term::untyped_literal(&name.value)])?.expr,
                    SqlType::Int,
                )
            }
            _ => Err(unsupported(step, "write x -> 'name', or x ->> 0 for the first element as a text")),
        })
    }

    fn bind_case(
        &mut self,
        operand: Option<&Sql>,
        branches: &[ast::CaseWhen],
        otherwise: Option<&Sql>,
    ) -> Result<Term> {
        let condition = |ast::CaseWhen { condition, result: _ }: &ast::CaseWhen| match operand {
            // Rows are compared as whole values here, in which nulls are equal.
            Some(row @ Sql::Tuple(_)) => self.bind_comparison(row, Operator::IsNotDistinctFrom, condition),
            Some(operand) => self.bind_comparison(operand, Operator::Eq, condition),
            None => Ok(self.bind_expr_as(condition, SqlType::Bool)?.expr),
        };
        let conditions = branches.iter().map(condition).collect::<Result<Vec<_>>>()?;
        let results = self.bind_exprs(branches.iter().map(|branch| &branch.result).chain(otherwise))?;
        let results = self.scalars.coerce_to_common_type(results)?;
        let exprs = results.iter().map(|branch| branch.expr.clone());
        Ok(results[0].with_expr(case(conditions.into_iter().zip(exprs.clone()), exprs.clone().nth(branches.len()))))
    }

    pub(super) fn bind_subquery(&mut self, query: &ast::Query) -> Result<Relation> {
        self.bind_cached(query.to_string(), |binder| binder.bind_query(query))
    }

    /// Binds a subquery once per scope: the same text gives the same relation.
    pub(super) fn bind_cached(
        &mut self,
        text: String,
        bind: impl FnOnce(&mut Self) -> Result<Relation>,
    ) -> Result<Relation> {
        let relation = self.scope.subqueries.remove(&text).map_or_else(|| bind(self), Ok)?;
        self.scope.subqueries.insert(text, relation.clone());
        Ok(relation)
    }

    /// Binds a number of rows, or `NULL`.
    pub(super) fn bind_row_count(&mut self, sql: &Sql) -> Result<Option<usize>> {
        let term = self.bind_expr_as(sql, SqlType::BigInt)?;
        match term.as_int().map(usize::try_from) {
            Some(Ok(count)) => Ok(Some(count.min(1 << 48))),
            None if term.is_null() => Ok(None),
            _ => Err(unsupported(sql, "a number of rows is a constant or a parameter, and not negative")),
        }
    }
}
