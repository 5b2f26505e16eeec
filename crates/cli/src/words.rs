//! Suggests the right command for words that newcomers know from other tools.

use clap::error::{Error, ErrorKind};
use std::ffi::OsString;

pub const FIRST: &str = concat!(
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
const VERBS: [&str; 5] = [
    "list ls find search status",
    "show get describe info cat",
    "create add new insert put",
    "change update edit set modify alter",
    "delete remove rm drop close",
];
/// The verbs of `recordings` for which a client of S3 is needed.
const TRANSFERS: &str = "get put download upload play cat cp copy delete remove rm";

/// Returns advice if a command lacks a verb, and has one that means the same.
fn other_verb(parser: &clap::Command, noun: &str, verb: &str) -> Option<String> {
    let command = parser.find_subcommand(noun).filter(|command| command.find_subcommand(verb).is_none())?;
    let has = |verbs: &str| verbs.split(' ').any(|one| one == verb);
    if noun == "recordings" && has(TRANSFERS) {
        let ways = "holdfast s3-credentials, and then any client of S3, such as `aws s3 cp`";
        return Some(format!("{ways}\n  holdfast recordings show, for the metadata"));
    }
    let known = VERBS.into_iter().find(|verbs| has(verbs))?.split(' ');
    let known = known.filter(|one| command.get_subcommands().any(|known| known.get_name() == *one));
    let advice = Vec::from_iter(known.map(|one| format!("holdfast {noun} {one}"))).join("\n  ");
    (!advice.is_empty()).then_some(advice)
}

pub fn translate(parser: &clap::Command, mut line: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    let word = line.get(1).and_then(|word| word.to_str()).unwrap_or_default().to_owned();
    if let Some((_, meant)) = SYNONYMS.iter().find(|(known, _)| *known == word) {
        line.splice(1..2, meant.split(' ').map(OsString::from));
    } else if let Some((_, commands)) = HINTS.iter().find(|(known, _)| known.split(' ').any(|one| one == word)) {
        let text =
            format!("there is no command '{word}'; you may want\n  holdfast {}\n", commands.join("\n  holdfast "));
        return Err(Error::raw(ErrorKind::InvalidSubcommand, text));
    } else if let Some(verb) = line.get(2).and_then(|verb| verb.to_str())
        && let Some(advice) = other_verb(parser, &word, verb)
    {
        let text = format!("there is no command '{word} {verb}'; you may want\n  {advice}\n");
        return Err(Error::raw(ErrorKind::InvalidSubcommand, text));
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::tests::{parsed, parser};

    #[test]
    fn each_word_leads_to_commands_that_exist_and_hides_none() {
        assert!(parsed("whoami --json").is_ok());
        assert_eq!(parsed("version").unwrap_err().kind(), ErrorKind::DisplayVersion);
        for (words, commands) in HINTS {
            assert!(words.split(' ').all(|word| parser().find_subcommand(word).is_none()), "{words}");
            for command in commands {
                assert_eq!(
                    parsed(&format!("{command} --help")).unwrap_err().kind(),
                    ErrorKind::DisplayHelp,
                    "{command}"
                );
            }
        }
    }

    #[test]
    fn an_error_names_the_slip() {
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
            let error = parsed(line).unwrap_err().to_string();
            assert!(error.contains(advice), "{line}: {error}");
        }
    }
}
