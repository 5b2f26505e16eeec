//! The protections that a copy inherits: the subjects and the age of its sources, and their ids, by which their
//! restrictions and categories cover it.

use crate::row::{Metadata, Version, VersionBody};
use machine::control::ControlState;
use machine::control::register::restriction_id;
use machine::control::restriction::parse_id;
use model::register::split_list;
use model::{TableId, TenantId};

/// The stored header that lists a copy's sources, the nearest first. No request sets it, and no response shows it.
pub(crate) const SOURCES_HEADER: &str = "holdfast-sources";
/// The stored header with the time at which the oldest source was uploaded. It is as hidden as [`SOURCES_HEADER`].
pub(crate) const UPLOADED_HEADER: &str = "holdfast-uploaded";
/// The number of sources that a copy remembers.
const SOURCES_MAX: usize = 64;

impl Metadata {
    /// Adds the subjects of a version from which bytes are copied, and notes it and its own sources.
    pub(crate) fn inherit(&mut self, bucket: TableId, source: &Version) {
        let Some(original) = source.content().map(|content| &content.metadata) else { return };
        self.add_subjects(&original.subjects().collect::<Vec<_>>());
        let nearest = restriction_id(bucket, &source.id.to_string());
        let mut sources = distinct([nearest.as_str()].into_iter().chain(self.sources()).chain(original.sources()));
        sources.truncate(SOURCES_MAX);
        self.headers.insert(SOURCES_HEADER.into(), sources.join(","));
        let uploaded_ms = source.uploaded_ms().min(self.uploaded_ms().unwrap_or(u64::MAX));
        self.headers.insert(UPLOADED_HEADER.into(), uploaded_ms.to_string());
    }

    fn uploaded_ms(&self) -> Option<u64> {
        self.headers.get(UPLOADED_HEADER)?.parse().ok()
    }

    pub(crate) fn add_subjects(&mut self, added: &[impl AsRef<str>]) {
        let added = || added.iter().map(|subject| subject.as_ref().trim());
        if added().any(|subject| self.subjects().all(|existing| existing != subject)) {
            let subjects = distinct(self.subjects().chain(added())).join(",");
            self.user.insert(Self::SUBJECT.into(), subjects);
        }
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = &str> {
        self.headers.get(SOURCES_HEADER).into_iter().flat_map(|list| split_list(list))
    }
}

impl Version {
    /// Returns the time at which this version's bytes were first uploaded. The bucket's retention period counts from
    /// then.
    pub fn uploaded_ms(&self) -> u64 {
        self.content().and_then(|content| content.metadata.uploaded_ms()).unwrap_or(self.created_ms)
    }

    /// Marks this version as a copy from `bucket`, for a restore into another bucket.
    pub fn mark_as_copy_from(&mut self, bucket: TableId) {
        let source = self.clone();
        if let VersionBody::Content(content) = &mut self.body {
            content.metadata.inherit(bucket, &source);
        }
    }

    /// Returns the bucket and id of this version, and of each version that it was copied from.
    pub fn lineage(&self, bucket: TableId) -> impl Iterator<Item = (TableId, String)> {
        let sources = self.content().into_iter().flat_map(|content| content.metadata.sources()).filter_map(parse_id);
        std::iter::once((bucket, self.id.to_string())).chain(sources.map(|(bucket, id)| (bucket, id.to_owned())))
    }

    /// Returns whether a data subject has had this version restricted, or one of its sources.
    pub fn is_restricted(&self, control: &ControlState, tenant: TenantId, bucket: TableId) -> bool {
        self.lineage(bucket).any(|(bucket, id)| control.restrictions(tenant, bucket).contains(&id))
    }
}

fn distinct<'a>(values: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = std::collections::BTreeSet::new();
    values.filter(|value| seen.insert(*value)).collect()
}
