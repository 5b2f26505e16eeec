//! Parses one `SELECT`, with PostgreSQL's precedence of operators.

use super::refusal::{refusal, refuse};
use datafusion::common::Result;
use datafusion::sql::parser;
use datafusion::sql::resolve::resolve_table_references;
use datafusion::sql::sqlparser::ast::{
    Expr, ObjectName, Query, Statement, TableFactor, UnaryOperator, Visit, Visitor, visit_relations,
};
use datafusion::sql::sqlparser::dialect::{Dialect, GenericDialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword::{
    DAY, DISTINCT, FROM, HOUR, IN, INTERVAL, IS, LEADING, MINUTE, MONTH, NOT, SECOND, TRAILING, TRIM, YEAR,
};
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};
use std::any::TypeId;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// The schema of all stored tables.
pub(super) const SCHEMA: &str = "public";
const QUALIFIED_TABLE_ERROR: &str = "name a table without its tenant: all are in the schema public";

pub(crate) fn parse(text: &str) -> Result<Box<Query>> {
    parse_with(text, |tokens| tokens)
}

/// Lets `rewrite` change the tokens first.
pub(super) fn parse_with(
    text: &str,
    rewrite: impl FnOnce(Vec<TokenWithSpan>) -> Vec<TokenWithSpan>,
) -> Result<Box<Query>> {
    let statements = tokenize(text)
        .and_then(|tokens| Parser::new(&ParserDialect).with_tokens_with_locations(rewrite(tokens)).parse_statements());
    let statements = statements.map_err(|error| match error {
        ParserError::RecursionLimitExceeded => refusal("the query is nested too deeply: name its parts in WITH"),
        ParserError::ParserError(reason) if reason.contains("found: -") => refusal(format!(
            "syntax error: {reason}; a name with a hyphen needs double quotes, as in \"calls-restored\""
        )),
        ParserError::ParserError(reason) if reason.contains("found: ?") || reason.contains("found: %") => {
            refusal(format!("syntax error: {reason}; write parameters as $1, $2 and so on"))
        }
        ParserError::ParserError(reason) if reason.contains("found: ilike") => {
            refusal(format!("syntax error: {reason}; in place of * ILIKE, name the columns"))
        }
        ParserError::ParserError(reason) | ParserError::TokenizerError(reason) => {
            refusal(format!("syntax error: {reason}"))
        }
    })?;
    match <[Statement; 1]>::try_from(statements) {
        Ok([Statement::Query(query)]) => Ok(query),
        Ok(_) => refuse!("only SELECT is supported"),
        Err(_) => refuse!("expected exactly one statement"),
    }
}

/// Returns the stored tables that a query names. A name without a schema may be one that `is_built_in`.
pub(crate) fn table_names(query: &Query, is_built_in: impl Fn(&str) -> bool) -> Result<Vec<String>> {
    let mut functions = TableFunctionCollector(Vec::new());
    let _ = query.visit(&mut functions);
    let Ok((references, _)) = resolve_table_references(&to_statement(query), false) else {
        refuse!("{QUALIFIED_TABLE_ERROR}")
    };
    if references
        .iter()
        .any(|reference| reference.catalog().is_some() || reference.schema().is_some_and(|schema| schema != SCHEMA))
    {
        refuse!("{QUALIFIED_TABLE_ERROR}");
    }
    let is_not_stored = |name: &str| is_built_in(name) || functions.0.iter().any(|function| function == name);
    let stored =
        references.iter().filter(|reference| reference.schema().is_some() || !is_not_stored(reference.table()));
    Ok(stored.map(|reference| reference.table().to_owned()).collect::<BTreeSet<_>>().into_iter().collect())
}

/// Returns how often a part of a query names a table without a schema.
pub(super) fn count_references(part: &impl Visit, name: &str) -> usize {
    let mut count = 0;
    let _ = visit_relations(part, |ObjectName(parts)| {
        count += usize::from(
            matches!(&parts[..], [name_part] if name_part.as_ident().is_some_and(|identifier| identifier.value == name)),
        );
        ControlFlow::<()>::Continue(())
    });
    count
}

pub(super) fn to_statement(query: &Query) -> parser::Statement {
    parser::Statement::Statement(Box::new(Statement::Query(Box::new(query.clone()))))
}

/// Collects the functions in `FROM`.
struct TableFunctionCollector(Vec<String>);

impl Visitor for TableFunctionCollector {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, args: Some(_), .. } = factor {
            self.0.push(name.to_string());
        }
        ControlFlow::Continue(())
    }
}

fn tokenize(text: &str) -> Result<Vec<TokenWithSpan>, ParserError> {
    let mut tokens: Vec<TokenWithSpan> = Vec::new();
    for mut token in Tokenizer::new(&ParserDialect, text).tokenize_with_location()? {
        match &mut token.token {
            Token::Placeholder(mark) if mark == "?" => token.token = Token::Question,
            // The library would take it for the name of a column.
            Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull") => {
                tokens.push(TokenWithSpan::new(Token::make_keyword("IS"), token.span));
                token.token = Token::make_keyword("NULL");
            }
            Token::Word(word) if word.quote_style.is_none() => word.value.make_ascii_lowercase(),
            _ => {}
        }
        tokens.push(token);
    }
    check_tokens(&tokens).map_err(|advice| ParserError::ParserError(advice.into()))?;
    Ok(tokens)
}

/// Refuses token sequences that sqlparser would partly drop, or misread as an alias.
fn check_tokens(tokens: &[TokenWithSpan]) -> Result<(), &'static str> {
    use Token::{DoubleColon, LParen, Number, RParen, SingleQuotedString as Text, Word};
    // PostgreSQL reads `1_000` and `0b101` as one number.
    let continues_number =
        |digits: &str, rest: &str| rest.starts_with('_') || digits == "0" && rest.starts_with(['b', 'o', 'x']);
    if tokens.windows(2).any(
        |pair| matches!((&pair[0].token, &pair[1].token), (Number(a, _), Word(b)) if continues_number(a, &b.value)),
    ) {
        return Err("a number is followed by a letter or _: write only digits, and a space before a name");
    }
    let (tokens, spans): (Vec<&Token>, Vec<_>) = tokens
        .iter()
        .filter(|token| !matches!(token.token, Token::Whitespace(_)))
        .map(|token| (&token.token, token.span))
        .unzip();
    (0..tokens.len()).try_for_each(|index| match &tokens[index..] {
        [Text(_) | Token::EscapedStringLiteral(_), Text(_), ..]
            if spans[index].end.line < spans[index + 1].start.line =>
        {
            Err("a text follows a text: join them with ||, or write a comma or AS between them")
        }
        [Word(name), LParen, Number(..), RParen, Text(_), ..] if name.keyword == INTERVAL => {
            Err("an interval takes no precision: write INTERVAL '90 seconds'")
        }
        [DoubleColon, Word(name), Word(unit), ..]
            if name.keyword == INTERVAL && [YEAR, MONTH, DAY, HOUR, MINUTE, SECOND].contains(&unit.keyword) =>
        {
            Err("a cast to INTERVAL takes no unit: write it in the text, as in '3 days', or AS before a name")
        }
        [Word(name), LParen, Word(side), rest @ ..]
            if name.keyword == TRIM && [LEADING, TRAILING].contains(&side.keyword) && has_top_level_comma(rest) =>
        {
            Err("write trim(LEADING 'x' FROM text), or ltrim(text, 'x') and rtrim(text, 'x')")
        }
        _ => Ok(()),
    })
}

/// Returns whether a comma comes before the closing parenthesis.
fn has_top_level_comma(tokens: &[&Token]) -> bool {
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += i32::from(**token == Token::LParen) - i32::from(**token == Token::RParen);
        depth < 0 || depth == 0 && **token == Token::Comma
    });
    end.is_some_and(|index| *tokens[index] == Token::Comma)
}

#[derive(Debug)]
struct ParserDialect;

macro_rules! enable {
    ($($feature:ident)*) => { $(fn $feature(&self) -> bool { true })* };
}

impl Dialect for ParserDialect {
    enable! {
        allow_extract_custom allow_extract_single_quotes supports_array_typedef_with_brackets
        supports_bitwise_shift_operators supports_comma_separated_trim supports_empty_projections
        supports_extract_comma_syntax supports_filter_during_aggregation supports_from_first_select
        supports_group_by_expr supports_limit_comma supports_nested_comments supports_notnull_operator
        supports_parens_around_table_factor supports_projection_trailing_commas supports_select_wildcard_except
        supports_select_wildcard_exclude supports_select_wildcard_replace supports_string_escape_constant
        supports_unicode_string_literal supports_values_as_table_factor
        supports_window_clause_named_window_reference supports_window_function_null_treatment_arg
    }

    fn dialect(&self) -> TypeId {
        TypeId::of::<GenericDialect>()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        PostgreSqlDialect {}.is_identifier_part(character)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        PostgreSqlDialect {}.prec_value(precedence)
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        match parser.peek_token_ref().token {
            Token::Tilde | Token::TildeAsterisk | Token::ExclamationMarkTilde | Token::ExclamationMarkTildeAsterisk => {
                Some(Ok(self.prec_value(Precedence::PgOther)))
            }
            _ => PostgreSqlDialect {}.get_next_precedence(parser),
        }
    }

    /// The library would read `-a ^ 2` as `-(a ^ 2)`.
    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        let precedence = self.prec_value(Precedence::AtTz);
        let operand = parser.consume_token(&Token::Minus).then(|| parser.parse_subexpr(precedence))?;
        Some(operand.map(|operand| Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(operand) }))
    }

    /// The library would read `a IS DISTINCT FROM b AND c` as `a IS DISTINCT FROM (b AND c)`.
    fn parse_infix(&self, parser: &mut Parser<'_>, left: &Expr, precedence: u8) -> Option<Result<Expr, ParserError>> {
        let build = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
            Expr::IsDistinctFrom
        } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
            Expr::IsNotDistinctFrom
        } else {
            return parser.maybe_parse(|parser| parse_in_list_with_subquery(parser, left)).transpose();
        };
        Some(parser.parse_subexpr(precedence).map(|right| build(Box::new(left.clone()), Box::new(right))))
    }
}

/// Parses `IN ((SELECT …), b)`, which the library would end after the subquery.
fn parse_in_list_with_subquery(parser: &mut Parser<'_>, left: &Expr) -> Result<Expr, ParserError> {
    let negated = parser.parse_keyword(NOT);
    if parser.parse_keyword(IN) && parser.consume_token(&Token::LParen) && parser.peek_token() == Token::LParen {
        let list = parser.parse_comma_separated(Parser::parse_expr)?;
        if list.len() > 1 && parser.consume_token(&Token::RParen) {
            return Ok(Expr::InList { expr: Box::new(left.clone()), list, negated });
        }
    }
    Err(ParserError::ParserError(String::new()))
}
