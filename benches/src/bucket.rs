//! Serves a folder as a read-only S3 bucket. It checks no signatures, and delays every response to imitate a distant
//! bucket.

use anyhow::Result;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

/// The number of names in a page, as at Amazon.
const LIST_PAGE_SIZE: usize = 1_000;
const CHUNK_BYTES: usize = 256 * 1024;

type FileIndex = BTreeMap<String, PathBuf>;
type ResponseBody = BoxBody<Bytes, io::Error>;

/// Serves the files that a folder has now, as the bucket `backups`, until it is dropped.
pub async fn serve(listener: TcpListener, folder: &Path, delay: Duration) -> Result<()> {
    let mut files = FileIndex::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(directory) = folders.pop() {
        for entry in std::fs::read_dir(directory)? {
            match entry?.path() {
                path if path.is_dir() => folders.push(path),
                path => drop(files.insert(path.strip_prefix(folder)?.display().to_string(), path)),
            }
        }
    }
    let files = Arc::new(files);
    loop {
        let (stream, _) = listener.accept().await?;
        let files = Arc::clone(&files);
        stream.set_nodelay(true)?;
        let service = hyper::service::service_fn(move |request| respond(Arc::clone(&files), request, delay));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(files: Arc<FileIndex>, request: Request<Incoming>, delay: Duration) -> Result<Response<ResponseBody>> {
    tokio::time::sleep(delay).await;
    let url = reqwest::Url::parse(&format!("http://bucket{}", request.uri()))?;
    let text = |text: String| Full::from(text).map_err(io::Error::other).boxed();
    if url.query_pairs().any(|(name, _)| name == "list-type") {
        return Ok(Response::new(text(list_objects_xml(&files, &url))));
    }
    let Some(path) = files.get(url.path().trim_start_matches("/backups/")) else {
        return Ok(Response::builder().status(StatusCode::NOT_FOUND).body(text(String::new()))?);
    };
    let file = tokio::fs::File::open(path).await?;
    let response = Response::builder().header("content-length", file.metadata().await?.len()).header("etag", "\"1\"");
    let chunks = futures::stream::try_unfold(file, async |mut file| {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        Ok((file.read_buf(&mut chunk).await? > 0).then(|| (Frame::data(chunk.into()), file)))
    });
    Ok(response.body(StreamBody::new(chunks).boxed())?)
}

fn list_objects_xml(files: &FileIndex, url: &reqwest::Url) -> String {
    let parameter = |key: &str| url.query_pairs().find(|(name, _)| name == key).map(|(_, value)| value.into_owned());
    let prefix = parameter("prefix").unwrap_or_default();
    let start_after =
        parameter("continuation-token").or_else(|| parameter("start-after")).unwrap_or_else(|| prefix.clone());
    let remaining = files.range((Bound::Excluded(start_after), Bound::Unbounded)).map(|(name, _)| name);
    let names: Vec<&String> = remaining.take_while(|name| name.starts_with(&prefix)).take(LIST_PAGE_SIZE).collect();
    let entry = |name: &&String| {
        format!("<Contents><Key>{name}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>")
    };
    let continuation =
        names.get(LIST_PAGE_SIZE - 1).map(|last| format!("<NextContinuationToken>{last}</NextContinuationToken>"));
    format!(
        "<ListBucketResult>{}{}</ListBucketResult>",
        names.iter().map(entry).collect::<String>(),
        continuation.unwrap_or_default()
    )
}
