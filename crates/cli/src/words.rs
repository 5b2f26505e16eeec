//! Leads newcomers to the right command, from the words that other programs have taught them.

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

pub fn translate(mut line: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    let word = line.get(1).and_then(|word| word.to_str()).unwrap_or_default().to_owned();
    if let Some((_, meant)) = SYNONYMS.iter().find(|(known, _)| *known == word) {
        line.splice(1..2, meant.split(' ').map(OsString::from));
    } else if let Some((_, commands)) = HINTS.iter().find(|(known, _)| known.split(' ').any(|one| one == word)) {
        let text =
            format!("there is no command '{word}'; you may want\n  holdfast {}\n", commands.join("\n  holdfast "));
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
}
