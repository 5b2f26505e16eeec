//! Collects events, and formats the log lines of Asterisk and sshd as rsyslog forwards them.

use crate::event::{CompanyAction, CompanyEvent, PhoneCall};
use crate::people::PROVIDER;

pub(crate) const ISO_FORMAT: &str = "%Y-%m-%dT%H:%M:%S";
/// The length of an extension. Other numbers are reached through the trunk.
const EXTENSION_DIGITS: usize = 4;
const RING_S: u64 = 6;

/// The events of one tenant, in any order.
pub(crate) struct EventLog {
    tenant: &'static str,
    pub events: Vec<CompanyEvent>,
}

impl EventLog {
    pub const fn new(tenant: &'static str) -> Self {
        Self { tenant, events: Vec::new() }
    }

    pub fn add(&mut self, at_s: u64, act: CompanyAction) {
        self.events.push(CompanyEvent { at_s, tenant: self.tenant, act });
    }

    fn add_line(&mut self, at_s: u64, app_name: &str, pid: u64, message: &str) {
        let host = if self.tenant == PROVIDER { "bastion".to_owned() } else { format!("pbx-{}", self.tenant) };
        self.add_line_from(at_s, &host, app_name, pid, message);
    }

    pub fn add_line_from(&mut self, at_s: u64, host: &str, app_name: &str, pid: u64, message: &str) {
        let line = format!("<37>1 {}Z {host} {app_name} {pid} - - {message}", format_time(at_s, ISO_FORMAT));
        self.add(at_s, CompanyAction::Log { line });
    }

    /// Adds a line about an SSH connection, such as `Accepted password`.
    pub fn add_ssh(&mut self, at_s: u64, outcome: &str, user: &str, address: &str, port: u64) {
        let key = if outcome.ends_with("publickey") {
            format!(": ED25519 SHA256:{:A<43}", self.events.len())
        } else {
            "".into()
        };
        self.add_line(at_s, "sshd", port / 4, &format!("{outcome} for {user} from {address} port {port} ssh2{key}"));
    }

    /// Adds a line of Asterisk's security log.
    pub fn add_security_event(&mut self, at_s: u64, event: &str, extension: u64, address: &str) {
        let message = format!(
            "SECURITY[845]: res_security_log.c:114 in security_event_stasis_cb: SecurityEvent=\"{event}\",\
             EventTV=\"{}.000+0000\",Severity=\"Informational\",Service=\"PJSIP\",EventVersion=\"1\",\
             AccountID=\"{extension}\",SessionID=\"{at_s}\",LocalAddress=\"IPV4/UDP/192.0.2.5/5060\",\
             RemoteAddress=\"IPV4/UDP/{address}/5060\"",
            format_time(at_s, ISO_FORMAT)
        );
        self.add_line(at_s, "asterisk", 812, &message);
    }

    /// Adds the notice with which Asterisk repeats a failure of its security log.
    pub fn add_auth_notice(&mut self, at_s: u64, extension: u64, address: &str) {
        let message = format!(
            "NOTICE[845]: res_pjsip/pjsip_distributor.c:676 in log_failed_request: Request 'REGISTER' from \
             '<sip:{extension}@pbx>' failed for '{address}:5060' (callid: {at_s}) - Failed to authenticate"
        );
        self.add_line(at_s, "asterisk", 812, &message);
    }

    /// Adds a line of `Master.csv`. A call without time to talk was not answered.
    pub fn add_call_record(&mut self, start_s: u64, from: &str, to: &str, talk_s: u64) {
        let id = self.events.len();
        let duration_s = RING_S + talk_s;
        let [caller, callee] = [from, to].map(|number| if number.len() == EXTENSION_DIGITS { number } else { "trunk" });
        let context = if caller == "trunk" { "from-trunk" } else { "from-internal" };
        let [start, answer, end] =
            [0, RING_S, duration_s].map(|after_s| format_time(start_s + after_s, "%Y-%m-%d %H:%M:%S"));
        let (answer, disposition) =
            if talk_s > 0 { (format!("\"{answer}\""), "ANSWERED") } else { (String::new(), "NO ANSWER") };
        let line = format!(
            "\"\",\"{from}\",\"{to}\",\"{context}\",\"<{from}>\",\"PJSIP/{caller}-{id:08x}\",\
             \"PJSIP/{callee}-1{id:07x}\",\"Dial\",\"PJSIP/{to}\",\"{start}\",{answer},\"{end}\",\
             {duration_s},{talk_s},\"{disposition}\",\"DOCUMENTATION\",\"{start_s}.{id}\",\"\""
        );
        self.add_line(start_s + duration_s, "asterisk", 812, &line);
    }

    /// Adds an incoming call, with the router's lookup and the PBX's log line.
    pub fn add_incoming_call(&mut self, call: PhoneCall, extension: u64) {
        self.add(call.start_s, CompanyAction::Lookup { key: call.caller.key.clone() });
        self.add_call_record(call.start_s, &call.caller.phones[0], &extension.to_string(), call.seconds);
        self.add(call.start_s + RING_S + call.seconds, CompanyAction::Call(call));
    }
}

pub(crate) fn format_time(at_s: u64, format: &str) -> String {
    let time = i64::try_from(at_s).ok().and_then(|second| jiff::Timestamp::from_second(second).ok());
    time.unwrap_or(jiff::Timestamp::MAX).strftime(format).to_string()
}
