//! Compares responses about recordings with the model, and enters what they prove.

use super::request::Asked;
use crate::Check;
use crate::model::recording::{Lock, content};
use crate::workload::client::Client;
use serde_json::Value;
use std::ops::Range;
use std::time::Duration;

impl Client {
    fn accuse(&self, check: Check, asked: Asked, number: usize, why: &str) {
        let node = self.run.name(asked.node);
        let tag = self.tag_of(number);
        self.run.violation(check, &format!("{node}: {tag} {why}"));
    }

    /// Checks the description of a version, and returns its number. Markers and replaced versions say nothing.
    pub(super) fn judge_view(&self, asked: Asked, view: &Value) -> Option<usize> {
        if view["marker"] == true || view["replaced"] == true {
            return None;
        }
        let count = self.model().recordings.versions.len();
        let tag = view["metadata"]["tag"].as_str().unwrap_or_default();
        let number = tag.rsplit_once("upload").and_then(|(_, end)| end.strip_suffix('~')?.parse::<usize>().ok());
        let is_right = |number: &usize| {
            let version = self.version(*number);
            tag == self.tag_of(*number)
                && view["name"] == self.name_of(version.name)
                && view["size"] == version.size
                && version.id.is_none_or(|id| view["id"] == id)
        };
        let Some(number) = number.filter(|number| *number < count).filter(is_right) else {
            self.run.violation(Check::Bytes, &format!("nobody uploaded {view} of {}", self.run.name(asked.node)));
            return None;
        };
        self.model().recordings.versions[number].id = view["id"].as_str().map(str::to_owned);
        self.judge_tags(asked, number, view["tags"]["note"].as_str());
        self.judge_subjects(asked, number, view["metadata"]["subject"].as_str().unwrap_or_default());
        self.judge_shown(asked, number);
        Some(number)
    }

    /// Checks that a version has kept its subject, and in the home region that it has one which was added.
    fn judge_subjects(&self, asked: Asked, number: usize, shown: &str) {
        let version = self.version(number);
        let is_home = asked.node.region == asked.home && asked.is_certain(&self.model());
        let is_due = is_home && version.subject_added.is_some_and(|at| at < asked.sent);
        let own = self.subject_of(version.name);
        if shown != format!("{own},{}", self.tag_of(number)) && (is_due || shown != own) {
            self.accuse(Check::Bytes, asked, number, &format!("has the subjects {shown:?}"));
        }
    }

    /// Checks that a tag was given to this version, and in the home region that no acknowledged change has replaced it.
    fn judge_tags(&self, asked: Asked, number: usize, note: Option<&str>) {
        let all = self.version(number).taggings;
        let shown = note.map_or(Some((Duration::ZERO, Some(Duration::ZERO))), |note| {
            all.get(note.strip_prefix(&self.tag_of(number))?.parse::<usize>().ok()?).copied()
        });
        let is_home = asked.node.region == asked.home && asked.is_certain(&self.model());
        let is_replaced =
            |at| all.iter().any(|(sent, acknowledged)| at < *sent && acknowledged.is_some_and(|at| at < asked.sent));
        if shown.is_none_or(|(_, acknowledged)| is_home && acknowledged.is_some_and(is_replaced)) {
            self.accuse(Check::Bytes, asked, number, &format!("has the tag {note:?} after the changes {all:?}"));
        }
    }

    /// Checks that a region may show a version.
    // Invariant (recordings): A removed recording does not return.
    pub(super) fn judge_shown(&self, asked: Asked, number: usize) {
        let mut model = self.model();
        let region = asked.node.region;
        let now = self.run.now();
        let is_certain = asked.is_certain(&model);
        let version = &mut model.recordings.versions[number];
        version.stored.get_or_insert(now);
        if version.is_undone {
            self.accuse(Check::Backups, asked, number, "was uploaded after the restore point, and is shown");
        } else if is_certain && version.gone_in.get(&region).is_some_and(|since| *since <= asked.sent) {
            self.accuse(Check::Locks, asked, number, "was removed, and is shown again");
        } else if is_certain {
            version.shown_in.entry(region).or_insert(now);
        }
    }

    /// Checks that a region may lack a version.
    pub(super) fn judge_missing(&self, asked: Asked, number: usize) {
        let mut model = self.model();
        let region = asked.node.region;
        let is_certain = asked.is_certain(&model);
        let version = &mut model.recordings.versions[number];
        if !is_certain || !version.was_shown(region, asked.sent) {
            return;
        }
        if version.must_stay() {
            self.accuse(version.keeper(), asked, number, &format!("is missing; its locks are {:?}", version.locks));
        } else if version.bucket.is_versioned {
            version.gone_in.entry(region).or_insert(self.run.now());
        }
    }

    /// Checks the current version of a name: `shown`, or none.
    pub(super) fn judge_current(&self, asked: Asked, name: usize, shown: Option<usize>) {
        let model = self.model();
        for number in model.recordings.named(name).into_iter().filter(|_| asked.is_certain(&model)) {
            let version = &model.recordings.versions[number];
            let is_passed_over = shown.map_or(!version.is_closed, |shown| version.follows.contains(&shown));
            if is_passed_over && version.must_stay() && version.was_shown(asked.node.region, asked.sent) {
                self.accuse(version.keeper(), asked, number, &format!("exists, and its name shows {shown:?}"));
            }
        }
    }

    /// Checks bytes of the version with this id, which is one of a name, and counts the listen. `range` is `None` for
    /// all of them. Returns the number of the version, if its id is known.
    // Invariant (recordings): No response has partial or wrong bytes of a recording.
    pub(super) fn judge_bytes(
        &self,
        asked: Asked,
        (name, id): (usize, &str),
        range: Option<Range<usize>>,
        bytes: &[u8],
    ) -> Option<usize> {
        let mut model = self.model();
        let all = model.recordings.named(name);
        let versions = &model.recordings.versions;
        let known = all.iter().copied().find(|number| versions[*number].id.as_deref() == Some(id));
        // An upload without a response has no known id.
        let may_be_it = |number: &usize| known.map_or(versions[*number].id.is_none(), |known| known == *number);
        let has_bytes = |number: usize| {
            let whole = content(self.tenant().name, number, versions[number].size);
            whole.get(range.clone().unwrap_or(0..whole.len())) == Some(bytes)
        };
        if !all.iter().copied().filter(may_be_it).any(has_bytes) {
            let start = String::from_utf8_lossy(&bytes[..bytes.len().min(60)]);
            let why = format!("has no range {range:?} of {} bytes that begins with '{start}' in {id}", bytes.len());
            self.accuse(Check::Bytes, asked, known.unwrap_or(name), &why);
        }
        if !bytes.is_empty() && model.losses == asked.losses {
            *model.recordings.listens.entry((asked.node.region, id.to_owned())).or_default() += 1;
        }
        drop(model);
        known.inspect(|number| self.judge_shown(asked, *number))
    }

    /// Checks a successful request to remove a version. It proves a removal only if the region `by` had the version.
    /// Returns whether it does.
    // Invariant (recordings): An acknowledged hold or retention prevents every purge and erasure.
    pub(super) fn judge_removed(&self, asked: Asked, number: usize, by: usize) -> bool {
        let mut model = self.model();
        let now = self.run.now();
        let is_certain = asked.is_certain(&model);
        let is_held = model.is_held(asked.sent, now) && !model.may_be_held;
        let version = &mut model.recordings.versions[number];
        if !is_certain || !version.was_shown(by, asked.sent) {
            return false;
        }
        if version.is_locked() {
            self.accuse(Check::Locks, asked, number, &format!("was removed in spite of {:?}", version.locks));
        } else if is_held && version.removals == 1 {
            self.accuse(Check::Locks, asked, number, "was removed while its tenant was under a legal hold");
        }
        version.removed.get_or_insert(now);
        // Another region learns of it later.
        version.gone_in.entry(asked.home).or_insert(now);
        true
    }

    /// Enters an acknowledged lock. It proves that the version has existed until then.
    pub(super) fn judge_locked(&self, asked: Asked, number: usize, lock: Lock) {
        let mut model = self.model();
        let is_lossless = model.losses == asked.losses;
        let is_certain = asked.is_certain(&model);
        let version = &mut model.recordings.versions[number];
        version.locks.extend(is_lossless.then_some((lock, Some(self.run.now()))));
        if is_certain && version.is_locked() && version.removed.is_some() {
            self.accuse(Check::Locks, asked, number, &format!("got the lock {lock:?}, and was removed"));
        }
    }
}
