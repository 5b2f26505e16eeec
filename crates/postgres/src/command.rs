//! Distinguishes queries from the statements that the port serves itself, and refuses those that would write.

use crate::error::{INVALID_ENCODING, LIMIT_EXCEEDED, NOT_SUPPORTED, PgError, READ_ONLY, Result, SYNTAX_ERROR};
use crate::lexer::{self, Token};
use crate::settings::ISOLATION_MESSAGE;
use model::sql::port::SQL_BYTES_MAX;

const WRITE_KEYWORDS: &str = "alter analyze call cluster comment create delete do drop grant import insert lock merge notify \
                      reassign refresh reindex revoke security truncate update vacuum";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Empty,
    Query {
        sql: String,
        parameter_count: usize,
    },
    /// `None` shows all settings.
    Show(Option<String>),
    /// Without a value, the setting is reset to its value at the start of the connection.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    ResetAll,
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// `None` drops all prepared statements.
    Deallocate(Option<String>),
    DiscardAll,
    /// A statement that has no effect here, with its command tag.
    Noop(&'static str),
}

/// Returns each statement of a text, or the error that running it gives.
pub(crate) fn parse(text: &str) -> Vec<Result<Command>> {
    // `pgwire` replaces invalid bytes with this character.
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return vec![Err(PgError::new(INVALID_ENCODING, "the statement is not in UTF-8, or has the character U+FFFD"))];
    }
    let commands: Vec<_> =
        lexer::split_statements(text).iter().map(|(sql, tokens)| parse_statement(sql, tokens)).collect();
    if commands.is_empty() { vec![Ok(Command::Empty)] } else { commands }
}

fn parse_statement(sql: &str, tokens: &[Token]) -> Result<Command> {
    // A keyword is never quoted.
    let words: Vec<&str> =
        tokens.iter().map(|token| if let Token::Word(word) = token { &**word } else { "" }).collect();
    let name = || join_tokens(&tokens[tokens.len() - 1..]);
    Ok(match words[..] {
        ["select" | "with" | "values" | "table" | "from" | "", ..] => parse_query(sql, tokens, &words)?,
        ["begin", "work" | "transaction", ref modes @ ..]
        | ["begin", ref modes @ ..]
        | ["start", "transaction", ref modes @ ..] => check_transaction_modes(modes).map(|()| Command::Begin)?,
        ["commit" | "end"] | ["commit" | "end", "work" | "transaction"] => Command::Commit,
        ["rollback" | "abort"] | ["rollback" | "abort", "work" | "transaction"] => Command::Rollback,
        ["savepoint", _] => Command::Savepoint(name()),
        ["release", _] | ["release", "savepoint", _] => Command::Release(name()),
        ["rollback", .., "to", _] | ["rollback", .., "to", "savepoint", _] => Command::RollbackTo(name()),
        ["set", "transaction", ref modes @ ..]
        | ["set", "session", "characteristics", "as", "transaction", ref modes @ ..] => {
            check_transaction_modes(modes).map(|()| Command::Noop("SET"))?
        }
        ["set", scope @ ("session" | "local"), _, ..] => parse_set(&tokens[2..], scope == "local")?,
        ["set", _, ..] => parse_set(&tokens[1..], false)?,
        ["reset", "all"] => Command::ResetAll,
        ["reset", _, ..] => Command::Set { name: setting_name(&tokens[1..]), value: None, is_local: false },
        ["show", "all"] => Command::Show(None),
        ["show", _, ..] => Command::Show(Some(setting_name(&tokens[1..]))),
        ["deallocate", "all"] | ["deallocate", "prepare", "all"] => Command::Deallocate(None),
        ["deallocate", _] | ["deallocate", "prepare", _] => Command::Deallocate(Some(name())),
        ["discard", "all"] => Command::DiscardAll,
        ["discard", _] => Command::Noop("DISCARD"),
        ["unlisten", _] => Command::Noop("UNLISTEN"),
        ["close", "all"] => Command::Noop("CLOSE CURSOR ALL"),
        _ => return Err(unsupported_error(&words)),
    })
}

fn parse_query(sql: &str, tokens: &[Token], words: &[&str]) -> Result<Command> {
    let write = (0..words.len()).find_map(|index| match words[index..] {
        [verb @ ("insert" | "merge"), "into", ..] | [verb @ "delete", "from", ..]
            if index > 0 && words[index - 1].is_empty() =>
        {
            Some(verb)
        }
        ["update", _, "set", ..] => Some("update"),
        ["into", ..] if index > 0 && words[index - 1] != "as" && tokens[index - 1] != Token::Symbol('.') => {
            Some("select into")
        }
        _ => None,
    });
    let highest_parameter =
        tokens.iter().map(|token| if let Token::Parameter(number) = token { *number } else { 0 }).max();
    match (write, highest_parameter.unwrap_or(0)) {
        (Some(verb), _) => Err(read_only_error(verb)),
        _ if sql.len() > SQL_BYTES_MAX => {
            Err(PgError::new(LIMIT_EXCEEDED, format!("a query has more than {SQL_BYTES_MAX} bytes")))
        }
        (_, count) if count > u16::MAX.into() => {
            Err(PgError::new(LIMIT_EXCEEDED, "a query has more than 65535 parameters"))
        }
        (_, parameter_count) => Ok(Command::Query { sql: sql.to_owned(), parameter_count }),
    }
}

fn check_transaction_modes(mut modes: &[&str]) -> Result<()> {
    loop {
        modes = match modes {
            [] => return Ok(()),
            ["isolation", "level", "read", "committed" | "uncommitted", rest @ ..]
            | ["read", "only" | "write", rest @ ..]
            | ["not", "deferrable", rest @ ..]
            | ["deferrable" | "", rest @ ..] => rest,
            ["isolation" | "snapshot", ..] => return Err(PgError::new(NOT_SUPPORTED, ISOLATION_MESSAGE)),
            _ => {
                return Err(PgError::new(
                    SYNTAX_ERROR,
                    "syntax error: write BEGIN, or BEGIN ISOLATION LEVEL READ COMMITTED",
                ));
            }
        };
    }
}

fn parse_set(tokens: &[Token], is_local: bool) -> Result<Command> {
    let is_word = |token: &Token, word: &str| matches!(token, Token::Word(actual) if actual == word);
    if tokens.iter().any(|token| is_word(token, "interval")) {
        return Err(PgError::new(NOT_SUPPORTED, "this SET is not supported: write SET TIME ZONE 'Asia/Kolkata'"));
    }
    let (name, value) = match tokens.iter().position(|token| is_word(token, "to") || *token == Token::Symbol('=')) {
        Some(index) => (setting_name(&tokens[..index]), &tokens[index + 1..]),
        None => match tokens {
            [time, zone, value @ ..] if is_word(time, "time") && is_word(zone, "zone") => {
                ("timezone".to_owned(), value)
            }
            [names, value @ ..] if is_word(names, "names") => ("client_encoding".to_owned(), value),
            [schema, value @ ..] if is_word(schema, "schema") => ("search_path".to_owned(), value),
            _ => return Err(PgError::new(NOT_SUPPORTED, "this SET is not supported: write SET name = value")),
        },
    };
    let is_default =
        matches!(value, [only] if is_word(only, "default") || is_word(only, "local") && name == "timezone");
    Ok(Command::Set { name, value: (!is_default).then(|| join_tokens(value)), is_local })
}

fn setting_name(tokens: &[Token]) -> String {
    match join_tokens(tokens).to_ascii_lowercase().as_str() {
        "transactionisolationlevel" => "transaction_isolation".into(),
        name => name.into(),
    }
}

/// Joins tokens without spaces, so that `TIME ZONE` is `timezone`.
fn join_tokens(tokens: &[Token]) -> String {
    let text = |token: &Token| match token {
        Token::Word(text) | Token::Quoted(text) => text.clone(),
        Token::Parameter(number) => format!("${number}"),
        Token::Symbol(',') => ", ".into(),
        Token::Symbol(symbol) => symbol.to_string(),
    };
    tokens.iter().map(text).collect()
}

fn read_only_error(verb: &str) -> PgError {
    let verb = verb.to_ascii_uppercase();
    PgError::new(
        READ_ONLY,
        format!("cannot execute {verb} in a read-only transaction: this port only reads; write through the API"),
    )
}

fn unsupported_error(words: &[&str]) -> PgError {
    let hint = match words[0] {
        verb if WRITE_KEYWORDS.split(' ').any(|write| write == verb) => return read_only_error(verb),
        "copy" if !words.contains(&"to") => return read_only_error("copy from"),
        "copy" => "run the SELECT, with psql --csv for a file",
        "declare" | "fetch" | "move" | "close" => "run the SELECT; a driver's fetch size reads its result in parts",
        "prepare" | "execute" => "use the prepared statements of your driver",
        "listen" => "follow the table's change feed through the API",
        "explain" => "docs/reference/sql.md says which conditions use an index",
        "commit" | "end" | "rollback" | "abort" => "write it alone",
        other => return PgError::new(SYNTAX_ERROR, format!("syntax error at or near \"{other:.64}\": write a SELECT")),
    };
    PgError::new(NOT_SUPPORTED, format!("this {} is not supported: {hint}", words[0].to_ascii_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sqlstate_of(sql: &str) -> &'static str {
        parse(sql).remove(0).err().map_or("", |error| error.sqlstate)
    }

    #[test]
    fn sql_write_statements_fail_with_read_only_error() {
        for sql in [
            "/* a */ Insert into calls values (1)",
            "WITH gone AS (DELETE FROM calls RETURNING *) SELECT * FROM gone",
            "WITH a AS (SELECT 1) UPDATE calls SET secs = 1",
            "SELECT * INTO other FROM calls",
            "COPY calls FROM STDIN",
        ] {
            assert_eq!(sqlstate_of(sql), READ_ONLY, "{sql}");
        }
        assert_eq!(sqlstate_of("SELECT 'insert into', 1 AS delete FROM calls"), "");
    }

    #[test]
    fn isolation_levels_above_read_committed_are_rejected() {
        assert_eq!(sqlstate_of("BEGIN ISOLATION LEVEL READ COMMITTED, READ ONLY"), "");
        for sql in ["BEGIN READ ONLY ISOLATION LEVEL SERIALIZABLE", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"] {
            assert_eq!(sqlstate_of(sql), NOT_SUPPORTED, "{sql}");
        }
    }
}
