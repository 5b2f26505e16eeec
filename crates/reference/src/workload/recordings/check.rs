//! Compares responses about recordings with the model, and enters what they prove.

use super::request::RequestContext;
use crate::Check;
use crate::model::recording::{Lock, recording_content};
use crate::workload::client::Client;
use serde_json::Value;
use std::ops::Range;
use std::time::Duration;

impl Client {
    fn report_recording_violation(&self, check: Check, context: RequestContext, number: usize, message: &str) {
        let node = self.run.node_name(context.node);
        let tag = self.upload_tag(number);
        self.run.report_violation(check, &format!("{node}: {tag} {message}"));
    }

    /// Checks the description of a version, and returns its number. Markers and replaced versions say nothing.
    pub(super) fn check_recording_view(&self, context: RequestContext, view: &Value) -> Option<usize> {
        if view["marker"] == true || view["replaced"] == true {
            return None;
        }
        let count = self.model().recordings.versions.len();
        let tag = view["metadata"]["tag"].as_str().unwrap_or_default();
        let number = tag.rsplit_once("upload").and_then(|(_, end)| end.strip_suffix('~')?.parse::<usize>().ok());
        let matches_upload = |number: &usize| {
            let version = self.version(*number);
            tag == self.upload_tag(*number)
                && view["name"] == self.recording_name(version.name_number)
                && view["size"] == version.size
                && version.id.is_none_or(|id| view["id"] == id)
        };
        let Some(number) = number.filter(|number| *number < count).filter(matches_upload) else {
            self.run.report_violation(
                Check::Bytes,
                &format!("nobody uploaded {view} of {}", self.run.node_name(context.node)),
            );
            return None;
        };
        self.model().recordings.versions[number].id = view["id"].as_str().map(str::to_owned);
        self.check_tags(context, number, view["tags"]["note"].as_str());
        self.check_subjects(context, number, view["metadata"]["subject"].as_str().unwrap_or_default());
        self.check_present(context, number);
        Some(number)
    }

    /// Checks that a version has kept its subject, and in the home region that it has one which was added.
    fn check_subjects(&self, context: RequestContext, number: usize, shown: &str) {
        let version = self.version(number);
        let is_home = context.node.region == context.home && context.is_certain(&self.model());
        let must_have_added = is_home && version.subject_added_at.is_some_and(|time| time < context.sent_at);
        let original = self.subject_name(version.name_number);
        if shown != format!("{original},{}", self.upload_tag(number)) && (must_have_added || shown != original) {
            self.report_recording_violation(Check::Bytes, context, number, &format!("has the subjects {shown:?}"));
        }
    }

    /// Checks that a tag was given to this version, and in the home region that no acknowledged change has replaced it.
    fn check_tags(&self, context: RequestContext, number: usize, note: Option<&str>) {
        let tag_changes = self.version(number).tag_changes;
        let shown = note.map_or(Some((Duration::ZERO, Some(Duration::ZERO))), |note| {
            tag_changes.get(note.strip_prefix(&self.upload_tag(number))?.parse::<usize>().ok()?).copied()
        });
        let is_home = context.node.region == context.home && context.is_certain(&self.model());
        let is_replaced = |time| {
            tag_changes.iter().any(|(sent_at, acknowledged)| {
                time < *sent_at && acknowledged.is_some_and(|time| time < context.sent_at)
            })
        };
        if shown.is_none_or(|(_, acknowledged)| is_home && acknowledged.is_some_and(is_replaced)) {
            self.report_recording_violation(
                Check::Bytes,
                context,
                number,
                &format!("has the tag {note:?} after the changes {tag_changes:?}"),
            );
        }
    }

    /// Checks that a region may show a version.
    // Invariant (recordings): A removed recording does not return.
    pub(super) fn check_present(&self, context: RequestContext, number: usize) {
        let mut model = self.model();
        let region = context.node.region;
        let now = self.run.now();
        let is_certain = context.is_certain(&model);
        let version = &mut model.recordings.versions[number];
        version.stored_at.get_or_insert(now);
        if version.is_undone {
            self.report_recording_violation(
                Check::Backups,
                context,
                number,
                "was uploaded after the restore point, and is shown",
            );
        } else if is_certain && version.absent_since.get(&region).is_some_and(|since| *since <= context.sent_at) {
            self.report_recording_violation(Check::Locks, context, number, "was removed, and is shown again");
        } else if is_certain {
            version.present_since.entry(region).or_insert(now);
        }
    }

    /// Checks that a region may lack a version.
    pub(super) fn check_missing(&self, context: RequestContext, number: usize) {
        let mut model = self.model();
        let region = context.node.region;
        let is_certain = context.is_certain(&model);
        let version = &mut model.recordings.versions[number];
        if !is_certain || !version.was_present(region, context.sent_at) {
            return;
        }
        if version.must_exist() {
            self.report_recording_violation(
                version.check_if_missing(),
                context,
                number,
                &format!("is missing; its locks are {:?}", version.locks),
            );
        } else if version.bucket.is_versioned {
            version.absent_since.entry(region).or_insert(self.run.now());
        }
    }

    /// Checks the current version of a name: `shown`, or none.
    pub(super) fn check_current_version(&self, context: RequestContext, name: usize, shown: Option<usize>) {
        let model = self.model();
        for number in model.recordings.versions_with_name(name).into_iter().filter(|_| context.is_certain(&model)) {
            let version = &model.recordings.versions[number];
            let is_skipped = shown.map_or(!version.is_name_retired, |shown| version.predecessors.contains(&shown));
            if is_skipped && version.must_exist() && version.was_present(context.node.region, context.sent_at) {
                self.report_recording_violation(
                    version.check_if_missing(),
                    context,
                    number,
                    &format!("exists, and its name shows {shown:?}"),
                );
            }
        }
    }

    /// Checks bytes of the version with this id, which is one of a name, and counts the listen. `range` is `None` for
    /// all of them. Returns the number of the version, if its id is known.
    // Invariant (recordings): No response has partial or wrong bytes of a recording.
    pub(super) fn check_bytes(
        &self,
        context: RequestContext,
        (name, id): (usize, &str),
        range: Option<Range<usize>>,
        bytes: &[u8],
    ) -> Option<usize> {
        let mut model = self.model();
        let numbers = model.recordings.versions_with_name(name);
        let versions = &model.recordings.versions;
        let known_number = numbers.iter().copied().find(|number| versions[*number].id.as_deref() == Some(id));
        // An upload without a response has no known id.
        let is_candidate = |number: &usize| {
            known_number.map_or(versions[*number].id.is_none(), |known_number| known_number == *number)
        };
        let has_bytes = |number: usize| {
            let expected = recording_content(self.tenant().name, number, versions[number].size);
            expected.get(range.clone().unwrap_or(0..expected.len())) == Some(bytes)
        };
        if !numbers.iter().copied().filter(is_candidate).any(has_bytes) {
            let start = String::from_utf8_lossy(&bytes[..bytes.len().min(60)]);
            let message = format!("has no range {range:?} of {} bytes that begins with '{start}' in {id}", bytes.len());
            self.report_recording_violation(Check::Bytes, context, known_number.unwrap_or(name), &message);
        }
        if !bytes.is_empty() && model.loss_count == context.loss_count {
            *model.recordings.listens.entry((context.node.region, id.to_owned())).or_default() += 1;
        }
        drop(model);
        known_number.inspect(|number| self.check_present(context, *number))
    }

    /// Checks a successful request to remove a version. It proves a removal only if the region `region` had the version.
    /// Returns whether it does.
    // Invariant (recordings): An acknowledged hold or retention prevents every purge and erasure.
    pub(super) fn check_removal(&self, context: RequestContext, number: usize, region: usize) -> bool {
        let mut model = self.model();
        let now = self.run.now();
        let is_certain = context.is_certain(&model);
        let is_held = model.is_under_legal_hold(context.sent_at, now) && !model.has_uncertain_hold;
        let version = &mut model.recordings.versions[number];
        if !is_certain || !version.was_present(region, context.sent_at) {
            return false;
        }
        if version.is_locked() {
            self.report_recording_violation(
                Check::Locks,
                context,
                number,
                &format!("was removed in spite of {:?}", version.locks),
            );
        } else if is_held && version.removal_attempts == 1 {
            self.report_recording_violation(
                Check::Locks,
                context,
                number,
                "was removed while its tenant was under a legal hold",
            );
        }
        version.removed_at.get_or_insert(now);
        // Another region learns of it later.
        version.absent_since.entry(context.home).or_insert(now);
        true
    }

    /// Enters an acknowledged lock. It proves that the version has existed until then.
    pub(super) fn check_lock(&self, context: RequestContext, number: usize, lock: Lock) {
        let mut model = self.model();
        let has_no_loss = model.loss_count == context.loss_count;
        let is_certain = context.is_certain(&model);
        let version = &mut model.recordings.versions[number];
        version.locks.extend(has_no_loss.then_some((lock, Some(self.run.now()))));
        if is_certain && version.is_locked() && version.removed_at.is_some() {
            self.report_recording_violation(
                Check::Locks,
                context,
                number,
                &format!("got the lock {lock:?}, and was removed"),
            );
        }
    }
}
