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
const TERMS_MAX: usize = 200;
/// The maximum nesting depth of parentheses and `not`.
const DEPTH_MAX: usize = 32;

/// The fields in which auditd names the user of a process. Rules see them in the records that follow.
const AUDITD_USERS: [&str; 2] = ["UID", "AUID"];
/// Short names of columns.
const ALIASES: [(&str, &str); 11] = [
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
    Open,
    Close,
    And,
    Or,
    Not,
    Text { text: String },
    Field { name: String, op: Op, value: String, quoted: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Op {
    Is,
    IsNot,
    Less,
    AtMost,
    More,
    AtLeast,
}

const OPS: [(&str, Op); 7] = [
    ("!=", Op::IsNot),
    ("<=", Op::AtMost),
    (">=", Op::AtLeast),
    (":", Op::Is),
    ("=", Op::Is),
    ("<", Op::Less),
    (">", Op::More),
];

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("("),
            Self::Close => f.write_str(")"),
            Self::And => f.write_str("and"),
            Self::Or => f.write_str("or"),
            Self::Not => f.write_str("not"),
            Self::Text { text } => f.write_str(&quote_if_needed(text)),
            Self::Field { name, op, value, .. } => {
                let sign = OPS.iter().find(|(_, known)| known == op).map_or(":", |(sign, _)| sign);
                write!(f, "{name}{sign}{}", quote_if_needed(value))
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
    let loose = |token| match token {
        Token::Field { name, .. } if schema().field_with_name(column_of(&name)).is_err() => Some(name),
        _ => None,
    };
    tokens(text).unwrap_or_default().into_iter().filter_map(loose).collect()
}

/// Returns the query with `*` around the texts of fields, so that substrings match too; `None` if nothing changes.
pub(super) fn widened(text: &str) -> Option<String> {
    let tokens = tokens(text).ok()?;
    let widen = |token: &Token| match token {
        Token::Field { name, op: Op::Is, value, quoted } if is_whole_text(name, value) => {
            Token::Field { name: name.clone(), op: Op::Is, value: format!("*{value}*"), quoted: *quoted }
        }
        other => other.clone(),
    };
    let wide: Vec<Token> = tokens.iter().map(widen).collect();
    (wide != tokens).then(|| wide.iter().map(Token::to_string).collect::<Vec<_>>().join(" "))
}

/// Returns hints for terms that use the syntax of other search languages. Called for queries that found nothing.
pub(super) fn likely_slips(text: &str) -> impl Iterator<Item = String> {
    let is_network = |text: &str| text.split_once('/').is_some_and(|(start, _)| start.parse::<IpAddr>().is_ok());
    tokens(text).unwrap_or_default().into_iter().filter_map(move |token| match token {
        Token::Text { text } if is_network(&text) => Some(format!("a network needs its field: address:{text}")),
        Token::Field { name, op: Op::Is, value, quoted: false } if value.contains(',') => {
            let terms: Vec<String> = value.split(',').map(|one| format!("{name}:{one}")).collect();
            Some(format!("a comma is part of the value: write ({})", terms.join(" or ")))
        }
        Token::Field { name, op: Op::Is, value, .. } if name == "status" => {
            let is_known = ["success", "failure", "unknown", "other"].contains(&value.to_lowercase().as_str());
            (!is_known && !value.contains(['*', '?'])).then(|| "the usual statuses are success and failure".to_owned())
        }
        _ => None,
    })
}

/// Whether the term compares a text column, or another field with a non-number, without wildcards or a network.
fn is_whole_text(name: &str, value: &str) -> bool {
    let is_text = schema().field_with_name(column_of(name)).is_ok_and(|field| *field.data_type() == DataType::Utf8);
    let is_other_text = schema().field_with_name(column_of(name)).is_err() && value.parse::<f64>().is_err();
    !value.is_empty() && !value.contains(['*', '?', '/']) && (is_text || is_other_text)
}

/// Returns the column for a name or alias.
fn column_of(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, column)| column)
}

/// Returns all names that queries can use for columns.
pub(super) fn known_names() -> impl Iterator<Item = String> {
    let columns = schema().fields().iter().map(|field| field.name().clone()).collect::<Vec<_>>();
    ALIASES.iter().map(|(alias, _)| (*alias).to_owned()).chain(columns)
}

fn invalid(why: impl Into<String>) -> ArchiveError {
    ArchiveError::InvalidQuery(why.into())
}

/// Parses a query. Returns `None` for the empty query, which matches every event.
pub fn parse(text: &str) -> Result<Option<Expr>, ArchiveError> {
    let tokens = tokens(text)?;
    if tokens.is_empty() {
        return Ok(None);
    }
    let mut parser = Parser { tokens: &tokens, depth: 0 };
    let expr = parser.parse_or()?;
    match parser.tokens {
        [] => Ok(Some(expr)),
        [Token::Close, ..] => Err(invalid("unmatched ')'")),
        _ => Err(invalid("unexpected input after the last term")),
    }
}

fn tokens(text: &str) -> Result<Vec<Token>, ArchiveError> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        if tokens.len() >= TERMS_MAX {
            return Err(invalid(format!("more than {TERMS_MAX} terms")));
        }
        let token = match first {
            '(' => take(&mut rest, 1, Token::Open),
            ')' => take(&mut rest, 1, Token::Close),
            '"' => Token::Text { text: quoted(&mut rest)? },
            _ => word(&mut rest)?,
        };
        tokens.push(token);
        rest = rest.trim_start();
    }
    Ok(tokens)
}

fn take(rest: &mut &str, count: usize, token: Token) -> Token {
    *rest = &rest[count..];
    token
}

/// Reads a text in quotation marks. `\"` and `\\` are escapes.
fn quoted(rest: &mut &str) -> Result<String, ArchiveError> {
    let mut text = String::new();
    let mut characters = rest.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => {
                *rest = &rest[at + 1..];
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
    Err(invalid("missing closing quotation mark"))
}

fn ends_word(character: char) -> bool {
    character.is_whitespace() || matches!(character, '(' | ')' | '"')
}

/// Reads a field comparison, a keyword or an unquoted text.
fn word(rest: &mut &str) -> Result<Token, ArchiveError> {
    let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '@');
    let name_end = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
    let (name, after) = rest.split_at(name_end);
    let op = OPS.iter().find(|(sign, _)| after.starts_with(sign)).filter(|_| !name.is_empty());
    if let Some((sign, op)) = op {
        *rest = &after[sign.len()..];
        let is_quoted = rest.starts_with('"');
        let value = if is_quoted { quoted(rest)? } else { bare(rest) };
        if value.is_empty() && !is_quoted {
            return Err(invalid(format!("missing value for field '{name}'")));
        }
        return Ok(Token::Field { name: name.to_owned(), op: *op, value, quoted: is_quoted });
    }
    let word = bare(rest);
    Ok(match word.to_ascii_lowercase().as_str() {
        "and" => Token::And,
        "or" => Token::Or,
        "not" => Token::Not,
        _ => Token::Text { text: word },
    })
}

fn bare(rest: &mut &str) -> String {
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
                [] | [Token::Or | Token::Close, ..] => return Ok(expr),
                [Token::And, rest @ ..] => self.tokens = rest,
                _ => {}
            }
            expr = expr.and(self.parse_term()?);
        }
    }

    fn parse_term(&mut self) -> Result<Expr, ArchiveError> {
        let [first, rest @ ..] = self.tokens else { return Err(invalid("a term is missing at the end")) };
        self.tokens = rest;
        match first {
            Token::Not | Token::Open if self.depth >= DEPTH_MAX => Err(invalid("terms are nested too deeply")),
            Token::Not => {
                self.depth += 1;
                let expr = self.parse_term()?;
                self.depth -= 1;
                // Unlike SQL's `NOT`, this also matches events without a value.
                Ok(expr.is_not_true())
            }
            Token::Open => {
                self.depth += 1;
                let expr = self.parse_or()?;
                self.depth -= 1;
                let [Token::Close, rest @ ..] = self.tokens else { return Err(invalid("missing ')'")) };
                self.tokens = rest;
                Ok(expr)
            }
            Token::Text { text } => Ok(contains(text)),
            Token::Field { name, op, value, quoted } => term(name, *op, value, *quoted),
            Token::And | Token::Or | Token::Close => Err(invalid("a term is missing")),
        }
    }
}

/// Matches events that contain a text. An IPv4 address is not found inside another one.
fn contains(text: &str) -> Expr {
    // auditd writes the arguments of a process in hexadecimal, so only its fields have them as text.
    let in_command = functions::matches().call(vec![col("fields"), lit("process.cmd_line"), lit(format!("*{text}*"))]);
    in_raw(text).or(like(col("raw"), "*EXECVE*").and(in_command))
}

fn in_raw(text: &str) -> Expr {
    let anywhere = like(col("raw"), &format!("*{text}*"));
    // Incidents show telephone numbers in international form, and records have them as they were dialled.
    if text.strip_prefix('+').is_some_and(|digits| digits.len() > 6 && digits.bytes().all(|byte| byte.is_ascii_digit()))
    {
        return anywhere.or(any_field(EntityKind::Number, text));
    }
    if text.parse::<std::net::Ipv4Addr>().is_err() {
        return anywhere;
    }
    // The address may follow an escape sequence that ends with a digit, such as `%20`.
    let whole = format!(
        r"(^|[^0-9]|%[[:xdigit:]]{{2}}|\\u[[:xdigit:]]{{4}}|#0[0-7]{{2}}){}($|[^0-9])",
        text.replace('.', r"\.")
    );
    anywhere.and(binary_expr(col("raw"), Operator::RegexMatch, lit(whole)))
}

/// Builds the expression for a field comparison. A quoted `"*"` is a pattern, not a test for any value.
fn term(name: &str, op: Op, value: &str, quoted: bool) -> Result<Expr, ArchiveError> {
    if op == Op::IsNot {
        return term(name, Op::Is, value, quoted).map(Expr::is_not_true);
    }
    let column = column_of(name);
    let schema = schema();
    let Ok(field) = schema.field_with_name(column) else {
        let own = json_field_term(name, op, value, quoted)?;
        let entity = entity::parse(name, value).filter(|_| op == Op::Is);
        return Ok(entity.map_or(own.clone(), |entity| own.or(any_field(entity.kind, &entity.name))));
    };
    if value == "*" && !quoted && op == Op::Is {
        return Ok(col(column).is_not_null());
    }
    match field.data_type() {
        DataType::Utf8 => {
            let own = text_term(column, op, value)?;
            // The column has one user, but an event may name two: the actor and the target.
            if name != "user" {
                return Ok(own);
            }
            // The text rules out most events cheaply. JSON escapes the backslash after a domain.
            let has_text = like(col("fields"), &format!("*{}*", value.rsplit('\\').next().unwrap_or(value)));
            let of_auditd =
                AUDITD_USERS.map(|field| functions::matches().call(vec![col("fields"), lit(field), lit(value)]));
            // Unless its log is enriched, auditd names root only by number.
            let own = match value.eq_ignore_ascii_case("root") {
                true => own.or(text_term("service", Op::Is, "auditd")?.and(json_field_term("uid", op, "0", true)?)),
                false => own,
            };
            Ok(own.or(has_text.and(of_auditd.into_iter().fold(any_field(EntityKind::User, value), Expr::or))))
        }
        kind if *kind == time_type() => {
            let time: jiff::Timestamp = value
                .parse()
                .map_err(|_| invalid(format!("{name}: '{value}' is not a timestamp such as 2026-01-31T12:00:00Z")))?;
            let timestamp = ScalarValue::TimestampMillisecond(Some(time.as_millisecond()), Some("UTC".into()));
            Ok(compare(col(column), op, lit(timestamp)))
        }
        DataType::Int32 => {
            let number: i32 = value.parse().map_err(|_| invalid(format!("{name}: '{value}' is not a number")))?;
            Ok(compare(col(column), op, lit(number)))
        }
        _ => {
            let number: i64 = value.parse().map_err(|_| invalid(format!("{name}: '{value}' is not a number")))?;
            Ok(compare(col(column), op, lit(number)))
        }
    }
}

/// Matches events that name an entity of an incident, in any field for its kind.
fn any_field(kind: EntityKind, name: &str) -> Expr {
    let terms = entity::fields_for_kind(kind)
        .map(|field| functions::matches().call(vec![col("fields"), lit(field), lit(name)]));
    terms.reduce(Expr::or).unwrap_or(lit(false))
}

fn compare(left: Expr, op: Op, right: Expr) -> Expr {
    match op {
        Op::Is => left.eq(right),
        Op::IsNot => left.not_eq(right),
        Op::Less => left.lt(right),
        Op::AtMost => left.lt_eq(right),
        Op::More => left.gt(right),
        Op::AtLeast => left.gt_eq(right),
    }
}

fn text_term(column: &str, op: Op, value: &str) -> Result<Expr, ArchiveError> {
    if op != Op::Is {
        return Err(invalid(format!("{column} is a text: it can only be compared with : or !=")));
    }
    if column == "src_address" && value.contains('/') {
        return Ok(functions::in_network().call(vec![col(column), lit(value)]));
    }
    // An event may have several services, which the column joins by commas.
    if column == "service" {
        let patterns = [format!("{value},*"), format!("*,{value}"), format!("*,{value},*")];
        return Ok(patterns.iter().fold(like(col(column), value), |any, one| any.or(like(col(column), one))));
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
    let mut sql = String::with_capacity(pattern.len());
    for character in pattern.chars() {
        match character {
            '*' => sql.push('%'),
            '?' => sql.push('_'),
            '%' | '_' | '\\' => sql.extend(['\\', character]),
            other => sql.push(other),
        }
    }
    // The arguments: not negated, no custom escape character, case-insensitive.
    Expr::Like(Like::new(false, Box::new(expr), Box::new(lit(sql)), None, true))
}

/// Builds the term for a field that is not a column and so lies in the JSON object of the column `fields`.
fn json_field_term(name: &str, op: Op, value: &str, quoted: bool) -> Result<Expr, ArchiveError> {
    let text = || functions::field().call(vec![col("fields"), lit(name)]);
    if op == Op::Is {
        if value == "*" && !quoted {
            return Ok(text().is_not_null());
        }
        return Ok(functions::matches().call(vec![col("fields"), lit(name), lit(value)]));
    }
    let number: f64 = value.parse().map_err(|_| invalid(format!("{name}: '{value}' is not a number")))?;
    Ok(compare(try_cast(text(), DataType::Float64), op, lit(number)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn entities_of_incidents_are_searched_in_their_fields() {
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
    fn terms_stand_side_by_side() {
        let text = |query: &str| parse(query).unwrap().unwrap().to_string();
        assert_eq!(text("user_name:Ann"), r#"user_name = Utf8("ann")"#);
        assert_eq!(text("user:a or user:b severity>=3"), text("user:a or (user:b and severity>=3)"));
        assert_eq!(text("NOT user:a b"), text("(not user:a) and b"));
        assert_eq!(text("x:\"(a) \\\" b\""), r#"matches(fields, Utf8("x"), Utf8("(a) " b"))"#);
        assert!(parse("  ").unwrap().is_none());
    }

    #[test]
    fn a_question_is_widened_where_a_field_must_be_a_whole_text() {
        let cases = [
            ("message:\"Failed password\"", Some("message:\"*Failed password*\"")),
            ("(user:ann or x.y!=b) \"a b\"", Some("( user:*ann* or x.y!=b ) \"a b\"")),
            ("message:*x* severity_id>=3 x:5 address:10.0.0.0/8", None),
        ];
        for (query, wide) in cases {
            assert_eq!(widened(query).as_deref(), wide, "{query}");
            assert!(wide.is_none_or(|wide| parse(wide).is_ok()));
        }
        assert_eq!(
            non_column_fields("usr:ann user:ann process.name:x text"),
            ["process.name", "usr"].map(Into::into).into()
        );
    }

    #[test]
    fn the_ways_of_other_languages_get_advice() {
        let advice: Vec<String> =
            likely_slips("10.0.0.0/8 user:a,b status:failed status:Failure x:\"a,b\" a/b").collect();
        let endings = ["address:10.0.0.0/8", "(user:a or user:b)", "success and failure"];
        assert_eq!(advice.len(), endings.len());
        assert!(advice.iter().zip(endings).all(|(advice, ending)| advice.ends_with(ending)), "{advice:?}");
    }

    #[test]
    fn what_is_wrong_is_said() {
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
        fn arbitrary_questions_never_panic(query in "\\PC{0,60}", terms in "[a:()\"<>=!* notr]{0,40}") {
            let _ = parse(&query);
            let _ = parse(&terms);
        }
    }
}
