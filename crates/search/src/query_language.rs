//! The search language: `user:ann severity_id>=3 not status:failure "session opened"`.
//!
//! Adjacent terms must all match; `and`, `or`, `not` and parentheses combine them too. A term is either a field, an
//! operator (`:`, `=`, `!=`, `<`, `<=`, `>` or `>=`) and a value, or a text that the raw event contains. `*` matches
//! any text, `?` any character, and `field:*` any value. A network such as `10.0.0.0/8` matches its addresses. Case
//! does not matter.
//!
//! A query becomes a DataFusion expression, never SQL text.

use super::functions;
use archive::ArchiveError;
use archive::row::{BLOOM_COLUMNS, schema, time_type};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::Like;
use datafusion::logical_expr::{Expr, Operator, binary_expr, lit, try_cast};
use datafusion::prelude::col;
use detection::{EntityKind, entity};
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

/// The maximum number of tokens in a query.
const TOKENS_MAX: usize = 200;
/// The maximum nesting depth of parentheses and `not`.
const DEPTH_MAX: usize = 32;

/// The fields in which auditd names the user of a process. Rules see them in the records that follow.
const AUDITD_USER_FIELDS: [&str; 2] = ["UID", "AUID"];
/// Short names of columns.
const COLUMN_ALIASES: [(&str, &str); 11] = [
    ("user", "user_name"),
    ("address", "src_address"),
    ("ip", "src_address"),
    ("src", "src_address"),
    ("class", "class_uid"),
    ("activity", "activity_id"),
    ("severity", "severity_id"),
    ("hostname", "host"),
    ("action", "operation"),
    ("api.operation", "operation"),
    ("device.hostname", "host"),
];

#[derive(Clone, Debug, PartialEq)]
enum Token {
    OpenParen,
    CloseParen,
    And,
    Or,
    Not,
    Text { text: String },
    Field { name: String, op: CompareOp, value: String, quoted: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompareOp {
    Eq,
    NotEq,
    Lt,
    LtEq,
    Gt,
    GtEq,
}

const OPERATORS: [(&str, CompareOp); 7] = [
    ("!=", CompareOp::NotEq),
    ("<=", CompareOp::LtEq),
    (">=", CompareOp::GtEq),
    (":", CompareOp::Eq),
    ("=", CompareOp::Eq),
    ("<", CompareOp::Lt),
    (">", CompareOp::Gt),
];

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OpenParen => f.write_str("("),
            Self::CloseParen => f.write_str(")"),
            Self::And => f.write_str("and"),
            Self::Or => f.write_str("or"),
            Self::Not => f.write_str("not"),
            Self::Text { text } => f.write_str(&quote_if_needed(text)),
            Self::Field { name, op, value, .. } => {
                let symbol = OPERATORS.iter().find(|(_, candidate)| candidate == op).map_or(":", |(symbol, _)| symbol);
                write!(f, "{name}{symbol}{}", quote_if_needed(value))
            }
        }
    }
}

/// Writes a value as it can be typed, with quotation marks if needed.
fn quote_if_needed(value: &str) -> String {
    let is_plain = !value.is_empty() && !value.contains(ends_word) && !value.contains('\\');
    if is_plain { value.to_owned() } else { format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"")) }
}

/// Returns the names of fields in a query that are not columns, so that events may lack them.
pub(super) fn non_column_fields(text: &str) -> BTreeSet<String> {
    let non_column_name = |token| match token {
        Token::Field { name, .. } if schema().field_with_name(resolve_alias(&name)).is_err() => Some(name),
        _ => None,
    };
    tokenize(text).unwrap_or_default().into_iter().filter_map(non_column_name).collect()
}

/// Returns the query with `*` around the texts of fields, so that substrings match too; `None` if nothing changes.
pub(super) fn widen_to_substrings(text: &str) -> Option<String> {
    let tokens = tokenize(text).ok()?;
    let widen = |token: &Token| match token {
        Token::Field { name, op: CompareOp::Eq, value, quoted } if is_exact_text_match(name, value) => {
            Token::Field { name: name.clone(), op: CompareOp::Eq, value: format!("*{value}*"), quoted: *quoted }
        }
        other => other.clone(),
    };
    let widened: Vec<Token> = tokens.iter().map(widen).collect();
    (widened != tokens).then(|| widened.iter().map(Token::to_string).collect::<Vec<_>>().join(" "))
}

/// Returns hints for terms that use the syntax of other search languages. Called for queries that found nothing.
pub(super) fn syntax_hints(text: &str) -> impl Iterator<Item = String> {
    let is_network = |text: &str| text.split_once('/').is_some_and(|(start, _)| start.parse::<IpAddr>().is_ok());
    tokenize(text).unwrap_or_default().into_iter().filter_map(move |token| match token {
        Token::Text { text } if is_network(&text) => Some(format!("a network needs its field: address:{text}")),
        Token::Field { name, op: CompareOp::Eq, value, quoted: false } if value.contains(',') => {
            let terms: Vec<String> = value.split(',').map(|item| format!("{name}:{item}")).collect();
            Some(format!("a comma is part of the value: write ({})", terms.join(" or ")))
        }
        Token::Field { name, op: CompareOp::Eq, value, .. } if name == "status" => {
            let is_known = ["success", "failure", "unknown", "other"].contains(&value.to_lowercase().as_str());
            (!is_known && !value.contains(['*', '?'])).then(|| "the usual statuses are success and failure".to_owned())
        }
        _ => None,
    })
}

/// Whether the term compares a text column, or another field with a non-number, without wildcards or a network.
fn is_exact_text_match(name: &str, value: &str) -> bool {
    let is_text = schema().field_with_name(resolve_alias(name)).is_ok_and(|field| *field.data_type() == DataType::Utf8);
    let is_other_text = schema().field_with_name(resolve_alias(name)).is_err() && value.parse::<f64>().is_err();
    !value.is_empty() && !value.contains(['*', '?', '/']) && (is_text || is_other_text)
}

/// Returns the column for a name or alias.
fn resolve_alias(name: &str) -> &str {
    COLUMN_ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, column)| column)
}

/// Returns all names that queries can use for columns.
pub(super) fn column_names() -> impl Iterator<Item = String> {
    let columns = schema().fields().iter().map(|field| field.name().clone()).collect::<Vec<_>>();
    COLUMN_ALIASES.iter().map(|(alias, _)| (*alias).to_owned()).chain(columns)
}

fn invalid_query(reason: impl Into<String>) -> ArchiveError {
    ArchiveError::InvalidQuery(reason.into())
}

/// Parses a query. Returns `None` for the empty query, which matches every event.
pub fn parse(text: &str) -> Result<Option<Expr>, ArchiveError> {
    let tokens = tokenize(text)?;
    if tokens.is_empty() {
        return Ok(None);
    }
    let mut parser = Parser { tokens: &tokens, depth: 0 };
    let expr = parser.parse_or()?;
    match parser.tokens {
        [] => Ok(Some(expr)),
        [Token::CloseParen, ..] => Err(invalid_query("unmatched ')'")),
        _ => Err(invalid_query("unexpected input after the last term")),
    }
}

fn tokenize(text: &str) -> Result<Vec<Token>, ArchiveError> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        if tokens.len() >= TOKENS_MAX {
            return Err(invalid_query(format!("more than {TOKENS_MAX} terms")));
        }
        let token = match first {
            '(' => consume(&mut rest, 1, Token::OpenParen),
            ')' => consume(&mut rest, 1, Token::CloseParen),
            '"' => Token::Text { text: read_quoted(&mut rest)? },
            _ => read_word(&mut rest)?,
        };
        tokens.push(token);
        rest = rest.trim_start();
    }
    Ok(tokens)
}

fn consume(rest: &mut &str, length: usize, token: Token) -> Token {
    *rest = &rest[length..];
    token
}

/// Reads a text in quotation marks. `\"` and `\\` are escapes.
fn read_quoted(rest: &mut &str) -> Result<String, ArchiveError> {
    let mut text = String::new();
    let mut characters = rest.char_indices().skip(1);
    while let Some((offset, character)) = characters.next() {
        match character {
            '"' => {
                *rest = &rest[offset + 1..];
                return Ok(text);
            }
            '\\' => match characters.next() {
                Some((_, escaped @ ('"' | '\\'))) => text.push(escaped),
                Some((_, other)) => text.extend(['\\', other]),
                None => break,
            },
            other => text.push(other),
        }
    }
    Err(invalid_query("missing closing quotation mark"))
}

fn ends_word(character: char) -> bool {
    character.is_whitespace() || matches!(character, '(' | ')' | '"')
}

/// Reads a field comparison, a keyword or an unquoted text.
fn read_word(rest: &mut &str) -> Result<Token, ArchiveError> {
    let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '@');
    let name_end = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
    let (name, after) = rest.split_at(name_end);
    let op = OPERATORS.iter().find(|(symbol, _)| after.starts_with(symbol)).filter(|_| !name.is_empty());
    if let Some((symbol, op)) = op {
        *rest = &after[symbol.len()..];
        let is_quoted = rest.starts_with('"');
        let value = if is_quoted { read_quoted(rest)? } else { read_unquoted(rest) };
        if value.is_empty() && !is_quoted {
            return Err(invalid_query(format!("missing value for field '{name}'")));
        }
        return Ok(Token::Field { name: name.to_owned(), op: *op, value, quoted: is_quoted });
    }
    let word = read_unquoted(rest);
    Ok(match word.to_ascii_lowercase().as_str() {
        "and" => Token::And,
        "or" => Token::Or,
        "not" => Token::Not,
        _ => Token::Text { text: word },
    })
}

fn read_unquoted(rest: &mut &str) -> String {
    let (word, after) = rest.split_at(rest.find(ends_word).unwrap_or(rest.len()));
    *rest = after;
    word.to_owned()
}

/// A recursive descent parser. `not` binds tighter than `and`, and `and` tighter than `or`.
struct Parser<'a> {
    tokens: &'a [Token],
    depth: usize,
}

impl Parser<'_> {
    fn parse_or(&mut self) -> Result<Expr, ArchiveError> {
        let mut expr = self.parse_and()?;
        while let [Token::Or, rest @ ..] = self.tokens {
            self.tokens = rest;
            expr = expr.or(self.parse_and()?);
        }
        Ok(expr)
    }

    fn parse_and(&mut self) -> Result<Expr, ArchiveError> {
        let mut expr = self.parse_term()?;
        loop {
            match self.tokens {
                [] | [Token::Or | Token::CloseParen, ..] => return Ok(expr),
                [Token::And, rest @ ..] => self.tokens = rest,
                _ => {}
            }
            expr = expr.and(self.parse_term()?);
        }
    }

    fn parse_term(&mut self) -> Result<Expr, ArchiveError> {
        let [first, rest @ ..] = self.tokens else { return Err(invalid_query("a term is missing at the end")) };
        self.tokens = rest;
        match first {
            Token::Not | Token::OpenParen if self.depth >= DEPTH_MAX => {
                Err(invalid_query("terms are nested too deeply"))
            }
            Token::Not => {
                self.depth += 1;
                let expr = self.parse_term()?;
                self.depth -= 1;
                // Unlike SQL's `NOT`, this also matches events without a value.
                Ok(expr.is_not_true())
            }
            Token::OpenParen => {
                self.depth += 1;
                let expr = self.parse_or()?;
                self.depth -= 1;
                let [Token::CloseParen, rest @ ..] = self.tokens else { return Err(invalid_query("missing ')'")) };
                self.tokens = rest;
                Ok(expr)
            }
            Token::Text { text } => Ok(free_text_term(text)),
            Token::Field { name, op, value, quoted } => field_term(name, *op, value, *quoted),
            Token::And | Token::Or | Token::CloseParen => Err(invalid_query("a term is missing")),
        }
    }
}

/// Matches events that contain a text. An IPv4 address is not found inside another one.
fn free_text_term(text: &str) -> Expr {
    // auditd writes the arguments of a process in hexadecimal, so only its fields have them as text.
    let in_command =
        functions::matches_udf().call(vec![col("fields"), lit("process.cmd_line"), lit(format!("*{text}*"))]);
    raw_contains(text).or(like(col("raw"), "*EXECVE*").and(in_command))
}

fn raw_contains(text: &str) -> Expr {
    let substring_match = like(col("raw"), &format!("*{text}*"));
    // Incidents show telephone numbers in international form, and records have them as they were dialled.
    if text.strip_prefix('+').is_some_and(|digits| digits.len() > 6 && digits.bytes().all(|byte| byte.is_ascii_digit()))
    {
        return substring_match.or(entity_term(EntityKind::Number, text));
    }
    if text.parse::<std::net::Ipv4Addr>().is_err() {
        return substring_match;
    }
    // The address may follow an escape sequence that ends with a digit, such as `%20`.
    let address_regex = format!(
        r"(^|[^0-9]|%[[:xdigit:]]{{2}}|\\u[[:xdigit:]]{{4}}|#0[0-7]{{2}}){}($|[^0-9])",
        text.replace('.', r"\.")
    );
    substring_match.and(binary_expr(col("raw"), Operator::RegexMatch, lit(address_regex)))
}

/// Builds the expression for a field comparison. A quoted `"*"` is a pattern, not a test for any value.
fn field_term(name: &str, op: CompareOp, value: &str, quoted: bool) -> Result<Expr, ArchiveError> {
    if op == CompareOp::NotEq {
        return field_term(name, CompareOp::Eq, value, quoted).map(Expr::is_not_true);
    }
    let column = resolve_alias(name);
    let schema = schema();
    let Ok(field) = schema.field_with_name(column) else {
        let condition = json_field_term(name, op, value, quoted)?;
        let entity = entity::parse(name, value).filter(|_| op == CompareOp::Eq);
        return Ok(entity.map_or(condition.clone(), |entity| condition.or(entity_term(entity.kind, &entity.name))));
    };
    if value == "*" && !quoted && op == CompareOp::Eq {
        return Ok(col(column).is_not_null());
    }
    match field.data_type() {
        DataType::Utf8 => {
            let condition = text_column_term(column, op, value)?;
            // The column has one user, but an event may name two: the actor and the target.
            if name != "user" {
                return Ok(condition);
            }
            // The text rules out most events cheaply. JSON escapes the backslash after a domain.
            let has_text = like(col("fields"), &format!("*{}*", value.rsplit('\\').next().unwrap_or(value)));
            let auditd_terms = AUDITD_USER_FIELDS
                .map(|field| functions::matches_udf().call(vec![col("fields"), lit(field), lit(value)]));
            // Unless its log is enriched, auditd names root only by number.
            let condition = match value.eq_ignore_ascii_case("root") {
                true => condition
                    .or(text_column_term("service", CompareOp::Eq, "auditd")?
                        .and(json_field_term("uid", op, "0", true)?)),
                false => condition,
            };
            Ok(condition
                .or(has_text.and(auditd_terms.into_iter().fold(entity_term(EntityKind::User, value), Expr::or))))
        }
        data_type if *data_type == time_type() => {
            let time: jiff::Timestamp = value.parse().map_err(|_| {
                invalid_query(format!("{name}: '{value}' is not a timestamp such as 2026-01-31T12:00:00Z"))
            })?;
            let timestamp = ScalarValue::TimestampMillisecond(Some(time.as_millisecond()), Some("UTC".into()));
            Ok(compare(col(column), op, lit(timestamp)))
        }
        DataType::Int32 => {
            let number: i32 = value.parse().map_err(|_| invalid_query(format!("{name}: '{value}' is not a number")))?;
            Ok(compare(col(column), op, lit(number)))
        }
        _ => {
            let number: i64 = value.parse().map_err(|_| invalid_query(format!("{name}: '{value}' is not a number")))?;
            Ok(compare(col(column), op, lit(number)))
        }
    }
}

/// Matches events that name an entity of an incident, in any field for its kind.
fn entity_term(kind: EntityKind, name: &str) -> Expr {
    let terms = entity::fields_for_kind(kind)
        .map(|field| functions::matches_udf().call(vec![col("fields"), lit(field), lit(name)]));
    terms.reduce(Expr::or).unwrap_or(lit(false))
}

fn compare(left: Expr, op: CompareOp, right: Expr) -> Expr {
    match op {
        CompareOp::Eq => left.eq(right),
        CompareOp::NotEq => left.not_eq(right),
        CompareOp::Lt => left.lt(right),
        CompareOp::LtEq => left.lt_eq(right),
        CompareOp::Gt => left.gt(right),
        CompareOp::GtEq => left.gt_eq(right),
    }
}

fn text_column_term(column: &str, op: CompareOp, value: &str) -> Result<Expr, ArchiveError> {
    if op != CompareOp::Eq {
        return Err(invalid_query(format!("{column} is a text: it can only be compared with : or !=")));
    }
    if column == "src_address" && value.contains('/') {
        return Ok(functions::in_network_udf().call(vec![col(column), lit(value)]));
    }
    // An event may have several services, which the column joins by commas.
    if column == "service" {
        let patterns = [format!("{value},*"), format!("*,{value}"), format!("*,{value},*")];
        return Ok(patterns
            .iter()
            .fold(like(col(column), value), |condition, pattern| condition.or(like(col(column), pattern))));
    }
    if value.contains(['*', '?']) {
        return Ok(like(col(column), value));
    }
    // User, address and host (`BLOOM_COLUMNS`) are stored in lower case, so that bloom filters apply.
    if BLOOM_COLUMNS.contains(&column) {
        return Ok(col(column).eq(lit(value.to_lowercase())));
    }
    Ok(like(col(column), value))
}

/// Compares without regard to case. `*` matches any text and `?` any character.
fn like(expr: Expr, pattern: &str) -> Expr {
    let mut like_pattern = String::with_capacity(pattern.len());
    for character in pattern.chars() {
        match character {
            '*' => like_pattern.push('%'),
            '?' => like_pattern.push('_'),
            '%' | '_' | '\\' => like_pattern.extend(['\\', character]),
            other => like_pattern.push(other),
        }
    }
    // The arguments: not negated, no custom escape character, case-insensitive.
    Expr::Like(Like::new(false, Box::new(expr), Box::new(lit(like_pattern)), None, true))
}

/// Builds the term for a field that is not a column and so lies in the JSON object of the column `fields`.
fn json_field_term(name: &str, op: CompareOp, value: &str, quoted: bool) -> Result<Expr, ArchiveError> {
    let text = || functions::field_udf().call(vec![col("fields"), lit(name)]);
    if op == CompareOp::Eq {
        if value == "*" && !quoted {
            return Ok(text().is_not_null());
        }
        return Ok(functions::matches_udf().call(vec![col("fields"), lit(name), lit(value)]));
    }
    let number: f64 = value.parse().map_err(|_| invalid_query(format!("{name}: '{value}' is not a number")))?;
    Ok(compare(try_cast(text(), DataType::Float64), op, lit(number)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn search_shorthand_expands_to_related_event_fields() {
        for (query, field) in [
            ("+5352345670", "call.caller"),
            ("number:+535", "call.destination"),
            ("session:7", "session.uid"),
            ("user:ann", "SubjectUserName"),
        ] {
            assert!(parse(query).unwrap().unwrap().to_string().contains(field), "{query}");
        }
    }

    #[test]
    fn adjacent_query_terms_are_combined_as_conjunction() {
        let parse_to_string = |query: &str| parse(query).unwrap().unwrap().to_string();
        assert_eq!(parse_to_string("user_name:Ann"), r#"user_name = Utf8("ann")"#);
        assert_eq!(
            parse_to_string("user:a or user:b severity>=3"),
            parse_to_string("user:a or (user:b and severity>=3)")
        );
        assert_eq!(parse_to_string("NOT user:a b"), parse_to_string("(not user:a) and b"));
        assert_eq!(parse_to_string("x:\"(a) \\\" b\""), r#"matches(fields, Utf8("x"), Utf8("(a) " b"))"#);
        assert!(parse("  ").unwrap().is_none());
    }

    #[test]
    fn exact_search_terms_can_be_rewritten_as_substring_matches() {
        let cases = [
            ("message:\"Failed password\"", Some("message:\"*Failed password*\"")),
            ("(user:ann or x.y!=b) \"a b\"", Some("( user:*ann* or x.y!=b ) \"a b\"")),
            ("message:*x* severity_id>=3 x:5 address:10.0.0.0/8", None),
        ];
        for (query, expected) in cases {
            assert_eq!(widen_to_substrings(query).as_deref(), expected, "{query}");
            assert!(expected.is_none_or(|expected| parse(expected).is_ok()));
        }
        assert_eq!(
            non_column_fields("usr:ann user:ann process.name:x text"),
            ["process.name", "usr"].map(Into::into).into()
        );
    }

    #[test]
    fn syntax_of_other_query_languages_produces_hints() {
        let hints: Vec<String> =
            syntax_hints("10.0.0.0/8 user:a,b status:failed status:Failure x:\"a,b\" a/b").collect();
        let endings = ["address:10.0.0.0/8", "(user:a or user:b)", "success and failure"];
        assert_eq!(hints.len(), endings.len());
        assert!(hints.iter().zip(endings).all(|(hints, ending)| hints.ends_with(ending)), "{hints:?}");
    }

    #[test]
    fn malformed_search_queries_are_rejected() {
        for query in
            ["(", ")", "a)", "user:", "or a", "a or", "severity:high", "time>yesterday", "\"open", "user>3", "not"]
        {
            assert!(matches!(parse(query), Err(ArchiveError::InvalidQuery(_))), "{query}");
        }
        assert!(parse(&"(".repeat(100)).is_err());
        assert!(parse(&"a ".repeat(1000)).is_err());
    }

    proptest! {
        #[test]
        fn search_query_parser_never_panics(query in "\\PC{0,60}", terms in "[a:()\"<>=!* notr]{0,40}") {
            let _ = parse(&query);
            let _ = parse(&terms);
        }
    }
}
