//! Compression with gzip: of request bodies within the size limit, and of responses for clients that accept it.

use crate::limit::COMPRESS_BYTES_MIN;
use crate::problem::Problem;
use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, VARY};
use http::{HeaderMap, HeaderValue};
use http_body_util::BodyExt as _;
use std::io::{Read as _, Write as _};

/// The largest response that is compressed on the current thread, in bytes. Larger ones would delay other requests.
const INLINE_BYTES_MAX: usize = 32 * 1024;

/// Whether a request's body is compressed with gzip. Refuses other encodings.
pub(crate) fn is_compressed(headers: &HeaderMap) -> Result<bool, Problem> {
    let mut codings =
        headers.get_all(CONTENT_ENCODING).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    codings.try_fold(false, |is_compressed, coding| match coding.trim_ascii() {
        b"" => Ok(is_compressed),
        coding if coding.eq_ignore_ascii_case(b"identity") => Ok(is_compressed),
        coding if is_gzip(coding) && !is_compressed => Ok(true),
        _ => Err(Problem::UnsupportedCoding),
    })
}

fn is_gzip(coding: &[u8]) -> bool {
    coding.eq_ignore_ascii_case(b"gzip") || coding.eq_ignore_ascii_case(b"x-gzip")
}

/// Decompresses a body. Stops as soon as it exceeds the size limit.
pub(crate) fn decompress(compressed: &[u8], bytes_max: usize) -> Result<Bytes, Problem> {
    let mut uncompressed = Vec::new();
    let result = MultiGzDecoder::new(compressed).take(bytes_max as u64 + 1).read_to_end(&mut uncompressed);
    if uncompressed.len() > bytes_max {
        return Err(Problem::TooLarge { max_bytes: bytes_max as u64 });
    }
    result.map_err(|error| Problem::malformed(format!("the body is not valid gzip: {error}")))?;
    Ok(uncompressed.into())
}

/// Whether a client accepts gzip (RFC 9110, section 12.5.3), by name or by `*`. An entry by name takes precedence.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let mut gzip_accepted = None;
    let mut wildcard_accepted = None;
    for element in lines.flat_map(|line| line.split(',')) {
        let mut parts = element.split(';').map(str::trim);
        let coding = parts.next().unwrap_or_default();
        let weight = parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q=")));
        let is_accepted = weight.is_none_or(|weight| weight.parse::<f32>().is_ok_and(|weight| weight > 0.0));
        if is_gzip(coding.as_bytes()) {
            gzip_accepted = Some(is_accepted);
        } else if coding == "*" {
            wildcard_accepted = Some(is_accepted);
        }
    }
    gzip_accepted.or(wildcard_accepted).unwrap_or(false)
}

/// Compresses a response, unless it is small, binary or sent in ranges. The `ETag` stays the same: it names a version
/// for `If-Match`, and responses are not cached.
pub(crate) async fn compress(response: Response) -> Response {
    let size = response.body().size_hint().exact().unwrap_or(0);
    let headers = response.headers();
    let is_binary = headers.get(CONTENT_TYPE).is_some_and(|kind| kind == "application/octet-stream");
    if size < COMPRESS_BYTES_MIN as u64 || is_binary || headers.contains_key(ACCEPT_RANGES) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    // The body is already in memory, so that collecting it cannot fail.
    let uncompressed = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let compressed = if uncompressed.len() <= INLINE_BYTES_MAX {
        gzip(&uncompressed)
    } else {
        let uncompressed = uncompressed.clone();
        tokio::task::spawn_blocking(move || gzip(&uncompressed)).await.unwrap_or_default()
    };
    parts.headers.append(VARY, HeaderValue::from_static("accept-encoding"));
    if compressed.is_empty() {
        return Response::from_parts(parts, Body::from(uncompressed));
    }
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Response::from_parts(parts, Body::from(compressed))
}

/// Compresses bytes. Returns an empty vector on failure.
fn gzip(uncompressed: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(uncompressed.len() / 4), Compression::fast());
    encoder.write_all(uncompressed).and_then(|()| encoder.finish()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit::BODY_BYTES_MAX;

    fn decompress(compressed: &[u8]) -> Result<Bytes, Problem> {
        super::decompress(compressed, BODY_BYTES_MAX)
    }

    fn headers(name: http::HeaderName, lines: &[&str]) -> HeaderMap {
        lines.iter().map(|line| (name.clone(), HeaderValue::from_str(line).unwrap())).collect()
    }

    #[test]
    fn accept_encoding_header_decides_whether_gzip_is_used() {
        let accepts = |lines: &[&str]| accepts_gzip(&headers(ACCEPT_ENCODING, lines));
        for accepted in ["gzip", "deflate, gzip;q=1.0, *;q=0.5", "GZIP", "*", "br;q=1, x-gzip; q=0.1", "gzip, *;q=0"] {
            assert!(accepts(&[accepted]), "{accepted}");
        }
        for rejected in ["", "identity", "gzip;q=0", "gzip; q=0.000, *", "br", "*;q=0", "gzip;q=much"] {
            assert!(!accepts(&[rejected]), "{rejected}");
        }
        assert!(accepts(&["br", "gzip"]) && !accepts(&[]));
    }

    #[test]
    fn request_content_encoding_supports_only_single_gzip() {
        let parse_encoding = |lines: &[&str]| is_compressed(&headers(CONTENT_ENCODING, lines));
        assert_eq!(
            [parse_encoding(&[]), parse_encoding(&["identity"]), parse_encoding(&[""])],
            [Ok(false), Ok(false), Ok(false)]
        );
        assert_eq!([parse_encoding(&["gzip"]), parse_encoding(&["identity, X-GZIP"])], [Ok(true), Ok(true)]);
        for unknown in [&["br"][..], &["gzip, gzip"], &["gzip", "gzip"], &["zstd"], &["deflate"]] {
            assert_eq!(parse_encoding(unknown), Err(Problem::UnsupportedCoding), "{unknown:?}");
        }
    }

    #[test]
    fn decompress_enforces_size_limit() {
        let text = b"{\"fields\":{}}".repeat(100);
        assert_eq!(decompress(&gzip(&text)), Ok(text.clone().into()));
        let two_members = [gzip(&text), gzip(&text)].concat();
        assert_eq!(decompress(&two_members).unwrap().len(), 2 * text.len(), "members follow each other");
        let largest = vec![b' '; BODY_BYTES_MAX];
        assert_eq!(decompress(&gzip(&largest)).unwrap().len(), BODY_BYTES_MAX);
        let bomb = gzip(&vec![0; 64 * BODY_BYTES_MAX]);
        assert!(bomb.len() < BODY_BYTES_MAX);
        assert_eq!(decompress(&bomb), Err(Problem::TooLarge { max_bytes: BODY_BYTES_MAX as u64 }));
        for broken in [&gzip(&text)[..20], b"{}", b""] {
            assert!(matches!(decompress(broken), Err(Problem::Malformed { .. })), "{broken:?}");
        }
    }
}
