//! Binds function calls. Functions that handle nulls or take any number of arguments are built here, not in `scalar`.

use super::array::{build_array, concatenate};
use super::{Binder, PendingColumn, simple_name};
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::ScalarBuilder;
use crate::sql::term::{OutputForm, SqlType, Term, case, coalesce};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::core::{greatest, least};
use datafusion::functions::string::concat_ws;
use datafusion::logical_expr::expr::NullTreatment;
use datafusion::logical_expr::{Expr, Operator, lit};
use datafusion::sql::sqlparser::ast::{
    self, DuplicateTreatment, Expr as Sql, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments,
};

/// A call with the clauses that aggregates and window functions have.
#[derive(Default)]
pub(super) struct FunctionCall<'s> {
    pub(super) name: &'s str,
    pub(super) arguments: Vec<Term>,
    pub(super) is_distinct: bool,
    pub(super) filter: Option<Expr>,
    pub(super) order: &'s [ast::OrderByExpr],
    pub(super) nulls: Option<NullTreatment>,
    pub(super) over: Option<&'s ast::WindowType>,
}

fn is_aggregate(name: &str) -> bool {
    let aggregates = "approx_distinct approx_percentile_cont array_agg avg bool_and bool_or count first_value last_value max \
        mean median min percentile_cont percentile_disc quantile_cont stddev stddev_samp string_agg sum var var_samp \
        var_sample variance";
    aggregates.split(' ').any(|aggregate| aggregate == name)
}

impl Binder<'_> {
    pub(super) fn bind_function(&mut self, function: &ast::Function) -> Result<Term> {
        let is_plain_aggregate = function.over.is_none() && is_aggregate(simple_name(&function.name)?);
        let aliases = if is_plain_aggregate { std::mem::take(&mut self.scope.shadowing_aliases) } else { Vec::new() };
        let term = self.bind_call(function);
        self.scope.shadowing_aliases.extend(aliases);
        term
    }

    fn bind_call(&mut self, function: &ast::Function) -> Result<Term> {
        let ast::Function { name, uses_odbc_syntax: _, parameters, args, filter, null_treatment, over, within_group } =
            function;
        let mut call = FunctionCall {
            name: simple_name(name)?,
            order: within_group,
            over: over.as_ref(),
            ..FunctionCall::default()
        };
        call.filter = filter.as_ref().map(|filter| self.bind_condition(filter)).transpose()?;
        call.nulls = null_treatment.map(Into::into);
        match (parameters, args) {
            (FunctionArguments::None, FunctionArguments::None) => {}
            (FunctionArguments::None, FunctionArguments::List(list)) => self.bind_argument_list(list, &mut call)?,
            (FunctionArguments::None, FunctionArguments::Subquery(subquery)) if call.name == "array" => {
                return self.bind_array_subquery(subquery);
            }
            _ => return Err(unsupported(function, SEE_MANUAL)),
        }
        if let Some(term) = self.bind_window_function(&call)? {
            return Ok(term);
        } else if is_aggregate(call.name) {
            let is_ordered = call.name.ends_with("_value");
            if !within_group.is_empty()
                && !is_ordered
                && !call.name.ends_with("_cont")
                && call.name != "percentile_disc"
            {
                refuse!("{name} takes no WITHIN GROUP: write {name}(x), or percentile_cont(0.5) WITHIN GROUP (…)");
            } else if call.nulls == Some(NullTreatment::RespectNulls) && !is_ordered {
                refuse!("{name} always ignores nulls: replace them with coalesce");
            }
            return self.bind_aggregate(&call);
        }
        let term = self.bind_scalar_call(call.name, call.arguments)?;
        if call.is_distinct || filter.is_some() || over.is_some() || call.nulls.is_some() || !call.order.is_empty() {
            refuse!("{name} is not an aggregate: put DISTINCT, FILTER, ORDER BY and OVER on the aggregate inside it");
        } else if call.name.contains([' ', ':']) {
            // Internal overloads have a space or a colon in their name, and queries must not call them.
            return Err(unsupported(name, SEE_MANUAL));
        }
        if term.kind == SqlType::Texts { self.defer_unnest(term) } else { Ok(term) }
    }

    fn bind_argument_list<'s>(
        &mut self,
        list: &'s ast::FunctionArgumentList,
        call: &mut FunctionCall<'s>,
    ) -> Result<()> {
        let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
        call.is_distinct = *duplicate_treatment == Some(DuplicateTreatment::Distinct);
        call.arguments = match args.as_slice() {
            [FunctionArg::Unnamed(argument)] if call.name == "count" => {
                vec![self.bind_count_argument(argument, call.is_distinct)?]
            }
            unbound => self.bind_exprs(positional_arguments(unbound)?)?,
        };
        for clause in clauses {
            match clause {
                FunctionArgumentClause::OrderBy(order) if call.order.is_empty() => call.order = order,
                FunctionArgumentClause::IgnoreOrRespectNulls(nulls) => call.nulls = Some((*nulls).into()),
                _ => return Err(unsupported(clause, SEE_MANUAL)),
            }
        }
        Ok(())
    }

    /// Binds the argument of `count`. A row becomes a text in which each value follows its length.
    fn bind_count_argument(&mut self, argument: &FunctionArgExpr, is_distinct: bool) -> Result<Term> {
        match argument {
            FunctionArgExpr::Wildcard if !is_distinct => Ok(Term::int(1)),
            FunctionArgExpr::QualifiedWildcard(table) if !is_distinct && !self.has_outer_join => {
                let table = simple_name(table)?;
                if !self.scope.attributes.iter().any(|attribute| attribute.is_visible_in(Some(table))) {
                    refuse!("there is no table '{table}' in this FROM: write count(*)");
                }
                Ok(Term::int(1))
            }
            FunctionArgExpr::Expr(Sql::Tuple(row)) => {
                let mut parts = Vec::new();
                for value in self.bind_exprs(row)? {
                    let text = self.scalars.cast(self.scalars.equality_key(value)?, SqlType::Text)?;
                    parts.extend([self.scalars.call("length", [text.clone()])?, Term::untyped_literal(":"), text]);
                }
                self.bind_scalar_call("concat", parts)
            }
            FunctionArgExpr::Expr(value) => self.bind_expr(value),
            _ => Err(unsupported(argument, "count a column, such as the table's key")),
        }
    }

    pub(super) fn bind_scalar_call(&mut self, name: &str, mut arguments: Vec<Term>) -> Result<Term> {
        if let ("||", [a, b]) = (name, arguments.as_slice())
            && let Some(operand) = [a, b].into_iter().find(|term| term.kind == SqlType::Array)
        {
            return concatenate(self.scalars, operand.element_kind(), [a, b]);
        } else if let Some(term) = self.bind_legacy_call(name, &arguments) {
            return term;
        } else if let Some(term) = self.bind_catalog_call(name, &arguments)? {
            return Ok(term);
        }
        let scalars = self.scalars;
        let mut now =
            Term::new(lit(ScalarValue::TimestampMicrosecond(Some(self.now_ms * 1_000), None)), SqlType::Instant);
        now.style.has_nanos = true;
        let exprs = |terms: &[Term]| terms.iter().map(|term| term.expr.clone()).collect::<Vec<_>>();
        let texts = || arguments.iter().map(|term| concat_argument(scalars, term)).collect::<Result<Vec<_>>>();
        let default_argument = match (name, arguments.as_slice()) {
            ("now" | "current_timestamp", []) => return Ok(now),
            ("current_date" | "today", []) => return scalars.cast(now, SqlType::Date),
            ("date" | "to_date", [value]) => return scalars.cast(value.clone(), SqlType::Date),
            (_, operands)
                if name == "||"
                    && operands.iter().all(may_be_json)
                    && operands.iter().any(|term| term.kind != SqlType::Unknown) =>
            {
                refuse!("|| does not join lists or maps: write x::text || y for their texts")
            }
            ("localtimestamp", []) if scalars.is_legacy() => return Ok(now),
            ("localtimestamp", []) => return scalars.cast(now, SqlType::Local),
            ("coalesce" | "nvl" | "ifnull", [_, ..]) => {
                let unified = scalars.coerce_to_common_type(arguments)?;
                return Ok(unified[0]
                    .with_expr(exprs(&unified).into_iter().rev().reduce(|b, a| coalesce(a, b)).unwrap_or_default()));
            }
            ("greatest" | "least", [_, ..]) => {
                let unified = scalars.coerce_to_common_type(arguments)?;
                scalars.sort_key(unified[0].clone())?;
                return Ok(
                    unified[0].with_expr(if name == "least" { least() } else { greatest() }.call(exprs(&unified)))
                );
            }
            ("nullif", [a, b]) => {
                let is_promoted = a.kind == SqlType::Unknown || matches!(b.kind, SqlType::Numeric | SqlType::Float);
                let value =
                    if is_promoted { scalars.coerce_to_common_type(arguments.clone())?.remove(0) } else { a.clone() };
                let differs = self.compare(a, Operator::Eq, b)?.is_not_true();
                return Ok(value.with_expr(case([(differs, value.expr.clone())], None)));
            }
            ("concat", [_, ..]) => {
                return Ok(Term::new(concat_ws().call([vec![lit("")], texts()?].concat()), SqlType::Text));
            }
            ("concat_ws", [_, _, ..]) => return Ok(Term::new(concat_ws().call(texts()?), SqlType::Text)),
            ("field", [_, _]) => return Ok(Term::new(crate::functions::field_udf().call(texts()?), SqlType::Text)),
            ("matches", [_, _, _]) => return Ok(Term::bool(crate::functions::matches_udf().call(texts()?))),
            ("in_network", [_, _]) => return Ok(Term::bool(crate::functions::in_network_udf().call(texts()?))),
            ("grouping", [_, ..]) => {
                return Ok(Term::new(self.defer(PendingColumn::Grouping(exprs(&arguments))), SqlType::Int));
            }
            ("date_part" | "datepart", _) => {
                let mut part = scalars.call("extract", arguments)?;
                part.style.scale.take_if(|scale| *scale > 0);
                part.style.rounds_to_even = true;
                return Ok(part);
            }
            ("round", [float]) if float.style.rounds_to_even => return scalars.call("round to even", arguments),
            ("round", [operand]) if matches!(operand.kind, SqlType::Int | SqlType::BigInt) => {
                let mut operand = scalars.cast(operand.clone(), SqlType::Numeric)?;
                operand.style.rounds_to_even = true;
                return Ok(operand);
            }
            ("to_unixtime", [_, _, ..]) => {
                return scalars.call(name, [self.bind_scalar_call("to_timestamp", arguments)?]);
            }
            ("to_unixtime", [time]) if time.kind == SqlType::Local => {
                return scalars.call(name, [scalars.instant_and_zone(time.clone())?.0]);
            }
            ("to_char", [time, pattern])
                if time.kind == SqlType::Local && pattern.as_text().is_some_and(needs_zone) =>
            {
                return scalars
                    .instant_and_zone(time.clone())
                    .and_then(|(time, zoned)| zoned.call(name, [time, pattern.clone()]));
            }
            ("to_char", [float, pattern]) if float.style.rounds_to_even => {
                return scalars.call(name, [scalars.cast(float.clone(), SqlType::Float)?, pattern.clone()]);
            }
            ("format", [pattern, values @ ..]) => {
                return scalars.call("format with", [pattern.clone(), build_array(scalars, values.to_vec())?]);
            }
            ("array_length", [list, _]) if list.postgresql_kind() == SqlType::Json => {
                refuse!("a list is not an array: write jsonb_array_length(x)")
            }
            ("generate_series", [_, _, _]) if arguments.iter().all(|term| term.kind <= SqlType::Int) => {
                let series = scalars.call(name, arguments)?;
                return Ok(if series.element_kind() == SqlType::BigInt {
                    series.with_element_kind(SqlType::Int)
                } else {
                    series
                });
            }
            ("generate_series", [first, _]) if !first.kind.is_point_in_time() => Term::int(1),
            ("from_unixtime", [seconds, zone]) => {
                return scalars.call("timezone", [zone.clone(), scalars.call(name, [seconds.clone()])?]);
            }
            ("to_date" | "to_timestamp" | "to_timestamp_millis", [text, first, _, ..]) => {
                let first_attempt =
                    ScalarBuilder { is_lenient: true, ..scalars }.call(name, [text.clone(), first.clone()])?;
                arguments.remove(1);
                let fallback = self.nested(|binder| binder.bind_scalar_call(name, arguments))?;
                return Ok(fallback.with_expr(coalesce(first_attempt.expr, fallback.expr.clone())));
            }
            ("btrim" | "ltrim" | "rtrim", [_]) | ("lpad" | "rpad", [_, _]) => Term::untyped_literal(" "),
            ("regexp_like", [_, _]) | ("regexp_replace" | "regexp_count", [_, _, _]) => Term::untyped_literal(""),
            ("regexp_count", [_, _]) => Term::int(1),
            ("overlay", [_, replacement, _]) => scalars.call("length", [replacement.clone()])?,
            _ => return scalars.call(name, arguments),
        };
        arguments.push(default_argument);
        self.bind_scalar_call(name, arguments)
    }
}

fn may_be_json(term: &Term) -> bool {
    term.style.form == OutputForm::Json
        || term.as_text().is_some_and(|text| {
            term.kind == SqlType::Unknown && serde_json::from_str::<serde_json::Value>(text).is_ok()
        })
}

fn needs_zone(pattern: &str) -> bool {
    ["%z", ":z", "%Z", "%s", "%+"].iter().any(|part| pattern.contains(part))
}

/// PostgreSQL's `concat` writes booleans as `t` and `f`.
fn concat_argument(scalars: ScalarBuilder, term: &Term) -> Result<Expr> {
    let is_letter = term.kind == SqlType::Bool && !scalars.is_legacy();
    Ok(if is_letter { scalars.output_text(term.clone())? } else { scalars.cast(term.clone(), SqlType::Text)? }.expr)
}

pub(super) fn positional_arguments(args: &[FunctionArg]) -> Result<Vec<&Sql>> {
    let exprs = args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        _ => Err(unsupported(argument, "pass arguments by position; for make_interval, write n * INTERVAL '1 second'")),
    });
    exprs.collect()
}
