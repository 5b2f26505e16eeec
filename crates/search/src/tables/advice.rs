//! Rewords the engine's errors about common mistakes, so that they say what to write instead.

pub(super) fn reword(error: String) -> String {
    if let Some((name, _)) = error.split_once("Invalid function '").and_then(|(_, rest)| rest.split_once('\'')) {
        // The engine suggests the nearest name, however far it is.
        let instead = match name {
            "date" => "write CAST(x AS DATE)",
            "to_local_time" => "times are in the zone of the query already; for another, write x AT TIME ZONE 'UTC'",
            "string_agg" | "array_agg" | "group_concat" => "select the rows, and join their values in your program",
            "fold" | "unaccent" => "lower(x) and ILIKE ignore case, but not accents",
            _ => "docs/reference/sql.md lists the functions",
        };
        return format!("there is no function '{name}': {instead}");
    }
    if let Some(why) = error.strip_prefix("SQL error: ParserError(\"").and_then(|rest| rest.strip_suffix("\")")) {
        let hint = "; a name with a hyphen needs double quotes, as in \"calls-restored\"";
        return format!(
            "syntax error: {}{}",
            why.replace("\\\"", "\""),
            if why.contains("found: -") { hint } else { "" }
        );
    }
    if error.contains("Projections require unique expression names") {
        return "two columns have the same name: rename one with AS, as in SELECT at, at::date AS day".into();
    }
    match error.strip_prefix("Arrow error: Parser error: ") {
        Some(why) if why.contains("timestamp") => format!("{why}; write a time as '2026-12-29 09:00:00'"),
        _ => error,
    }
}
