//! Turns a subquery that refers to the rows around it into a plan that can be joined with them.
//!
//! The subquery runs once for all distinct values of those columns, the domain, and carries them through each operator
//! as keys. See Neumann and Kemper, "Unnesting Arbitrary Queries" (2015).

use super::guard::may_fail;
use super::plan::{self, NameGenerator};
use super::term::{coalesce, null_safe_eq};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{JoinType, Result, internal_err};
use datafusion::functions_window::row_number::row_number_udwf;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{
    Aggregate, Expr, FetchType, Filter, Join, Limit, LogicalPlan, Operator, SkipType, ident, lit,
};
use std::collections::BTreeMap;

/// A plan, and its key columns, which hold the values of the domain.
type KeyedPlan = (LogicalPlan, Vec<Expr>);

/// Returns the columns of enclosing queries that a plan refers to.
pub(super) fn outer_columns(plan: &LogicalPlan) -> Result<BTreeMap<String, DataType>> {
    let mut columns = BTreeMap::new();
    let mut collect_column = |part: &Expr| {
        if let Expr::OuterReferenceColumn(field, column) = part {
            columns.insert(column.name.clone(), field.data_type().clone());
        }
        Ok(TreeNodeRecursion::Continue)
    };
    plan.apply(|node| node.apply_expressions(|expr| expr.apply(&mut collect_column)))?;
    Ok(columns)
}

/// Returns the subquery without references to `outer`, and the conditions of their join.
pub(super) fn decorrelate(
    subquery: LogicalPlan,
    outer: &LogicalPlan,
    names: &NameGenerator,
) -> Result<(LogicalPlan, Vec<Expr>)> {
    let domain = OuterDomain::new(&subquery, outer, names)?;
    if domain.columns.is_empty() {
        return Ok((subquery, Vec::new()));
    }
    let (plan, keys) = domain.push_down(&subquery)?;
    Ok((plan, domain.join_conditions(&domain.column_exprs(), &keys)))
}

/// Like [`decorrelate`], for `EXISTS`. If only the subquery's `WHERE` refers to `outer`, that clause becomes the join
/// condition, and no domain is needed.
pub(super) fn decorrelate_exists(
    subquery: LogicalPlan,
    outer: &LogicalPlan,
    names: &NameGenerator,
) -> Result<(LogicalPlan, Vec<Expr>)> {
    match subquery {
        LogicalPlan::Projection(projection) => decorrelate_exists((*projection.input).clone(), outer, names),
        LogicalPlan::Filter(ref filter) if outer_columns(&filter.input)?.is_empty() && !may_fail(&filter.predicate) => {
            let domain = OuterDomain::new(&subquery, outer, names)?;
            let conditions = split_conjunction(&filter.predicate).into_iter().cloned();
            let (correlated, local): (Vec<_>, Vec<_>) = conditions.partition(Expr::contains_outer);
            Ok((
                plan::filter((*filter.input).clone(), local)?,
                domain.substitute_all(&correlated, &domain.column_exprs())?,
            ))
        }
        _ => decorrelate(subquery, outer, names),
    }
}

/// The columns of the outer plan that a subquery refers to.
struct OuterDomain<'a> {
    outer: &'a LogicalPlan,
    columns: Vec<(String, DataType)>,
    names: &'a NameGenerator,
}

impl<'a> OuterDomain<'a> {
    fn new(subquery: &LogicalPlan, outer: &'a LogicalPlan, names: &'a NameGenerator) -> Result<Self> {
        let columns = outer_columns(subquery)?.into_iter().filter(|(name, _)| plan::has_column(outer, name)).collect();
        Ok(Self { outer, columns, names })
    }

    /// Pushes the join with the domain below an operator, and replaces its outer references by the keys.
    fn push_down(&self, node: &LogicalPlan) -> Result<KeyedPlan> {
        if !self.is_used_by(node)? {
            let (values, keys) = self.distinct_values()?;
            return Ok((plan::join(values, JoinType::Inner, node.clone(), None)?, keys));
        }
        let (input, keys) = match node {
            LogicalPlan::Filter(filter) => return self.push_into_filter(filter),
            LogicalPlan::Join(join) => return self.push_into_join(join),
            LogicalPlan::Aggregate(aggregate) => return self.push_into_aggregate(aggregate),
            LogicalPlan::Limit(limit) => return self.push_into_limit(limit),
            LogicalPlan::Union(_) => return self.push_into_union(node),
            _ => self.push_down(node.inputs()[0])?,
        };
        let exprs = self.substitute_all(&node.expressions(), &keys)?;
        let plan = match node {
            LogicalPlan::Projection(_) => plan::project(input, [exprs, keys.clone()].concat()),
            LogicalPlan::Sort(_) => node.with_new_exprs(exprs, vec![input]),
            LogicalPlan::Unnest(unnest) => {
                plan::unnest(input, &unnest.exec_columns.iter().map(|column| column.name.clone()).collect::<Vec<_>>())
            }
            LogicalPlan::Window(_) => self.partition_window(input, exprs, &keys),
            _ => internal_err!("unexpected operator in a correlated subquery"),
        };
        Ok((plan?, keys))
    }

    /// If the filter equates each domain column with an input column, those input columns serve as keys, and the domain
    /// is not read.
    fn push_into_filter(&self, filter: &Filter) -> Result<KeyedPlan> {
        let conditions = split_conjunction(&filter.predicate);
        let find_equal_column = |name: &str, condition: &Expr| match condition {
            Expr::BinaryExpr(binary) if binary.op == Operator::Eq => match (&*binary.left, &*binary.right) {
                (Expr::OuterReferenceColumn(_, outer), inner @ Expr::Column(_))
                | (inner @ Expr::Column(_), Expr::OuterReferenceColumn(_, outer)) => {
                    (outer.name == name).then(|| inner.clone())
                }
                _ => None,
            },
            _ => None,
        };
        let equal_columns = self
            .columns
            .iter()
            .map(|(name, _)| conditions.iter().find_map(|condition| find_equal_column(name, condition)));
        let (input, keys) = match equal_columns.collect() {
            Some(equal_columns) if !self.is_used_by(&filter.input)? => {
                let (aliases, keys) = self.alias_fresh(equal_columns);
                (plan::extend((*filter.input).clone(), aliases)?, keys)
            }
            _ => self.push_down(&filter.input)?,
        };
        Ok((plan::filter(input, [self.substitute(&filter.predicate, &keys)?])?, keys))
    }

    fn push_into_join(&self, join: &Join) -> Result<KeyedPlan> {
        use JoinType::{Full, Right, RightAnti, RightMark, RightSemi};
        // The side whose rows are kept needs the keys in any case.
        let preserves_right = matches!(join.join_type, Right | RightSemi | RightAnti | RightMark);
        let (preserved, other) = if preserves_right { (&join.right, &join.left) } else { (&join.left, &join.right) };
        let (preserved, keys) = self.push_down(preserved)?;
        let needs_keys = join.join_type == Full || self.is_used_by(other)?;
        let (other, other_keys) = if needs_keys { self.push_down(other)? } else { ((**other).clone(), Vec::new()) };
        let conditions =
            [self.join_conditions(&keys, &other_keys), self.substitute_all(join.filter.as_slice(), &keys)?].concat();
        let (left, right) = if preserves_right { (other, preserved) } else { (preserved, other) };
        let plan = plan::join(left, join.join_type, right, conditions)?;
        if join.join_type != Full {
            return Ok((plan, keys));
        }
        let (aliases, keys) = self.alias_fresh(keys.into_iter().zip(other_keys).map(|(a, b)| coalesce(a, b)).collect());
        Ok((plan::extend(plan, aliases)?, keys))
    }

    fn push_into_aggregate(&self, aggregate: &Aggregate) -> Result<KeyedPlan> {
        let (input, keys) = self.push_down(&aggregate.input)?;
        let groups = [self.substitute_all(&aggregate.group_expr, &keys)?, keys.clone()].concat();
        let plan = plan::aggregate(input, groups, self.substitute_all(&aggregate.aggr_expr, &keys)?)?;
        if !aggregate.group_expr.is_empty() {
            return Ok((plan, keys));
        }
        // Without `GROUP BY`, even an empty input gives a row. The binder turns its null count into 0.
        let (values, all_keys) = self.distinct_values()?;
        Ok((plan::join(values, JoinType::Left, plan, self.join_conditions(&all_keys, &keys))?, all_keys))
    }

    fn partition_window(&self, mut input: LogicalPlan, mut calls: Vec<Expr>, keys: &[Expr]) -> Result<LogicalPlan> {
        let mut order = Vec::new();
        // `row_number()` without `ORDER BY` must keep the input order, which a sort by the keys would lose.
        if let [single_call] = calls.as_mut_slice()
            && plan::window_call(single_call)
                .is_some_and(|call| call.fun.name() == "row_number" && call.params.order_by.is_empty())
        {
            let (numbered, row_number) = plan::number_rows(input, row_number_udwf(), Default::default(), self.names)?;
            input = numbered;
            order = vec![row_number.sort(true, false)];
        }
        for call in calls.iter_mut().filter_map(plan::window_call) {
            call.params.partition_by.extend_from_slice(keys);
            call.params.order_by.extend_from_slice(&order);
        }
        plan::window(input, calls, self.names)
    }

    fn push_into_limit(&self, limit: &Limit) -> Result<KeyedPlan> {
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (limit.get_skip_type()?, limit.get_fetch_type()?)
        else {
            return internal_err!("limit and offset must be literals");
        };
        let (numbered, number) =
            plan::number_rows((*limit.input).clone(), row_number_udwf(), Default::default(), self.names)?;
        let (plan, keys) = self.push_down(&numbered)?;
        let upper_bound = fetch.map(|fetch| number.clone().lt_eq(lit(skip as u64 + fetch as u64)));
        Ok((plan::filter(plan, upper_bound.into_iter().chain([number.gt(lit(skip as u64))]))?, keys))
    }

    fn push_into_union(&self, union: &LogicalPlan) -> Result<KeyedPlan> {
        let names: Vec<String> = self.columns.iter().map(|_| self.names.fresh("")).collect();
        let inputs = union.inputs().into_iter().map(|input| {
            let (plan, keys) = self.push_down(input)?;
            let keys = keys.into_iter().zip(&names).map(|(key, name)| key.alias(name));
            plan::project(plan, plan::columns(input).into_iter().chain(keys))
        });
        Ok((plan::union(inputs.collect::<Result<_>>()?)?, names.iter().map(ident).collect()))
    }

    fn distinct_values(&self) -> Result<KeyedPlan> {
        let (aliases, keys) = self.alias_fresh(self.column_exprs());
        Ok((plan::aggregate(plan::project(self.outer.clone(), aliases)?, keys.clone(), Vec::new())?, keys))
    }

    fn column_exprs(&self) -> Vec<Expr> {
        self.columns.iter().map(|(name, _)| ident(name)).collect()
    }

    fn alias_fresh(&self, exprs: Vec<Expr>) -> (Vec<Expr>, Vec<Expr>) {
        let named = exprs.into_iter().map(|expr| (expr, self.names.fresh("")));
        named.map(|(expr, name)| (expr.alias(&name), ident(name))).unzip()
    }

    fn join_conditions(&self, left: &[Expr], right: &[Expr]) -> Vec<Expr> {
        let pairs = left.iter().zip(right).zip(&self.columns);
        pairs.map(|((left, right), (_, data_type))| null_safe_eq(left.clone(), right.clone(), data_type)).collect()
    }

    fn is_used_by(&self, plan: &LogicalPlan) -> Result<bool> {
        outer_columns(plan).map(|used| self.columns.iter().any(|(name, _)| used.contains_key(name)))
    }

    fn substitute(&self, expr: &Expr, keys: &[Expr]) -> Result<Expr> {
        let substituted = expr.clone().transform_up(|part| {
            let Expr::OuterReferenceColumn(_, column) = &part else { return Ok(Transformed::no(part)) };
            let position = self.columns.iter().position(|(name, _)| *name == column.name);
            Ok(position.map_or(Transformed::no(part), |position| Transformed::yes(keys[position].clone())))
        });
        Ok(substituted?.data)
    }

    fn substitute_all(&self, exprs: &[Expr], keys: &[Expr]) -> Result<Vec<Expr>> {
        exprs.iter().map(|expr| self.substitute(expr, keys)).collect()
    }
}
