//! Finds recordings by subject or id. The API lists only by name, so this reads the whole list.

use crate::connection::{Client, error_kind, with_query};
use crate::data::buckets::BucketName;
use anyhow::Result;
use holdfast_client::{Kind, encode};
use recordings::types::{BucketList, RecordingList, RecordingView};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time for which a preview searches all buckets together.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(30);
const PREVIEW_VERSIONS_MAX: usize = 1_000;

#[derive(Default)]
pub struct RecordingSearch {
    pub prefix: Option<String>,
    pub versions: bool,
    /// A recording must name one of these, unless there are none.
    pub subjects: Vec<String>,
    pub id: Option<String>,
    pub limit: usize,
}

impl RecordingSearch {
    fn matches(&self, recording: &RecordingView) -> bool {
        let is_requested = |subject: &str| self.subjects.iter().any(|candidate| candidate == subject.trim());
        let has_subject =
            recording.metadata.get("subject").is_some_and(|subjects| subjects.split(',').any(is_requested));
        (self.subjects.is_empty() || has_subject)
            && self.id.as_ref().is_none_or(|id| id.eq_ignore_ascii_case(&recording.id))
    }

    /// Adds the matches to `matches`, which keeps them if this is cancelled. Returns whether the limit left some out.
    pub async fn run(&self, client: &Client, bucket: &BucketName, matches: &mut Vec<RecordingView>) -> Result<bool> {
        let parameters = [("prefix", self.prefix.clone()), ("versions", Some(self.versions.to_string()))];
        let path = with_query(&format!("{}/recordings?limit=500", bucket.path()), parameters);
        let mut token = None;
        loop {
            let page: RecordingList = client.read(&with_query(&path, [("page_token", token)])).await?;
            matches.extend(page.recordings.into_iter().filter(|recording| self.matches(recording)));
            if matches.len() > self.limit {
                matches.truncate(self.limit);
                return Ok(true);
            }
            token = page.next;
            if token.is_none() || (self.id.is_some() && !matches.is_empty()) {
                return Ok(false);
            }
        }
    }
}

/// Returns whether the session may not list a bucket. The API reports a bucket that is not granted as not found.
pub fn is_refused(error: &anyhow::Error) -> bool {
    matches!(error_kind(error), Some(Kind::Forbidden | Kind::NotFound))
}

/// The versions that name some subjects.
#[derive(Default)]
pub struct ErasurePreview {
    /// The versions, each with the name of its bucket.
    pub versions: Vec<(String, RecordingView)>,
    /// The number of buckets that were searched to their ends.
    pub searched_buckets: usize,
    /// A sentence for each of the other buckets.
    pub gaps: Vec<String>,
}

/// Searches the buckets of a tenant, as far as the session's rights and the time allow.
pub async fn preview(client: &Client, tenant: &str, subjects: &[String]) -> Result<ErasurePreview> {
    let BucketList { buckets, .. } = client.read(&format!("/v1/tenants/{}/buckets", encode(tenant))).await?;
    let search = RecordingSearch {
        versions: true,
        subjects: subjects.to_vec(),
        limit: PREVIEW_VERSIONS_MAX,
        ..RecordingSearch::default()
    };
    let deadline = Instant::now() + PREVIEW_TIMEOUT;
    let mut preview = ErasurePreview::default();
    for bucket in buckets {
        let name: BucketName = format!("{tenant}/{}", bucket.name).parse()?;
        let mut matches = Vec::new();
        let result = timeout_at(deadline, search.run(client, &name, &mut matches)).await;
        preview.versions.extend(matches.into_iter().map(|recording| (bucket.name.clone(), recording)));
        let gap = match result {
            Ok(Ok(false)) => {
                preview.searched_buckets += 1;
                continue;
            }
            Ok(Ok(true)) => format!("more than {PREVIEW_VERSIONS_MAX} versions match"),
            Ok(Err(error)) if is_refused(&error) => "nothing was looked up, because you may not list it".to_owned(),
            Ok(Err(error)) => format!("the search failed ({error:#})"),
            Err(_) => format!("the search did not end within {PREVIEW_TIMEOUT:?}"),
        };
        preview.gaps.push(format!(
            "{name}: {gap}. A reader or agent of the bucket can run \
             `holdfast recordings list {name} --versions --subject PERSON`."
        ));
    }
    Ok(preview)
}
