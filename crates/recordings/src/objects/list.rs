//! Lists of objects, versions and uploads, by name. Names with a common prefix up to a delimiter are listed once.

use super::buckets::Bucket;
use crate::Recordings;
use crate::error::{Error, Result};
use crate::row::{Body, Kind, Metadata, Row, Upload, Version};
use crate::rows::Rows;
use api::types::Requester;
use identity::Action;
use replica::release::ReleaseGate;

/// The highest number of entries of a page, as in S3.
const ENTRIES_MAX: usize = 1_000;
/// The number of rows after which a page ends with the current name, however few entries they gave.
const ROWS_MAX: usize = 20_000;
/// The size limit of a prefix or a position. No longer name exists, and the index sorts by little more.
const BOUND_BYTES_MAX: usize = 1_200;

#[derive(Clone, Debug, Default)]
pub struct Listing {
    pub prefix: String,
    pub delimiter: Option<String>,
    /// The name after which the list begins.
    pub after: Option<String>,
    /// The version or upload of that name after which it begins instead.
    pub after_id: Option<String>,
    pub limit: usize,
}

pub struct Page<T> {
    pub items: Vec<T>,
    pub prefixes: Vec<String>,
    /// The `after` and `after_id` of the next page, if there is one.
    pub next: Option<(String, Option<String>)>,
}

/// An entry in a list of all versions.
pub struct Listed {
    pub version: Version,
    pub is_latest: bool,
    /// Whether a later upload or deletion without versioning has replaced it, so that it only waits for its purge.
    pub is_replaced: bool,
}

/// The position of a row among those of its name.
#[derive(Default)]
struct Place {
    is_first: bool,
    /// Whether a version `null` came before it.
    follows_null: bool,
}

/// An entry of a list, with its id in S3 if a page can end in the middle of its name.
type Entry<T> = Option<(T, Option<String>)>;

impl Recordings {
    /// Lists the current versions.
    pub async fn list(&self, who: &Requester, bucket: &Bucket, listing: &Listing) -> Result<Page<Version>> {
        let entry = |row, place: &Place| match row {
            Row::Version(version) if place.is_first && version.content().is_some() => Some((version, None)),
            _ => None,
        };
        let listing = Listing { after_id: None, ..listing.clone() };
        self.page(who, bucket, (Kind::Version, &listing), entry, |version| version.id).await
    }

    /// Lists versions and delete markers, the newest of each name first. `with_replaced` adds those that S3 treats as
    /// deleted, which a legal hold can retain for a long time.
    pub async fn list_versions(
        &self,
        who: &Requester,
        bucket: &Bucket,
        listing: &Listing,
        with_replaced: bool,
    ) -> Result<Page<Listed>> {
        let entry = |row, place: &Place| {
            let Row::Version(version) = row else { return None };
            let is_replaced = version.is_null && place.follows_null;
            let id = if with_replaced { version.id.to_string() } else { version.version_id() };
            let is_shown = version.body != Body::Deletion && (with_replaced || !is_replaced);
            is_shown.then_some((Listed { version, is_latest: place.is_first, is_replaced }, Some(id)))
        };
        self.page(who, bucket, (Kind::Version, listing), entry, |listed| listed.version.id).await
    }

    /// Lists the open uploads of this region, the oldest of each name first.
    pub async fn list_uploads(&self, who: &Requester, bucket: &Bucket, listing: &Listing) -> Result<Page<Upload>> {
        let entry = |row, _: &Place| match row {
            Row::Upload(upload) if upload.region == self.node.region.id => {
                Some((upload.clone(), Some(upload.id.to_string())))
            }
            _ => None,
        };
        self.page(who, bucket, (Kind::Upload, listing), entry, |upload| upload.id).await
    }

    async fn page<T>(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (kind, listing): (Kind, &Listing),
        entry: impl Fn(Row, &Place) -> Entry<T>,
        id: fn(&T) -> blobs::Id,
    ) -> Result<Page<T>> {
        let bounds = [Some(&listing.prefix), listing.after.as_ref()];
        if bounds.into_iter().flatten().any(|bound| bound.len() > BOUND_BYTES_MAX || bound.contains('\0')) {
            return Err(Error::Invalid("a prefix or a marker is too long, or has a zero byte".into()));
        }
        let rows = self.rows(bucket, Action::RecordRead)?;
        let gate = ReleaseGate::open(&self.node, who);
        let capability = self.node.capability(&who.session);
        // Writers and managers see restricted versions: a tool that synchronises a folder would otherwise upload the
        // file again, and the preview of an erasure needs it.
        let shows_restricted = capability.check_tenant(Action::TableManage, bucket.tenant.id).is_ok()
            || capability.check_table(Action::RecordWrite, rows.table).is_ok();
        let page = walk(&rows, (kind, listing), shows_restricted, entry).await?;
        // The entry has ids only: names and prefixes often contain telephone numbers, which no erasure would find here.
        let seen: Vec<String> = page.items.iter().map(|item| format!("{}@", id(item))).collect();
        let mut draft = self.draft(who, audit::Action::RecordingList, &rows, "*");
        draft.values = Some((None, serde_json::to_string(&seen).ok()));
        self.node.write_audit(bucket.tenant.id, draft).await?;
        gate.confirm().await?;
        Ok(page)
    }
}

impl Listing {
    /// Returns the prefix under which a name is listed, if it is not listed itself.
    fn common_prefix<'a>(&self, name: &'a str) -> Option<&'a str> {
        let delimiter = self.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?;
        let at = name.strip_prefix(&self.prefix)?.find(delimiter)?;
        Some(&name[..self.prefix.len() + at + delimiter.len()])
    }
}

/// Returns the sort key at which a list begins, and the id of the entry up to which its first name is skipped.
async fn start(rows: &Rows<'_>, kind: Kind, listing: &Listing) -> Result<(Vec<u8>, Option<String>)> {
    let Some(after) = listing.after.as_deref() else { return Ok((Vec::new(), None)) };
    match (listing.common_prefix(after), &listing.after_id) {
        (Some(prefix), _) => Ok((kind.with_prefix(prefix).to, None)),
        (None, None) => Ok((kind.named(after).to, None)),
        (None, Some(id)) => {
            // Clients delete what they have listed. The list then restarts at the name, which repeats entries and loses
            // none.
            let exists = match blobs::Id::parse(id) {
                Some(id) => {
                    rows.get(id).await?.is_some_and(|stored| stored.row.sort_key().starts_with(&kind.named(after).from))
                }
                None => {
                    super::listen::resolve(rows, after, Some(id)).await?.is_some_and(|one| one.body != Body::Deletion)
                }
            };
            Ok((kind.named(after).from, exists.then(|| id.clone())))
        }
    }
}

async fn walk<T>(
    rows: &Rows<'_>,
    (kind, listing): (Kind, &Listing),
    shows_restricted: bool,
    entry: impl Fn(Row, &Place) -> Entry<T>,
) -> Result<Page<T>> {
    let mut page = Page { items: Vec::new(), prefixes: Vec::new(), next: None };
    let limit = listing.limit.min(ENTRIES_MAX);
    let mut scan = rows.scan(kind.with_prefix(&listing.prefix));
    let (from, mut skipped) = start(rows, kind, listing).await?;
    scan.seek(from);
    let mut name = String::new();
    let mut place = Place::default();
    let mut last = None;
    let mut count = 0;
    while let Some(mut stored) = scan.next().await?.filter(|_| limit > 0) {
        let is_restricted = matches!(&stored.row, Row::Version(version) if rows.restricts(version));
        if is_restricted
            && let Row::Version(version) = &mut stored.row
            && let Body::Content(content) = &mut version.body
        {
            content.metadata.user.retain(|name, _| name == Metadata::SUBJECT);
            content.metadata.set_tags(&Default::default());
        }
        let (own, is_null) = match &stored.row {
            Row::Version(version) => (&version.name, version.is_null),
            Row::Upload(upload) => (&upload.name, false),
            _ => continue,
        };
        count += 1;
        place.is_first = *own != name;
        if place.is_first {
            // A position inside a common prefix would skip the rest of it.
            if count > ROWS_MAX && listing.common_prefix(&name).is_none() {
                return Ok(Page { next: Some((name, None)), ..page });
            }
            skipped.take_if(|_| listing.after.as_ref() != Some(own));
            name = own.clone();
            place.follows_null = false;
        }
        let found = entry(stored.row, &place).filter(|_| !is_restricted || shows_restricted);
        place.follows_null |= is_null;
        let Some((item, id)) = found else { continue };
        if skipped.is_some() {
            skipped.take_if(|skipped| Some(&*skipped) == id.as_ref());
        } else if page.items.len() + page.prefixes.len() == limit {
            return Ok(Page { next: last, ..page });
        } else if let Some(prefix) = listing.common_prefix(&name) {
            scan.seek(kind.with_prefix(prefix).to);
            page.prefixes.push(prefix.to_owned());
            last = Some((prefix.to_owned(), None));
        } else {
            page.items.push(item);
            last = Some((name.clone(), id));
        }
    }
    Ok(page)
}
