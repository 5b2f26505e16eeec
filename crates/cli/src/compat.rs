//! Translates the command lines of earlier releases, which scripts rely on, to the current commands.
//!
//! Old command lines are translated before parsing, so help, completions and manual pages show only the current
//! commands. A translation keeps the released defaults, and never leads to a prompt. Flags that only changed their name
//! are aliases instead.

use std::ffi::OsString;

/// Released spellings with their translations; the first that matches applies.
///
/// A spelling that ends with a flag matches if the flag is anywhere in the line, and one that ends with `*` if there is
/// a positional argument. That value moves to the end of the translation, and all other arguments follow it: `records
/// import a.csv --table a/t` becomes `records import a/t a.csv`.
const SPELLINGS: &[(&str, &str)] = &[
    ("renew", "certificates renew"),
    ("check-config *", "check-config --config"),
    ("keys status --config", "root-key show --config"),
    ("keys rotate --config", "root-key rotate --config"),
    ("account login", "login --print-token --no-prompt"),
    ("account passkeys --remove", "account delete-passkey --yes"),
    ("account passkeys", "account list-passkeys"),
    ("account password", "account change-password --no-prompt"),
    ("account second-factor", "account change-totp --no-prompt"),
    ("users end", "users delete --yes"),
    ("programs create --tenant", "service-accounts create --tenant"),
    ("programs create", "service-accounts create --tenant platform"),
    ("programs extend", "service-accounts change"),
    ("programs", "service-accounts"),
    ("access edit", "access change"),
    ("access mine", "access list"),
    ("access waiting", "access list --waiting"),
    ("access all", "access list --all"),
    ("access review --keep", "access reviews keep"),
    ("access review --end", "access reviews revoke"),
    ("access review", "access reviews list"),
    ("access concept --apply", "access policy apply"),
    ("access concept", "access policy show"),
    ("access people *", "access users change"),
    ("access people", "access users list"),
    ("tenants quota", "tenants change"),
    ("records import --table", "records import"),
    ("records export --table", "records export"),
    ("retention set", "retention change --yes"),
    ("erasures records", "erasures create --yes"),
    ("backup plan", "backups status"),
    ("backup now", "backups create"),
    ("backup zone", "backups test"),
    ("backup", "backups"),
    ("restore tables", "restore tables"),
    ("events jobs *", "searches show"),
    ("events jobs", "searches list"),
    ("events cancel", "searches cancel"),
    ("events retention", "events status"),
    ("detection rules", "rules list"),
    ("detection rule", "rules show"),
    ("detection charge", "rules promote"),
    ("pipeline dead-letters drop", "pipeline dead-letters delete --yes"),
    ("incidents status", "incidents set-status"),
    ("incidents severity", "incidents set-severity"),
    ("incidents priority", "incidents set-priority"),
    ("incidents clock", "incidents deadline"),
    ("incidents suppress", "mutes create"),
    ("incidents unsuppress", "mutes delete"),
    ("incidents suppressed", "mutes list"),
    ("escalation who", "escalation on-call"),
    ("escalation runs", "escalation list"),
    ("tickets open", "tickets create"),
    ("notices drop", "notifications delete --yes"),
    ("notices", "notifications"),
    ("escalation check", "escalation policy check"),
    ("escalation apply", "escalation policy apply"),
    ("escalation show", "escalation policy show"),
];

/// Returns a command line in the current spelling. Its first word is the name of the binary.
pub fn translate(parser: &clap::Command, mut line: Vec<OsString>) -> Vec<OsString> {
    if line.len() > 2 && line[1] == "help" {
        line.remove(1);
        line.push("--help".into());
    }
    let translated = SPELLINGS.iter().find_map(|(old, new)| apply_spelling(parser, line.get(1..)?, old, new));
    translated.map_or_else(|| line.clone(), |words| [&line[..1], &words].concat())
}

/// Returns `words` translated from the spelling `old` to `new`, or `None` if they do not match `old`.
fn apply_spelling(parser: &clap::Command, words: &[OsString], old: &str, new: &str) -> Option<Vec<OsString>> {
    let (name, moved) = match old.rsplit_once(' ') {
        Some((name, last)) if last.starts_with(['-', '*']) => (name, Some(last)),
        _ => (old, None),
    };
    let name: Vec<OsString> = name.split(' ').map(OsString::from).collect();
    let mut rest = words.strip_prefix(&name[..])?.to_vec();
    let mut translated: Vec<OsString> = new.split(' ').map(OsString::from).collect();
    // The flags of the new command and its parents tell which words are values of flags, and which are positional.
    let path = translated.iter().scan(parser, |command, word| {
        *command = command.find_subcommand(word)?;
        Some(*command)
    });
    let flags: Vec<&clap::Arg> = path.flat_map(clap::Command::get_arguments).collect();
    match moved {
        Some("*") => translated.push(rest.remove(*positionals(&flags, &rest).first()?)),
        Some(flag) => translated.push(take_flag(&mut rest, flag)?),
        None => {}
    }
    if new.starts_with("root-key") {
        // These were accepted beside --config, and ignored.
        for flag in ["--api", "--ca", "--token", "--login", "--password", "--totp"] {
            take_flag(&mut rest, flag);
        }
    }
    if ["erasures records", "restore tables"].contains(&old) {
        qualify_tables(&flags, &mut rest);
    }
    Some([translated, rest].concat())
}

/// Removes a flag, and returns its value.
fn take_flag(words: &mut Vec<OsString>, flag: &str) -> Option<OsString> {
    let flags = || words.iter().take_while(|word| *word != "--").enumerate();
    let joined = |word: &OsString| Some(word.to_str()?.strip_prefix(flag)?.strip_prefix('=')?.into());
    if let Some((index, value)) = flags().find_map(|(index, word)| Some((index, joined(word)?))) {
        words.remove(index);
        return Some(value);
    }
    let (index, _) = flags().find(|(index, word)| *word == flag && index + 1 < words.len())?;
    words.drain(index..=index + 1).next_back()
}

/// Returns the indexes of the words that are neither flags nor their values.
fn positionals(flags: &[&clap::Arg], words: &[OsString]) -> Vec<usize> {
    let mut indexes = Vec::new();
    let mut index = 0;
    while let Some(word) = words.get(index).map(|word| word.to_string_lossy()) {
        if word == "--" {
            indexes.extend(index + 1..words.len());
            break;
        }
        let matches_word = |flag: &&&clap::Arg| {
            let mut names = flag.get_long().into_iter().chain(flag.get_all_aliases().unwrap_or_default());
            names.any(|name| word.strip_prefix("--") == Some(name))
        };
        match flags.iter().find(matches_word).filter(|flag| flag.get_action().takes_values()) {
            Some(flag) => index += flag.get_num_args().map_or(1, |count| count.min_values()),
            None if word.starts_with('-') => {}
            None => indexes.push(index),
        }
        index += 1;
    }
    indexes
}

/// Turns `TENANT TABLE…` into `TENANT/TABLE…`, also for the tables after `--find`.
fn qualify_tables(flags: &[&clap::Arg], words: &mut Vec<OsString>) {
    let mut tables = positionals(flags, words);
    let Some(&first) = tables.first().filter(|first| !words[**first].to_string_lossy().contains('/')) else { return };
    tables.extend((1..words.len()).filter(|index| words[index - 1] == "--find"));
    for &index in &tables[1..] {
        words[index] = [words[first].clone(), words[index].clone()].join("/".as_ref());
    }
    if tables.len() > 1 {
        words.remove(first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::tests::{parse_words, parser};
    use clap::error::ErrorKind;

    fn translate_line(words: &str) -> String {
        let line = ["holdfast"].into_iter().chain(words.split(' ')).map(OsString::from).collect();
        translate(&parser(), line)[1..].join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn commands_of_previous_release_still_accept_all_their_flags() {
        let is_known = |words: &str| {
            let kind = parse_words(words).err().map(|error| error.kind());
            !matches!(kind, Some(ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand))
        };
        assert!(!is_known("users end --for 1") && !is_known("programs end"));
        let released = std::fs::read_to_string("../../tests/releases/27d2cf5c/commands.txt").unwrap();
        assert_eq!(released.lines().count(), 156);
        for line in released.lines() {
            let (flags, command): (Vec<&str>, Vec<&str>) = line.split(' ').partition(|word| word.starts_with("--"));
            let command = command.join(" ");
            assert_eq!(parse_words(&format!("{command} --help")).unwrap_err().kind(), ErrorKind::DisplayHelp, "{line}");
            for flag in flags {
                // Some flags were valid only beside another argument.
                let needed = match flag {
                    "--new-key" => " --config node.toml",
                    _ if command == "access people" => " ann",
                    _ => "",
                };
                assert!(is_known(&format!("{command}{needed} {flag}=1")), "{command} {flag}");
            }
        }
    }

    #[test]
    fn old_command_lines_translate_to_equivalent_current_ones() {
        for (old, new) in [
            ("programs create p --role soc", "service-accounts create --tenant platform p --role soc"),
            ("programs create p --tenant=a --role soc", "service-accounts create --tenant a p --role soc"),
            ("records import a.csv --key id --table a/t", "records import a/t a.csv --key id"),
            ("keys rotate --api x --json --config n.toml", "root-key rotate --config n.toml --json"),
            ("keys rotate --api x", "keys rotate --api x"),
            ("account passkeys --remove=-x", "account delete-passkey --yes -x"),
            ("access people --api x", "access users list --api x"),
            ("access people --json --superior sue ann", "access users change ann --json --superior sue"),
            ("check-config n.toml", "check-config --config n.toml"),
            ("check-config --config n.toml", "check-config --config n.toml"),
            ("erasures records --api x a t/k/1 --find u f=1", "erasures create --yes --api x a/t/k/1 --find a/u f=1"),
            ("erasures records --find u f=1 a", "erasures create --yes --find a/u f=1"),
            ("restore tables --from b a t u --config n", "restore tables --from b a/t a/u --config n"),
            ("restore tables a --config n", "restore tables a --config n"),
            ("restore tables a/t a/u --config n", "restore tables a/t a/u --config n"),
        ] {
            assert_eq!(translate_line(old), new);
            parse_words(old).unwrap_or_else(|error| panic!("{old}: {error}"));
        }
        assert_eq!(translate_line("help notices list"), "notifications list --help");
    }

    #[test]
    fn legacy_commands_never_prompt_for_input() {
        let page = std::fs::read_to_string("../../docs/reference/command-line.md").unwrap();
        for (old, _) in SPELLINGS {
            assert!(page.contains(&format!("`{}", old.trim_end_matches(" *"))), "{old}");
        }
        for line in std::fs::read_to_string("../../tests/releases/27d2cf5c/commands.txt").unwrap().lines() {
            let words = translate_line(line.split(" --").next().unwrap());
            let help = parse_words(&format!("{words} --help")).unwrap_err().to_string();
            for flag in ["--yes", "--no-prompt"] {
                // `access logs` prompts only if `--sign` has no value, which no release accepted. `records import`
                // prompts only before it removes values.
                let may_ask = ["access logs", "records import"].iter().any(|command| line.starts_with(command));
                let prompts = help.contains(&format!("  {flag}")) && !may_ask;
                assert_eq!(prompts, words.contains(flag), "{line}");
            }
        }
    }
}
