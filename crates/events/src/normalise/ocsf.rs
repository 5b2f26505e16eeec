//! The version and the classes of OCSF, and Sigma's names for its events by class, activity and operating system.

use crate::event::Fields;
use serde_json::Value;

/// Adds the path of a registry value as Sysmon and Sigma's rules write it. OCSF has separate fields for key and name.
pub(super) fn add_registry_target(class_uid: u32, fields: &mut Fields) {
    if class_uid != class::REGISTRY_VALUE {
        return;
    }
    let text = |name| fields.get(name).and_then(Value::as_str);
    if let (Some(key), Some(name)) = (text("reg_value.path"), text("reg_value.name")) {
        // Windows calls the unnamed value `(Default)`.
        let target = format!("{}\\{}", key.trim_end_matches('\\'), if name.is_empty() { "(Default)" } else { name });
        fields.insert("unmapped.registry_target".into(), target.into());
    }
}

/// Returns the product for an operating system, given as OCSF's `device.os.type_id`.
pub fn os_product(os_type_id: u64) -> Option<&'static str> {
    match os_type_id {
        100 => Some("windows"),
        200 => Some("linux"),
        300 => Some("macos"),
        _ => None,
    }
}

/// Returns the categories of events of a class and activity.
pub fn sigma_categories(class_uid: u32, activity_id: u32) -> &'static [&'static str] {
    match (class_uid, activity_id) {
        (1001, 1) => &["file_event"],
        (1001, 2 | 14) => &["file_access"],
        (1001, 3 | 6) => &["file_change"],
        (1001, 4) => &["file_delete"],
        (1001, 5) => &["file_rename"],
        (1002, 1) => &["driver_load"],
        (1005, 1) => &["image_load"],
        (1007, 1) => &["process_creation"],
        (1007, 2) => &["process_termination"],
        (1007, 3) => &["process_access"],
        (1007, 4) => &["create_remote_thread"],
        (201_001, 1) => &["registry_add"],
        (201_001 | 201_002, 4) => &["registry_delete"],
        (201_001, 5) => &["registry_rename"],
        (201_002, 2 | 3) => &["registry_set"],
        (201_001 | 201_002, _) => &["registry_event"],
        (4001, _) => &["network_connection", "firewall"],
        (4002, _) => &["proxy", "webserver"],
        (4003, _) => &["dns_query", "dns"],
        _ => &[],
    }
}

/// The version of OCSF whose field names are used.
pub const OCSF_VERSION: &str = "1.4.0";

/// The value of names that OCSF requires and the event does not contain.
pub const UNKNOWN: &str = "unknown";

/// The product of the platform's own events, for rules' `logsource`.
pub const OWN_PRODUCT: &str = "holdfast";

/// OCSF classes used here.
pub mod class {
    /// Base Event.
    pub const BASE: u32 = 0;
    /// Process Activity.
    pub const PROCESS: u32 = 1007;
    pub const DETECTION_FINDING: u32 = 2004;
    pub const INCIDENT_FINDING: u32 = 2005;
    pub const ACCOUNT_CHANGE: u32 = 3001;
    pub const AUTHENTICATION: u32 = 3002;
    /// User Access Management.
    pub const USER_ACCESS: u32 = 3005;
    /// Network Activity.
    pub const NETWORK: u32 = 4001;
    pub const API_ACTIVITY: u32 = 6003;
    /// Datastore Activity.
    pub const DATASTORE: u32 = 6005;
    pub const REGISTRY_VALUE: u32 = 201_002;
}

/// Returns the OCSF category of a class. Class numbers of an extension begin with the extension's number and have the
/// same categories.
pub const fn class_category(class_uid: u32) -> u32 {
    class_uid / 1_000 % 100
}
