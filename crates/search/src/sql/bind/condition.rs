//! Conditions, in three-valued logic.

use super::array::constant_elements;
use super::{Binder, PendingColumn, Relation};
use crate::sql::guard::may_fail;
use crate::sql::plan;
use crate::sql::refusal::refuse;
use crate::sql::scalar::ScalarBuilder;
use crate::sql::term::{OutputForm, SqlType, Term, case, null_safe_eq};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, Operator, binary_expr, lit};
use datafusion::sql::sqlparser::ast::{self, BinaryOperator as Op, Expr as Sql, UnaryOperator, ValueWithSpan};

impl Binder<'_> {
    pub(super) fn bind_condition(&mut self, sql: &Sql) -> Result<Expr> {
        let term = self.bind_expr(sql)?;
        if term.kind > SqlType::Bool {
            refuse!("'{:.80}' is {}, not a condition: compare it with a value", sql.to_string(), term.kind.name());
        }
        Ok(self.scalars.cast(term, SqlType::Bool)?.expr)
    }

    /// Returns `None` for other kinds of expressions.
    pub(super) fn bind_predicate(&mut self, sql: &Sql) -> Result<Option<Expr>> {
        let (is_negated, expr) = match sql {
            Sql::BinaryOp { op: op @ (Op::And | Op::Or), left: _, right: _ } => {
                (false, self.bind_and_or_chain(sql, op))
            }
            Sql::BinaryOp { left, op, right } => return self.bind_binary_predicate(left, op, right),
            Sql::UnaryOp { op: UnaryOperator::Not, expr } => (true, self.bind_condition(expr)),
            Sql::IsTrue(left) => (false, self.bind_condition(left).map(Expr::is_true)),
            Sql::IsNotTrue(left) => (true, self.bind_condition(left).map(Expr::is_true)),
            Sql::IsFalse(left) => (false, self.bind_condition(left).map(Expr::is_false)),
            Sql::IsNotFalse(left) => (true, self.bind_condition(left).map(Expr::is_false)),
            Sql::IsNull(left) | Sql::IsUnknown(left) => (false, self.test_each_value(left, Expr::is_null)),
            Sql::IsNotNull(left) | Sql::IsNotUnknown(left) => (false, self.test_each_value(left, Expr::is_not_null)),
            Sql::IsDistinctFrom(left, right) => (true, self.bind_comparison(left, Operator::IsNotDistinctFrom, right)),
            Sql::IsNotDistinctFrom(left, right) => {
                (false, self.bind_comparison(left, Operator::IsNotDistinctFrom, right))
            }
            Sql::Between { expr, negated, low, high } => {
                let lower_bound = self.bind_comparison(expr, Operator::GtEq, low)?;
                (
                    *negated,
                    self.bind_comparison(expr, Operator::LtEq, high).map(|upper_bound| lower_bound.and(upper_bound)),
                )
            }
            Sql::InList { expr, list, negated } => {
                let left = self.bind_row(expr)?;
                let list = list.iter().map(|item| self.bind_row(item)).collect::<Result<_>>()?;
                (*negated, self.compare_any_value(&left, Operator::Eq, list))
            }
            Sql::InSubquery { expr, subquery, negated } => {
                let left = self.bind_row(expr)?;
                let right = self.bind_subquery(subquery)?;
                (*negated, self.compare_any_row(&left, Operator::Eq, right))
            }
            Sql::AnyOp { left, compare_op, right, is_some: _ } => {
                (false, self.bind_any(left, comparison_operator(compare_op), right))
            }
            Sql::AllOp { left, compare_op, right } => {
                (true, self.bind_any(left, comparison_operator(compare_op).and_then(|op| op.negate()), right))
            }
            Sql::Exists { subquery, negated } => {
                let rows = plan::project(self.bind_subquery(subquery)?.plan, [lit(true).alias("exists")])?;
                (*negated, Ok(self.defer(PendingColumn::Exists(rows, None))))
            }
            Sql::Like { negated, any: false, expr, pattern, escape_char } => {
                (*negated, self.bind_like(Expr::like, [expr, pattern], escape_char.as_ref()))
            }
            Sql::ILike { negated, any: false, expr, pattern, escape_char } => {
                (*negated, self.bind_like(Expr::ilike, [expr, pattern], escape_char.as_ref()))
            }
            Sql::SimilarTo { negated, expr, pattern, escape_char } => {
                let pattern = self.bind_pattern("similar pattern", pattern, escape_char.as_ref())?;
                (*negated, self.bind_regex_match(self.scalars.with_postgresql_dialect(), expr, pattern, false))
            }
            _ => return Ok(None),
        };
        expr.map(|expr| Some(negate_if(is_negated, expr)))
    }

    fn bind_binary_predicate(&mut self, left: &Sql, op: &Op, right: &Sql) -> Result<Option<Expr>> {
        let expr = match op {
            Op::PGRegexMatch | Op::PGRegexNotMatch => {
                self.bind_expr(right).and_then(|right| self.bind_regex_match(self.scalars, left, right, false))
            }
            Op::PGRegexIMatch | Op::PGRegexNotIMatch => {
                self.bind_expr(right).and_then(|right| self.bind_regex_match(self.scalars, left, right, true))
            }
            Op::PGLikeMatch | Op::PGNotLikeMatch => self.bind_like(Expr::like, [left, right], None),
            Op::PGILikeMatch | Op::PGNotILikeMatch => self.bind_like(Expr::ilike, [left, right], None),
            _ => return comparison_operator(op).map(|op| self.bind_comparison(left, op, right)).transpose(),
        };
        Ok(Some(negate_if(op.to_string().starts_with('!'), expr?)))
    }

    /// Binds `a AND b AND …`, or the same with `OR`. Earlier conditions on a column guard a later one that may fail.
    fn bind_and_or_chain(&mut self, mut sql: &Sql, connective: &Op) -> Result<Expr> {
        let mut operands = Vec::new();
        while let Sql::BinaryOp { left, op, right } = sql
            && op == connective
        {
            operands.push(&**right);
            sql = left;
        }
        let op = if *connective == Op::And { Operator::And } else { Operator::Or };
        let conditions = operands
            .into_iter()
            .chain([sql])
            .rev()
            .map(|operand| self.bind_condition(operand))
            .collect::<Result<Vec<_>>>()?;
        let guarded = conditions.iter().enumerate().map(|(index, operand)| {
            let is_guard = |other: &&Expr| !other.column_refs().is_disjoint(&operand.column_refs());
            let earlier = if may_fail(operand) { &conditions[..index] } else { &[] };
            match join_balanced(op, earlier.iter().filter(is_guard).cloned().collect()) {
                Expr::Literal(..) => operand.clone(),
                guard => case([(negate_if(op == Operator::And, guard).is_not_true(), operand.clone())], None),
            }
        });
        Ok(join_balanced(op, guarded.collect()))
    }

    fn bind_row(&mut self, sql: &Sql) -> Result<Vec<Term>> {
        if let Sql::Tuple(items) = sql { self.bind_exprs(items) } else { self.bind_exprs([sql]) }
    }

    fn test_each_value(&mut self, row: &Sql, test: fn(Expr) -> Expr) -> Result<Expr> {
        Ok(join_balanced(Operator::And, self.bind_row(row)?.into_iter().map(|term| test(term.expr)).collect()))
    }

    pub(super) fn bind_comparison(&mut self, left: &Sql, op: Operator, right: &Sql) -> Result<Expr> {
        let left = self.bind_row(left)?;
        let right = self.bind_row(right)?;
        self.compare_rows(&left, op, &right)
    }

    fn compare_rows(&self, left: &[Term], op: Operator, right: &[Term]) -> Result<Expr> {
        if left.len() != right.len() || left.is_empty() {
            refuse!("{} and {} values are compared: both sides need the same number", left.len(), right.len());
        }
        let mut pairs = left.iter().zip(right).rev();
        let last = pairs.next().map_or(Ok(lit(true)), |(a, b)| self.compare(a, op, b))?;
        pairs.try_fold(last, |rest, (a, b)| {
            let first = self.compare(a, op, b)?;
            Ok(match op {
                Operator::Eq | Operator::IsNotDistinctFrom => first.and(rest),
                Operator::NotEq => first.or(rest),
                _ => case([(self.compare(a, Operator::Eq, b)?, rest)], Some(first)),
            })
        })
    }

    pub(super) fn compare(&self, left: &Term, op: Operator, right: &Term) -> Result<Expr> {
        let mut operands = self.comparison_keys(vec![left.clone(), right.clone()])?;
        let right = operands.remove(1);
        let left = operands.remove(0);
        Ok(match op {
            Operator::IsNotDistinctFrom => null_safe_eq(left.expr, right.expr, &left.kind.data_type()),
            Operator::Eq | Operator::NotEq => binary_expr(left.expr, op, right.expr),
            _ => binary_expr(self.scalars.sort_key(left)?.expr, op, right.expr),
        })
    }

    /// Returns the values that the engine compares in place of these.
    fn comparison_keys(&self, mut terms: Vec<Term>) -> Result<Vec<Term>> {
        // A column that is folded or in lower case could never equal a constant that is not, so convert constants too.
        let is_folded = terms.iter().any(is_folded);
        if is_folded || terms.iter().any(|term| self.is_lowercase_column(term)) {
            let convert = if is_folded { model::fold::fold } else { str::to_lowercase };
            for term in &mut terms {
                *term = term.as_text().map_or_else(|| term.clone(), |text| term.with_expr(lit(convert(text))));
            }
        }
        if terms.iter().any(|term| term.kind == SqlType::Json && term.as_text().is_some())
            && terms.iter().any(|term| term.kind == SqlType::Text && term.style.form != OutputForm::Json)
        {
            refuse!("a text is compared with a list or map: write x = ANY ($1) for one of a list, or x::jsonb");
        }
        check_json_constants(&terms)?;
        if let Some(typed) = terms.iter().find(|term| term.kind != SqlType::Unknown) {
            terms.iter().for_each(|term| self.infer_parameter_type(term, typed));
        }
        self.scalars.coerce_for_comparison(terms)?.into_iter().map(|term| self.scalars.equality_key(term)).collect()
    }

    fn is_lowercase_column(&self, term: &Term) -> bool {
        let name = term.expr.try_as_col().map(|column| plan::label(&column.name));
        self.scope.is_in_where && name.is_some_and(|name| self.environment.lowercase_columns.contains(&name))
    }

    /// Binds `left op ANY (right)`, where `right` is a subquery, an array, a parameter or a list.
    fn bind_any(&mut self, left: &Sql, op: Option<Operator>, right: &Sql) -> Result<Expr> {
        let Some(op) = op else { refuse!("ANY and ALL follow a comparison such as = or <: join patterns with OR") };
        let left = self.bind_row(left)?;
        let values = match right {
            Sql::Subquery(query) => {
                return self.bind_subquery(query).and_then(|rows| self.compare_any_row(&left, op, rows));
            }
            Sql::Array(ast::Array { elem, named: _ }) => self.bind_exprs(elem)?,
            Sql::Value(ValueWithSpan { value: ast::Value::Placeholder(name), span: _ })
                if self.environment.port_session.is_none() =>
            {
                // The command line has texts only.
                let parameter = self.resolve_parameter(name)?.1;
                let items = parameter.as_array().cloned().or_else(|| serde_json::from_str(parameter.as_str()?).ok());
                let Some(items) = items else {
                    refuse!("{name} must be a list for ANY or ALL, such as [\"a\", \"b\"]")
                };
                items.iter().map(|value| self.bind_json_value(value)).collect::<Result<_>>()?
            }
            list => return self.compare_any_element(&left, op, list),
        };
        self.compare_any_value(&left, op, values.into_iter().map(|value| vec![value]).collect())
    }

    fn compare_any_element(&mut self, left: &[Term], op: Operator, sql: &Sql) -> Result<Expr> {
        let list = self.bind_expr(sql)?;
        if list.is_null() {
            left.iter().for_each(|term| {
                self.infer_parameter_type(&list, &Term::null(SqlType::Array).with_element_kind(term.kind))
            });
            return Ok(Term::null(SqlType::Bool).expr);
        } else if matches!(list.kind, SqlType::Unknown | SqlType::Array)
            && let Some(values) = constant_elements(&list)?
        {
            let with_type = |term: Term| match list.style.element_kind {
                Some(kind) => self.scalars.input_text(term.expr, kind).map(|term| vec![term]),
                None => Ok(vec![term]),
            };
            return self.compare_any_value(left, op, values.into_iter().map(with_type).collect::<Result<_>>()?);
        } else if let ([value], Operator::Eq, SqlType::Array) = (left, op, list.kind)
            && let Some(contains) = self.array_contains(&list, value)?
        {
            return Ok(contains);
        }
        let rows =
            self.bind_cached(format!("unnest {sql}"), |binder| binder.bind_table_function("unnest", [sql], None))?;
        Ok(case([(list.expr.is_not_null(), self.compare_any_row(left, op, rows)?)], None))
    }

    fn compare_any_value(&self, left: &[Term], op: Operator, rows: Vec<Vec<Term>>) -> Result<Expr> {
        if rows.iter().flatten().any(|term| term.kind == SqlType::Json)
            && left.iter().all(|term| term.kind != SqlType::Json)
        {
            refuse!("IN takes single values: write x = ANY ($1) for a list");
        }
        let is_constant = |row: &Vec<Term>| matches!(row.as_slice(), [value] if value.expr.as_literal().is_some());
        if op == Operator::Eq && left.len() == 1 && rows.len() > 1 && rows.iter().all(is_constant) {
            let mut keys: Vec<Expr> =
                self.comparison_keys([left, &rows.concat()].concat())?.into_iter().map(|term| term.expr).collect();
            return Ok(keys.remove(0).in_list(keys, false));
        }
        Ok(join_balanced(Operator::Or, rows.iter().map(|row| self.compare_rows(left, op, row)).collect::<Result<_>>()?))
    }

    /// Builds a condition that is true if the comparison is true for any row, and otherwise null if it is null for any
    /// row.
    fn compare_any_row(&mut self, left: &[Term], op: Operator, rows: Relation) -> Result<Expr> {
        let right: Vec<Term> = rows.attributes.into_iter().map(|term| term.term).collect();
        let comparison = self.compare_rows(left, op, &right)?;
        let has_null =
            |row: &[Term]| join_balanced(Operator::Or, row.iter().map(|term| term.expr.clone().is_null()).collect());
        let rows_with_null = plan::filter(rows.plan.clone(), [has_null(&right)])?;
        // The result can be null only if a row on either side has a null. For one column, no pair needs comparing.
        let is_null = (left.len() > 1).then(|| comparison.clone().is_null());
        let null_on_right = self.defer(PendingColumn::Exists(rows_with_null, is_null.clone()));
        let null_on_left = has_null(left).and(self.defer(PendingColumn::Exists(rows.plan.clone(), is_null)));
        let is_true = self.defer(PendingColumn::Exists(rows.plan, Some(comparison)));
        Ok(is_true.or(null_on_right.or(null_on_left).and(Term::null(SqlType::Bool).expr)))
    }

    fn bind_pattern(
        &mut self,
        translate_function: &str,
        pattern: &Sql,
        escape: Option<&ValueWithSpan>,
    ) -> Result<Term> {
        let escape = escape.map_or(Ok(Term::untyped_literal("\\")), |escape| self.bind_literal(escape))?;
        if escape.as_text().is_none_or(|text| text.chars().count() > 1) {
            refuse!("ESCAPE takes one character");
        }
        self.bind_expr(pattern).and_then(|pattern| self.scalars.call(translate_function, [pattern, escape]))
    }

    fn bind_like(
        &mut self,
        like_operator: fn(Expr, Expr) -> Expr,
        sides: [&Sql; 2],
        escape: Option<&ValueWithSpan>,
    ) -> Result<Expr> {
        let text = self.bind_expr(sides[0])?;
        if text.kind == SqlType::Bytes && !self.scalars.is_legacy() {
            refuse!("LIKE takes texts: x::text has the hexadecimal digits of bytes");
        }
        let operands =
            vec![self.scalars.cast(text, SqlType::Text)?, self.bind_pattern("like pattern", sides[1], escape)?];
        let mut operands = self.comparison_keys(operands)?;
        Ok(like_operator(operands.remove(0).expr, operands.remove(0).expr))
    }

    fn bind_regex_match(
        &mut self,
        scalars: ScalarBuilder,
        text: &Sql,
        pattern: Term,
        ignores_case: bool,
    ) -> Result<Expr> {
        let text = self.bind_expr(text)?;
        let flags = Term::untyped_literal(if ignores_case || self.is_lowercase_column(&text) { "i" } else { "" });
        Ok(scalars.call("regexp_like", [text, pattern, flags])?.expr)
    }
}

fn is_folded(term: &Term) -> bool {
    matches!(&term.expr, Expr::ScalarFunction(call) if call.name().starts_with("fold "))
}

/// Refuses comparing a stored list or map with a constant that is not JSON, such as an element or the array `'{a,b}'`.
/// A prefix of a list or map, and the empty text, are common in comparisons and allowed.
fn check_json_constants(terms: &[Term]) -> Result<()> {
    let is_json_prefix = |text: &str| text.is_empty() || text.starts_with('[') || text.starts_with("{\"");
    let is_invalid_json =
        |text: &&str| !is_json_prefix(text) && serde_json::from_str::<serde_json::Value>(text).is_err();
    match terms.iter().filter_map(Term::as_text).find(is_invalid_json) {
        Some(text) if terms.iter().any(|term| term.style.is_stored_json) => {
            refuse!(r#"'{text:.80}' is not a list or map: write '["a", "b"]', or 'a' = ANY (x) for an element"#)
        }
        _ => Ok(()),
    }
}

fn comparison_operator(op: &Op) -> Option<Operator> {
    Some(match op {
        Op::Eq => Operator::Eq,
        Op::NotEq => Operator::NotEq,
        Op::Lt => Operator::Lt,
        Op::LtEq => Operator::LtEq,
        Op::Gt => Operator::Gt,
        Op::GtEq => Operator::GtEq,
        Op::Spaceship => Operator::IsNotDistinctFrom,
        _ => return None,
    })
}

fn negate_if(is_negated: bool, expr: Expr) -> Expr {
    if is_negated { Expr::Not(Box::new(expr)) } else { expr }
}

/// Joins conditions in a balanced tree, which stays shallow.
fn join_balanced(op: Operator, mut conditions: Vec<Expr>) -> Expr {
    if conditions.len() < 2 {
        return conditions.pop().unwrap_or(lit(op == Operator::And));
    }
    let second_half = conditions.split_off(conditions.len() / 2);
    binary_expr(join_balanced(op, conditions), op, join_balanced(op, second_half))
}
