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
pub(crate) fn statements(text: &str) -> Vec<(&str, Vec<Token>)> {
    let mut all = Vec::new();
    let mut tokens = Vec::new();
    let mut start = text;
    let mut rest = text;
    loop {
        let (token, after) = next(rest);
        match token {
            Some(Token::Symbol(';')) | None => {
                let end = start.len() - after.len() - usize::from(token.is_some());
                all.extend((!tokens.is_empty()).then(|| (&start[..end], std::mem::take(&mut tokens))));
                if token.is_none() {
                    return all;
                }
                start = after;
            }
            Some(token) => tokens.push(token),
        }
        rest = after;
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_' || !letter.is_ascii()
}

fn next(text: &str) -> (Option<Token>, &str) {
    let text = skip_space(text);
    let Some(first) = text.chars().next() else { return (None, text) };
    let after = &text[first.len_utf8()..];
    let (token, rest) = match first {
        '\'' | '"' => quoted(after, first, false),
        'e' | 'E' if after.starts_with('\'') => quoted(&after[1..], '\'', true),
        '$' => dollar(text),
        _ if is_in_word(first) => {
            let (word, rest) = text.split_at(text.find(|one| !is_in_word(one) && one != '$').unwrap_or(text.len()));
            (Token::Word(word.to_ascii_lowercase()), rest)
        }
        _ => (Token::Symbol(first), after),
    };
    (Some(token), rest)
}

fn skip_space(mut text: &str) -> &str {
    let mut depth = 0_usize;
    loop {
        text = if let Some(rest) = text.strip_prefix("/*") {
            depth += 1;
            rest
        } else if let Some(rest) = text.strip_prefix("*/").filter(|_| depth > 0) {
            depth -= 1;
            rest
        } else if depth == 0 && text.starts_with("--") {
            text.trim_start_matches(|one| one != '\n' && one != '\r')
        } else if let Some(rest) = text.strip_prefix(|one: char| depth > 0 || one.is_ascii_whitespace()) {
            rest
        } else {
            return text;
        };
    }
}

fn quoted(text: &str, quote: char, has_escapes: bool) -> (Token, &str) {
    let mut content = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter == quote && !letters.as_str().starts_with(quote) {
            break;
        }
        content.extend(if letter == quote || has_escapes && letter == '\\' { letters.next() } else { Some(letter) });
    }
    (Token::Quoted(content), letters.as_str())
}

/// Reads `$1`, or `$tag$…$tag$`.
fn dollar(text: &str) -> (Token, &str) {
    let after = &text[1..];
    let (digits, rest) = after.split_at(after.find(|one: char| !one.is_ascii_digit()).unwrap_or(after.len()));
    if !digits.is_empty() {
        return (Token::Parameter(digits.parse().unwrap_or(usize::MAX)), rest);
    }
    let Some(body) = after.trim_start_matches(is_in_word).strip_prefix('$') else { return (Token::Symbol('$'), after) };
    let (content, rest) = body.split_once(&text[..text.len() - body.len()]).unwrap_or((body, ""));
    (Token::Quoted(content.to_owned()), rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_semicolon_ends_a_statement() {
        let first = r#"SELECT ';''a', E'\';', "a;", $x$;$$;$x$ /* ; /* ; */ ; */ -- ;"#.to_owned() + "\n";
        let text = format!("{first};; SELECT $12; -- end");
        let all = statements(&text);
        assert_eq!(all.iter().map(|(text, _)| *text).collect::<Vec<_>>(), [&first, " SELECT $12"]);
        assert_eq!(all[0].1[1], Token::Quoted(";'a".into()));
        assert_eq!(all[1].1[1], Token::Parameter(12));
    }
}
