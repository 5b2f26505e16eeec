//! Logins by sshd, su, sudo and PAM.

use crate::normalise::draft::{Draft, LOGOFF, LOGON, OTHER};
use crate::normalise::ocsf::{UNKNOWN, class};
use crate::normalise::source;
use crate::source::syslog::Syslog;
use std::net::IpAddr;

pub(super) fn read(line: &Syslog, draft: &mut Draft) -> bool {
    if let Some(login) = login(line) {
        draft.text("service.name", line.program.as_deref());
        login.write(draft);
    } else if let Some((user, command)) = sudo(line) {
        draft.text("actor.user.name", Some(user));
        draft.text("process.cmd_line", Some(command));
    } else {
        return false;
    }
    true
}

/// The login that a line reports.
struct Login<'a> {
    activity_id: u32,
    succeeded: Option<bool>,
    user: Option<&'a str>,
    actor: Option<&'a str>,
    origin: Option<&'a str>,
    method: Option<&'a str>,
}

impl Login<'_> {
    fn write(&self, draft: &mut Draft) {
        draft.class_uid = class::AUTHENTICATION;
        draft.activity_id = self.activity_id;
        if let Some(succeeded) = self.succeeded {
            draft.set("status_id", if succeeded { 1 } else { 2 });
            draft.set("status", if succeeded { "Success" } else { "Failure" });
            draft.severity_id = draft.severity_id.max(if succeeded { 1 } else { 2 });
        }
        draft.text("user.name", self.user);
        if !draft.fields.contains_key("user.name") {
            draft.text("user.uid", Some(UNKNOWN));
        }
        draft.text("actor.user.name", self.actor);
        draft.text("auth_protocol", self.method);
        if let Some(origin) = self.origin.filter(|origin| !origin.is_empty()) {
            draft.text("src_endpoint.name", Some(origin));
            if origin.parse::<IpAddr>().is_ok() {
                draft.text("src_endpoint.ip", Some(origin));
            }
        }
    }
}

fn login(line: &Syslog) -> Option<Login<'_>> {
    let program = line.base_program();
    if !source::AUTH_PROGRAMS.contains(&program) {
        return None;
    }
    let message = line.message.as_str();
    // Solaris adds an id to its messages: `[ID 800047 auth.info] …`.
    let message = message.strip_prefix("[ID ").and_then(|rest| rest.split_once("] ")).map_or(message, |(_, rest)| rest);
    // Newer lines name the PAM module in the message. sshd then also logs each attempt itself, so the PAM line is a
    // duplicate and must not count as a second logon.
    let (message, is_duplicate) = match message.strip_prefix("pam_unix(") {
        Some(rest) => (rest.split_once("): ")?.1, program == "sshd"),
        None => (message, false),
    };
    pam(message, is_duplicate).or_else(|| sshd(message))
}

/// Returns the user and the command of a sudo line, whether or not the command was allowed:
/// `ann : TTY=pts/0 ; PWD=/srv ; USER=root ; COMMAND=/usr/bin/id`.
fn sudo(line: &Syslog) -> Option<(&str, &str)> {
    let (user, rest) = line.message.trim_start().split_once(" : ")?;
    let (_, command) = rest.split_once(" ; COMMAND=")?;
    (line.base_program() == "sudo").then_some((user, command))
}

fn pam(message: &str, is_duplicate: bool) -> Option<Login<'_>> {
    let blank = Login { activity_id: OTHER, succeeded: None, user: None, actor: None, origin: None, method: None };
    if let Some(rest) = message.strip_prefix("authentication failure;") {
        let value = |key: &str| rest.split(' ').find_map(|word| word.strip_prefix(key)).filter(|v| !v.is_empty());
        return Some(Login {
            activity_id: if is_duplicate { OTHER } else { LOGON },
            succeeded: Some(false),
            user: value("user="),
            actor: value("ruser=").or_else(|| value("logname=")),
            origin: value("rhost="),
            method: Some("pam"),
        });
    }
    if let Some(rest) = message.strip_prefix("session opened for user ") {
        let actor = rest.split_once(" by ").and_then(|(_, actor)| actor.split('(').next());
        let activity_id = if is_duplicate { OTHER } else { LOGON };
        let user = rest.split([' ', '(']).next();
        return Some(Login { activity_id, succeeded: Some(true), user, actor, ..blank });
    }
    if let Some(user) = message.strip_prefix("session closed for user ") {
        return Some(Login { activity_id: LOGOFF, succeeded: Some(true), user: user.split(' ').next(), ..blank });
    }
    message.starts_with("check pass;").then_some(blank)
}

/// Parses `Failed password for invalid user ann from 203.0.113.9 port 22 ssh2` and similar lines.
fn sshd(message: &str) -> Option<Login<'_>> {
    let (succeeded, rest) = match message.split_once(' ')? {
        ("Failed", rest) => (false, rest),
        ("Accepted", rest) => (true, rest),
        _ => return None,
    };
    let (method, rest) = rest.split_once(" for ")?;
    let rest = rest.strip_prefix("invalid user ").unwrap_or(rest);
    // An attacker can choose a user name that contains " from ", so the last one counts.
    let (user, rest) = rest.rsplit_once(" from ")?;
    let origin = rest.split(' ').next();
    Some(Login {
        activity_id: LOGON,
        succeeded: Some(succeeded),
        user: Some(user),
        actor: None,
        origin,
        method: Some(method),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_795_467_600_000;

    #[track_caller]
    fn check(line: &str, class: u32, activity: u32, fields: &[(&str, &str)]) {
        let draft = crate::normalise::syslog::draft(line.as_bytes(), NOW_MS).unwrap();
        assert_eq!((draft.class_uid, draft.activity_id), (class, activity), "{line}");
        for (field, value) in fields {
            assert_eq!(draft.fields.get(*field).and_then(|v| v.as_str()), Some(*value), "{field} of {line}");
        }
    }

    #[test]
    fn logins_are_found_in_lines_old_and_new() {
        let old = "Jun 15 02:04:59 combo sshd(pam_unix)[20882]: authentication failure; logname= uid=0 euid=0 tty=NODEVssh ruser= rhost=220-135-151-1.hinet-ip.hinet.net  user=root";
        check(
            old,
            3002,
            1,
            &[("user.name", "root"), ("src_endpoint.name", "220-135-151-1.hinet-ip.hinet.net"), ("status", "Failure")],
        );
        let invalid =
            "<38>Jun 15 02:04:59 h sshd[1]: Failed password for invalid user a from b from 203.0.113.9 port 4 ssh2";
        check(invalid, 3002, 1, &[("user.name", "a from b"), ("src_endpoint.ip", "203.0.113.9")]);
        let accepted =
            "<38>1 2026-06-15T02:04:59Z h sshd 1 - - Accepted publickey for ann from 2001:db8::1 port 4 ssh2";
        check(accepted, 3002, 1, &[("user.name", "ann"), ("src_endpoint.ip", "2001:db8::1"), ("status", "Success")]);
        let pam = "<38>Jun 15 02:04:59 h sshd[1]: pam_unix(sshd:auth): authentication failure; logname= uid=0 rhost=203.0.113.9  user=root";
        check(pam, 3002, 99, &[("user.name", "root")]);
        check(
            "Jun 15 04:06:18 combo su(pam_unix)[21416]: session opened for user cyrus by (uid=0)",
            3002,
            1,
            &[("user.name", "cyrus")],
        );
        check("Jun 15 04:06:19 combo su(pam_unix)[21416]: session closed for user cyrus", 3002, 2, &[]);
        check(
            "<85>Jun 15 04:06:19 h sudo:   ann : command not allowed ; TTY=pts/0 ; PWD=/ ; USER=root ; COMMAND=/bin/a ; b",
            0,
            0,
            &[("actor.user.name", "ann"), ("process.cmd_line", "/bin/a ; b")],
        );
        check(
            "Jun 15 04:06:20 combo logrotate: ALERT exited abnormally with [1]",
            0,
            0,
            &[("process.name", "logrotate")],
        );
    }
}
