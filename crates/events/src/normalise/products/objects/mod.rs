//! The parsers of JSON events, and the fields by which they are found.

mod aws;
mod azure;
mod google;
mod kubernetes;
mod microsoft_365;
mod okta;
mod sensors;
mod windows;

pub use windows::WINDOWS_LOGONS;

use crate::normalise::draft::Draft;

/// The parser of a product that writes JSON.
struct Product {
    name: &'static str,
    /// Every event of the product has a value in one of these fields. Detection reads an object without any of them on
    /// its fast path, so they must be rare in other products' events.
    markers: &'static [&'static str],
    read: fn(&mut Draft) -> bool,
}

const PRODUCTS: &[Product] = &[
    Product { name: "aws", markers: &["eventSource"], read: aws::read },
    Product { name: "okta", markers: &["legacyEventType", "actor.alternateId", "published"], read: okta::read },
    Product { name: "kubernetes", markers: &["auditID", "objectRef.resource"], read: kubernetes::read },
    Product { name: "google", markers: &["protoPayload.methodName", "protoPayload.serviceName"], read: google::read },
    Product { name: "google", markers: &["id.applicationName"], read: google::read_report },
    Product { name: "microsoft_365", markers: &["Workload"], read: microsoft_365::read },
    Product { name: "azure", markers: azure::MARKERS, read: azure::read },
    Product { name: "zeek", markers: &["id.orig_h", "certificate.serial"], read: sensors::zeek },
    Product { name: "suricata", markers: &["dest_ip"], read: sensors::suricata },
    Product { name: "osquery", markers: &["hostIdentifier"], read: sensors::osquery },
    Product { name: "asterisk", markers: super::asterisk::MARKERS, read: super::asterisk::read_object },
    Product { name: "freeswitch", markers: super::freeswitch::MARKERS, read: super::freeswitch::read_object },
    Product { name: "kamailio", markers: super::kamailio::MARKERS, read: super::kamailio::read_object },
    Product { name: "servers", markers: &["error_severity"], read: super::servers::read_postgres_object },
    Product { name: "web", markers: super::web::MARKERS, read: super::web::read_object },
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
    PRODUCTS.iter().flat_map(|product| product.markers.iter().copied()).chain(WRAPPERS.map(|(_, marker)| marker))
}

/// Returns the name of the parser that recognised the object.
pub(super) fn read(draft: &mut Draft) -> Option<&'static str> {
    if draft.is_windows {
        return windows::read(draft).then_some("windows");
    }
    let knows = |product: &&Product| {
        product.markers.iter().any(|marker| draft.fields.contains_key(*marker)) && (product.read)(draft)
    };
    PRODUCTS.iter().find(knows).map(|product| product.name)
}

#[cfg(test)]
mod tests;
