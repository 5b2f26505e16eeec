//! Parses list filters: comparisons joined by `AND`, a subset of AIP-160, such as `city = "Basel" AND name = "An*"`.

use api::types::Condition;
use model::index::Compare;

/// The operators, also as other languages write them. Each must precede its prefixes.
const COMPARISONS: [(&str, Compare); 8] = [
    ("==", Compare::Equal),
    ("<>", Compare::NotEqual),
    ("!=", Compare::NotEqual),
    ("<=", Compare::LessOrEqual),
    (">=", Compare::GreaterOrEqual),
    ("=", Compare::Equal),
    ("<", Compare::Less),
    (">", Compare::Greater),
];
const CONDITIONS_MAX: usize = 16;

pub(crate) fn parse(text: &str) -> Result<Vec<Condition>, String> {
    let mut conditions = Vec::new();
    let mut rest = text.trim_start();
    loop {
        let (condition, after) = condition(rest)?;
        conditions.push(condition);
        if conditions.len() > CONDITIONS_MAX {
            return Err(format!("at most {CONDITIONS_MAX} comparisons"));
        }
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(conditions);
        }
        let (word, after) = rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
        if !word.eq_ignore_ascii_case("and") {
            return Err(format!("expected AND, found '{}'", excerpt(rest)));
        }
        rest = after.trim_start();
    }
}

fn condition(text: &str) -> Result<(Condition, &str), String> {
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-');
    let (field, rest) = text.split_at(text.find(|letter| !is_name(letter)).unwrap_or(text.len()));
    if field.is_empty() {
        return Err(format!("expected the name of a field, found '{}'", excerpt(text)));
    }
    let rest = rest.trim_start();
    let found = COMPARISONS.iter().find_map(|(sign, compare)| Some((*compare, rest.strip_prefix(sign)?)));
    let (compare, rest) =
        found.ok_or_else(|| format!("'{}' needs one of =, !=, <, <=, >, >= and a value", excerpt(field)))?;
    let (value, is_quoted, rest) = value(rest.trim_start())?;
    let field = field.to_owned();
    if value == "null" && !is_quoted {
        return Ok((Condition { field, compare, value: None }, rest));
    }
    // Service codes such as `*21*` begin with a star too, but have no letters.
    if compare == Compare::Equal
        && value.starts_with('*')
        && value.ends_with('*')
        && value.contains(char::is_alphabetic)
    {
        return Err(format!("'{}': only the beginning of a text can be matched, as in \"An*\"", excerpt(&value)));
    }
    let (compare, value) = match value.strip_suffix('*') {
        // A trailing `*` makes a prefix match, unless a backslash escapes it.
        Some(start) if compare == Compare::Equal => match start.strip_suffix('\\') {
            Some(start) => (compare, format!("{start}*")),
            None => (Compare::Prefix, start.to_owned()),
        },
        _ => (compare, value),
    };
    Ok((Condition { field, compare, value: Some(value) }, rest))
}

/// Reads a value: a JSON string, or everything up to the next space. Returns also whether it was quoted, and the rest.
fn value(text: &str) -> Result<(String, bool, &str), String> {
    if text.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        return match strings.next() {
            Some(Ok(value)) => Ok((value, true, &text[strings.byte_offset()..])),
            _ => Err(format!("{} is not a valid JSON string", excerpt(text))),
        };
    }
    let (value, rest) = text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()));
    if value.is_empty() {
        return Err("a value is missing at the end".into());
    }
    if value.starts_with('\'') {
        return Err(format!("{} needs double quotes", excerpt(text)));
    }
    Ok((value.to_owned(), false, rest))
}

fn excerpt(text: &str) -> String {
    text.chars().take(32).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn of(field: &str, compare: Compare, value: Option<&str>) -> Condition {
        Condition { field: field.into(), compare, value: value.map(str::to_owned) }
    }

    #[test]
    fn comparisons_are_read_as_people_write_them() {
        let expected = vec![
            of("city", Compare::Equal, Some("St. \"Gallen\"")),
            of("age", Compare::GreaterOrEqual, Some("-3")),
            of("name", Compare::Prefix, Some("An")),
            of("left", Compare::NotEqual, None),
        ];
        assert_eq!(parse(r#"city = "St. \"Gallen\"" AND age>=-3 and name="An*"   AND left != null "#), Ok(expected));
        assert_eq!(parse(r#"a="5\\*" AND b="null""#).unwrap()[0], of("a", Compare::Equal, Some("5*")));
        assert_eq!(parse(r#"a=="Zoe" AND b<>"Zoe""#), parse(r#"a="Zoe" AND b!="Zoe""#));
        assert_eq!(parse(r#"a="*21*""#).unwrap(), [of("a", Compare::Prefix, Some("*21"))]);
        assert_eq!(parse(r#"b="null""#).unwrap(), [of("b", Compare::Equal, Some("null"))]);
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let wrong = [
            ("", "expected the name"),
            ("city", "needs one of"),
            ("city = ", "a value is missing"),
            ("city = \"x", "not a valid JSON string"),
            ("city = x OR age = 3", "expected AND, found 'OR"),
            ("city = x AND", "expected the name"),
            ("name = \"*nn*\"", "only the beginning"),
            ("city = 'Basel'", "needs double quotes"),
        ];
        for (text, why) in wrong {
            let message = parse(text).unwrap_err();
            assert!(message.contains(why), "{text}: {message}");
        }
        assert!(parse(&vec!["a=1"; CONDITIONS_MAX + 1].join(" AND ")).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in "\\PC{0,40}") {
            let _ = parse(&text);
        }
    }
}
