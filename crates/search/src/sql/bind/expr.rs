//! Binds value expressions.

use super::array::array;
use super::constant::cast;
use super::{Binder, Pending, Relation};
use crate::sql::parse::SCHEMA;
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::Scalars;
use crate::sql::term::{Kind, Term, case};
use datafusion::common::Result;
use datafusion::logical_expr::Operator;
use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, CastKind, CeilFloorKind, DateTimeField, Expr as Sql, Subscript, TrimWhereField, UnaryOperator,
};

impl Binder<'_> {
    pub(super) fn expr(&mut self, sql: &Sql) -> Result<Term> {
        self.deeper(|binder| match binder.predicate(sql)? {
            Some(predicate) => Ok(Term::bool(predicate)),
            None => binder.value(sql),
        })
    }

    pub(super) fn exprs<'s>(&mut self, all: impl IntoIterator<Item = &'s Sql>) -> Result<Vec<Term>> {
        all.into_iter().map(|one| self.expr(one)).collect()
    }

    pub(super) fn expr_as(&mut self, sql: &Sql, kind: Kind) -> Result<Term> {
        let term = self.expr(sql)?;
        self.infer(&term, &Term::null(kind));
        self.scalars.cast(term, kind)
    }

    fn value(&mut self, sql: &Sql) -> Result<Term> {
        match sql {
            Sql::Identifier(name) => self.column(None, &name.value),
            Sql::CompoundIdentifier(names) => match names.as_slice() {
                [table, name] => self.column(Some(&table.value), &name.value),
                [schema, table, name] if schema.value == SCHEMA => self.column(Some(&table.value), &name.value),
                _ => Err(unsupported(sql, "write table.column, and column ->> 'name' for a member of a map")),
            },
            Sql::CompoundFieldAccess { root, access_chain } => self.member(root, access_chain),
            Sql::Nested(inner) | Sql::UnaryOp { op: UnaryOperator::Plus, expr: inner } => self.expr(inner),
            Sql::Value(value) => self.literal(value),
            Sql::Interval(interval) => self.interval(interval),
            Sql::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: _ }) => {
                cast(self.scalars, self.literal(value)?, data_type)
            }
            Sql::Cast { kind, expr, data_type, array: false, format: None } => {
                let is_lenient = match kind {
                    CastKind::TryCast | CastKind::SafeCast => true,
                    CastKind::Cast | CastKind::DoubleColon => false,
                };
                let term = self.expr(expr)?;
                let result = match self.catalog_cast(&term, data_type)? {
                    Some(result) => result,
                    None => cast(Scalars { is_lenient, ..self.scalars }, term.clone(), data_type)?,
                };
                self.infer(&term, &result);
                Ok(result)
            }
            Sql::Array(ast::Array { elem, named: true }) => {
                let elements = self.exprs(elem)?;
                array(self.scalars, self.scalars.alike(elements)?)
            }
            Sql::UnaryOp { op: UnaryOperator::Minus, expr } => match &**expr {
                Sql::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), span: _ }) => {
                    self.number(&format!("-{digits}"))
                }
                _ => self.call_on("-", [&**expr]),
            },
            Sql::BinaryOp { op: ast::BinaryOperator::Overlaps, left: _, right: _ } => {
                Err(unsupported("OVERLAPS", "write a.start < b.end AND b.start < a.end"))
            }
            Sql::BinaryOp { left, op, right } => self.call_on(&op.to_string(), [&**left, right]),
            Sql::Function(function) => self.function(function),
            Sql::Case { operand, conditions, else_result, case_token: _, end_token: _ } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Sql::Subquery(query) => {
                let Relation { plan, attributes } = self.subquery(query)?;
                let [only] = attributes.as_slice() else { refuse!("a subquery used as a value must have one column") };
                Ok(only.term.with(self.defer(Pending::Single(plan, only.term.expr.clone()))))
            }
            _ => self.keyword_call(sql),
        }
    }

    /// Binds the functions that have a syntax of their own.
    fn keyword_call(&mut self, sql: &Sql) -> Result<Term> {
        const WHOLE: CeilFloorKind = CeilFloorKind::DateTimeField(DateTimeField::NoDateTime);
        match sql {
            Sql::AtTimeZone { timestamp, time_zone } => {
                let reading = self.legacy_reading(timestamp);
                self.call_on("timezone", [&**time_zone, reading.as_ref().unwrap_or(timestamp)])
            }
            Sql::Extract { field, expr, syntax: _ } => {
                let arguments = [Term::quoted(field.to_string().trim_matches('\'')), self.expr(expr)?];
                self.scalars.call("extract", arguments)
            }
            Sql::Ceil { expr, field } if *field == WHOLE => self.call_on("ceil", [&**expr]),
            Sql::Floor { expr, field } if *field == WHOLE => self.call_on("floor", [&**expr]),
            Sql::Position { expr, r#in } => self.call_on("strpos", [&**r#in, expr]),
            Sql::Substring { expr, substring_from, substring_for, shorthand, special: _ } => {
                let first = Sql::value(ast::Value::Number("1".into(), false));
                let arguments = [expr, substring_from.as_deref().unwrap_or(&first)];
                let name = if *shorthand { "substr" } else { "substring" };
                self.call_on(name, arguments.into_iter().chain(substring_for.as_deref()))
            }
            Sql::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                self.call_on("overlay", [&**expr, overlay_what, overlay_from].into_iter().chain(overlay_for.as_deref()))
            }
            Sql::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    Some(TrimWhereField::Leading) => "ltrim",
                    Some(TrimWhereField::Trailing) => "rtrim",
                    Some(TrimWhereField::Both) | None => "btrim",
                };
                let set = trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
                self.call_on(name, [&**expr].into_iter().chain(set))
            }
            Sql::Like { any: true, negated: _, expr: _, pattern: _, escape_char: _ }
            | Sql::ILike { any: true, negated: _, expr: _, pattern: _, escape_char: _ } => {
                Err(unsupported(sql, "join the patterns with OR"))
            }
            Sql::Collate { expr: _, collation: _ } => Err(unsupported(sql, "fold(x) ignores case and accents")),
            _ => Err(unsupported(sql, SEE_MANUAL)),
        }
    }

    fn call_on<'s>(&mut self, name: &str, arguments: impl IntoIterator<Item = &'s Sql>) -> Result<Term> {
        self.exprs(arguments).and_then(|arguments| self.scalar(name, arguments))
    }

    fn member(&mut self, root: &Sql, path: &[AccessExpr]) -> Result<Term> {
        let (whole, path) = match (root, path) {
            (Sql::Identifier(table), [AccessExpr::Dot(Sql::Identifier(name)), path @ ..]) => {
                (self.column(Some(&table.value), &name.value)?, path)
            }
            _ => (self.expr(root)?, path),
        };
        path.iter().try_fold(whole, |whole, step| match step {
            AccessExpr::Subscript(Subscript::Index { index }) => {
                let index = self.expr(index)?;
                if whole.kind != Kind::Array {
                    return self.scalars.call("member of", [whole, index]);
                }
                let kind = whole.element();
                self.scalars.input(self.scalars.call("element of", [whole, index])?.expr, kind)
            }
            // The catalog has a map where PostgreSQL has a record of numbers.
            AccessExpr::Dot(Sql::Identifier(name))
                if whole.style.element == Some(Kind::Int) && whole.kind == Kind::Json =>
            {
                self.scalars.input(self.scalars.call("->>", [whole, Term::quoted(&name.value)])?.expr, Kind::Int)
            }
            _ => Err(unsupported(step, "write x -> 'name', or x ->> 0 for the first element as a text")),
        })
    }

    fn case(&mut self, operand: Option<&Sql>, branches: &[ast::CaseWhen], otherwise: Option<&Sql>) -> Result<Term> {
        let condition = |ast::CaseWhen { condition, result: _ }: &ast::CaseWhen| match operand {
            // Rows are compared as whole values here, in which nulls are equal.
            Some(row @ Sql::Tuple(_)) => self.comparison(row, Operator::IsNotDistinctFrom, condition),
            Some(operand) => self.comparison(operand, Operator::Eq, condition),
            None => Ok(self.expr_as(condition, Kind::Bool)?.expr),
        };
        let conditions = branches.iter().map(condition).collect::<Result<Vec<_>>>()?;
        let results = self.exprs(branches.iter().map(|one| &one.result).chain(otherwise))?;
        let results = self.scalars.alike(results)?;
        let exprs = results.iter().map(|one| one.expr.clone());
        Ok(results[0].with(case(conditions.into_iter().zip(exprs.clone()), exprs.clone().nth(branches.len()))))
    }

    pub(super) fn subquery(&mut self, query: &ast::Query) -> Result<Relation> {
        self.once(query.to_string(), |binder| binder.query(query))
    }

    /// Binds a subquery once per scope: the same text gives the same relation.
    pub(super) fn once(&mut self, text: String, bind: impl FnOnce(&mut Self) -> Result<Relation>) -> Result<Relation> {
        let relation = self.scope.subqueries.remove(&text).map_or_else(|| bind(self), Ok)?;
        self.scope.subqueries.insert(text, relation.clone());
        Ok(relation)
    }

    /// Binds a number of rows, or `NULL`.
    pub(super) fn count(&mut self, sql: &Sql) -> Result<Option<usize>> {
        let term = self.expr_as(sql, Kind::BigInt)?;
        match term.as_int().map(usize::try_from) {
            Some(Ok(count)) => Ok(Some(count.min(1 << 48))),
            None if term.is_null() => Ok(None),
            _ => Err(unsupported(sql, "a number of rows is a constant or a parameter, and not negative")),
        }
    }
}
