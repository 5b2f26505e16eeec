//! The binder: resolves the names and types of a query, and builds its plan. Syntax that no match arm handles is
//! refused.
//!
//! Patterns list every field of their AST node, so that a field added by a new version of the parser is a compile
//! error. `_` is only for fields that record a spelling or a position. A test enforces this.
//!
//! An aggregate, a window function or a subquery is bound to a column that no plan has yet ([`PendingColumn`]). The clause
//! that uses the expression then adds the operator for it ([`stage`]).

mod aggregate;
mod array;
mod call;
mod catalog;
mod collection;
mod condition;
mod constant;
mod expr;
mod from;
mod group;
mod legacy;
mod query;
mod recursive;
mod select;
mod stage;
mod window;

use super::decorrelate::outer_columns;
use super::environment::QueryEnvironment;
use super::generated_names;
use super::parse::SCHEMA;
use super::plan::{self, NameGenerator};
use super::refusal::{refusal, refuse, unsupported};
use super::scalar::ScalarBuilder;
use super::term::Term;
use datafusion::arrow::datatypes::Field;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, ident};
use datafusion::sql::sqlparser::ast;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The depth of expressions and set operations, beyond which a query is refused.
const DEPTH_MAX: usize = 200;
/// The column of `jsonb_array_elements_text`. The name of its table refers to this column too.
const JSON_ELEMENT_COLUMN: &str = "value";

#[derive(Clone)]
pub(super) struct Relation {
    pub(super) plan: LogicalPlan,
    pub(super) attributes: Vec<Attribute>,
}

/// A column as the query sees it.
#[derive(Clone)]
pub(super) struct Attribute {
    table: Option<String>,
    /// The table that the column came from, if it was selected by a subquery without an alias.
    origin_table: Option<String>,
    pub(super) name: String,
    /// The SQL text of the expression, if it has no alias.
    pub(super) expr_text: Option<String>,
    pub(super) term: Term,
    /// Whether `USING` has merged this column with another. It can then be referenced only with its table's name.
    is_merged: bool,
}

impl Attribute {
    fn new(name: &str, term: Term) -> Self {
        Self { table: None, origin_table: None, name: name.into(), expr_text: None, term, is_merged: false }
    }

    /// Returns the attribute as an output column, which belongs to no table.
    fn to_output(&self) -> Self {
        Self {
            table: None,
            origin_table: self.table.clone().or(self.origin_table.clone()),
            is_merged: false,
            ..self.clone()
        }
    }

    fn is_visible_in(&self, table: Option<&str>) -> bool {
        if table.is_some() { self.table.as_deref() == table } else { !self.is_merged }
    }
}

/// The names within one `SELECT`.
#[derive(Default)]
struct NameScope {
    attributes: Vec<Attribute>,
    /// The columns of the result. Later clauses may refer to one by name if no table has a column of that name.
    aliases: Vec<Attribute>,
    /// The aliases that take precedence over the tables' columns while `ORDER BY` is bound.
    shadowing_aliases: Vec<Attribute>,
    windows: Vec<ast::NamedWindowDefinition>,
    /// The columns that are pending here, by their names.
    pending: BTreeMap<String, PendingColumn>,
    is_in_where: bool,
    /// The bound subqueries by their SQL text, so that a subquery that `GROUP BY` repeats yields the same expression.
    subqueries: BTreeMap<String, Relation>,
}

#[derive(Clone, PartialEq)]
enum PendingColumn {
    Aggregate(Expr),
    Grouping(Vec<Expr>),
    Window(Expr),
    /// Each element of a list, in a row of its own.
    Unnest(Expr),
    /// Whether a subquery has a row that satisfies the condition.
    Exists(LogicalPlan, Option<Expr>),
    /// The value of a column in the only row of a subquery.
    ScalarSubquery(LogicalPlan, Expr),
}

struct Binder<'a> {
    environment: &'a QueryEnvironment<'a>,
    root_query: &'a ast::Query,
    /// The engine's names for expressions without an alias, with their texts. Computed only when a name is not found.
    generated_names: OnceCell<Vec<(String, String)>>,
    scalars: ScalarBuilder,
    names: NameGenerator,
    now_ms: i64,
    scope: NameScope,
    outer_scopes: Vec<NameScope>,
    /// The tables that `WITH` defines.
    ctes: Vec<(String, Relation)>,
    /// The columns of each referenced table that has a key. The key is the first column.
    keyed_tables: Vec<Vec<Term>>,
    depth: usize,
    parameters_used: usize,
    has_outer_join: bool,
}

pub(super) fn bind(query: &ast::Query, environment: &QueryEnvironment<'_>) -> Result<Relation> {
    let mut binder = Binder {
        environment,
        root_query: query,
        generated_names: OnceCell::new(),
        scalars: ScalarBuilder::new(environment),
        names: NameGenerator::default(),
        now_ms: chrono::Utc::now().timestamp_millis(),
        scope: NameScope::default(),
        outer_scopes: Vec::new(),
        ctes: Vec::new(),
        keyed_tables: Vec::new(),
        depth: 0,
        parameters_used: 0,
        has_outer_join: false,
    };
    let relation = binder.bind_query(query)?;
    if binder.parameters_used < environment.parameters.len() && environment.port_session.is_none() {
        refuse!("the query has no ${} for its last parameter; write that without quotes", environment.parameters.len());
    }
    // An outer reference that no join has resolved refers to a column that `GROUP BY` has dropped.
    outer_columns(&relation.plan)?.keys().next().map_or(Ok(relation), |name| Err(ungrouped_error(name)))
}

impl Binder<'_> {
    fn with_scope<T>(&mut self, attributes: Vec<Attribute>, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.outer_scopes.push(std::mem::replace(&mut self.scope, NameScope { attributes, ..NameScope::default() }));
        let bound = bind(self);
        self.scope = self.outer_scopes.pop().unwrap_or_default();
        bound
    }

    fn nested<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == DEPTH_MAX {
            refuse!("the query is nested more than {DEPTH_MAX} levels deep: name its parts in WITH");
        }
        self.depth += 1;
        let bound = bind(self);
        self.depth -= 1;
        bound
    }

    fn resolve_column(&self, table: Option<&str>, name: &str) -> Result<Term> {
        if let Some(alias) = find_attribute(&self.scope.shadowing_aliases, table, name)? {
            return Ok(alias.term.clone());
        }
        for (level, scope) in std::iter::once(&self.scope).chain(self.outer_scopes.iter().rev()).enumerate() {
            match find_attribute(&scope.attributes, table, name)?
                .map(|attribute| (&attribute.term, &attribute.term.expr))
            {
                Some((term, Expr::Column(column))) if level > 0 => {
                    let field = Field::new(column.name(), term.kind.data_type(), true);
                    return Ok(term.with_expr(Expr::OuterReferenceColumn(field.into(), column.clone())));
                }
                Some((term, _)) => return Ok(term.clone()),
                None if table.is_some() && scope.attributes.iter().any(|attribute| attribute.is_visible_in(table)) => {
                    break;
                }
                None => {}
            }
        }
        // PostgreSQL would not resolve these names, so they are tried last.
        let by_origin = self
            .scope
            .attributes
            .iter()
            .map(|attribute| Attribute { table: attribute.origin_table.clone(), ..attribute.clone() });
        let fallbacks: Vec<_> = by_origin.chain(self.scope.aliases.iter().cloned()).collect();
        let generated = std::iter::once_with(|| {
            self.generated_names.get_or_init(|| generated_names::unaliased_exprs(self.root_query, self.environment))
        });
        let texts = generated.flatten().filter(|(known_name, _)| known_name == name).map(|(_, text)| text.as_str());
        for name in [name].into_iter().chain(texts) {
            if let Some(fallback) =
                find_attribute(&fallbacks, table, name)?.or(find_attribute(&self.scope.attributes, table, name)?)
            {
                return Ok(fallback.term.clone());
            }
        }
        if name.contains('(') {
            refuse!("there is no column '{name}': name the expression with AS");
        }
        let qualify = |table: Option<&str>, name| table.into_iter().chain([name]).collect::<Vec<_>>().join(".");
        let known_name: Vec<_> = self
            .scope
            .attributes
            .iter()
            .map(|attribute| qualify(attribute.table.as_deref(), &attribute.name))
            .collect();
        refuse!(
            "there is no column '{}' among [{}]; a text needs single quotes",
            qualify(table, name),
            known_name.join(", ")
        )
    }

    /// Returns the column that will have a pending value.
    fn defer(&mut self, pending: PendingColumn) -> Expr {
        let existing =
            self.scope.pending.iter().find(|(_, existing)| **existing == pending).map(|(name, _)| name.clone());
        let name = existing.unwrap_or_else(|| self.names.fresh(""));
        self.scope.pending.insert(name.clone(), pending);
        ident(name)
    }

    /// Computes the attributes as new columns, and drops all others.
    fn project(&self, plan: LogicalPlan, mut attributes: Vec<Attribute>) -> Result<Relation> {
        let exprs: Vec<Expr> = attributes
            .iter_mut()
            .map(|attribute| self.alias_as_column(&mut attribute.term.expr, &attribute.name))
            .collect();
        Ok(Relation { plan: plan::project(plan, exprs)?, attributes })
    }

    /// Replaces an expression by a reference to a new column, and returns that column's definition.
    fn alias_as_column(&self, expr: &mut Expr, label: &str) -> Expr {
        let name = self.names.fresh(label);
        std::mem::replace(expr, ident(&name)).alias(name)
    }
}

fn find_attribute<'a>(attributes: &'a [Attribute], table: Option<&str>, name: &str) -> Result<Option<&'a Attribute>> {
    let is_named = |attribute: &&Attribute| {
        attribute.is_visible_in(table) && (attribute.name == name || attribute.expr_text.as_deref() == Some(name))
    };
    let mut candidates: Vec<&Attribute> = attributes.iter().filter(is_named).collect();
    // An explicit name takes precedence over one that is derived from an expression.
    if candidates.iter().any(|attribute| attribute.expr_text.is_none()) {
        candidates.retain(|attribute| attribute.expr_text.is_none());
    } else if candidates.is_empty() && table.is_none() {
        candidates.extend(
            attributes
                .iter()
                .filter(|attribute| attribute.is_visible_in(Some(name)) && attribute.name == JSON_ELEMENT_COLUMN),
        );
    }
    if candidates.iter().any(|attribute| attribute.term.expr != candidates[0].term.expr) {
        refuse!("several columns are named '{name}': write the table before it, or rename one with AS");
    }
    Ok(candidates.pop())
}

fn simple_name(name: &ast::ObjectName) -> Result<&str> {
    let ast::ObjectName(parts) = name;
    match parts.as_slice() {
        [ast::ObjectNamePart::Identifier(ast::Ident { value, quote_style: _, span: _ })] => Ok(value),
        _ => Err(unsupported(name, "write the name without a tenant or a schema")),
    }
}

fn table_name(name: &ast::ObjectName) -> Result<&str> {
    match name.0.iter().map(|part| part.as_ident().map(|identifier| &*identifier.value)).collect::<Vec<_>>()[..] {
        [Some(table)] | [Some(SCHEMA), Some(table)] => Ok(table),
        _ => Err(unsupported(name, "write the table without its tenant: all are in the schema public")),
    }
}

/// Refuses a name that is defined twice, because a reference would silently pick one definition.
fn check_distinct<'n>(names: impl IntoIterator<Item = &'n ast::Ident>) -> Result<()> {
    let mut seen = BTreeSet::new();
    let repeated = names.into_iter().find(|name| !seen.insert(&name.value));
    repeated.map_or(Ok(()), |name| Err(refusal(format!("'{}' is defined twice: rename one", name.value))))
}

fn ungrouped_error(name: &str) -> DataFusionError {
    refusal(format!("the column '{}' must be in GROUP BY, or inside an aggregate such as max()", plan::label(name)))
}
