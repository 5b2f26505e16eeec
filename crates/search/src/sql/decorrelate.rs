//! Turns a subquery that refers to the rows around it into a plan that can be joined with them.
//!
//! The subquery runs once for all distinct values of those columns, the domain, and carries them through each operator
//! as keys. See Neumann and Kemper, "Unnesting Arbitrary Queries" (2015).

use super::guard::may_fail;
use super::plan::{self, Names};
use super::term::{coalesce, same};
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
type Keyed = (LogicalPlan, Vec<Expr>);

/// Returns the columns of enclosing queries that a plan refers to.
pub(super) fn outer_columns(plan: &LogicalPlan) -> Result<BTreeMap<String, DataType>> {
    let mut found = BTreeMap::new();
    let mut note = |part: &Expr| {
        if let Expr::OuterReferenceColumn(field, column) = part {
            found.insert(column.name.clone(), field.data_type().clone());
        }
        Ok(TreeNodeRecursion::Continue)
    };
    plan.apply(|node| node.apply_expressions(|expr| expr.apply(&mut note)))?;
    Ok(found)
}

/// Returns the subquery without references to `outer`, and the conditions of their join.
pub(super) fn decorrelate(
    subquery: LogicalPlan,
    outer: &LogicalPlan,
    names: &Names,
) -> Result<(LogicalPlan, Vec<Expr>)> {
    let domain = Domain::of(&subquery, outer, names)?;
    if domain.columns.is_empty() {
        return Ok((subquery, Vec::new()));
    }
    let (plan, keys) = domain.push(&subquery)?;
    Ok((plan, domain.matching(&domain.originals(), &keys)))
}

/// Does the same for `EXISTS`. If only its `WHERE` refers to `outer`, that is the condition, and needs no domain.
pub(super) fn decorrelate_exists(
    subquery: LogicalPlan,
    outer: &LogicalPlan,
    names: &Names,
) -> Result<(LogicalPlan, Vec<Expr>)> {
    match subquery {
        LogicalPlan::Projection(unused) => decorrelate_exists((*unused.input).clone(), outer, names),
        LogicalPlan::Filter(ref filter) if outer_columns(&filter.input)?.is_empty() && !may_fail(&filter.predicate) => {
            let domain = Domain::of(&subquery, outer, names)?;
            let conditions = split_conjunction(&filter.predicate).into_iter().cloned();
            let (joining, own): (Vec<_>, Vec<_>) = conditions.partition(Expr::contains_outer);
            Ok((plan::filter((*filter.input).clone(), own)?, domain.bind_all(&joining, &domain.originals())?))
        }
        _ => decorrelate(subquery, outer, names),
    }
}

/// The columns of the outer plan that a subquery refers to.
struct Domain<'a> {
    outer: &'a LogicalPlan,
    columns: Vec<(String, DataType)>,
    names: &'a Names,
}

impl<'a> Domain<'a> {
    fn of(subquery: &LogicalPlan, outer: &'a LogicalPlan, names: &'a Names) -> Result<Self> {
        let columns = outer_columns(subquery)?.into_iter().filter(|(name, _)| plan::has(outer, name)).collect();
        Ok(Self { outer, columns, names })
    }

    /// Pushes the join with the domain below an operator, and replaces its outer references by the keys.
    fn push(&self, node: &LogicalPlan) -> Result<Keyed> {
        if !self.is_used_by(node)? {
            let (values, keys) = self.values()?;
            return Ok((plan::join(values, JoinType::Inner, node.clone(), None)?, keys));
        }
        let (input, keys) = match node {
            LogicalPlan::Filter(filter) => return self.filter(filter),
            LogicalPlan::Join(join) => return self.join(join),
            LogicalPlan::Aggregate(aggregate) => return self.aggregate(aggregate),
            LogicalPlan::Limit(limit) => return self.limit(limit),
            LogicalPlan::Union(_) => return self.union(node),
            _ => self.push(node.inputs()[0])?,
        };
        let exprs = self.bind_all(&node.expressions(), &keys)?;
        let plan = match node {
            LogicalPlan::Projection(_) => plan::project(input, [exprs, keys.clone()].concat()),
            LogicalPlan::Sort(_) => node.with_new_exprs(exprs, vec![input]),
            LogicalPlan::Unnest(unnest) => {
                plan::unnest(input, &unnest.exec_columns.iter().map(|one| one.name.clone()).collect::<Vec<_>>())
            }
            LogicalPlan::Window(_) => self.window(input, exprs, &keys),
            _ => internal_err!("unexpected operator in a correlated subquery"),
        };
        Ok((plan?, keys))
    }

    /// If each column of the domain must equal one of the input, those serve as keys, and the domain is not read.
    fn filter(&self, filter: &Filter) -> Result<Keyed> {
        let conditions = split_conjunction(&filter.predicate);
        let partner = |name: &str, condition: &Expr| match condition {
            Expr::BinaryExpr(both) if both.op == Operator::Eq => match (&*both.left, &*both.right) {
                (Expr::OuterReferenceColumn(_, outer), inner @ Expr::Column(_))
                | (inner @ Expr::Column(_), Expr::OuterReferenceColumn(_, outer)) => {
                    (outer.name == name).then(|| inner.clone())
                }
                _ => None,
            },
            _ => None,
        };
        let partners = self.columns.iter().map(|(name, _)| conditions.iter().find_map(|one| partner(name, one)));
        let (input, keys) = match partners.collect() {
            Some(partners) if !self.is_used_by(&filter.input)? => {
                let (aliases, keys) = self.renamed(partners);
                (plan::extend((*filter.input).clone(), aliases)?, keys)
            }
            _ => self.push(&filter.input)?,
        };
        Ok((plan::filter(input, [self.bind(&filter.predicate, &keys)?])?, keys))
    }

    fn join(&self, join: &Join) -> Result<Keyed> {
        use JoinType::{Full, Right, RightAnti, RightMark, RightSemi};
        // The side whose rows are kept needs the keys in any case.
        let keeps_right = matches!(join.join_type, Right | RightSemi | RightAnti | RightMark);
        let (kept, other) = if keeps_right { (&join.right, &join.left) } else { (&join.left, &join.right) };
        let (kept, keys) = self.push(kept)?;
        let needs_keys = join.join_type == Full || self.is_used_by(other)?;
        let (other, other_keys) = if needs_keys { self.push(other)? } else { ((**other).clone(), Vec::new()) };
        let conditions = [self.matching(&keys, &other_keys), self.bind_all(join.filter.as_slice(), &keys)?].concat();
        let (left, right) = if keeps_right { (other, kept) } else { (kept, other) };
        let plan = plan::join(left, join.join_type, right, conditions)?;
        if join.join_type != Full {
            return Ok((plan, keys));
        }
        let (aliases, keys) = self.renamed(keys.into_iter().zip(other_keys).map(|(a, b)| coalesce(a, b)).collect());
        Ok((plan::extend(plan, aliases)?, keys))
    }

    fn aggregate(&self, aggregate: &Aggregate) -> Result<Keyed> {
        let (input, keys) = self.push(&aggregate.input)?;
        let groups = [self.bind_all(&aggregate.group_expr, &keys)?, keys.clone()].concat();
        let plan = plan::aggregate(input, groups, self.bind_all(&aggregate.aggr_expr, &keys)?)?;
        if !aggregate.group_expr.is_empty() {
            return Ok((plan, keys));
        }
        // Without `GROUP BY`, even an empty input gives a row. The binder turns its null count into 0.
        let (values, all_keys) = self.values()?;
        Ok((plan::join(values, JoinType::Left, plan, self.matching(&all_keys, &keys))?, all_keys))
    }

    fn window(&self, mut input: LogicalPlan, mut calls: Vec<Expr>, keys: &[Expr]) -> Result<LogicalPlan> {
        let mut order = Vec::new();
        // `row_number()` without `ORDER BY` must keep the input order, which a sort by the keys would lose.
        if let [only] = calls.as_mut_slice()
            && plan::window_call(only)
                .is_some_and(|call| call.fun.name() == "row_number" && call.params.order_by.is_empty())
        {
            let (numbered, place) = plan::number(input, row_number_udwf(), Default::default(), self.names)?;
            input = numbered;
            order = vec![place.sort(true, false)];
        }
        for call in calls.iter_mut().filter_map(plan::window_call) {
            call.params.partition_by.extend_from_slice(keys);
            call.params.order_by.extend_from_slice(&order);
        }
        plan::window(input, calls, self.names)
    }

    fn limit(&self, limit: &Limit) -> Result<Keyed> {
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (limit.get_skip_type()?, limit.get_fetch_type()?)
        else {
            return internal_err!("limit and offset must be literals");
        };
        let (numbered, number) =
            plan::number((*limit.input).clone(), row_number_udwf(), Default::default(), self.names)?;
        let (plan, keys) = self.push(&numbered)?;
        let last = fetch.map(|fetch| number.clone().lt_eq(lit(skip as u64 + fetch as u64)));
        Ok((plan::filter(plan, last.into_iter().chain([number.gt(lit(skip as u64))]))?, keys))
    }

    fn union(&self, union: &LogicalPlan) -> Result<Keyed> {
        let names: Vec<String> = self.columns.iter().map(|_| self.names.fresh("")).collect();
        let inputs = union.inputs().into_iter().map(|input| {
            let (plan, keys) = self.push(input)?;
            let keys = keys.into_iter().zip(&names).map(|(key, name)| key.alias(name));
            plan::project(plan, plan::columns(input).into_iter().chain(keys))
        });
        Ok((plan::union(inputs.collect::<Result<_>>()?)?, names.iter().map(ident).collect()))
    }

    fn values(&self) -> Result<Keyed> {
        let (aliases, keys) = self.renamed(self.originals());
        Ok((plan::aggregate(plan::project(self.outer.clone(), aliases)?, keys.clone(), Vec::new())?, keys))
    }

    fn originals(&self) -> Vec<Expr> {
        self.columns.iter().map(|(name, _)| ident(name)).collect()
    }

    fn renamed(&self, exprs: Vec<Expr>) -> (Vec<Expr>, Vec<Expr>) {
        let named = exprs.into_iter().map(|expr| (expr, self.names.fresh("")));
        named.map(|(expr, name)| (expr.alias(&name), ident(name))).unzip()
    }

    fn matching(&self, left: &[Expr], right: &[Expr]) -> Vec<Expr> {
        let pairs = left.iter().zip(right).zip(&self.columns);
        pairs.map(|((left, right), (_, data_type))| same(left.clone(), right.clone(), data_type)).collect()
    }

    fn is_used_by(&self, plan: &LogicalPlan) -> Result<bool> {
        outer_columns(plan).map(|used| self.columns.iter().any(|(name, _)| used.contains_key(name)))
    }

    fn bind(&self, expr: &Expr, keys: &[Expr]) -> Result<Expr> {
        let bound = expr.clone().transform_up(|part| {
            let Expr::OuterReferenceColumn(_, column) = &part else { return Ok(Transformed::no(part)) };
            let position = self.columns.iter().position(|(name, _)| *name == column.name);
            Ok(position.map_or(Transformed::no(part), |position| Transformed::yes(keys[position].clone())))
        });
        Ok(bound?.data)
    }

    fn bind_all(&self, exprs: &[Expr], keys: &[Expr]) -> Result<Vec<Expr>> {
        exprs.iter().map(|expr| self.bind(expr, keys)).collect()
    }
}
