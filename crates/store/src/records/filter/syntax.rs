//! The grammar of filters, after AIP-160 and SQL: `city IN (Basel, Bern) AND (fold(name) = "an*" OR NOT age < 18)`.
//!
//! No word is reserved: a field may be named `not`, `in` or `fold`.

use model::column::{ColumnForm, ColumnName};
use model::index::CompareOp;

/// The operators, also as other languages write them. Each must precede its prefixes.
const COMPARISONS: [(&str, CompareOp); 8] = [
    ("==", CompareOp::Equal),
    ("<>", CompareOp::NotEqual),
    ("!=", CompareOp::NotEqual),
    ("<=", CompareOp::LessOrEqual),
    (">=", CompareOp::GreaterOrEqual),
    ("=", CompareOp::Equal),
    ("<", CompareOp::Less),
    (">", CompareOp::Greater),
];
/// The number of values in a filter. A filter with more is refused.
const VALUES_MAX: usize = 128;
/// The number of parentheses and `NOT`s around a comparison. A filter with more is refused.
const DEPTH_MAX: usize = 16;

/// A filter with the names and texts that were written.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::records) enum FilterExpression<'a> {
    Comparison(FieldComparison<'a>),
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
}

#[derive(Clone, Debug, PartialEq)]
pub(in crate::records) struct FieldComparison<'a> {
    pub field: &'a str,
    pub form: ColumnForm,
    pub compare: CompareOp,
    /// `None` for null.
    pub value: Option<String>,
}

impl<'a> FilterExpression<'a> {
    /// Returns the name of the field of each comparison.
    pub fn field_names(&self) -> Vec<&'a str> {
        match self {
            Self::Comparison(comparison) => vec![comparison.field],
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::field_names).collect(),
            Self::Not(part) => part.field_names(),
        }
    }
}

pub(super) fn parse(text: &str) -> Result<FilterExpression<'_>, String> {
    let mut parser = FilterParser { rest: text.trim_start(), open_parentheses: 0, value_count: 0 };
    let expression = parser.parse_or(0)?;
    if parser.rest.is_empty() { Ok(expression) } else { Err(parser.expected("AND or OR")) }
}

#[derive(Clone, Copy)]
struct FilterParser<'a> {
    /// The text that is still to be read. It does not begin with a space.
    rest: &'a str,
    /// The number of open parentheses.
    open_parentheses: usize,
    value_count: usize,
}

enum Operator {
    Compare(CompareOp),
    /// The `:` of AIP-160.
    Has,
    /// `IN (`.
    In,
    NotIn,
}

impl<'a> FilterParser<'a> {
    fn parse_or(&mut self, depth: usize) -> Result<FilterExpression<'a>, String> {
        let mut parts = vec![self.parse_and(depth)?];
        while self.eat_keyword("or") {
            parts.push(self.parse_and(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { FilterExpression::Any(parts) })
    }

    fn parse_and(&mut self, depth: usize) -> Result<FilterExpression<'a>, String> {
        let mut parts = vec![self.parse_term(depth)?];
        while self.eat_keyword("and") {
            parts.push(self.parse_term(depth)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { FilterExpression::All(parts) })
    }

    fn parse_term(&mut self, depth: usize) -> Result<FilterExpression<'a>, String> {
        if depth > DEPTH_MAX {
            return Err(format!("at most {DEPTH_MAX} levels of parentheses and NOT"));
        }
        if self.eat_symbol("(") {
            self.open_parentheses += 1;
            let inner = self.parse_or(depth + 1)?;
            self.open_parentheses -= 1;
            return if self.eat_symbol(")") { Ok(inner) } else { Err(self.expected("AND, OR or ')'")) };
        }
        let mut lookahead = *self;
        if lookahead.eat_keyword("not") && lookahead.parse_operator().is_none() {
            *self = lookahead;
            return Ok(FilterExpression::Not(Box::new(self.parse_term(depth + 1)?)));
        }
        let name = self.parse_column()?;
        let operator = self.parse_operator();
        if operator.is_none() && self.eat_keyword("is") {
            return Err(format!("write {0} = null or {0} != null", excerpt(name.field)));
        }
        let missing_operator =
            || format!("'{}' needs one of =, !=, <, <=, >, >=, : or IN, and a value", excerpt(name.field));
        match operator.ok_or_else(missing_operator)? {
            Operator::Has if name.form == ColumnForm::Fold => {
                Err(format!("{} is compared with =, not :", excerpt(&name.to_string())))
            }
            Operator::Has if name.form == ColumnForm::Plain => {
                self.parse_comparison(ColumnName { form: ColumnForm::Each, ..name }, CompareOp::Equal, false)
            }
            Operator::Has => self.parse_comparison(name, CompareOp::Equal, false),
            _ if name.form == ColumnForm::Words => {
                Err("words are found with a colon, as in words(name):\"ann\"".into())
            }
            Operator::Compare(compare) => self.parse_comparison(name, compare, false),
            Operator::In => self.parse_in_list(name),
            Operator::NotIn => Ok(FilterExpression::Not(Box::new(self.parse_in_list(name)?))),
        }
    }

    fn parse_column(&mut self) -> Result<ColumnName<'a>, String> {
        let text = self.rest;
        let word = self.peek_word();
        if word.is_empty() {
            return Err(self.expected("the name of a field"));
        }
        let is_call = text[word.len()..].starts_with('(');
        let size = text.find(')').filter(|_| is_call).map_or(word.len(), |end| end + 1);
        let name = ColumnName::parse(&text[..size]);
        if is_call && name.form == ColumnForm::Plain {
            return Err(self.expected("a field, fold(FIELD), each(FIELD) or words(FIELD)"));
        }
        self.skip(size);
        Ok(name)
    }

    /// Reads an operator, or nothing.
    fn parse_operator(&mut self) -> Option<Operator> {
        if let Some((_, compare)) = COMPARISONS.iter().find(|(symbol, _)| self.eat_symbol(symbol)) {
            return Some(Operator::Compare(*compare));
        }
        if self.eat_symbol(":") {
            return Some(Operator::Has);
        }
        let mut lookahead = *self;
        let operator = if lookahead.eat_keyword("not") { Operator::NotIn } else { Operator::In };
        (lookahead.eat_keyword("in") && lookahead.eat_symbol("(")).then(|| {
            *self = lookahead;
            operator
        })
    }

    /// Reads the values of `IN` and the closing parenthesis.
    fn parse_in_list(&mut self, name: ColumnName<'a>) -> Result<FilterExpression<'a>, String> {
        let mut parts = vec![self.parse_comparison(name, CompareOp::Equal, true)?];
        while self.eat_symbol(",") {
            parts.push(self.parse_comparison(name, CompareOp::Equal, true)?);
        }
        if self.eat_symbol(")") { Ok(FilterExpression::Any(parts)) } else { Err(self.expected("',' or ')'")) }
    }

    /// Reads the value of a comparison.
    fn parse_comparison(
        &mut self,
        name: ColumnName<'a>,
        compare: CompareOp,
        is_in_list: bool,
    ) -> Result<FilterExpression<'a>, String> {
        self.value_count += 1;
        if self.value_count > VALUES_MAX {
            return Err(format!("at most {VALUES_MAX} comparisons and values of IN"));
        }
        let (compare, value) = match self.parse_value(is_in_list)? {
            Some(value) if compare == CompareOp::Equal && name.form != ColumnForm::Words => parse_wildcard(value)?,
            value => (compare, value),
        };
        Ok(FilterExpression::Comparison(FieldComparison { field: name.field, form: name.form, compare, value }))
    }

    /// Reads a JSON string, `null`, or everything up to the next space, or to the end of a list or of parentheses.
    fn parse_value(&mut self, is_in_list: bool) -> Result<Option<String>, String> {
        let text = self.rest;
        if text.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
            let Some(Ok(value)) = strings.next() else {
                return Err(format!("{} is not a valid JSON string", excerpt(text)));
            };
            self.skip(strings.byte_offset());
            return Ok(Some(value));
        }
        let is_in_parentheses = is_in_list || self.open_parentheses > 0;
        let is_end = |character: char| {
            character.is_whitespace() || is_in_parentheses && character == ')' || is_in_list && character == ','
        };
        let value = &text[..text.find(is_end).unwrap_or(text.len())];
        if value.is_empty() {
            return Err("a value is missing".into());
        }
        if let Some(advice) = likely_typo(value) {
            return Err(format!("{}: {advice}", excerpt(value)));
        }
        self.skip(value.len());
        Ok((value != "null").then(|| value.to_owned()))
    }

    /// Returns the name or keyword that comes next, which may be empty.
    fn peek_word(&self) -> &'a str {
        let is_name_char = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-');
        let rest = self.rest;
        &rest[..rest.find(|character| !is_name_char(character)).unwrap_or(rest.len())]
    }

    /// Consumes a keyword if it comes next.
    fn eat_keyword(&mut self, keyword: &str) -> bool {
        let is_next = self.peek_word().eq_ignore_ascii_case(keyword);
        self.skip(if is_next { keyword.len() } else { 0 });
        is_next
    }

    /// Consumes an operator or punctuation symbol if it comes next.
    fn eat_symbol(&mut self, symbol: &str) -> bool {
        let is_next = self.rest.starts_with(symbol);
        self.skip(if is_next { symbol.len() } else { 0 });
        is_next
    }

    fn skip(&mut self, size_bytes: usize) {
        let rest = self.rest;
        self.rest = rest[size_bytes..].trim_start();
    }

    fn expected(&self, expectation: &str) -> String {
        format!("expected {expectation}, found '{}'", excerpt(self.rest))
    }
}

/// Returns advice if a value without quotes is probably the syntax of another language. It would silently match nothing.
fn likely_typo(value: &str) -> Option<&'static str> {
    if value.starts_with(['\'', '`', '“', '”', '„', '‘', '’', '«']) {
        Some("a text needs double quotes, the straight ones")
    } else if value != "null" && value.eq_ignore_ascii_case("null") {
        Some("write null in lower case, or put the text in double quotes")
    } else if value.contains("&&") || value.contains("||") || value.ends_with(';') {
        Some("join comparisons with AND or OR and end them with no sign, or put the text in double quotes")
    } else {
        None
    }
}

/// Returns the comparison that `=` stands for: a trailing `*` makes a prefix match, unless a backslash escapes it.
fn parse_wildcard(value: String) -> Result<(CompareOp, Option<String>), String> {
    let Some(prefix) = value.strip_suffix('*') else { return Ok((CompareOp::Equal, Some(value))) };
    // Service codes such as `*21*` begin with a star too, but have no letters.
    if value.starts_with('*') && value.contains(char::is_alphabetic) {
        let advice =
            "only the beginning of a text can be matched, as in \"An*\", or of its words with words(FIELD):\"an\"";
        return Err(format!("'{}': {advice}", excerpt(&value)));
    }
    Ok(match prefix.strip_suffix('\\') {
        Some(prefix) => (CompareOp::Equal, Some(format!("{prefix}*"))),
        None => (CompareOp::Prefix, Some(prefix.to_owned())),
    })
}

fn excerpt(text: &str) -> String {
    text.chars().take(32).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn comparison<'a>(field: &'a str, compare: CompareOp, value: Option<&str>) -> FilterExpression<'a> {
        FilterExpression::Comparison(FieldComparison {
            field,
            form: ColumnForm::Plain,
            compare,
            value: value.map(str::to_owned),
        })
    }

    #[test]
    fn filter_parser_accepts_common_spellings() {
        let expected = FilterExpression::All(vec![
            comparison("city", CompareOp::Equal, Some("St. \"Gallen\"")),
            comparison("age", CompareOp::GreaterOrEqual, Some("-3")),
            comparison("name", CompareOp::Prefix, Some("An")),
            comparison("left", CompareOp::NotEqual, None),
        ]);
        assert_eq!(parse(r#"city = "St. \"Gallen\"" AND age>=-3 and name="An*"   AND left != null "#), Ok(expected));
        assert_eq!(parse(r#"a="5\\*""#), Ok(comparison("a", CompareOp::Equal, Some("5*"))));
        assert_eq!(parse(r#"a="*21*""#), Ok(comparison("a", CompareOp::Prefix, Some("*21"))));
        assert_eq!(parse(r#"b="null""#), Ok(comparison("b", CompareOp::Equal, Some("null"))));
        assert_eq!(parse("not = (030)1,2"), Ok(comparison("not", CompareOp::Equal, Some("(030)1,2"))));
        let equivalent = [
            (r#"a=="Zoe" AND b<>"Zoe""#, r#"a="Zoe" AND b!="Zoe""#),
            ("a=1 OR b=2 AND NOT c=3", "(a=1) or (b=2 and (not(c=3)))"),
            (r#"a IN (1,"x y" , null)"#, r#"a=1 OR a="x y" OR a=null"#),
            ("not NOT IN (1, 2)", "NOT (not=1 OR not=2)"),
            ("NOT in = 1", "NOT (in = 1)"),
            ("phones:+49*", r#"each( phones ) = "+49*""#),
        ];
        for (left, right) in equivalent {
            assert_eq!(parse(left).unwrap(), parse(right).unwrap(), "{left}");
        }
    }

    #[test]
    fn filter_syntax_errors_explain_their_cause() {
        let long = vec!["a=1"; VALUES_MAX + 1].join(" AND ");
        let deep = "NOT (".repeat(9_999);
        let cases = [
            ("", "expected the name"),
            ("city", "needs one of"),
            ("city = ", "a value is missing"),
            ("city IN ()", "a value is missing"),
            ("city = \"x", "not a valid JSON string"),
            ("city = x XOR age = 3", "expected AND or OR, found 'XOR"),
            ("(city = x", "or ')'"),
            ("city = x AND", "expected the name"),
            ("name = \"*nn*\"", "only the beginning"),
            ("city = 'Basel'", "needs double quotes"),
            ("city IN (“Basel”, “Bern”)", "“Basel”: a text needs double quotes"),
            ("city != NULL", "null in lower case"),
            ("city IS NOT NULL", "city != null"),
            ("city=Basel&&age=3", "with AND or OR"),
            ("city = Basel;", "with no sign"),
            ("lower(city) = x", "fold(FIELD)"),
            ("words(city) = x", "with a colon"),
            (long.as_str(), "at most 128"),
            (deep.as_str(), "levels"),
        ];
        for (text, expected) in cases {
            let message = parse(text).unwrap_err();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }

    proptest! {
        #[test]
        fn filter_parser_never_panics(text in "([ a(),:=\"*]|not|in|or|fold|\\PC){0,20}") {
            let _ = parse(&text);
        }
    }
}
