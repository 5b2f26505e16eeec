//! Logins by sshd, su, sudo, login and PAM.
//!
//! One attempt leaves several lines. The line that is written for each attempt has the activity "logon", all others
//! have "other", so that rules count it once.

mod login;
mod sshd;

use crate::normalise::draft::{EventDraft, LOGOFF, LOGON, OTHER_ACTIVITY};
use crate::normalise::log_source::AUTH_PROGRAMS;
use crate::source::syslog::SyslogLine;
use login::{Login, match_refusal};

/// The reasons that PAM's modules give for a refusal. The service reports the attempt.
const PAM_REFUSALS: [&str; 20] = [
    "account %u has expired",
    "expired password for user %u (",
    "auth could not identify password for [%u]",
    "bad username [%u]",
    "could not identify user (from getpwnam(%u))",
    "password check failed for user (%u)",
    "Consecutive login failures for user %u account temporarily locked",
    "User unknown: %u",
    "unknown user %u",
    "access denied for user `%u' from `%a'",
    "access denied: tty ",
    "denied access to %s as %u",
    "Refused user %u for service ",
    "user `%u' denied access",
    "user %u rejected",
    "user %u inactive for %s - denied",
    "Too many logins (max %s) for %u",
    "Too many system logins",
    "User %u processes are running",
    "Security context %s is not allowed for %u",
];

pub(super) fn parse_line(line: &SyslogLine, draft: &mut EventDraft) -> bool {
    let message = line.message.as_str();
    // Solaris adds an id to its messages: `[ID 800047 auth.info] …`.
    let message = message.strip_prefix("[ID ").and_then(|rest| rest.split_once("] ")).map_or(message, |(_, rest)| rest);
    let program = line.base_program();
    let program_login = match program {
        "su" => parse_su(message),
        "login" => parse_console_login(message),
        "unix_chkpwd" => match_refusal(&PAM_REFUSALS, message),
        _ => None,
    };
    if let Some((service, login)) = program_login.map(|login| (program, login)).or_else(|| parse_pam(program, message))
    {
        login.write(service, draft);
        return true;
    }
    if program == "sudo" { parse_sudo(message, draft).is_some() } else { sshd::parse_line(line, message, draft) }
}

/// Parses a line of a PAM module, `pam_unix(su:auth): …`. Returns the service with the login.
fn parse_pam<'a>(program: &'a str, message: &'a str) -> Option<(&'a str, Login<'a>)> {
    let Some(after_prefix) = message.strip_prefix("pam_") else {
        // Old versions name the module in the program, `sshd(pam_unix)`, and their line may be the only one.
        return AUTH_PROGRAMS.contains(&program).then(|| Some((program, parse_pam_message(message, true)?)))?;
    };
    let (head, message) = after_prefix.split_once("): ")?;
    let (module, service) = head.split_once('(').filter(|_| !head.contains(' '))?;
    // `su-l` and `sudo-i` are the services of login shells.
    let service = service.split([':', '-']).next().filter(|service| !service.is_empty())?;
    let mut login = parse_pam_message(message, module == "unix")
        .or_else(|| match_refusal(&PAM_REFUSALS, message))
        .unwrap_or(Login::EMPTY);
    let is_attempt = match login.succeeded {
        // These two report each failure themselves, pam_unix only the first of a process.
        Some(false) => !matches!(service, "sshd" | "login"),
        // Sessions of cron and systemd follow no authentication.
        _ => service != "sshd" && AUTH_PROGRAMS.contains(&service),
    };
    if login.activity_id == LOGON && !is_attempt {
        login.activity_id = OTHER_ACTIVITY;
    }
    Some((service, login))
}

/// Parses the message of a PAM module. `logs_only_real_users` says that the module logs only names of existing users.
fn parse_pam_message(message: &str, logs_only_real_users: bool) -> Option<Login<'_>> {
    let success = |activity_id, user| Login { activity_id, succeeded: Some(true), user, ..Login::EMPTY };
    if let Some(rest) = message.strip_prefix("session opened for user ") {
        let actor = rest.split_once(" by ").and_then(|(_, actor)| actor.split('(').next());
        return Some(Login { actor, ..success(LOGON, rest.split([' ', '(']).next()) });
    }
    if let Some(user) = message.strip_prefix("session closed for user ") {
        return Some(success(LOGOFF, user.split(' ').next()));
    }
    if message.starts_with("check pass;") {
        return Some(Login::EMPTY);
    }
    // The summary at the end of a process: `PAM 2 more authentication failures; …`.
    let summary = message.strip_prefix("PAM ").and_then(|rest| rest.split_once(" more "));
    let (event, values) = summary.map_or(message, |(_, rest)| rest).split_once(';')?;
    let (activity_id, succeeded) = match event.strip_prefix(['a', 'A'])?.strip_prefix("uthentication ")? {
        "failure" if summary.is_none() => (LOGON, false),
        "failure" | "failures" => (OTHER_ACTIVITY, false),
        "success" => (OTHER_ACTIVITY, true),
        _ => return None,
    };
    // The client may choose the names on both sides of `rhost`, and write one into them.
    let (before, host) = values.rsplit_once(" rhost=").unwrap_or((values, ""));
    let is_certain = logs_only_real_users || !before.contains(" rhost=");
    let value = |key: &str| before.split(' ').find_map(|word| word.strip_prefix(key)).filter(|word| !word.is_empty());
    let actor = value("ruser=").or_else(|| value("logname="));
    Some(Login {
        activity_id,
        succeeded: Some(succeeded),
        user: host.split_once(" user=").map(|(_, user)| user.trim()).or_else(|| value("user=")),
        actor,
        origin: host.split(' ').next().filter(|_| is_certain),
        method: Some("pam"),
        ..Login::EMPTY
    })
}

/// Parses `FAILED SU (to root) ann on pts/0` of util-linux and `FAILED su for root by ann` of shadow, and their
/// successes. PAM has reported the attempt before.
fn parse_su(message: &str) -> Option<Login<'_>> {
    let failed = message.strip_prefix("FAILED SU ").or_else(|| message.strip_prefix("FAILED su "));
    let rest = failed.or_else(|| message.strip_prefix("Successful su ")).unwrap_or(message);
    let (user, actor) = match rest.strip_prefix("(to ") {
        Some(rest) => rest.split_once(") ")?,
        None => rest.strip_prefix("for ")?.split_once(" by ")?,
    };
    Some(Login { succeeded: Some(failed.is_none()), user: Some(user), actor: actor.split(' ').next(), ..Login::EMPTY })
}

/// Parses `FAILED LOGIN 1 FROM HOST FOR ann, REASON` of util-linux and
/// `FAILED LOGIN (1) on 'TTY' from 'HOST' FOR 'ann', REASON` of shadow.
fn parse_console_login(message: &str) -> Option<Login<'_>> {
    let rest = message.strip_prefix("FAILED LOGIN ").or_else(|| message.strip_prefix("TOO MANY LOGIN TRIES "))?;
    let (head, rest) = rest.split_once(" FOR ")?;
    let (user, detail) = rest.rsplit_once(", ").map_or((rest, None), |(user, detail)| (user, Some(detail)));
    let host = head.split_once(" FROM ").or_else(|| head.split_once(" from "));
    Some(Login {
        activity_id: LOGON,
        succeeded: Some(false),
        user: Some(user.trim_matches('\'')).filter(|user| !matches!(*user, "UNKNOWN" | "(unknown)")),
        // Without a host, util-linux names the terminal.
        origin: host.map(|(_, host)| host.trim_matches('\'')).filter(|host| host.contains(['.', ':'])),
        detail,
        ..Login::EMPTY
    })
}

/// Reads a command, whether or not it was allowed: `ann : [REASON ; ]TTY=pts/0 ; PWD=/ ; USER=root ; COMMAND=/bin/id`.
fn parse_sudo(message: &str, draft: &mut EventDraft) -> Option<()> {
    let (user, rest) = message.trim_start().split_once(" : ")?;
    let (values, command) = rest.split_once(" ; COMMAND=")?;
    let refusal = values.split(" ; ").next().filter(|first| !first.contains('='));
    if let Some((count, _)) = refusal.and_then(|refusal| refusal.split_once(" incorrect password attempt")) {
        // PAM has reported the first of them.
        Login { succeeded: Some(false), user: Some(user), ..Login::EMPTY }.write("sudo", draft);
        count.parse::<u32>().into_iter().for_each(|count| draft.set("count", count));
    }
    draft.add_text("status_detail", refusal);
    draft.add_text("actor.user.name", Some(user));
    draft.add_text("process.cmd_line", Some(command));
    // Public rules use sudo's own name for the target.
    draft.add_text("USER", values.rsplit(" ; ").find_map(|value| value.strip_prefix("USER=")));
    Some(())
}

#[cfg(test)]
mod tests;
