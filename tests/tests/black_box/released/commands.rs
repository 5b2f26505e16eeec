//! The binary accepts the commands and flags of the third and fourth releases. Each call ends with `--help`, so it has
//! no effect.

use super::read_release_file;
use crate::harness::{holdfast, output_text};
use std::collections::BTreeSet;

/// Returns the parts of a line of `commands.txt` that the program does not know.
fn unsupported_parts(line: &str) -> Vec<String> {
    let (flags, command): (Vec<&str>, Vec<&str>) = line.split(' ').partition(|word| word.starts_with("--"));
    let help = |extra: &[&str]| holdfast(&[&command[..], extra, &["--help"]].concat());
    let page = help(&[]);
    if !page.status.success() {
        return vec![command.join(" ")];
    }
    let page = output_text(&page);
    // An option begins its line, at most after its short form. Other lines may mention flags of other commands.
    let options = page.lines().filter(|line| line.trim_start().starts_with('-'));
    let listed: Vec<&str> = options.filter_map(|line| line.split(' ').find(|word| word.starts_with("--"))).collect();
    // A renamed flag stays as an alias, which the help does not list.
    let is_refused = |flag: &&str| output_text(&help(&[&format!("{flag}=1")])).contains("unexpected argument");
    let refused = flags.into_iter().filter(|flag| !listed.contains(flag)).filter(is_refused);
    refused.map(|flag| format!("{} {flag}", command.join(" "))).collect()
}

#[test]
fn cli_accepts_commands_and_flags_of_earlier_releases() {
    let commands = ["45b0837b", "a3cf2b85"].map(|release| read_release_file(release, "commands.txt"));
    assert_eq!(commands.each_ref().map(|commands| commands.lines().count()), [293, 312]);
    // Most lines are the same in both.
    let lines: BTreeSet<&str> = commands.iter().flat_map(|commands| commands.lines()).collect();
    assert_eq!(lines.into_iter().flat_map(unsupported_parts).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn cli_compatibility_check_detects_removed_command_or_flag() {
    assert_eq!(unsupported_parts("cluster shrink --api"), ["cluster shrink"]);
    assert_eq!(unsupported_parts("cluster nodes --api --colour --json"), ["cluster nodes --colour"]);
}
