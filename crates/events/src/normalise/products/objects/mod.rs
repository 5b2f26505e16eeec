//! The parsers of JSON events, and the fields by which they are found.

mod aws;
mod azure;
mod google;
mod kubernetes;
mod microsoft_365;
mod okta;
mod sensors;
mod windows;

pub use windows::WINDOWS_LOGON_IDS;

use crate::normalise::draft::EventDraft;

/// The parser of a product that writes JSON.
struct ObjectParser {
    name: &'static str,
    /// Every event of the product has a value in one of these fields. Detection reads an object without any of them on
    /// its fast path, so they must be rare in other products' events.
    markers: &'static [&'static str],
    parse: fn(&mut EventDraft) -> bool,
}

const OBJECT_PARSERS: &[ObjectParser] = &[
    ObjectParser { name: "aws", markers: &["eventSource"], parse: aws::parse },
    ObjectParser { name: "okta", markers: &["legacyEventType", "actor.alternateId", "published"], parse: okta::parse },
    ObjectParser { name: "kubernetes", markers: &["auditID", "objectRef.resource"], parse: kubernetes::parse },
    ObjectParser {
        name: "google",
        markers: &["protoPayload.methodName", "protoPayload.serviceName"],
        parse: google::parse_cloud_logging,
    },
    ObjectParser { name: "google", markers: &["id.applicationName"], parse: google::parse_workspace_report },
    ObjectParser { name: "microsoft_365", markers: &["Workload"], parse: microsoft_365::parse },
    ObjectParser { name: "azure", markers: azure::MARKERS, parse: azure::parse },
    ObjectParser { name: "zeek", markers: &["id.orig_h", "certificate.serial"], parse: sensors::parse_zeek },
    ObjectParser { name: "suricata", markers: &["dest_ip"], parse: sensors::parse_suricata },
    ObjectParser { name: "osquery", markers: &["hostIdentifier"], parse: sensors::parse_osquery },
    ObjectParser { name: "asterisk", markers: super::asterisk::MARKERS, parse: super::asterisk::parse_object },
    ObjectParser { name: "freeswitch", markers: super::freeswitch::MARKERS, parse: super::freeswitch::parse_object },
    ObjectParser { name: "kamailio", markers: super::kamailio::MARKERS, parse: super::kamailio::parse_object },
    ObjectParser { name: "servers", markers: &["error_severity"], parse: super::servers::parse_postgres_object },
    ObjectParser { name: "web", markers: super::web::MARKERS, parse: super::web::parse_object },
];

/// The objects in which EventBridge, Wazuh and Filebeat wrap a product's event, each with a field that shows it.
/// AKS has Kubernetes' event as a text.
pub const WRAPPERS: [(&str, &str); 9] = [
    ("detail.", "detail.eventSource"),
    ("aws.", "aws.eventSource"),
    ("data.aws.", "data.aws.eventSource"),
    ("office365.", "office365.Workload"),
    ("data.office365.", "data.office365.Workload"),
    ("o365audit.", "o365audit.Workload"),
    ("gcp.", "gcp.protoPayload.methodName"),
    ("data.gcp.", "data.gcp.protoPayload.methodName"),
    ("properties.log", "properties.log"),
];

/// Returns all marker fields. No parser recognises an object that has none of them, except for Windows' logons.
pub fn markers() -> impl Iterator<Item = &'static str> {
    OBJECT_PARSERS.iter().flat_map(|parser| parser.markers.iter().copied()).chain(WRAPPERS.map(|(_, marker)| marker))
}

/// Returns the name of the parser that recognised the object.
pub(super) fn parse(draft: &mut EventDraft) -> Option<&'static str> {
    if draft.is_windows {
        return windows::parse(draft).then_some("windows");
    }
    let try_parse = |parser: &&ObjectParser| {
        parser.markers.iter().any(|marker| draft.fields.contains_key(*marker)) && (parser.parse)(draft)
    };
    OBJECT_PARSERS.iter().find(try_parse).map(|parser| parser.name)
}

#[cfg(test)]
mod tests;
