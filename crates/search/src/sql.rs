//! Queries in SQL: exactly one SELECT over the one table. The only joins allowed are semi-joins, whose results stay
//! small.

use super::scan::EventsTable;
use super::{ArchiveError, Limits};
use crate::session::map_error;
use archive::row::BLOOM;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{JoinType, ScalarValue};
use datafusion::execution::context::SQLOptions;
use datafusion::logical_expr::{Expr, LogicalPlan, Operator};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::prelude::{DataFrame, SessionContext};
use datafusion::sql::parser::{DFParser, Statement};
use datafusion::sql::sqlparser::ast::Statement as Sql;
use std::sync::Arc;

const TABLE: &str = "events";

fn invalid(why: impl Into<String>) -> ArchiveError {
    ArchiveError::Question(why.into())
}

/// Parses exactly one `SELECT`.
pub(super) fn parse(text: &str) -> Result<Statement, ArchiveError> {
    let mut statements = DFParser::parse_sql(text).map_err(|error| map_error(error, Limits::default()))?;
    let (Some(statement), None) = (statements.pop_front(), statements.pop_front()) else {
        return Err(invalid("exactly one statement, please"));
    };
    let is_query = matches!(&statement, Statement::Statement(sql) if matches!(sql.as_ref(), Sql::Query(_)));
    if is_query { Ok(statement) } else { Err(invalid("only SELECT is supported")) }
}

/// Plans a query over a table.
pub(super) async fn plan(context: &SessionContext, table: EventsTable, text: &str) -> Result<DataFrame, ArchiveError> {
    let convert = |error| map_error(error, Limits::default());
    let statement = parse(text)?;
    context.register_table(TABLE, Arc::new(table)).map_err(convert)?;
    let plan = context.state().statement_to_plan(statement).await.map_err(convert)?;
    let only_reads = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    only_reads.verify_plan(&plan).map_err(convert)?;
    check(&plan)?;
    let plan = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Filter(_) => node.map_expressions(|expr| expr.transform_up(|part| Ok(in_lower_case(part)))),
        _ => Ok(Transformed::no(node)),
    });
    let plan = plan.map_err(convert)?.data;
    context.execute_logical_plan(plan).await.map_err(convert)
}

/// Ignores the case of a literal beside a user, address or host column, because these are stored in lower case.
fn in_lower_case(mut expr: Expr) -> Transformed<Expr> {
    let is_lower_case_column = |expr: &Expr| matches!(expr, Expr::Column(column) if BLOOM.contains(&column.name()));
    let lower = |with: &mut Expr| {
        if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = with {
            *text = text.to_lowercase();
        }
    };
    match &mut expr {
        Expr::BinaryExpr(binary) if is_lower_case_column(&binary.left) => match binary.op {
            // In lower case, `\S` would become `\s`.
            Operator::RegexMatch | Operator::RegexIMatch => binary.op = Operator::RegexIMatch,
            Operator::RegexNotMatch | Operator::RegexNotIMatch => binary.op = Operator::RegexNotIMatch,
            _ => lower(&mut binary.right),
        },
        Expr::BinaryExpr(binary) if is_lower_case_column(&binary.right) => lower(&mut binary.left),
        Expr::InList(list) if is_lower_case_column(&list.expr) => list.list.iter_mut().for_each(lower),
        Expr::Like(like) if is_lower_case_column(&like.expr) => lower(&mut like.pattern),
        _ => return Transformed::no(expr),
    }
    Transformed::yes(expr)
}

/// Checks that a query may use every node and expression of the plan.
fn check(plan: &LogicalPlan) -> Result<(), ArchiveError> {
    let mut why = None;
    let walked = plan.apply_with_subqueries(|node| {
        why = refuse_node(node);
        if why.is_none() {
            node.apply_expressions(|expr| {
                expr.apply(|part| {
                    why = why.take().or_else(|| refuse_expr(part));
                    Ok(TreeNodeRecursion::Continue)
                })
            })?;
        }
        Ok(if why.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    walked.map_err(|error| map_error(error, Limits::default()))?;
    why.map_or(Ok(()), |why| Err(invalid(why)))
}

/// Returns the reason why a plan node is not allowed, if it is not.
fn refuse_node(node: &LogicalPlan) -> Option<String> {
    match node {
        LogicalPlan::TableScan(scan) if scan.table_name.table() != TABLE => {
            Some(format!("there is no table '{}': there is only {TABLE}", scan.table_name))
        }
        LogicalPlan::Explain(_)
        | LogicalPlan::Analyze(_)
        | LogicalPlan::Extension(_)
        | LogicalPlan::DescribeTable(_)
        | LogicalPlan::RecursiveQuery(_)
        | LogicalPlan::Unnest(_) => Some("only plain SELECT is supported".into()),
        _ => None,
    }
}

/// Refuses expressions that can produce texts larger than their inputs, because the engine does not account for them.
fn refuse_expr(expr: &Expr) -> Option<String> {
    match expr {
        Expr::BinaryExpr(binary) if binary.op == Operator::StringConcat => Some("|| cannot be used".into()),
        _ => None,
    }
}

/// Refuses joins whose work can be the product of both sides, because such a join could not be stopped.
pub(super) fn check_joins(plan: &dyn ExecutionPlan) -> Result<(), ArchiveError> {
    if plan.name().contains("Join") {
        let join = (plan as &dyn std::any::Any).downcast_ref::<HashJoinExec>();
        let is_semi = |kind: &JoinType| {
            use JoinType::{LeftAnti, LeftMark, LeftSemi, RightAnti, RightMark, RightSemi};
            matches!(kind, LeftAnti | LeftMark | LeftSemi | RightAnti | RightMark | RightSemi)
        };
        if !join.is_some_and(|join| join.filter().is_none() && is_semi(join.join_type())) {
            return Err(invalid("joins are not supported, except column IN (SELECT column FROM events WHERE …)"));
        }
    }
    plan.children().into_iter().try_for_each(|child| check_joins(child.as_ref()))
}
