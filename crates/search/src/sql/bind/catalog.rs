//! The tables, functions and types of the catalog, which only queries of PostgreSQL's port have.

use super::{Attribute, Binder, Relation};
use crate::sql::catalog;
use crate::sql::term::{SqlType, Term};
use datafusion::common::Result;
use datafusion::sql::sqlparser::ast::DataType;

impl Binder<'_> {
    pub(super) fn bind_catalog_table(&mut self, name: &str) -> Result<Option<Relation>> {
        let Some(query) = self.environment.port_session.and_then(|_| catalog::table_query(name)).transpose()? else {
            return Ok(None);
        };
        let Relation { plan, attributes } = self.bind_query(&query)?;
        let table = name.rsplit('.').next().map(str::to_owned);
        let attributes = attributes.into_iter().map(|attribute| {
            let term = if attribute.term.kind == SqlType::Unknown {
                Term::new(attribute.term.expr, SqlType::Text)
            } else {
                attribute.term
            };
            Attribute { table: table.clone(), ..Attribute::new(&attribute.name, term) }
        });
        Ok(Some(Relation { plan, attributes: attributes.collect() }))
    }

    /// Binds the body of a function. It has the arguments as `a`, `b` and `c`, which are null if they are left out.
    pub(super) fn bind_catalog_call(&mut self, name: &str, arguments: &[Term]) -> Result<Option<Term>> {
        let Some(body) = self.environment.port_session.and_then(|_| catalog::function_body(name)).transpose()? else {
            return Ok(None);
        };
        let arguments = arguments.iter().cloned().chain(std::iter::repeat(Term::null(SqlType::Unknown)));
        let constants =
            self.environment.catalog_constants.iter().map(|(name, text)| (*name, Term::untyped_literal(text)));
        let bindings = ["a", "b", "c"].into_iter().zip(arguments).chain(constants);
        let term = self.with_scope(bindings.map(|(name, term)| Attribute::new(name, term)).collect(), |binder| {
            binder.bind_expr(&body)
        })?;
        // A map is a record of numbers here.
        Ok(Some(if term.kind == SqlType::Json { term.with_element_kind(SqlType::Int) } else { term }))
    }

    /// Casts to types such as `regclass`, by the function `TYPE_of_number` or `TYPE_of_text`.
    pub(super) fn bind_catalog_cast(&mut self, term: &Term, to: &DataType) -> Result<Option<Term>> {
        let from = if term.kind.is_number() { "number" } else { "text" };
        let name = format!("{}_of_{from}", to.to_string().trim_matches('"').to_ascii_lowercase());
        self.bind_catalog_call(&name, std::slice::from_ref(term))
    }
}
