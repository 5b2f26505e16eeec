//! Decides whether evidence counts for the measures. The safeguards are less strict and accept any passed evidence, so
//! that no import locks people out.

use model::register::{Evidence, RegisterEntry};

/// The suffix of the text of evidence that was imported without a date. Its stored form has no room for a flag.
pub(super) const UNDATED_SUFFIX: &str = "[undated]";

/// Returns whether evidence is dated only by the time of its import, so that it may be of any age.
pub(crate) fn is_undated(evidence: &Evidence) -> bool {
    evidence.text.ends_with(UNDATED_SUFFIX)
}

/// Returns the latest failed evidence on a topic, unless somebody other than the entry's user has cleared it since.
pub(crate) fn unresolved_failure<'a>(entry: &'a RegisterEntry, topic: &str) -> Option<&'a Evidence> {
    let is_relevant =
        |evidence: &&Evidence| evidence.topic == topic && (!evidence.is_passed || evidence.by != entry.field("user"));
    entry.evidence.iter().rfind(is_relevant).filter(|evidence| !evidence.is_passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_attestation_does_not_override_failed_device_check() {
        let mut device = RegisterEntry::default();
        device.content.fields.insert("user".into(), "ann".into());
        let mut attest = |by: &str, is_passed| {
            device.evidence.push(Evidence { topic: "patches".into(), is_passed, by: by.into(), ..Evidence::default() });
            unresolved_failure(&device, "patches").is_some()
        };
        let open = [("ann", true), ("bob", false), ("ann", true), ("bob", true)].map(|(by, passed)| attest(by, passed));
        assert_eq!(open, [false, true, true, false]);
    }
}
