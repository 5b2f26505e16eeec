//! Lists of objects, versions and uploads, by name. Names with a common prefix up to a delimiter are listed once.

use super::buckets::Bucket;
use crate::Recordings;
use crate::error::{Error, Result};
use crate::row::{Metadata, Row, RowKind, Upload, Version, VersionBody};
use crate::rows::BucketRows;
use api::types::Requester;
use identity::Action;
use replica::release::ReleaseGate;

/// The highest number of entries of a page, as in S3.
const ENTRIES_MAX: usize = 1_000;
/// The number of rows after which a page ends with the current name, however few entries they gave.
const ROWS_MAX: usize = 20_000;
/// The size limit of a prefix or a position. Every name is shorter, and the index's sort keys are only slightly longer.
const BOUND_BYTES_MAX: usize = 1_200;

#[derive(Clone, Debug, Default)]
pub struct ListRequest {
    pub prefix: String,
    pub delimiter: Option<String>,
    /// The name after which the list begins.
    pub after: Option<String>,
    /// The version or upload of that name after which it begins instead.
    pub after_id: Option<String>,
    pub limit: usize,
}

pub struct ListPage<T> {
    pub items: Vec<T>,
    pub prefixes: Vec<String>,
    /// The `after` and `after_id` of the next page, if there is one.
    pub next: Option<(String, Option<String>)>,
}

/// An entry in a list of all versions.
pub struct ListedVersion {
    pub version: Version,
    pub is_latest: bool,
    /// Whether a later upload or deletion without versioning has replaced it, so that it only waits for its purge.
    pub is_replaced: bool,
}

/// The position of a row among those of its name.
#[derive(Default)]
struct RowPosition {
    is_first: bool,
    /// Whether a version `null` came before it.
    follows_null: bool,
}

/// An entry of a list, with its id in S3 if a page can end in the middle of its name.
type ListEntry<T> = Option<(T, Option<String>)>;

impl Recordings {
    /// Lists the current versions.
    pub async fn list_objects(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        request: &ListRequest,
    ) -> Result<ListPage<Version>> {
        let to_entry = |row, position: &RowPosition| match row {
            Row::Version(version) if position.is_first && version.content().is_some() => Some((version, None)),
            _ => None,
        };
        let request = ListRequest { after_id: None, ..request.clone() };
        self.list_page(requester, bucket, (RowKind::Version, &request), to_entry, |version| version.id).await
    }

    /// Lists versions and delete markers, the newest of each name first. `with_replaced` adds those that S3 treats as
    /// deleted, which a legal hold can retain for a long time.
    pub async fn list_versions(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        request: &ListRequest,
        with_replaced: bool,
    ) -> Result<ListPage<ListedVersion>> {
        let to_entry = |row, position: &RowPosition| {
            let Row::Version(version) = row else { return None };
            let is_replaced = version.is_null && position.follows_null;
            let id = if with_replaced { version.id.to_string() } else { version.version_id() };
            let is_shown = version.body != VersionBody::Deletion && (with_replaced || !is_replaced);
            is_shown.then_some((ListedVersion { version, is_latest: position.is_first, is_replaced }, Some(id)))
        };
        self.list_page(requester, bucket, (RowKind::Version, request), to_entry, |listed| listed.version.id).await
    }

    /// Lists the open uploads of this region, the oldest of each name first.
    pub async fn list_uploads(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        request: &ListRequest,
    ) -> Result<ListPage<Upload>> {
        let to_entry = |row, _: &RowPosition| match row {
            Row::Upload(upload) if upload.region == self.node.region.id => {
                Some((upload.clone(), Some(upload.id.to_string())))
            }
            _ => None,
        };
        self.list_page(requester, bucket, (RowKind::Upload, request), to_entry, |upload| upload.id).await
    }

    async fn list_page<T>(
        &self,
        requester: &Requester,
        bucket: &Bucket,
        (kind, request): (RowKind, &ListRequest),
        to_entry: impl Fn(Row, &RowPosition) -> ListEntry<T>,
        id: fn(&T) -> blobs::Id,
    ) -> Result<ListPage<T>> {
        let bounds = [Some(&request.prefix), request.after.as_ref()];
        if bounds.into_iter().flatten().any(|bound| bound.len() > BOUND_BYTES_MAX || bound.contains('\0')) {
            return Err(Error::Invalid("a prefix or a marker is too long, or has a zero byte".into()));
        }
        let rows = self.bucket_rows(bucket, Action::RecordRead)?;
        let gate = ReleaseGate::open(&self.node, requester);
        let capability = self.node.capability(&requester.session);
        // Writers and managers see restricted versions: a tool that synchronises a folder would otherwise upload the
        // file again, and the preview of an erasure needs it.
        let shows_restricted = capability.check_tenant(Action::TableManage, bucket.tenant.id).is_ok()
            || capability.check_table(Action::RecordWrite, rows.table).is_ok();
        let page = scan_page(&rows, (kind, request), shows_restricted, to_entry).await?;
        // The entry has ids only: names and prefixes often contain telephone numbers, which no erasure would find here.
        let listed_ids: Vec<String> = page.items.iter().map(|item| format!("{}@", id(item))).collect();
        let mut draft = self.audit_draft(requester, audit::Action::RecordingList, &rows, "*");
        draft.values = Some((None, serde_json::to_string(&listed_ids).ok()));
        self.node.write_audit(bucket.tenant.id, draft).await?;
        gate.confirm().await?;
        Ok(page)
    }
}

impl ListRequest {
    /// Returns the prefix under which a name is listed, if it is not listed itself.
    fn common_prefix<'a>(&self, name: &'a str) -> Option<&'a str> {
        let delimiter = self.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?;
        let offset = name.strip_prefix(&self.prefix)?.find(delimiter)?;
        Some(&name[..self.prefix.len() + offset + delimiter.len()])
    }
}

/// Returns the sort key at which a list begins, and the id of the entry up to which its first name is skipped.
async fn start_position(
    rows: &BucketRows<'_>,
    kind: RowKind,
    request: &ListRequest,
) -> Result<(Vec<u8>, Option<String>)> {
    let Some(after) = request.after.as_deref() else { return Ok((Vec::new(), None)) };
    match (request.common_prefix(after), &request.after_id) {
        (Some(prefix), _) => Ok((kind.prefix_span(prefix).to, None)),
        (None, None) => Ok((kind.name_span(after).to, None)),
        (None, Some(id)) => {
            // Clients delete what they have listed. The list then restarts at the name, which repeats entries and loses
            // none.
            let exists = match blobs::Id::parse(id) {
                Some(id) => rows
                    .get(id)
                    .await?
                    .is_some_and(|stored| stored.row.sort_key().starts_with(&kind.name_span(after).from)),
                None => super::listen::resolve_version(rows, after, Some(id))
                    .await?
                    .is_some_and(|version| version.body != VersionBody::Deletion),
            };
            Ok((kind.name_span(after).from, exists.then(|| id.clone())))
        }
    }
}

async fn scan_page<T>(
    rows: &BucketRows<'_>,
    (kind, request): (RowKind, &ListRequest),
    shows_restricted: bool,
    to_entry: impl Fn(Row, &RowPosition) -> ListEntry<T>,
) -> Result<ListPage<T>> {
    let mut page = ListPage { items: Vec::new(), prefixes: Vec::new(), next: None };
    let limit = request.limit.min(ENTRIES_MAX);
    let mut scan = rows.scan(kind.prefix_span(&request.prefix));
    let (from, mut skip_until) = start_position(rows, kind, request).await?;
    scan.seek(from);
    let mut name = String::new();
    let mut position = RowPosition::default();
    let mut last = None;
    let mut row_count = 0;
    while let Some(mut stored) = scan.next().await?.filter(|_| limit > 0) {
        let is_restricted = matches!(&stored.row, Row::Version(version) if rows.is_restricted(version));
        if is_restricted
            && let Row::Version(version) = &mut stored.row
            && let VersionBody::Content(content) = &mut version.body
        {
            content.metadata.user.retain(|name, _| name == Metadata::SUBJECT);
            content.metadata.set_tags(&Default::default());
        }
        let (row_name, is_null) = match &stored.row {
            Row::Version(version) => (&version.name, version.is_null),
            Row::Upload(upload) => (&upload.name, false),
            _ => continue,
        };
        row_count += 1;
        position.is_first = *row_name != name;
        if position.is_first {
            // A position inside a common prefix would skip the rest of it.
            if row_count > ROWS_MAX && request.common_prefix(&name).is_none() {
                return Ok(ListPage { next: Some((name, None)), ..page });
            }
            skip_until.take_if(|_| request.after.as_ref() != Some(row_name));
            name = row_name.clone();
            position.follows_null = false;
        }
        let candidate = to_entry(stored.row, &position).filter(|_| !is_restricted || shows_restricted);
        position.follows_null |= is_null;
        let Some((item, id)) = candidate else { continue };
        if skip_until.is_some() {
            skip_until.take_if(|skip_until| Some(&*skip_until) == id.as_ref());
        } else if page.items.len() + page.prefixes.len() == limit {
            return Ok(ListPage { next: last, ..page });
        } else if let Some(prefix) = request.common_prefix(&name) {
            scan.seek(kind.prefix_span(prefix).to);
            page.prefixes.push(prefix.to_owned());
            last = Some((prefix.to_owned(), None));
        } else {
            page.items.push(item);
            last = Some((name.clone(), id));
        }
    }
    Ok(page)
}
