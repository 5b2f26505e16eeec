//! Conditions, in three-valued logic.

use super::array::constant_elements;
use super::{Binder, Pending, Relation};
use crate::sql::guard::may_fail;
use crate::sql::plan;
use crate::sql::refusal::refuse;
use crate::sql::scalar::Scalars;
use crate::sql::term::{Form, Kind, Term, case, same};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, Operator, binary_expr, lit};
use datafusion::sql::sqlparser::ast::{self, BinaryOperator as Op, Expr as Sql, UnaryOperator, ValueWithSpan};

impl Binder<'_> {
    pub(super) fn condition(&mut self, sql: &Sql) -> Result<Expr> {
        let term = self.expr(sql)?;
        if term.kind > Kind::Bool {
            refuse!("'{:.80}' is {}, not a condition: compare it with a value", sql.to_string(), term.kind.name());
        }
        Ok(self.scalars.cast(term, Kind::Bool)?.expr)
    }

    /// Returns `None` for other kinds of expressions.
    pub(super) fn predicate(&mut self, sql: &Sql) -> Result<Option<Expr>> {
        let (is_negated, expr) = match sql {
            Sql::BinaryOp { op: op @ (Op::And | Op::Or), left: _, right: _ } => (false, self.chain(sql, op)),
            Sql::BinaryOp { left, op, right } => return self.binary_predicate(left, op, right),
            Sql::UnaryOp { op: UnaryOperator::Not, expr } => (true, self.condition(expr)),
            Sql::IsTrue(a) => (false, self.condition(a).map(Expr::is_true)),
            Sql::IsNotTrue(a) => (true, self.condition(a).map(Expr::is_true)),
            Sql::IsFalse(a) => (false, self.condition(a).map(Expr::is_false)),
            Sql::IsNotFalse(a) => (true, self.condition(a).map(Expr::is_false)),
            Sql::IsNull(a) | Sql::IsUnknown(a) => (false, self.each(a, Expr::is_null)),
            Sql::IsNotNull(a) | Sql::IsNotUnknown(a) => (false, self.each(a, Expr::is_not_null)),
            Sql::IsDistinctFrom(a, b) => (true, self.comparison(a, Operator::IsNotDistinctFrom, b)),
            Sql::IsNotDistinctFrom(a, b) => (false, self.comparison(a, Operator::IsNotDistinctFrom, b)),
            Sql::Between { expr, negated, low, high } => {
                let from = self.comparison(expr, Operator::GtEq, low)?;
                (*negated, self.comparison(expr, Operator::LtEq, high).map(|to| from.and(to)))
            }
            Sql::InList { expr, list, negated } => {
                let left = self.row(expr)?;
                let list = list.iter().map(|one| self.row(one)).collect::<Result<_>>()?;
                (*negated, self.any_value(&left, Operator::Eq, list))
            }
            Sql::InSubquery { expr, subquery, negated } => {
                let left = self.row(expr)?;
                let right = self.subquery(subquery)?;
                (*negated, self.any_row(&left, Operator::Eq, right))
            }
            Sql::AnyOp { left, compare_op, right, is_some: _ } => {
                (false, self.any(left, comparator(compare_op), right))
            }
            Sql::AllOp { left, compare_op, right } => {
                (true, self.any(left, comparator(compare_op).and_then(|op| op.negate()), right))
            }
            Sql::Exists { subquery, negated } => {
                let rows = plan::project(self.subquery(subquery)?.plan, [lit(true).alias("exists")])?;
                (*negated, Ok(self.defer(Pending::Exists(rows, None))))
            }
            Sql::Like { negated, any: false, expr, pattern, escape_char } => {
                (*negated, self.like(Expr::like, [expr, pattern], escape_char.as_ref()))
            }
            Sql::ILike { negated, any: false, expr, pattern, escape_char } => {
                (*negated, self.like(Expr::ilike, [expr, pattern], escape_char.as_ref()))
            }
            Sql::SimilarTo { negated, expr, pattern, escape_char } => {
                let pattern = self.pattern("similar pattern", pattern, escape_char.as_ref())?;
                (*negated, self.regex(self.scalars.postgresql(), expr, pattern, false))
            }
            _ => return Ok(None),
        };
        expr.map(|expr| Some(negated_if(is_negated, expr)))
    }

    fn binary_predicate(&mut self, left: &Sql, op: &Op, right: &Sql) -> Result<Option<Expr>> {
        let expr = match op {
            Op::PGRegexMatch | Op::PGRegexNotMatch => {
                self.expr(right).and_then(|right| self.regex(self.scalars, left, right, false))
            }
            Op::PGRegexIMatch | Op::PGRegexNotIMatch => {
                self.expr(right).and_then(|right| self.regex(self.scalars, left, right, true))
            }
            Op::PGLikeMatch | Op::PGNotLikeMatch => self.like(Expr::like, [left, right], None),
            Op::PGILikeMatch | Op::PGNotILikeMatch => self.like(Expr::ilike, [left, right], None),
            _ => return comparator(op).map(|op| self.comparison(left, op, right)).transpose(),
        };
        Ok(Some(negated_if(op.to_string().starts_with('!'), expr?)))
    }

    /// Binds `a AND b AND …`, or the same with `OR`. Earlier conditions on a column guard a later one that may fail.
    fn chain(&mut self, mut sql: &Sql, connective: &Op) -> Result<Expr> {
        let mut operands = Vec::new();
        while let Sql::BinaryOp { left, op, right } = sql
            && op == connective
        {
            operands.push(&**right);
            sql = left;
        }
        let op = if *connective == Op::And { Operator::And } else { Operator::Or };
        let all = operands.into_iter().chain([sql]).rev().map(|one| self.condition(one)).collect::<Result<Vec<_>>>()?;
        let protected = all.iter().enumerate().map(|(at, one)| {
            let is_guard = |other: &&Expr| !other.column_refs().is_disjoint(&one.column_refs());
            let earlier = if may_fail(one) { &all[..at] } else { &[] };
            match connect(op, earlier.iter().filter(is_guard).cloned().collect()) {
                Expr::Literal(..) => one.clone(),
                guard => case([(negated_if(op == Operator::And, guard).is_not_true(), one.clone())], None),
            }
        });
        Ok(connect(op, protected.collect()))
    }

    fn row(&mut self, sql: &Sql) -> Result<Vec<Term>> {
        if let Sql::Tuple(all) = sql { self.exprs(all) } else { self.exprs([sql]) }
    }

    fn each(&mut self, row: &Sql, test: fn(Expr) -> Expr) -> Result<Expr> {
        Ok(connect(Operator::And, self.row(row)?.into_iter().map(|one| test(one.expr)).collect()))
    }

    pub(super) fn comparison(&mut self, left: &Sql, op: Operator, right: &Sql) -> Result<Expr> {
        let left = self.row(left)?;
        let right = self.row(right)?;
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
        let mut both = self.keys(vec![left.clone(), right.clone()])?;
        let right = both.remove(1);
        let left = both.remove(0);
        Ok(match op {
            Operator::IsNotDistinctFrom => same(left.expr, right.expr, &left.kind.data_type()),
            Operator::Eq | Operator::NotEq => binary_expr(left.expr, op, right.expr),
            _ => binary_expr(self.scalars.sort_key(left)?.expr, op, right.expr),
        })
    }

    /// Returns the values that the engine compares in place of these.
    fn keys(&self, mut terms: Vec<Term>) -> Result<Vec<Term>> {
        // A column that is folded or in lower case could never equal a constant that is not, so convert constants too.
        let is_folded = terms.iter().any(is_folded);
        if is_folded || terms.iter().any(|one| self.is_lower_case(one)) {
            let convert = if is_folded { model::fold::fold } else { str::to_lowercase };
            for one in &mut terms {
                *one = one.as_text().map_or_else(|| one.clone(), |text| one.with(lit(convert(text))));
            }
        }
        if terms.iter().any(|one| one.kind == Kind::Json && one.as_text().is_some())
            && terms.iter().any(|one| one.kind == Kind::Text && one.style.form != Form::Json)
        {
            refuse!("a text is compared with a list or map: write x = ANY ($1) for one of a list, or x::jsonb");
        }
        check_json(&terms)?;
        if let Some(typed) = terms.iter().find(|one| one.kind != Kind::Unknown) {
            terms.iter().for_each(|one| self.infer(one, typed));
        }
        self.scalars.comparable(terms)?.into_iter().map(|one| self.scalars.key(one)).collect()
    }

    fn is_lower_case(&self, term: &Term) -> bool {
        let name = term.expr.try_as_col().map(|column| plan::label(&column.name));
        self.scope.is_in_where && name.is_some_and(|name| self.environment.lower_case.contains(&name))
    }

    /// Binds `left op ANY (right)`, where `right` is a subquery, an array, a parameter or a list.
    fn any(&mut self, left: &Sql, op: Option<Operator>, right: &Sql) -> Result<Expr> {
        let Some(op) = op else { refuse!("ANY and ALL follow a comparison such as = or <: join patterns with OR") };
        let left = self.row(left)?;
        let values = match right {
            Sql::Subquery(query) => return self.subquery(query).and_then(|rows| self.any_row(&left, op, rows)),
            Sql::Array(ast::Array { elem, named: _ }) => self.exprs(elem)?,
            Sql::Value(ValueWithSpan { value: ast::Value::Placeholder(name), span: _ })
                if self.environment.session.is_none() =>
            {
                // The command line has texts only.
                let given = self.parameter(name)?.1;
                let all = given.as_array().cloned().or_else(|| serde_json::from_str(given.as_str()?).ok());
                let Some(all) = all else { refuse!("{name} must be a list for ANY or ALL, such as [\"a\", \"b\"]") };
                all.iter().map(|one| self.json(one)).collect::<Result<_>>()?
            }
            list => return self.any_element(&left, op, list),
        };
        self.any_value(&left, op, values.into_iter().map(|one| vec![one]).collect())
    }

    fn any_element(&mut self, left: &[Term], op: Operator, sql: &Sql) -> Result<Expr> {
        let list = self.expr(sql)?;
        if list.is_null() {
            left.iter().for_each(|one| self.infer(&list, &Term::null(Kind::Array).with_elements(one.kind)));
            return Ok(Term::null(Kind::Bool).expr);
        } else if matches!(list.kind, Kind::Unknown | Kind::Array)
            && let Some(values) = constant_elements(&list)?
        {
            let typed = |one: Term| match list.style.element {
                Some(kind) => self.scalars.input(one.expr, kind).map(|one| vec![one]),
                None => Ok(vec![one]),
            };
            return self.any_value(left, op, values.into_iter().map(typed).collect::<Result<_>>()?);
        } else if let ([value], Operator::Eq, Kind::Array) = (left, op, list.kind)
            && let Some(has) = self.has_element(&list, value)?
        {
            return Ok(has);
        }
        let rows = self.once(format!("unnest {sql}"), |binder| binder.elements("unnest", [sql], None))?;
        Ok(case([(list.expr.is_not_null(), self.any_row(left, op, rows)?)], None))
    }

    fn any_value(&self, left: &[Term], op: Operator, rows: Vec<Vec<Term>>) -> Result<Expr> {
        if rows.iter().flatten().any(|one| one.kind == Kind::Json) && left.iter().all(|one| one.kind != Kind::Json) {
            refuse!("IN takes single values: write x = ANY ($1) for a list");
        }
        let is_constant = |row: &Vec<Term>| matches!(row.as_slice(), [only] if only.expr.as_literal().is_some());
        if op == Operator::Eq && left.len() == 1 && rows.len() > 1 && rows.iter().all(is_constant) {
            let mut all: Vec<Expr> =
                self.keys([left, &rows.concat()].concat())?.into_iter().map(|one| one.expr).collect();
            return Ok(all.remove(0).in_list(all, false));
        }
        Ok(connect(Operator::Or, rows.iter().map(|row| self.compare_rows(left, op, row)).collect::<Result<_>>()?))
    }

    /// True if the comparison is true for a row, else null if it is null for one.
    fn any_row(&mut self, left: &[Term], op: Operator, rows: Relation) -> Result<Expr> {
        let right: Vec<Term> = rows.attributes.into_iter().map(|one| one.term).collect();
        let comparison = self.compare_rows(left, op, &right)?;
        let has_null = |row: &[Term]| connect(Operator::Or, row.iter().map(|one| one.expr.clone().is_null()).collect());
        let incomplete = plan::filter(rows.plan.clone(), [has_null(&right)])?;
        // The result can be null only if a row on either side has a null. For one column, no pair needs comparing.
        let is_null = (left.len() > 1).then(|| comparison.clone().is_null());
        let by_right = self.defer(Pending::Exists(incomplete, is_null.clone()));
        let by_left = has_null(left).and(self.defer(Pending::Exists(rows.plan.clone(), is_null)));
        let is_true = self.defer(Pending::Exists(rows.plan, Some(comparison)));
        Ok(is_true.or(by_right.or(by_left).and(Term::null(Kind::Bool).expr)))
    }

    fn pattern(&mut self, translation: &str, pattern: &Sql, escape: Option<&ValueWithSpan>) -> Result<Term> {
        let escape = escape.map_or(Ok(Term::quoted("\\")), |escape| self.literal(escape))?;
        if escape.as_text().is_none_or(|text| text.chars().count() > 1) {
            refuse!("ESCAPE takes one character");
        }
        self.expr(pattern).and_then(|pattern| self.scalars.call(translation, [pattern, escape]))
    }

    fn like(&mut self, test: fn(Expr, Expr) -> Expr, sides: [&Sql; 2], escape: Option<&ValueWithSpan>) -> Result<Expr> {
        let text = self.expr(sides[0])?;
        if text.kind == Kind::Bytes && !self.scalars.is_legacy() {
            refuse!("LIKE takes texts: x::text has the hexadecimal digits of bytes");
        }
        let both = vec![self.scalars.cast(text, Kind::Text)?, self.pattern("like pattern", sides[1], escape)?];
        let mut both = self.keys(both)?;
        Ok(test(both.remove(0).expr, both.remove(0).expr))
    }

    fn regex(&mut self, scalars: Scalars, text: &Sql, pattern: Term, ignores_case: bool) -> Result<Expr> {
        let text = self.expr(text)?;
        let flags = Term::quoted(if ignores_case || self.is_lower_case(&text) { "i" } else { "" });
        Ok(scalars.call("regexp_like", [text, pattern, flags])?.expr)
    }
}

fn is_folded(term: &Term) -> bool {
    matches!(&term.expr, Expr::ScalarFunction(call) if call.name().starts_with("fold "))
}

/// Refuses comparing a stored list or map with a constant that is not JSON, such as an element or the array `'{a,b}'`.
/// A prefix of a list or map, and the empty text, are common in comparisons and allowed.
fn check_json(terms: &[Term]) -> Result<()> {
    let is_begun = |text: &str| text.is_empty() || text.starts_with('[') || text.starts_with("{\"");
    let is_other = |text: &&str| !is_begun(text) && serde_json::from_str::<serde_json::Value>(text).is_err();
    match terms.iter().filter_map(Term::as_text).find(is_other) {
        Some(text) if terms.iter().any(|one| one.style.is_stored_json) => {
            refuse!(r#"'{text:.80}' is not a list or map: write '["a", "b"]', or 'a' = ANY (x) for an element"#)
        }
        _ => Ok(()),
    }
}

fn comparator(op: &Op) -> Option<Operator> {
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

fn negated_if(is_negated: bool, expr: Expr) -> Expr {
    if is_negated { Expr::Not(Box::new(expr)) } else { expr }
}

/// Joins conditions in a balanced tree, which stays shallow.
fn connect(op: Operator, mut all: Vec<Expr>) -> Expr {
    if all.len() < 2 {
        return all.pop().unwrap_or(lit(op == Operator::And));
    }
    let second = all.split_off(all.len() / 2);
    binary_expr(connect(op, all), op, connect(op, second))
}
