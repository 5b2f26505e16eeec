//! A test: the `holdfast` commands in the repository's Markdown pages must parse.

use crate::command::parse;
use clap::error::ErrorKind;
use std::path::{Path, PathBuf};

/// The characters that end a command in a shell.
const COMMAND_TERMINATORS: &str = "|&;<>)#";

fn collect_pages(folder: &Path, paths: &mut Vec<PathBuf>) {
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_string_lossy();
        if path.is_dir() && !path.is_symlink() && !name.starts_with('.') && name != "target" && name != "third-party" {
            collect_pages(&path, paths);
        } else if name.ends_with(".md") {
            paths.push(path);
        }
    }
}

/// Splits the beginning of a text into the words of one command. `$(…)` is part of a word.
fn split_words(text: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    let mut depth = 0;
    for character in text.chars() {
        match (character, quote) {
            ('\'' | '"', None) => quote = Some(character),
            (_, Some(open)) if character == open => quote = None,
            (_, None) if depth == 0 && COMMAND_TERMINATORS.contains(character) => break,
            (' ', None) if depth == 0 => words.push(String::new()),
            _ => {
                depth +=
                    i32::from(quote.is_none() && character == '(') - i32::from(quote.is_none() && character == ')');
                words.last_mut().unwrap().push(character);
            }
        }
    }
    // A `2` belongs to the redirection `2>`, if the text has one.
    words.retain(|word| !["", "…", "2"].contains(&word.as_str()) || (word == "2" && !text.contains(" 2>")));
    words
}

/// Returns the commands of a page that the parser rejects. Inline code may omit arguments; fenced blocks may not.
fn rejected_commands(page: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let mut is_block = false;
    for line in page.replace("\\\n", " ").lines() {
        is_block ^= line.trim_start().starts_with("```");
        let code: Vec<&str> = if is_block { vec![line] } else { line.split('`').skip(1).step_by(2).collect() };
        for (code, (start, _)) in
            code.iter().flat_map(|code| code.match_indices("holdfast ").map(move |position| (code, position)))
        {
            let before = code[..start].trim_end();
            let is_command =
                before.is_empty() || before.ends_with(['(', '|', '&', ';', '$']) || before.ends_with("./dev");
            let is_assigned = code[..start].ends_with(' ') && before.split(' ').all(|word| word.contains('='));
            let mut words = split_words(&code[start..]);
            if let Some(flag) =
                words.last_mut().filter(|word| !is_block && word.starts_with("--") && !word.contains('='))
            {
                flag.push_str("=VALUE");
            }
            let Err(error) = parse(words.iter().map(Into::into).collect()) else { continue };
            let is_placeholder = || {
                words.iter().any(|word| {
                    word.contains(['$', '…'])
                        || word.ends_with("=VALUE")
                        || word.chars().all(|c| c.is_ascii_uppercase())
                })
            };
            let is_valid = match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
                ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand | ErrorKind::ArgumentConflict => false,
                ErrorKind::ValueValidation => is_placeholder(),
                ErrorKind::InvalidValue if !error.to_string().contains("a value is required") => is_placeholder(),
                _ => !is_block || code.contains('…'),
            };
            if (is_command || is_assigned) && !is_valid {
                errors.push(format!("{}: {}", words.join(" "), error.to_string().lines().next().unwrap()));
            }
        }
    }
    errors
}

#[test]
fn all_holdfast_commands_in_documentation_are_valid() {
    let mut paths = Vec::new();
    collect_pages(Path::new("../.."), &mut paths);
    assert!(paths.iter().any(|path| path.starts_with("../../cluster/rules")) && paths.len() > 50, "{paths:?}");
    // The texts on that page that begin with `holdfast` are markers in stored files.
    paths.retain(|path| !path.ends_with("docs/data-on-disk.md"));
    let check_page = |path: &PathBuf| {
        let rejected = rejected_commands(&std::fs::read_to_string(path).unwrap());
        rejected.iter().map(|error| format!("{}: {error}\n", path.display())).collect::<String>()
    };
    let rejected: String = paths.iter().map(check_page).collect();
    assert!(rejected.is_empty(), "\n{rejected}");
}

#[test]
fn documentation_check_detects_invalid_commands() {
    for invalid in [
        "Run `holdfast incidents mutes`.",
        "```sh\nX=$(holdfast users list \\\n  --colour) # a comment\n```",
        "```sh\nA=b holdfast users create ann\n```",
        "`holdfast tables show contacts`",
    ] {
        assert_eq!(rejected_commands(invalid).len(), 1, "{invalid}");
    }
    let valid =
        "`holdfast users create`, the user `holdfast` too\n```sh\nholdfast records find a/b 'x > 1' | head\n```";
    assert_eq!(rejected_commands(valid), [""; 0]);
}
