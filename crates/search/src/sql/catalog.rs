//! As much of `pg_catalog` and `information_schema` as tools need to list tables and columns.
//!
//! `catalog.sql` defines them over four small tables. These have only what the node has sent for the caller.

use super::parse::{parse, parse_with};
use super::scalar::KEYWORDS;
use super::term::SqlType;
use datafusion::arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, internal_err};
use datafusion::datasource::MemTable;
use datafusion::sql::sqlparser::ast::{Expr, Query, SelectItem};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use model::FieldKind;
use model::sql::port::{CatalogTable, PortSession};
use model::sql::types;
use serde_json::{Map, Value};
use std::sync::Arc;

const DEFINITIONS: &str = include_str!("catalog.sql");
/// The OID of the first user table. The two OIDs after a table's OID belong to its key's index and constraint.
const FIRST_OID: u32 = 16_384;
const OIDS_PER_TABLE: u32 = 3;
/// The system tables whose OIDs tools look up.
const SYSTEM_TABLES: [(&str, i32); 6] = [
    ("pg_type", 1247),
    ("pg_attribute", 1249),
    ("pg_proc", 1255),
    ("pg_class", 1259),
    ("pg_constraint", 2606),
    ("pg_namespace", 2615),
];

/// Parses a query of the port. Returns also whether it may need the list of tables.
pub(crate) fn parse_query(text: &str) -> Result<(Box<Query>, bool)> {
    let mut needs_tables = false;
    let query = parse_with(text, |tokens| {
        let is_catalog_word = |word: &str| {
            word.starts_with("pg_")
                || ["information_schema", "regclass", "privilege"].iter().any(|part| word.contains(part))
        };
        needs_tables = tokens.iter().filter_map(as_word).any(is_catalog_word);
        strip_catalog_schema(&tokens)
    })?;
    Ok((query, needs_tables))
}

fn as_word(token: &TokenWithSpan) -> Option<&str> {
    if let Token::Word(word) = &token.token { Some(&word.value) } else { None }
}

/// Drops the schema `pg_catalog`, and with it the syntax that tools use to be sure of that schema.
fn strip_catalog_schema(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    let tokens: Vec<_> = tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_))).cloned().collect();
    let mut result = Vec::new();
    let mut rest = &tokens[..];
    while let Some(first) = rest.first() {
        let texts: Vec<String> =
            rest.iter().take(6).map(|token| as_word(token).map_or_else(|| token.to_string(), str::to_owned)).collect();
        let (consumed, replacement) = match texts.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["operator", "(", "pg_catalog", ".", _, ")"] => (6, vec![rest[4].token.clone()]),
            ["collate", "pg_catalog", ".", "default" | "C", ..] => (4, Vec::new()),
            ["collate", "default" | "C", ..] | ["pg_catalog", ".", ..] => (2, Vec::new()),
            ["information_schema", ".", name, ..] => {
                (3, vec![Token::make_word(&format!("information_schema.{name}"), Some('"'))])
            }
            ["pg_get_keywords", "(", ")", ..] => (3, vec![first.token.clone()]),
            ["current_schema", "(", ..] => (1, vec![first.token.clone()]),
            ["current_schema" | "current_role", ..] => (1, vec![first.token.clone(), Token::LParen, Token::RParen]),
            _ => (1, vec![first.token.clone()]),
        };
        result.extend(replacement.into_iter().map(|token| TokenWithSpan::new(token, first.span)));
        rest = &rest[consumed..];
    }
    result
}

/// Returns the body of a statement in the definitions.
fn find_definition(kind: &str, name: &str) -> Option<&'static str> {
    let mut statements =
        DEFINITIONS.split(";\n").filter_map(|statement| statement.split_once("CREATE ")?.1.strip_prefix(kind));
    statements
        .find_map(|rest| {
            rest.split_once(" AS").filter(|(names, _)| names.split_whitespace().any(|candidate| candidate == name))
        })
        .map(|(_, body)| body)
}

pub(crate) fn has_table(name: &str) -> bool {
    find_definition("VIEW", name).or(find_definition("TABLE", name)).is_some()
}

pub(super) fn table_query(name: &str) -> Option<Result<Box<Query>>> {
    if let Some(query) = find_definition("VIEW", name) {
        return Some(parse(query));
    }
    let columns = find_definition("TABLE", name)?.split(',').filter_map(|column| column.trim().split_once(' '));
    let columns: Vec<String> = columns.map(|(name, kind)| format!("NULL::{kind} AS {name}")).collect();
    Some(parse(&format!("SELECT {} WHERE false", columns.join(", "))))
}

pub(super) fn function_body(name: &str) -> Option<Result<Expr>> {
    let query = parse(&format!("SELECT {}", find_definition("FUNCTION", name)?));
    Some(query.and_then(|query| match query.body.as_select().map(|select| &select.projection[..]) {
        Some([SelectItem::UnnamedExpr(body)]) => Ok(body.clone()),
        _ => internal_err!("the body of a function is one expression"),
    }))
}

/// Returns the texts that the functions know by name. Most are maps in JSON.
pub(crate) fn constants(session: &PortSession, tables: &[CatalogTable]) -> Vec<(&'static str, String)> {
    let relations = tables.iter().map(|table| (table.name.clone(), table_oid(table)));
    let relations: Vec<_> = relations.chain(SYSTEM_TABLES.map(|(name, oid)| (name.to_owned(), oid))).collect();
    let keys = tables.iter().map(|table| (table_oid(table).to_string(), table.columns[0].0.clone()));
    let arrays = types::ALL.iter().map(|pg_type| (format!("{}[]", pg_type.sql_name), pg_type.array_oid));
    let types: Vec<_> =
        types::ALL.iter().map(|pg_type| (pg_type.sql_name.to_owned(), pg_type.oid)).chain(arrays).collect();
    let short_names = types::ALL.iter().map(|pg_type| (pg_type.name.to_owned(), pg_type.oid));
    vec![
        ("login", session.user.clone()),
        ("tenant", session.database.clone()),
        ("settings", to_json_map(session.settings.clone())),
        ("table_names", to_json_map(relations.iter().map(|(name, oid)| (oid.to_string(), name.clone())))),
        ("table_oids", to_json_map(relations)),
        ("key_names", to_json_map(keys)),
        ("type_names", to_json_map(types.iter().map(|(name, oid)| (oid.to_string(), name.clone())))),
        ("type_oids", to_json_map(types.into_iter().chain(short_names))),
    ]
}

fn to_json_map<V: Into<Value>>(pairs: impl IntoIterator<Item = (String, V)>) -> String {
    Value::from(pairs.into_iter().map(|(name, value)| (name, value.into())).collect::<Map<_, _>>()).to_string()
}

fn table_oid(table: &CatalogTable) -> i32 {
    (FIRST_OID + OIDS_PER_TABLE * table.id) as i32
}

/// Returns the tables that the views read. No tenant's table has a space in its name.
pub(crate) fn base_tables(
    session: &PortSession,
    tables: &[CatalogTable],
) -> Result<Vec<(String, Arc<dyn TableProvider>)>> {
    let columns = tables.iter().flat_map(|table| {
        table.columns.iter().zip(1..).map(move |((name, kind), position)| {
            let pg_type = types::find(field_type_oid(*kind)).expect("the list has all types of fields");
            (
                [table_oid(table), position, pg_type.oid as i32, pg_type.size_bytes.into()],
                [&*table.name, name, pg_type.name, pg_type.sql_name],
            )
        })
    });
    let types = types::ALL
        .iter()
        .map(|pg_type| ([pg_type.oid as i32, pg_type.array_oid as i32, pg_type.size_bytes.into()], [pg_type.name]));
    let settings = session.settings.iter().map(|(name, value)| ([], [name.as_str(), value]));
    Ok(vec![
        build_base_table("all columns", "rel num typ size relname name typname sql_name", columns.collect())?,
        build_base_table("all types", "oid array_oid size name", types.collect())?,
        build_base_table("all settings", "name setting", settings.collect())?,
        build_base_table("all keywords", "word", KEYWORDS.split(' ').map(|word| ([], [word])).collect())?,
    ])
}

/// Builds a table whose rows have numbers, and then texts.
fn build_base_table<const NUMBERS: usize, const TEXTS: usize>(
    name: &str,
    columns: &str,
    rows: Vec<([i32; NUMBERS], [&str; TEXTS])>,
) -> Result<(String, Arc<dyn TableProvider>)> {
    let numbers = (0..NUMBERS)
        .map(|index| Arc::new(Int32Array::from_iter_values(rows.iter().map(|row| row.0[index]))) as ArrayRef);
    let texts = (0..TEXTS)
        .map(|index| Arc::new(StringArray::from_iter_values(rows.iter().map(|row| row.1[index]))) as ArrayRef);
    let arrays = columns.split(' ').zip(numbers.chain(texts)).map(|(name, array)| (name, array, true));
    let batch = RecordBatch::try_from_iter_with_nullable(arrays)?;
    Ok((name.to_owned(), Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
}

fn field_type_oid(field: FieldKind) -> u32 {
    let kind = match field {
        FieldKind::Bool => SqlType::Bool,
        FieldKind::Int => SqlType::BigInt,
        FieldKind::Float => SqlType::Float,
        FieldKind::Text => SqlType::Text,
        FieldKind::Bytes => SqlType::Bytes,
        FieldKind::Time => SqlType::Instant,
        FieldKind::Date => SqlType::Date,
        FieldKind::Decimal => SqlType::Numeric,
        FieldKind::List | FieldKind::Map => SqlType::Json,
    };
    kind.oid()
}
