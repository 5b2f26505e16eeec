//! Suggests the right command for words that newcomers know from other tools.

use clap::error::{Error, ErrorKind};
use std::ffi::OsString;

pub const FIRST_STEPS: &str = concat!(
    "  holdfast dev                  Try it, with sample data\n",
    "  holdfast init FOLDER --safe   Create a cluster with its safeguards on\n",
    "  holdfast login NAME           Log in\n",
    "  holdfast apply FILE           Set up the company or a customer\n",
    "  holdfast status               See what needs attention\n",
);

const SYNONYMS: [(&str, &str); 3] = [("whoami", "account show"), ("version", "--version"), ("health", "status")];

const HINTS: [(&str, &[&str]); 12] = [
    ("grant revoke", &["access request", "access grant", "access revoke"]),
    ("export dump", &["records export", "describe", "settings pull"]),
    ("import load", &["records import", "settings import"]),
    ("query select find", &["sql", "records find"]),
    ("get put delete", &["records get", "records put", "records delete"]),
    ("config configure", &["settings", "check-config"]),
    ("plan diff setup", &["apply --plan", "settings push --plan"]),
    ("rollback undo", &["settings rollback", "restore"]),
    ("nodes node", &["cluster nodes", "cluster add-node"]),
    ("logs log", &["audit list", "events search"]),
    ("passwd password", &["account change-password"]),
    ("serve run", &["start", "dev"]),
];

/// Verbs that mean nearly the same. A command that lacks one of them may have another.
const VERB_SYNONYMS: [&str; 5] = [
    "list ls find search status",
    "show get describe info cat",
    "create add new insert put",
    "change update edit set modify alter",
    "delete remove rm drop close",
];
/// The verbs of `recordings` for which a client of S3 is needed.
const S3_VERBS: &str = "get put download upload play cat cp copy delete remove rm";

/// Returns advice if a command lacks a verb, and has one that means the same.
fn suggest_verb(parser: &clap::Command, noun: &str, verb: &str) -> Option<String> {
    let command = parser.find_subcommand(noun).filter(|command| command.find_subcommand(verb).is_none())?;
    let has = |verbs: &str| verbs.split(' ').any(|candidate| candidate == verb);
    if noun == "recordings" && has(S3_VERBS) {
        let ways = "holdfast s3-credentials, and then any client of S3, such as `aws s3 cp`";
        return Some(format!("{ways}\n  holdfast recordings show, for the metadata"));
    }
    let synonyms = VERB_SYNONYMS.into_iter().find(|verbs| has(verbs))?.split(' ');
    let synonyms =
        synonyms.filter(|candidate| command.get_subcommands().any(|synonyms| synonyms.get_name() == *candidate));
    let advice = Vec::from_iter(synonyms.map(|candidate| format!("holdfast {noun} {candidate}"))).join("\n  ");
    (!advice.is_empty()).then_some(advice)
}

pub fn translate(parser: &clap::Command, mut line: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    let word = line.get(1).and_then(|word| word.to_str()).unwrap_or_default().to_owned();
    if let Some((_, replacement)) = SYNONYMS.iter().find(|(keywords, _)| *keywords == word) {
        line.splice(1..2, replacement.split(' ').map(OsString::from));
    } else if let Some((_, commands)) =
        HINTS.iter().find(|(keywords, _)| keywords.split(' ').any(|candidate| candidate == word))
    {
        let text =
            format!("there is no command '{word}'; you may want\n  holdfast {}\n", commands.join("\n  holdfast "));
        return Err(Error::raw(ErrorKind::InvalidSubcommand, text));
    } else if let Some(verb) = line.get(2).and_then(|verb| verb.to_str())
        && let Some(advice) = suggest_verb(parser, &word, verb)
    {
        let text = format!("there is no command '{word} {verb}'; you may want\n  {advice}\n");
        return Err(Error::raw(ErrorKind::InvalidSubcommand, text));
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::tests::{parse_words, parser};

    #[test]
    fn command_hints_suggest_only_existing_commands() {
        assert!(parse_words("whoami --json").is_ok());
        assert_eq!(parse_words("version").unwrap_err().kind(), ErrorKind::DisplayVersion);
        for (words, commands) in HINTS {
            assert!(words.split(' ').all(|word| parser().find_subcommand(word).is_none()), "{words}");
            for command in commands {
                assert_eq!(
                    parse_words(&format!("{command} --help")).unwrap_err().kind(),
                    ErrorKind::DisplayHelp,
                    "{command}"
                );
            }
        }
    }

    #[test]
    fn common_command_line_mistakes_get_advice() {
        for (line, advice) in [
            ("records list acme/calls", "holdfast records find"),
            ("recordings get acme/recordings a.wav", "holdfast s3-credentials"),
            ("users add ann", "holdfast users create"),
            ("tables drop acme/calls", "holdfast tables delete"),
            ("records find acme/Calls", "no capitals, so write acme/calls"),
            ("records find calls", "the tenant and its slash are missing"),
            ("recordings list acme/Recordings", "no capitals, so write acme/recordings"),
            ("recordings show acme/recordings/a.wav a.wav", "an argument of its own"),
            ("tenants change acme --stored-bytes 5GB", "without a unit"),
        ] {
            let error = parse_words(line).unwrap_err().to_string();
            assert!(error.contains(advice), "{line}: {error}");
        }
    }
}
