//! Binds function calls. Functions that handle nulls or take any number of arguments are built here, not in `scalar`.

use super::array::{array, concatenate};
use super::{Binder, Pending, simple_name};
use crate::sql::refusal::{SEE_MANUAL, refuse, unsupported};
use crate::sql::scalar::Scalars;
use crate::sql::term::{Form, Kind, Term, case, coalesce};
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
pub(super) struct Call<'s> {
    pub(super) name: &'s str,
    pub(super) arguments: Vec<Term>,
    pub(super) is_distinct: bool,
    pub(super) filter: Option<Expr>,
    pub(super) order: &'s [ast::OrderByExpr],
    pub(super) nulls: Option<NullTreatment>,
    pub(super) over: Option<&'s ast::WindowType>,
}

fn is_aggregate(name: &str) -> bool {
    let all = "approx_distinct approx_percentile_cont array_agg avg bool_and bool_or count first_value last_value max \
        mean median min percentile_cont percentile_disc quantile_cont stddev stddev_samp string_agg sum var var_samp \
        var_sample variance";
    all.split(' ').any(|one| one == name)
}

impl Binder<'_> {
    pub(super) fn function(&mut self, function: &ast::Function) -> Result<Term> {
        let takes_rows = function.over.is_none() && is_aggregate(simple_name(&function.name)?);
        let aliases = if takes_rows { std::mem::take(&mut self.scope.shadowing) } else { Vec::new() };
        let term = self.call(function);
        self.scope.shadowing.extend(aliases);
        term
    }

    fn call(&mut self, function: &ast::Function) -> Result<Term> {
        let ast::Function { name, uses_odbc_syntax: _, parameters, args, filter, null_treatment, over, within_group } =
            function;
        let mut call = Call { name: simple_name(name)?, order: within_group, over: over.as_ref(), ..Call::default() };
        call.filter = filter.as_ref().map(|filter| self.condition(filter)).transpose()?;
        call.nulls = null_treatment.map(Into::into);
        match (parameters, args) {
            (FunctionArguments::None, FunctionArguments::None) => {}
            (FunctionArguments::None, FunctionArguments::List(list)) => self.read_list(list, &mut call)?,
            (FunctionArguments::None, FunctionArguments::Subquery(rows)) if call.name == "array" => {
                return self.array_of_rows(rows);
            }
            _ => return Err(unsupported(function, SEE_MANUAL)),
        }
        if let Some(term) = self.window_function(&call)? {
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
            return self.aggregate(&call);
        }
        let term = self.scalar(call.name, call.arguments)?;
        if call.is_distinct || filter.is_some() || over.is_some() || call.nulls.is_some() || !call.order.is_empty() {
            refuse!("{name} is not an aggregate: put DISTINCT, FILTER, ORDER BY and OVER on the aggregate inside it");
        } else if call.name.contains([' ', ':']) {
            // Internal overloads have a space or a colon in their name, and queries must not call them.
            return Err(unsupported(name, SEE_MANUAL));
        }
        if term.kind == Kind::Texts { self.rows_of(term) } else { Ok(term) }
    }

    fn read_list<'s>(&mut self, list: &'s ast::FunctionArgumentList, call: &mut Call<'s>) -> Result<()> {
        let ast::FunctionArgumentList { duplicate_treatment, args, clauses } = list;
        call.is_distinct = *duplicate_treatment == Some(DuplicateTreatment::Distinct);
        call.arguments = match args.as_slice() {
            [FunctionArg::Unnamed(counted)] if call.name == "count" => vec![self.counted(counted, call.is_distinct)?],
            all => self.exprs(arguments(all)?)?,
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
    fn counted(&mut self, argument: &FunctionArgExpr, is_distinct: bool) -> Result<Term> {
        match argument {
            FunctionArgExpr::Wildcard if !is_distinct => Ok(Term::int(1)),
            FunctionArgExpr::QualifiedWildcard(table) if !is_distinct && !self.has_outer_join => {
                let table = simple_name(table)?;
                if !self.scope.attributes.iter().any(|one| one.is_in(Some(table))) {
                    refuse!("there is no table '{table}' in this FROM: write count(*)");
                }
                Ok(Term::int(1))
            }
            FunctionArgExpr::Expr(Sql::Tuple(row)) => {
                let mut parts = Vec::new();
                for value in self.exprs(row)? {
                    let text = self.scalars.cast(self.scalars.key(value)?, Kind::Text)?;
                    parts.extend([self.scalars.call("length", [text.clone()])?, Term::quoted(":"), text]);
                }
                self.scalar("concat", parts)
            }
            FunctionArgExpr::Expr(value) => self.expr(value),
            _ => Err(unsupported(argument, "count a column, such as the table's key")),
        }
    }

    pub(super) fn scalar(&mut self, name: &str, mut arguments: Vec<Term>) -> Result<Term> {
        if let ("||", [a, b]) = (name, arguments.as_slice())
            && let Some(whole) = [a, b].into_iter().find(|one| one.kind == Kind::Array)
        {
            return concatenate(self.scalars, whole.element(), [a, b]);
        } else if let Some(term) = self.legacy_call(name, &arguments) {
            return term;
        } else if let Some(term) = self.catalog_call(name, &arguments)? {
            return Ok(term);
        }
        let scalars = self.scalars;
        let mut now = Term::new(lit(ScalarValue::TimestampMicrosecond(Some(self.now_ms * 1_000), None)), Kind::Instant);
        now.style.has_nanos = true;
        let exprs = |terms: &[Term]| terms.iter().map(|one| one.expr.clone()).collect::<Vec<_>>();
        let texts = || arguments.iter().map(|one| as_text(scalars, one)).collect::<Result<Vec<_>>>();
        let default = match (name, arguments.as_slice()) {
            ("now" | "current_timestamp", []) => return Ok(now),
            ("current_date" | "today", []) => return scalars.cast(now, Kind::Date),
            ("date" | "to_date", [value]) => return scalars.cast(value.clone(), Kind::Date),
            (_, both)
                if name == "||" && both.iter().all(may_be_json) && both.iter().any(|one| one.kind != Kind::Unknown) =>
            {
                refuse!("|| does not join lists or maps: write x::text || y for their texts")
            }
            ("localtimestamp", []) if scalars.is_legacy() => return Ok(now),
            ("localtimestamp", []) => return scalars.cast(now, Kind::Local),
            ("coalesce" | "nvl" | "ifnull", [_, ..]) => {
                let all = scalars.alike(arguments)?;
                return Ok(all[0].with(exprs(&all).into_iter().rev().reduce(|b, a| coalesce(a, b)).unwrap_or_default()));
            }
            ("greatest" | "least", [_, ..]) => {
                let all = scalars.alike(arguments)?;
                scalars.sort_key(all[0].clone())?;
                return Ok(all[0].with(if name == "least" { least() } else { greatest() }.call(exprs(&all))));
            }
            ("nullif", [a, b]) => {
                let is_promoted = a.kind == Kind::Unknown || matches!(b.kind, Kind::Numeric | Kind::Float);
                let value = if is_promoted { scalars.alike(arguments.clone())?.remove(0) } else { a.clone() };
                let differs = self.compare(a, Operator::Eq, b)?.is_not_true();
                return Ok(value.with(case([(differs, value.expr.clone())], None)));
            }
            ("concat", [_, ..]) => {
                return Ok(Term::new(concat_ws().call([vec![lit("")], texts()?].concat()), Kind::Text));
            }
            ("concat_ws", [_, _, ..]) => return Ok(Term::new(concat_ws().call(texts()?), Kind::Text)),
            ("field", [_, _]) => return Ok(Term::new(crate::functions::field().call(texts()?), Kind::Text)),
            ("matches", [_, _, _]) => return Ok(Term::bool(crate::functions::matches().call(texts()?))),
            ("in_network", [_, _]) => return Ok(Term::bool(crate::functions::in_network().call(texts()?))),
            ("grouping", [_, ..]) => return Ok(Term::new(self.defer(Pending::Grouping(exprs(&arguments))), Kind::Int)),
            ("date_part" | "datepart", _) => {
                let mut part = scalars.call("extract", arguments)?;
                part.style.scale.take_if(|scale| *scale > 0);
                part.style.rounds_to_even = true;
                return Ok(part);
            }
            ("round", [float]) if float.style.rounds_to_even => return scalars.call("round to even", arguments),
            ("round", [whole]) if matches!(whole.kind, Kind::Int | Kind::BigInt) => {
                let mut whole = scalars.cast(whole.clone(), Kind::Numeric)?;
                whole.style.rounds_to_even = true;
                return Ok(whole);
            }
            ("to_unixtime", [_, _, ..]) => return scalars.call(name, [self.scalar("to_timestamp", arguments)?]),
            ("to_unixtime", [time]) if time.kind == Kind::Local => {
                return scalars.call(name, [scalars.moment(time.clone())?.0]);
            }
            ("to_char", [time, pattern]) if time.kind == Kind::Local && pattern.as_text().is_some_and(needs_zone) => {
                return scalars
                    .moment(time.clone())
                    .and_then(|(time, there)| there.call(name, [time, pattern.clone()]));
            }
            ("to_char", [float, pattern]) if float.style.rounds_to_even => {
                return scalars.call(name, [scalars.cast(float.clone(), Kind::Float)?, pattern.clone()]);
            }
            ("format", [pattern, values @ ..]) => {
                return scalars.call("format with", [pattern.clone(), array(scalars, values.to_vec())?]);
            }
            ("array_length", [list, _]) if list.postgresql_kind() == Kind::Json => {
                refuse!("a list is not an array: write jsonb_array_length(x)")
            }
            ("generate_series", [_, _, _]) if arguments.iter().all(|one| one.kind <= Kind::Int) => {
                let series = scalars.call(name, arguments)?;
                return Ok(if series.element() == Kind::BigInt { series.with_elements(Kind::Int) } else { series });
            }
            ("generate_series", [first, _]) if !first.kind.is_point_in_time() => Term::int(1),
            ("from_unixtime", [seconds, zone]) => {
                return scalars.call("timezone", [zone.clone(), scalars.call(name, [seconds.clone()])?]);
            }
            ("to_date" | "to_timestamp" | "to_timestamp_millis", [text, first, _, ..]) => {
                let tried = Scalars { is_lenient: true, ..scalars }.call(name, [text.clone(), first.clone()])?;
                arguments.remove(1);
                let others = self.deeper(|binder| binder.scalar(name, arguments))?;
                return Ok(others.with(coalesce(tried.expr, others.expr.clone())));
            }
            ("btrim" | "ltrim" | "rtrim", [_]) | ("lpad" | "rpad", [_, _]) => Term::quoted(" "),
            ("regexp_like", [_, _]) | ("regexp_replace" | "regexp_count", [_, _, _]) => Term::quoted(""),
            ("regexp_count", [_, _]) => Term::int(1),
            ("overlay", [_, new, _]) => scalars.call("length", [new.clone()])?,
            _ => return scalars.call(name, arguments),
        };
        arguments.push(default);
        self.scalar(name, arguments)
    }
}

fn may_be_json(term: &Term) -> bool {
    term.style.form == Form::Json
        || term
            .as_text()
            .is_some_and(|text| term.kind == Kind::Unknown && serde_json::from_str::<serde_json::Value>(text).is_ok())
}

fn needs_zone(pattern: &str) -> bool {
    ["%z", ":z", "%Z", "%s", "%+"].iter().any(|part| pattern.contains(part))
}

/// PostgreSQL's `concat` writes booleans as `t` and `f`.
fn as_text(scalars: Scalars, term: &Term) -> Result<Expr> {
    let is_letter = term.kind == Kind::Bool && !scalars.is_legacy();
    Ok(if is_letter { scalars.output(term.clone())? } else { scalars.cast(term.clone(), Kind::Text)? }.expr)
}

pub(super) fn arguments(all: &[FunctionArg]) -> Result<Vec<&Sql>> {
    let plain = all.iter().map(|one| match one {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        _ => Err(unsupported(one, "pass arguments by position; for make_interval, write n * INTERVAL '1 second'")),
    });
    plain.collect()
}
