//! PostgreSQL's text format for one-dimensional arrays, such as `{a,"b c",NULL}`.

const WHITESPACE: [char; 6] = [' ', '\t', '\n', '\r', '\x0b', '\x0c'];

pub fn format(elements: &[Option<String>]) -> String {
    let is_special = |character| "{},\"\\".contains(character) || WHITESPACE.contains(&character);
    let element = |element: &Option<String>| match element {
        None => "NULL".to_owned(),
        Some(text) if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(is_special) => {
            format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        }
        Some(text) => text.clone(),
    };
    format!("{{{}}}", elements.iter().map(element).collect::<Vec<_>>().join(","))
}

/// Returns `None` if the text is not a one-dimensional array.
pub fn parse(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim_matches(WHITESPACE).strip_prefix('{')?.strip_suffix('}')?.trim_matches(WHITESPACE);
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (element, after) = rest.strip_prefix('"').map_or_else(|| take_unquoted(rest), take_quoted)?;
        elements.push(element);
        rest = after.trim_start_matches(WHITESPACE);
        if !rest.is_empty() {
            rest = Some(rest.strip_prefix(',')?.trim_start_matches(WHITESPACE)).filter(|next| !next.is_empty())?;
        }
    }
    Some(elements)
}

fn take_unquoted(text: &str) -> Option<(Option<String>, &str)> {
    let (element, rest) = text.split_at(text.find(',').unwrap_or(text.len()));
    let element = element.trim_end_matches(WHITESPACE);
    let is_valid = !element.is_empty() && !element.contains(['{', '}', '"', '\\']);
    is_valid.then(|| ((!element.eq_ignore_ascii_case("null")).then(|| element.to_owned()), rest))
}

fn take_quoted(text: &str) -> Option<(Option<String>, &str)> {
    let mut characters = text.chars();
    let mut element = String::new();
    loop {
        match characters.next()? {
            '"' => return Some((Some(element), characters.as_str())),
            '\\' => element.push(characters.next()?),
            character => element.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn malformed_postgres_arrays_are_rejected() {
        for text in ["", "a", "{a", "{a,}", "{,a}", "{{1},{2}}", "{\"a\"b}", "{\"a}"] {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(parse(" { a b , null } "), Some(vec![Some("a b".into()), None]));
    }

    proptest! {
        #[test]
        fn postgres_arrays_round_trip_through_text(elements in prop::collection::vec(prop::option::of(r#"null|[a {},"\\\né]{0,4}"#), 0..4)) {
            prop_assert_eq!(parse(&format(&elements)), Some(elements));
        }
    }
}
