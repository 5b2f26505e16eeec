//! Syslog lines: RFC 5424, RFC 3164 with its common variants, and anything else that is sent to a syslog port.
//!
//! The module is pure. Every line that is not blank is an event. Unreadable parts of its header stay in the message.
//! The caller supplies what is missing: the time of receipt, and the sender's address as the host.

use super::{text, time};
use crate::event::RejectReason;
use std::net::IpAddr;

/// The maximum number of structured data parameters of a line. Others are left out.
const PARAMETERS_MAX: usize = 128;
/// The maximum total length of the names of an element and its parameter, in bytes.
const NAMES_BYTES_MAX: usize = 256;
/// The maximum length of a program's name in bytes.
const PROGRAM_BYTES_MAX: usize = 128;
/// The maximum difference from the time of receipt at which the time of an unset clock is accepted.
const UNSET_CLOCK_SKEW_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// The severities that some systems write before the program.
const SEVERITIES: [&str; 10] = ["emerg", "alert", "crit", "err", "error", "warning", "warn", "notice", "info", "debug"];
/// The further levels of applications' logs.
const APPLICATION_LEVELS: [&str; 7] = ["trace", "verbose", "fine", "severe", "critical", "fatal", "panic"];

/// A parsed line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyslogLine {
    /// The facility, 0 to 23, if the line has a priority.
    pub facility: Option<u8>,
    /// The severity, 0 (emergency) to 7 (debug), if the line has a priority.
    pub severity: Option<u8>,
    /// The time in milliseconds since 1970, or `None` if the line has no readable time.
    pub time_ms: Option<u64>,
    /// The host that wrote it, if the line names one.
    pub host: Option<String>,
    /// The program, without its process id: `sshd`, `su(pam_unix)`.
    pub program: Option<String>,
    pub process_id: Option<String>,
    /// The message id of RFC 5424, or the message type of Cisco's devices: `SYS-5-CONFIG_I`.
    pub message_id: Option<String>,
    /// The structured data of RFC 5424: element, parameter, value.
    pub parameters: Vec<(String, String, String)>,
    pub message: String,
    /// The number of repetitions, if the line stands for several messages.
    pub repeat_count: Option<u32>,
}

impl SyslogLine {
    /// Returns `sshd` for `sshd(pam_unix)`, `sshd-session` and `/usr/sbin/sshd`; empty if the line names no program.
    pub fn base_program(&self) -> &str {
        let program = self.program.as_deref().unwrap_or_default();
        let program = program.rsplit('/').next().unwrap_or_default();
        program.split(['(', '-']).next().unwrap_or_default()
    }
}

/// Parses a line.
///
/// # Errors
/// Returns [`RejectReason::Empty`] if the line is blank.
pub fn parse(line: &[u8], received_ms: u64) -> Result<SyslogLine, RejectReason> {
    let text = text::decode_line(line);
    let text = text.trim_end_matches(['\r', '\n', '\0']);
    if text.trim().is_empty() {
        return Err(RejectReason::Empty);
    }
    let (priority, rest) = split_priority(text);
    let standard = priority.and_then(|_| parse_rfc5424(rest, received_ms));
    let mut parsed = standard.unwrap_or_else(|| parse_rfc3164(rest.trim_start(), received_ms));
    parsed.facility = priority.map(|priority| priority / 8);
    parsed.severity = priority.map(|priority| priority % 8);
    if let Some((times, message)) = parse_repeated(&parsed.message) {
        parsed.repeat_count = Some(times);
        parsed.message = message.to_owned();
    }
    Ok(parsed)
}

/// Returns the number of events that a line stands for, at most `count_max`, and whether they repeat the `previous`
/// line. rsyslog writes `message repeated 5 times: [ … ]`, others write `last message repeated 5 times`.
pub fn count_repeats(line: &[u8], previous: &[u8], count_max: usize) -> (usize, bool) {
    if memchr::memmem::find(line, b"message repeated ").is_none() {
        return (1, false);
    }
    let Ok(line) = parse(line, time::ANY_RECEIVED_MS) else { return (1, false) };
    let previous_count = || {
        let times = line.message.trim_matches(['-', ' ']).strip_prefix("last message repeated ")?.split(' ').next()?;
        // One connection may carry lines of several hosts.
        let is_same_host = parse(previous, time::ANY_RECEIVED_MS).is_ok_and(|previous| previous.host == line.host);
        times.parse().ok().filter(|_| is_same_host)
    };
    let (times, repeats_previous) = match (line.repeat_count, previous_count()) {
        (Some(times), _) => (times as usize, false),
        (None, Some(times)) => (times, true),
        (None, None) => (1, false),
    };
    (times.min(count_max).max(1), repeats_previous)
}

fn parse_repeated(message: &str) -> Option<(u32, &str)> {
    let (times, rest) = message.strip_prefix("message repeated ")?.split_once(" times: [")?;
    Some((times.parse().ok()?, rest.strip_suffix(']')?.trim()))
}

/// Returns the priority (facility * 8 + severity) and the text after it. An invalid one stays part of the text.
pub fn split_priority(text: &str) -> (Option<u8>, &str) {
    let try_parse = || {
        let (digits, rest) = text.strip_prefix('<')?.split_once('>')?;
        let is_number = (1..=3).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_digit());
        let priority: u8 = digits.parse().ok()?;
        (is_number && priority <= 191).then_some((Some(priority), rest))
    };
    try_parse().unwrap_or((None, text))
}

/// Parses `1 TIME HOST PROGRAM PROCESS ID STRUCTURED-DATA MESSAGE` in any version. Returns `None` for other formats.
fn parse_rfc5424(text: &str, received_ms: u64) -> Option<SyslogLine> {
    let (version, rest) = text.split_once(' ')?;
    if !(1..=3).contains(&version.len()) || !version.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let rest = rest.trim_start();
    let (time_ms, rest) = match time::parse_prefix(rest, received_ms.into()) {
        // Meraki's devices write ten digits of Unix seconds with a fraction, and continue as in RFC 3164.
        Some((time_ms, after)) if rest.find('.') == Some(10) => return Some(parse_after_time(Some(time_ms), after)),
        Some((time_ms, after)) => (Some(time_ms), after.trim_start()),
        None => (None, rest.split_once(' ')?.1),
    };
    let is_process = |id: &str| id == "-" || id.bytes().all(|byte| byte.is_ascii_digit());
    let words: Vec<&str> = rest.splitn(5, ' ').collect();
    match words[..] {
        // A full header: structured data or its `-` follows, or at least the time and the process id look right.
        [host, program, process_id, message_id, data]
            if data.starts_with(['-', '[']) || time_ms.is_some() && is_process(process_id) =>
        {
            let non_nil = |word: &str| (word != "-" && !word.is_empty()).then(|| word.to_owned());
            let (parameters, message) = parse_structured_data(data);
            Some(SyslogLine {
                time_ms,
                host: non_nil(host),
                program: non_nil(program),
                process_id: non_nil(process_id),
                message_id: non_nil(message_id),
                parameters,
                // rsyslog's template leaves the space that followed the tag.
                message: message.trim_start().trim_start_matches('\u{feff}').trim_start().to_owned(),
                ..SyslogLine::default()
            })
        }
        // Some lines contain only the time and the host before the message.
        _ => time_ms.map(|time_ms| parse_after_time(Some(time_ms), rest)),
    }
}

type Parameters = Vec<(String, String, String)>;

/// Returns the structured data and the text after it. Other text in brackets, such as Check Point's lists, belongs to
/// the message.
fn parse_structured_data(text: &str) -> (Parameters, &str) {
    let mut parameters = Vec::new();
    let mut rest = text;
    if text == "-" || text.starts_with("- ") {
        rest = &text[1..];
    }
    while let Some((element_parameters, after)) = parse_element(rest) {
        parameters.extend(element_parameters);
        rest = after;
    }
    parameters.truncate(PARAMETERS_MAX);
    (parameters, rest.strip_prefix(' ').unwrap_or(rest))
}

/// Parses `[ELEMENT PARAMETER="VALUE" …]` and returns the text after it.
fn parse_element(text: &str) -> Option<(Parameters, &str)> {
    let element = text.strip_prefix('[')?;
    let is_name = |name: &str| !name.is_empty() && !name.contains(['"', '=']);
    let (name, mut rest) = element.split_at(element.find([' ', ']']).filter(|end| is_name(&element[..*end]))?);
    let mut parameters = Vec::new();
    while let Some(parameter) = rest.strip_prefix(' ') {
        let (key, after) = parameter.split_once("=\"").filter(|(key, _)| is_name(key))?;
        let (value, after) = unescape_quoted(after)?;
        // The element's name is repeated for each of its parameters, so their total length is limited.
        if parameters.len() < PARAMETERS_MAX && name.len() + key.len() <= NAMES_BYTES_MAX {
            parameters.push((name.to_owned(), key.to_owned(), value));
        }
        rest = after;
    }
    Some((parameters, rest.strip_prefix(']')?))
}

/// Unescapes a value up to its closing quotation mark, and returns the text after that.
fn unescape_quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((offset, character)) = characters.next() {
        match character {
            '"' => return Some((value, &text[offset + 1..])),
            '\\' => match characters.next()? {
                (_, escaped @ ('"' | '\\' | ']')) => value.push(escaped),
                (_, other) => value.extend(['\\', other]),
            },
            other => value.push(other),
        }
    }
    None
}

/// Parses `TIME HOST PROGRAM[PROCESS]: MESSAGE` and its variants, in which any part may be missing.
fn parse_rfc3164(text: &str, received_ms: u64) -> SyslogLine {
    if let Some((time_ms, rest)) = time::parse_prefix(text, received_ms.into()) {
        return parse_after_time(Some(time_ms), rest);
    }
    // The logs of programs such as Asterisk have brackets around the time and name no host.
    if let Some((time, rest)) = text.strip_prefix('[').and_then(|rest| rest.split_once(']'))
        && let Some(time_ms) = time::parse_text(time, received_ms.into())
    {
        return parse_after_host(Some(time_ms), None, rest);
    }
    parse_cisco_header(text, received_ms).unwrap_or_else(|| parse_after_host(None, None, text))
}

/// Parses the text after the time: a host, unless the program follows at once, and the message.
fn parse_after_time(time_ms: Option<u64>, rest: &str) -> SyslogLine {
    let rest = rest.trim_start();
    if let Some((host, rest)) = rest.strip_prefix("Message forwarded from ").and_then(|rest| rest.split_once(": ")) {
        return parse_after_host(time_ms, Some(host), rest);
    }
    // The first word is the host unless it reads as a program's tag. An IPv6 address, which may read so, is a host.
    match rest.split_once(' ').filter(|_| !rest.starts_with("last message repeated ")) {
        Some((word, after)) if is_level(word, after) => parse_after_host(time_ms, None, rest),
        Some((word, after)) if is_host(word) && (word.parse::<IpAddr>().is_ok() || parse_tag(rest).is_none()) => {
            parse_after_host(time_ms, Some(word), after)
        }
        _ => parse_after_host(time_ms, None, rest),
    }
}

/// Returns whether a word is the level of an application's log. A host may be called `info`, in small letters, so that
/// word is no level if a program follows.
fn is_level(word: &str, after: &str) -> bool {
    SEVERITIES.iter().chain(&APPLICATION_LEVELS).any(|level| word.eq_ignore_ascii_case(level))
        && (word.starts_with(char::is_uppercase) || parse_tag(after).is_none())
}

/// Returns whether a word may be a host: a name or an address, or several that a relay has joined.
fn is_host(word: &str) -> bool {
    word.chars().all(|character| character.is_alphanumeric() || "-_.:/@".contains(character))
        && word.contains(char::is_alphanumeric)
}

/// Parses the header that Cisco's devices write before `%`: optional message numbers, host and time.
fn parse_cisco_header(text: &str, received_ms: u64) -> Option<SyslogLine> {
    let end = text.find(": %").or_else(|| text.find(": #"))?;
    let mut time_ms = None;
    let mut host = None;
    for part in text[..end].split(": ") {
        let part = part.trim_matches([':', ' ']);
        // A star marks a clock that was not set since the start, a dot one that is no longer synchronised.
        let is_unset = part.starts_with('*');
        let first = part.split(' ').next().unwrap_or_default();
        match time::parse_prefix(part.trim_start_matches(['*', '.']), received_ms.into()) {
            Some((parsed_ms, "")) => {
                time_ms = Some(parsed_ms)
                    .filter(|parsed_ms| !is_unset || parsed_ms.abs_diff(received_ms) < UNSET_CLOCK_SKEW_MS_MAX);
            }
            // Files of other receivers name the host before the first number.
            _ if host.is_none() && first.parse::<IpAddr>().is_ok() => host = Some(first),
            // These are numbers and times since the start: `45`, `3w2d`, `00:01:23`.
            _ if part.is_empty() || is_unset || part.starts_with(|first: char| first.is_ascii_digit()) => {}
            _ if host.is_none() && is_host(part) => host = Some(part),
            _ => return None,
        }
    }
    Some(parse_after_host(time_ms, host, &text[end + 2..]))
}

/// Parses the rest of a line: a program with or without its process id, and the message.
fn parse_after_host(time_ms: Option<u64>, host: Option<&str>, text: &str) -> SyslogLine {
    let text = text.trim_start().trim_start_matches(": ");
    // A severity before the program, as in `daemon:info sshd[1]:`, is skipped only if a process id follows.
    let after_severity = || {
        let (word, rest) = text.split_once(' ')?;
        SEVERITIES.contains(&word.rsplit(':').next()?).then_some(())?;
        parse_tag(rest).filter(|(_, process_id, _)| process_id.is_some())
    };
    let (program, process_id, message) = match after_severity().or_else(|| parse_tag(text)) {
        Some((program, process_id, message)) => (Some(program), process_id, message),
        None => (None, None, text),
    };
    SyslogLine {
        time_ms,
        host: host.map(str::to_owned),
        program: program.map(str::to_owned),
        process_id: process_id.map(str::to_owned),
        message_id: cisco_mnemonic(message).map(str::to_owned),
        message: message.trim_start().to_owned(),
        ..SyslogLine::default()
    }
}

/// Returns the program at the beginning of a text, its process id and the message: `sshd[1]: …`, `cron: …`,
/// `syslogd 1.4.1: …`.
fn parse_tag(text: &str) -> Option<(&str, Option<&str>, &str)> {
    let is_name_character = |character: char| character.is_alphanumeric() || "_-./()@+".contains(character);
    let (program, rest) = text.split_at(text.find(|character| !is_name_character(character))?);
    if program.is_empty() || program.len() > PROGRAM_BYTES_MAX || matches!(program, "CEF" | "LEEF") {
        return None;
    }
    // Three forms follow: `program[id]`, with an optional colon after a numeric id; `program VERSION:`; `program:`.
    let is_name = program.contains(char::is_alphabetic);
    if let Some((process_id, after)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        let is_number = !process_id.is_empty() && process_id.bytes().all(|byte| byte.is_ascii_digit());
        let message = after.strip_prefix(':').or(Some(after).filter(|_| is_name && is_number))?;
        // Containers have numbers as names, and some of these have no letter.
        let is_tag = is_number || is_name && !process_id.contains(' ');
        return is_tag.then_some((program, Some(process_id).filter(|id| !id.is_empty()), message));
    }
    if let Some((version, message)) = rest.strip_prefix(' ').and_then(|rest| rest.split_once(':')) {
        let is_version = version.contains('.')
            && version.starts_with(|first: char| first.is_ascii_digit())
            && !version.contains(' ')
            && version.parse::<IpAddr>().is_err();
        return (is_name && is_version).then_some((program, None, message));
    }
    // `http://…`, `C:\…` and `std::…` do not begin with a program.
    let message = rest.strip_prefix(':').filter(|message| !message.starts_with(['/', '\\', ':']))?;
    is_name.then_some((program, None, message))
}

/// Returns `SYS-5-CONFIG_I` for `%SYS-5-CONFIG_I: …`, even if a relay added text before it.
fn cisco_mnemonic(message: &str) -> Option<&str> {
    let start = if message.starts_with('%') { 0 } else { message.find(": %")? + 2 };
    let (name, _) = message[start + 1..].split_once(':')?;
    let is_severity = |part: &str| matches!(part.as_bytes(), [b'0'..=b'7']);
    (!name.contains(' ') && name.split('-').any(is_severity)).then_some(name)
}

#[cfg(test)]
mod tests;
