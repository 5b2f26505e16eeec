//! Logons in Windows' security log. The event already has Windows' own names and its log source.

use crate::event::{FIELDS_MAX, HOST_FIELD};
use crate::normalise::draft::EventDraft;
use crate::normalise::ocsf::OCSF_VERSION;
use crate::normalise::products::action::UserAction;
use crate::normalise::products::fields::{add_aliases, first_text};

/// The ids of Windows' events about logons. No other event of Windows is given to a parser.
pub const WINDOWS_LOGON_IDS: [u32; 5] = [4624, 4625, 4768, 4771, 4776];

/// The number of fields that a logon and its class add at most.
const ADDED_FIELDS_MAX: usize = 24;
/// The logon types of the system, of scheduled tasks and of services.
const UNATTENDED_LOGON_TYPES: [&str; 3] = ["0", "4", "5"];
/// The beginnings of the identifiers of Windows' own accounts: system, services, anonymous, window manager, fonts.
const BUILT_IN_SID_PREFIXES: [&str; 6] = ["S-1-5-18", "S-1-5-19", "S-1-5-20", "S-1-5-7", "S-1-5-90-", "S-1-5-96-"];

/// The codes of NTLM and Kerberos for a wrong password or name. An expired password or a locked account is no guess.
const WRONG_SECRET_CODES: [u32; 5] = [0xc000_006a, 0xc000_0064, 0xc000_006d, 0x6, 0x18];

pub(super) fn parse(draft: &mut EventDraft) -> bool {
    let is_security = draft.get_text("Channel").is_some_and(|channel| channel.eq_ignore_ascii_case("Security"));
    if !is_security || draft.fields.len() + ADDED_FIELDS_MAX > FIELDS_MAX {
        return false;
    }
    let event_id = first_text(draft, &["EventID"]).and_then(|id| id.parse::<u32>().ok());
    let Some(event_id) = event_id.filter(|id| WINDOWS_LOGON_IDS.contains(id)) else { return false };
    let code = |field: &str| first_text(draft, &[field]).filter(|code| !code.trim_start_matches(['0', 'x']).is_empty());
    let error = code("SubStatus").or_else(|| code("Status"));
    let number = error.as_deref().and_then(|code| match code.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        // PowerShell writes the code as a signed number.
        None => code.parse::<i64>().ok().map(|number| number as u32),
    });
    let is_refusal = number.is_some_and(|number| !WRONG_SECRET_CODES.contains(&number));
    let action = UserAction {
        user: first_text(draft, &["TargetUserName"]).filter(|user| user != "-"),
        address: first_text(draft, &["IpAddress"]),
        operation: Some("logon".to_owned()),
        has_succeeded: Some(event_id == 4624 || matches!(event_id, 4768 | 4776) && error.is_none()),
        detail: error,
        resource: None,
    };
    let is_machine = action.user.as_deref().is_some_and(|user| user.ends_with('$'));
    let is_unattended =
        first_text(draft, &["LogonType"]).is_some_and(|kind| UNATTENDED_LOGON_TYPES.contains(&kind.as_str()));
    let is_built_in = draft
        .get_text("TargetUserSid")
        .is_some_and(|sid| BUILT_IN_SID_PREFIXES.iter().any(|prefix| sid.starts_with(*prefix)));
    // The check of an NTLM password (4776) has no address, and the host that asked for it logs the same attempt.
    action.write_login(
        draft,
        "windows",
        !(is_machine || is_unattended || is_built_in || is_refusal || event_id == 4776),
    );
    let host = first_text(draft, &["Computer", "Hostname"]);
    draft.add_device_field(HOST_FIELD, host.as_deref());
    draft.add_text("metadata.version", Some(OCSF_VERSION));
    draft.add_text("metadata.product.name", Some("windows"));
    add_aliases(draft, &[("user.domain", "TargetDomainName"), ("src_endpoint.hostname", "Workstation")]);
    true
}
