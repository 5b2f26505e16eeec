//! Lines as OpenSSH, PAM, util-linux, shadow and sudo write them.

use crate::normalise::draft::EventDraft;
use proptest::prelude::*;

fn parse(line: &str) -> EventDraft {
    crate::normalise::syslog::to_draft(line.as_bytes(), 1_795_467_600_000).unwrap()
}

/// Returns activity, status, user, address and port, with `-` for those that are missing.
fn summarise(line: &str) -> String {
    let draft = parse(line);
    assert!(draft.is_understood(), "{line}");
    let text = |field: &str| draft.fields.get(field).map_or("-".to_owned(), |value| value.to_string().replace('"', ""));
    let fields = ["status_id", "user.name", "src_endpoint.name", "src_endpoint.port"].map(text);
    format!("{} {}", draft.activity_id, fields.join(" "))
}

/// Checks rows of the form `MESSAGE => EXPECTED`.
#[track_caller]
fn assert_rows(header: &str, rows: &str) {
    for row in rows.lines() {
        let (message, expected) = row.trim_start().split_once(" => ").unwrap();
        assert_eq!(summarise(&format!("{header}{message}")), expected, "{header}{message}");
    }
}

#[test]
fn sshd_login_attempts_parse_with_any_syslog_header() {
    let rows = "Failed password for invalid user admin from 192.0.2.9 port 4 ssh2 => 1 2 admin 192.0.2.9 4
        Accepted publickey for ann from 2001:db8::1 port 4 ssh2: RSA SHA256:x => 1 1 ann 2001:db8::1 4
        Failed none for invalid user  from 192.0.2.9 port 4 ssh2 => 99 2 - 192.0.2.9 4
        Postponed keyboard-interactive for ann from 192.0.2.9 port 4 ssh2 [preauth] => 99 - ann 192.0.2.9 4
        Partial publickey for ann from 192.0.2.9 port 4 ssh2: RSA SHA256:x => 99 - ann 192.0.2.9 4
        error: PAM: Authentication failure for illegal user bob from 192.0.2.9 => 1 2 bob 192.0.2.9 -
        Failed keyboard-interactive/pam for invalid user bob from 192.0.2.9 port 4 ssh2 => 99 2 bob 192.0.2.9 4
        Invalid user bob from 192.0.2.9 port 4 => 99 2 bob 192.0.2.9 4
        User root from 192.0.2.9 not allowed because not listed in AllowUsers => 99 2 root 192.0.2.9 -
        fatal: Access denied for user ann by PAM account configuration [preauth] => 99 2 ann - -
        ROOT LOGIN REFUSED FROM 192.0.2.9 port 4 [preauth] => 99 2 root 192.0.2.9 4
        error: maximum authentication attempts exceeded for root from ::1 port 4 ssh2 [preauth] => 99 2 root ::1 4
        Disconnecting authenticating user root ::1 port 4: Too many authentication failures => 99 2 root ::1 4
        Connection closed by authenticating user root 2001:db8:: port 4 [preauth] => 99 2 root 2001:db8:: 4
        Connection reset by invalid user  192.0.2.9 port 4 [preauth] => 99 2 - 192.0.2.9 4
        Disconnected from invalid user bob 192.0.2.9 port 4 [preauth] => 99 2 bob 192.0.2.9 4
        Disconnected from user ann 192.0.2.9 port 4 => 99 - ann 192.0.2.9 4
        drop connection #0 from [192.0.2.9]:4 on [10.0.0.1]:22 penalty: failed authentication => 99 2 - 192.0.2.9 4
        pam_unix(sshd:auth): authentication failure; ruser= rhost=192.0.2.9  user=root => 99 2 root 192.0.2.9 -";
    for header in ["<38>Jun 15 02:04:59 h sshd-session[1]: ", "<30>Jun 15 02:04:59 0242ac110002[1]: ", ""] {
        assert_rows(header, rows);
    }
    assert!(parse("Invalid user bob from 192.0.2.9 port 4").logsource.services.iter().any(|name| &**name == "sshd"));
}

#[test]
fn sshd_scans_and_routine_lines_are_not_failed_logins() {
    let rows = "Connection closed by 192.0.2.9 port 4 [preauth] => 99 - - 192.0.2.9 4
        banner exchange: Connection from 192.0.2.9 port 4: invalid format => 99 - - 192.0.2.9 4
        Received disconnect from 192.0.2.9 port 4:11: disconnected by user => 99 - - 192.0.2.9 4
        Received disconnect from 192.0.2.9: 11: Bye Bye [preauth] => 99 - - 192.0.2.9 -
        Timeout before authentication for connection from 192.0.2.9 to 10.0.0.1, pid = 7 => 99 - - 192.0.2.9 -
        error: kex_exchange_identification: Connection closed by remote host => 0 - - - -
        Server listening on 0.0.0.0 port 22. => 0 - - - -";
    assert_rows("<38>Jun 15 02:04:59 h sshd[1]: ", rows);
    for line in ["Connection closed by 192.0.2.9 port 4", "Jun 15 02:04:59 h shop[1]: Invalid user a from 192.0.2.9"] {
        assert!(!parse(line).is_understood(), "{line}");
    }
}

#[test]
fn ssh_client_cannot_forge_logged_source_address() {
    let rows = "Failed password for invalid user a from 1.1.1.1 from ::2 port 4 ssh2 => 1 2 a from 1.1.1.1 ::2 4
        Failed publickey for a from ::2 port 4 ssh2: RSA-CERT ID b from 1.1.1.1 port 1 ssh2 => 1 2 a ::2 4
        Connection closed by invalid user a 1.1.1.1 port 1 ::2 port 4 [preauth] => 99 2 a 1.1.1.1 port 1 ::2 4
        Disconnecting invalid user a ::2 port 4: Change of username (b 1.1.1.1 port 1: x) => 99 2 a ::2 4
        Received disconnect from ::2 port 4:11: invalid user a 1.1.1.1 port 1 [preauth] => 99 - - ::2 4
        pam_sss(sshd:auth): authentication failure; ruser= rhost=::2 user=a rhost=1.1.1.1 => 99 2 a - -";
    assert_rows("<38>Jun 15 02:04:59 h sshd[1]: ", rows);
}

#[test]
fn su_sudo_and_login_attempts_each_yield_one_logon_event() {
    let rows = "sshd(pam_unix)[2]: authentication failure; ruser= rhost=a.example  user=root => 1 2 root a.example -
        su(pam_unix)[2]: session opened for user cyrus by (uid=0) => 1 1 cyrus - -
        su(pam_unix)[2]: session closed for user cyrus => 2 1 cyrus - -
        su[2]: pam_unix(su-l:auth): authentication failure; logname=ann ruser=ann rhost=  user=root => 1 2 root - -
        su[2]: FAILED SU (to root) ann on pts/0 => 99 2 root - -
        su[2]: Successful su for root by ann => 99 1 root - -
        sudo: pam_sss(sudo:auth): authentication failure; logname=ann ruser=ann rhost= user=ann => 1 2 ann - -
        sudo:   ann : 3 incorrect password attempts ; TTY=pts/0 ; PWD=/ ; USER=root ; COMMAND=/bin/id => 99 2 ann - -
        login[2]: pam_unix(login:auth): authentication failure; logname=LOGIN rhost=  user=ann => 99 2 ann - -
        login[2]: FAILED LOGIN (1) on '/dev/tty1' FOR 'ann', Authentication failure => 1 2 ann - -
        login[2]: FAILED LOGIN 1 FROM 192.0.2.9 FOR ann, Authentication failure => 1 2 ann 192.0.2.9 -
        auth[2]: pam_unix(dovecot:auth): authentication failure; ruser=a rhost=192.0.2.9  user=a => 1 2 a 192.0.2.9 -
        CRON[2]: pam_unix(cron:session): session opened for user root(uid=0) by (uid=0) => 99 1 root - -";
    assert_rows("Jun 15 02:04:59 h ", rows);
}

#[test]
fn sudo_parser_extracts_actor_and_target_user() {
    let draft = parse("Jun 15 04:06:19 h sudo:   ann : command not allowed ; PWD=/ ; USER=root ; COMMAND=/bin/a ; b");
    let actual =
        ["actor.user.name", "USER", "process.cmd_line", "status_detail"].map(|field| draft.get_text(field).unwrap());
    assert_eq!((draft.class_uid, actual), (0, ["ann", "root", "/bin/a ; b", "command not allowed"]));
}

proptest! {
    #[test]
    fn login_parsers_never_panic_on_malformed_lines(
        program in "(sshd|su|sudo|login)",
        start in "(Failed x for |Disconnecting |PAM: |User |pam_a\\(b\\): |FAILED LOGIN |drop connection #)",
        rest in "(invalid |user | from | port | ssh2|: |::1|4| FOR |\\PC){0,12}",
    ) {
        parse(&format!("Jun 15 02:04:59 h {program}[1]: {start}{rest}"));
    }
}
