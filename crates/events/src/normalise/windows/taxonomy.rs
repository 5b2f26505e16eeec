//! The names in Sigma's taxonomy (2.1.0, appendix) for the events of each Windows channel.

/// The Sigma names for an event, determined by its channel and id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigmaTaxonomy {
    /// The product: `windows`, except for Sysmon on Linux.
    pub product: &'static str,
    pub services: Vec<&'static str>,
    pub categories: &'static [&'static str],
}

/// The services by channel, in lower case. A name without a slash also stands for all channels below it.
const CHANNEL_SERVICES: &[(&str, &str)] = &[
    ("application", "application"),
    ("dns server", "dns-server"),
    ("microsoft-iis-configuration/operational", "iis-configuration"),
    // Some rules use its older name.
    ("microsoft-servicebus-client", "microsoft-servicebus-client"),
    ("microsoft-servicebus-client", "servicebus-client"),
    ("microsoft-windows-application-experience/program-compatibility-assistant", "application-experience"),
    ("microsoft-windows-application-experience/program-telemetry", "application-experience"),
    ("microsoft-windows-applocker", "applocker"),
    ("microsoft-windows-appmodel-runtime/admin", "appmodel-runtime"),
    ("microsoft-windows-appxdeploymentserver/operational", "appxdeployment-server"),
    ("microsoft-windows-appxpackaging/operational", "appxpackaging-om"),
    ("microsoft-windows-bitlocker/bitlocker management", "bitlocker"),
    ("microsoft-windows-bits-client/operational", "bits-client"),
    ("microsoft-windows-capi2/operational", "capi2"),
    (
        "microsoft-windows-certificateservicesclient-lifecycle-system/operational",
        "certificateservicesclient-lifecycle-system",
    ),
    ("microsoft-windows-codeintegrity/operational", "codeintegrity-operational"),
    ("microsoft-windows-dhcp-server/operational", "dhcp"),
    ("microsoft-windows-diagnosis-scripted/operational", "diagnosis-scripted"),
    ("microsoft-windows-dns client events/operational", "dns-client"),
    ("microsoft-windows-dns-client/operational", "dns-client"),
    ("microsoft-windows-dns-server/analytical", "dns-server-analytic"),
    ("microsoft-windows-dns-server/audit", "dns-server-audit"),
    ("microsoft-windows-dnsserver/analytical", "dns-server-analytic"),
    ("microsoft-windows-dnsserver/audit", "dns-server-audit"),
    ("microsoft-windows-driverframeworks-usermode/operational", "driver-framework"),
    ("microsoft-windows-hyper-v-worker", "hyper-v-worker"),
    ("microsoft-windows-hyper-v-worker-admin", "hyper-v-worker"),
    ("microsoft-windows-kernel-eventtracing", "kernel-event-tracing"),
    ("microsoft-windows-kernel-shimengine", "kernel-shimengine"),
    ("microsoft-windows-ldap-client/debug", "ldap"),
    ("microsoft-windows-lsa/operational", "lsa-server"),
    ("microsoft-windows-ntfs/operational", "ntfs"),
    ("microsoft-windows-ntlm/operational", "ntlm"),
    ("microsoft-windows-powershell/operational", "powershell"),
    ("microsoft-windows-printservice/admin", "printservice-admin"),
    ("microsoft-windows-printservice/operational", "printservice-operational"),
    ("microsoft-windows-security-mitigations", "security-mitigations"),
    ("microsoft-windows-sense/operational", "sense"),
    ("microsoft-windows-shell-core/operational", "shell-core"),
    ("microsoft-windows-smbclient/connectivity", "smbclient-connectivity"),
    ("microsoft-windows-smbclient/security", "smbclient-security"),
    ("microsoft-windows-smbserver/connectivity", "smbserver-connectivity"),
    ("microsoft-windows-taskscheduler/operational", "taskscheduler"),
    ("microsoft-windows-terminalservices-localsessionmanager/operational", "terminalservices-localsessionmanager"),
    ("microsoft-windows-vhdmp/operational", "vhdmp"),
    (DEFENDER_CHANNEL, "windefend"),
    ("microsoft-windows-windows firewall with advanced security/firewall", "firewall-as"),
    ("microsoft-windows-wmi-activity/operational", "wmi"),
    ("msexchange management", "msexchange-management"),
    ("openssh/operational", "openssh"),
    ("powershellcore/operational", "powershell"),
    ("security", "security"),
    ("system", "system"),
    ("windows powershell", "powershell-classic"),
];

/// The channel of Defender, in lower case.
pub const DEFENDER_CHANNEL: &str = "microsoft-windows-windows defender/operational";
/// The channel of Sysmon, in lower case.
pub const SYSMON_CHANNEL: &str = "microsoft-windows-sysmon/operational";
/// The channel of Sysmon on Linux, in lower case.
pub const LINUX_SYSMON_CHANNEL: &str = "linux-sysmon/operational";

/// Returns whether Windows has a channel with this name.
pub(super) fn is_channel(channel: &str) -> bool {
    let channel = channel.to_lowercase();
    channel.starts_with("microsoft-windows-") || !channel_services(&channel).is_empty()
}

/// Returns the Sigma names for an event. `event_type` is Sysmon's type for changes of a registry key.
pub fn sigma_taxonomy(channel: &str, event_id: u32, event_type: &str) -> SigmaTaxonomy {
    let channel = channel.to_lowercase();
    let (product, services) = match channel.as_str() {
        SYSMON_CHANNEL => ("windows", vec!["sysmon"]),
        LINUX_SYSMON_CHANNEL => ("linux", vec!["sysmon"]),
        other => ("windows", channel_services(other)),
    };
    let categories = match services.first() {
        Some(&"sysmon") => sysmon_categories(event_id, event_type),
        Some(&"powershell") => powershell_categories(event_id),
        Some(&"powershell-classic") => classic_powershell_categories(event_id),
        // SigmaHQ's guide to this log source names both this event and Sysmon's.
        Some(&"security") if event_id == PROCESS_CREATED => &["process_creation"],
        Some(&"windefend") if THREAT_EVENT_IDS.contains(&event_id) => &["antivirus"],
        _ => &[],
    };
    SigmaTaxonomy { product, services, categories }
}

fn channel_services(channel: &str) -> Vec<&'static str> {
    let lookup = |name: &str| {
        CHANNEL_SERVICES.iter().filter(|(channel, _)| *channel == name).map(|(_, service)| *service).collect()
    };
    let exact_matches: Vec<_> = lookup(channel);
    match channel.split_once('/') {
        Some((provider, _)) if exact_matches.is_empty() => lookup(provider),
        _ => exact_matches,
    }
}

fn sysmon_categories(event_id: u32, event_type: &str) -> &'static [&'static str] {
    match event_id {
        1 => &["process_creation"],
        2 => &["file_change"],
        3 => &["network_connection"],
        4 | 16 => &["sysmon_status"],
        5 => &["process_termination"],
        6 => &["driver_load"],
        7 => &["image_load"],
        8 => &["create_remote_thread"],
        9 => &["raw_access_thread"],
        10 => &["process_access"],
        11 => &["file_event"],
        // This id stands for two categories, which only the type distinguishes.
        REGISTRY_KEY_CHANGED => match event_type {
            "CreateKey" => &["registry_add"],
            "DeleteKey" | "DeleteValue" => &["registry_delete"],
            _ => &["registry_add", "registry_delete"],
        },
        13 => &["registry_set"],
        14 => &["registry_rename"],
        15 => &["create_stream_hash"],
        17 | 18 => &["pipe_created"],
        19..=21 => &["wmi_event"],
        22 => &["dns_query"],
        23 => &["file_delete"],
        24 => &["clipboard_capture"],
        25 => &["process_tampering"],
        26 => &["file_delete_detected"],
        27 => &["file_block_executable"],
        28 => &["file_block_shredding"],
        29 => &["file_executable_detected"],
        255 => &["sysmon_error"],
        _ => &[],
    }
}

fn powershell_categories(event_id: u32) -> &'static [&'static str] {
    match event_id {
        4103 => &["ps_module"],
        4104 => &["ps_script"],
        _ => &[],
    }
}

fn classic_powershell_categories(event_id: u32) -> &'static [&'static str] {
    match event_id {
        400 => &["ps_classic_start"],
        600 => &["ps_classic_provider_start"],
        800 => &["ps_classic_script"],
        _ => &[],
    }
}

/// The id of the security event for a new process.
pub const PROCESS_CREATED: u32 = 4688;
/// The id of Sysmon's event for an added or deleted registry key. Its category depends on its type.
pub const REGISTRY_KEY_CHANGED: u32 = 12;
/// The ids of Defender's events that name a threat and its file.
pub(super) const THREAT_EVENT_IDS: [u32; 12] = [1006, 1007, 1008, 1009, 1010, 1011, 1012, 1017, 1018, 1019, 1115, 1116];
