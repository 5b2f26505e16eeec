//! Logons in Windows' security log. The event already has Windows' own names and its log source.

use crate::event::{FIELDS_MAX, HOST_FIELD};
use crate::normalise::draft::Draft;
use crate::normalise::ocsf::OCSF_VERSION;
use crate::normalise::products::action::Action;
use crate::normalise::products::fields::{alias, first};

/// The ids of Windows' events about logons. No other event of Windows is given to a parser.
pub const WINDOWS_LOGONS: [u32; 5] = [4624, 4625, 4768, 4771, 4776];

/// The number of fields that a logon and its class add at most.
const FIELDS_ADDED: usize = 24;
/// The logon types of the system, of scheduled tasks and of services.
const UNATTENDED: [&str; 3] = ["0", "4", "5"];
/// The beginnings of the identifiers of Windows' own accounts: system, services, anonymous, window manager, fonts.
const OWN_ACCOUNTS: [&str; 6] = ["S-1-5-18", "S-1-5-19", "S-1-5-20", "S-1-5-7", "S-1-5-90-", "S-1-5-96-"];

/// The codes of NTLM and Kerberos for a wrong password or name. An expired password or a locked account is no guess.
const WRONG_SECRETS: [u32; 5] = [0xc000_006a, 0xc000_0064, 0xc000_006d, 0x6, 0x18];

pub(super) fn read(draft: &mut Draft) -> bool {
    let is_security = draft.get("Channel").is_some_and(|channel| channel.eq_ignore_ascii_case("Security"));
    if !is_security || draft.fields.len() + FIELDS_ADDED > FIELDS_MAX {
        return false;
    }
    let event_id = first(draft, &["EventID"]).and_then(|id| id.parse::<u32>().ok());
    let Some(event_id) = event_id.filter(|id| WINDOWS_LOGONS.contains(id)) else { return false };
    let code = |field: &str| first(draft, &[field]).filter(|code| !code.trim_start_matches(['0', 'x']).is_empty());
    let error = code("SubStatus").or_else(|| code("Status"));
    let number = error.as_deref().and_then(|code| match code.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        // PowerShell writes the code as a signed number.
        None => code.parse::<i64>().ok().map(|number| number as u32),
    });
    let is_refusal = number.is_some_and(|number| !WRONG_SECRETS.contains(&number));
    let action = Action {
        user: first(draft, &["TargetUserName"]).filter(|user| user != "-"),
        address: first(draft, &["IpAddress"]),
        operation: Some("logon".to_owned()),
        has_succeeded: Some(event_id == 4624 || matches!(event_id, 4768 | 4776) && error.is_none()),
        detail: error,
        resource: None,
    };
    let is_machine = action.user.as_deref().is_some_and(|user| user.ends_with('$'));
    let is_unattended = first(draft, &["LogonType"]).is_some_and(|kind| UNATTENDED.contains(&kind.as_str()));
    let is_own = draft.get("TargetUserSid").is_some_and(|sid| OWN_ACCOUNTS.iter().any(|own| sid.starts_with(*own)));
    // The check of an NTLM password (4776) has no address, and the host that asked for it logs the same attempt.
    action.login(draft, "windows", !(is_machine || is_unattended || is_own || is_refusal || event_id == 4776));
    let host = first(draft, &["Computer", "Hostname"]);
    draft.device(HOST_FIELD, host.as_deref());
    draft.text("metadata.version", Some(OCSF_VERSION));
    draft.text("metadata.product.name", Some("windows"));
    alias(draft, &[("user.domain", "TargetDomainName"), ("src_endpoint.hostname", "Workstation")]);
    true
}
