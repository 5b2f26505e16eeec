//! Splits a text into statements and their tokens, with PostgreSQL's rules for quotes and comments.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// A keyword, a name or a number, in lower case.
    Word(String),
    /// The content of a quoted name or constant.
    Quoted(String),
    Parameter(usize),
    Symbol(char),
}

/// Returns the text and the tokens of each statement that has any. An open quote or comment lasts to the end.
pub(crate) fn split_statements(text: &str) -> Vec<(&str, Vec<Token>)> {
    let mut result = Vec::new();
    let mut tokens = Vec::new();
    let mut start = text;
    let mut rest = text;
    loop {
        let (token, after) = next_token(rest);
        match token {
            Some(Token::Symbol(';')) | None => {
                let end = start.len() - after.len() - usize::from(token.is_some());
                result.extend((!tokens.is_empty()).then(|| (&start[..end], std::mem::take(&mut tokens))));
                if token.is_none() {
                    return result;
                }
                start = after;
            }
            Some(token) => tokens.push(token),
        }
        rest = after;
    }
}

fn is_word_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
}

fn next_token(text: &str) -> (Option<Token>, &str) {
    let text = skip_whitespace_and_comments(text);
    let Some(first) = text.chars().next() else { return (None, text) };
    let after = &text[first.len_utf8()..];
    let (token, rest) = match first {
        '\'' | '"' => read_quoted(after, first, false),
        'e' | 'E' if after.starts_with('\'') => read_quoted(&after[1..], '\'', true),
        '$' => read_dollar(text),
        _ if is_word_char(first) => {
            let (word, rest) = text
                .split_at(text.find(|character| !is_word_char(character) && character != '$').unwrap_or(text.len()));
            (Token::Word(word.to_ascii_lowercase()), rest)
        }
        _ => (Token::Symbol(first), after),
    };
    (Some(token), rest)
}

fn skip_whitespace_and_comments(mut text: &str) -> &str {
    let mut depth = 0_usize;
    loop {
        text = if let Some(rest) = text.strip_prefix("/*") {
            depth += 1;
            rest
        } else if let Some(rest) = text.strip_prefix("*/").filter(|_| depth > 0) {
            depth -= 1;
            rest
        } else if depth == 0 && text.starts_with("--") {
            text.trim_start_matches(|character| character != '\n' && character != '\r')
        } else if let Some(rest) = text.strip_prefix(|character: char| depth > 0 || character.is_ascii_whitespace()) {
            rest
        } else {
            return text;
        };
    }
}

fn read_quoted(text: &str, quote: char, has_escapes: bool) -> (Token, &str) {
    let mut content = String::new();
    let mut chars = text.chars();
    while let Some(character) = chars.next() {
        if character == quote && !chars.as_str().starts_with(quote) {
            break;
        }
        content.extend(if character == quote || has_escapes && character == '\\' {
            chars.next()
        } else {
            Some(character)
        });
    }
    (Token::Quoted(content), chars.as_str())
}

/// Reads `$1`, or `$tag$…$tag$`.
fn read_dollar(text: &str) -> (Token, &str) {
    let after = &text[1..];
    let (digits, rest) =
        after.split_at(after.find(|character: char| !character.is_ascii_digit()).unwrap_or(after.len()));
    if !digits.is_empty() {
        return (Token::Parameter(digits.parse().unwrap_or(usize::MAX)), rest);
    }
    let Some(body) = after.trim_start_matches(is_word_char).strip_prefix('$') else {
        return (Token::Symbol('$'), after);
    };
    let (content, rest) = body.split_once(&text[..text.len() - body.len()]).unwrap_or((body, ""));
    (Token::Quoted(content.to_owned()), rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_splitter_ignores_semicolons_in_quotes_and_comments() {
        let first = r#"SELECT ';''a', E'\';', "a;", $x$;$$;$x$ /* ; /* ; */ ; */ -- ;"#.to_owned() + "\n";
        let text = format!("{first};; SELECT $12; -- end");
        let result = split_statements(&text);
        assert_eq!(result.iter().map(|(text, _)| *text).collect::<Vec<_>>(), [&first, " SELECT $12"]);
        assert_eq!(result[0].1[1], Token::Quoted(";'a".into()));
        assert_eq!(result[1].1[1], Token::Parameter(12));
    }
}
