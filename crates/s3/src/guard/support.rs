//! Refuses what an operation does not understand. No client may believe that an ignored setting has taken effect.

use super::members::{self, Handling, OperationRules, REASON_ACLS, REASON_CORS};
use super::signature::malformed_value;
use crate::error::{EndpointError, Result};
use crate::headers;
use http::{HeaderMap, Uri};
use quick_xml::events::Event;
use s3s::S3ErrorCode as Code;

/// The operations to which `s3s` routes a request with a subresource that it does not know. It would mistake a request
/// to delete some new setting of a bucket for a request to delete the bucket.
const FALLBACK_OPERATIONS: [&str; 7] =
    ["ListObjects", "CreateBucket", "DeleteBucket", "PutObject", "CopyObject", "DeleteObject", "GetObject"];

/// Parameters that were meant to choose a version or a part, in lower case.
const MISSPELT_PARAMETERS: [&str; 5] = ["versionid", "version-id", "version_id", "uploadid", "partnumber"];

pub fn unknown_operation(name: &str) -> EndpointError {
    let hints = [
        ("Policy", REASON_ACLS),
        ("Cors", REASON_CORS),
        ("Replication", "every recording reaches all regions of its tenant"),
    ];
    let hint = hints.into_iter().find(|(word, _)| name.contains(*word)).map(|(_, hint)| format!("; {hint}"));
    EndpointError::new(Code::NotImplemented, format!("{name} is not implemented{}", hint.unwrap_or_default()))
}

impl OperationRules {
    /// Checks the headers. Headers of proxies and browsers pass. A read also ignores `x-amz-*` headers that have no
    /// rule.
    pub fn check_headers(&self, request_headers: &HeaderMap) -> Result<()> {
        // A script sends an empty condition if its variable is not set, and the change must not go ahead without it.
        let is_blank = |name: &&str| request_headers.get(*name).is_some_and(http::HeaderValue::is_empty);
        if let Some(name) = ["if-match", "x-amz-copy-source-if-match"].into_iter().find(is_blank)
            && !self.is_read()
        {
            return Err(EndpointError::new(Code::InvalidArgument, format!("{name} is empty")));
        }
        if request_headers.contains_key(api::headers::RECIPIENT) {
            return Err(not_supported(
                "Holdfast-Recipient",
                "a recipient reads recordings with a service account of its own",
            ));
        }
        for (name, value) in request_headers.iter().filter(|(_, value)| !value.is_empty()) {
            match self.headers.handling(name.as_str()) {
                Some(handling) => handling.check(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))?,
                None if self.is_read() || !name.as_str().starts_with("x-amz-") => {}
                None => return Err(self.unknown_member(name.as_str())),
            }
        }
        match headers::text(request_headers, "content-range") {
            Some(range)
                if self.headers.handling("content-range") == Some(Handling::Supported)
                    && !self.covers_whole_upload(range, request_headers) =>
            {
                Err(not_supported("Content-Range", "an upload replaces the whole recording, and cannot be resumed"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the query. Parameters that applications add to links pass. Amazon's `x-amz-*` parameters are checked as
    /// headers instead.
    pub fn check_query(&self, uri: &Uri) -> Result<()> {
        let is_fallback = FALLBACK_OPERATIONS.contains(&self.name);
        for (name, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
            let is_understood = match self.parameters.handling(&name) {
                Some(Handling::Refused(_)) if value.is_empty() => !is_fallback,
                Some(handling) => handling.check(&name, &value).map(|()| true)?,
                None if name.starts_with("x-") || name.starts_with("X-") => true,
                // A subresource has no value.
                None if value.is_empty() => !is_fallback && (self.is_read() || !members::is_parameter(&name)),
                None if is_fallback && self.name.starts_with("Delete") => false,
                None => !MISSPELT_PARAMETERS.contains(&&*name.to_lowercase()),
            };
            if !is_understood {
                return Err(self.unknown_member(&name));
            }
        }
        Ok(())
    }

    /// Refuses what `s3s` would skip: unknown elements, CDATA, and text between elements. Without its prefix, a
    /// lifecycle rule would purge the whole bucket.
    pub fn check_document(&self, document: &[u8]) -> Result<()> {
        let malformed_xml = |reason: &str| EndpointError::new(Code::MalformedXML, reason.to_owned());
        let mut reader = quick_xml::Reader::from_reader(document);
        reader.config_mut().expand_empty_elements = true;
        // The paths of the open elements. The root's path is empty.
        let mut open_paths = Vec::<String>::new();
        let mut text = String::new();
        loop {
            match reader.read_event().map_err(|_| malformed_xml("the body is not well-formed XML"))? {
                Event::Start(element) => {
                    let path = match open_paths.last().map(String::as_str) {
                        None => String::new(),
                        Some("") => element.name().0.to_owned(),
                        Some(parent) => format!("{parent}/{}", element.name().0),
                    };
                    match self.elements.handling(&path) {
                        Some(Handling::Refused(reason)) => return Err(not_supported(&path, reason)),
                        None if !self.elements.is_container(&path) => {
                            return Err(malformed_xml(&format!("{} has no element {path}", self.name)));
                        }
                        _ => open_paths.push(path),
                    }
                }
                Event::End(_) => {
                    let path = open_paths.pop().unwrap_or_default();
                    let text = std::mem::take(&mut text);
                    self.elements.handling(&path).map_or(Ok(()), |handling| handling.check(&path, text.trim()))?;
                }
                Event::Text(piece) if piece.trim().is_empty() => {}
                Event::Text(_) | Event::GeneralRef(_)
                    if open_paths.last().is_some_and(|innermost| self.elements.is_container(innermost)) =>
                {
                    return Err(malformed_xml("an element that contains others must have no text"));
                }
                Event::Text(piece) => text.push_str(&piece),
                Event::GeneralRef(_) => text.push('&'),
                Event::CData(_) => return Err(malformed_xml("CDATA is not supported: escape the text instead")),
                Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
                Event::Eof => return Ok(()),
            }
        }
    }

    /// Returns whether a `Content-Range` covers all of an upload, as that of an uploader's only piece does.
    fn covers_whole_upload(&self, range: &str, request_headers: &HeaderMap) -> bool {
        let size = range.rsplit_once('/').and_then(|(_, size)| size.parse::<u64>().ok()).unwrap_or(0);
        let length = headers::text(request_headers, "content-length").filter(|_| self.name != "PostObject");
        size > 0
            && range == format!("bytes 0-{}/{size}", size - 1)
            && length.is_none_or(|length| length == size.to_string())
    }

    fn unknown_member(&self, name: &str) -> EndpointError {
        not_supported(name, &format!("{} does not take it", self.name))
    }
}

impl Handling {
    fn check(self, name: &str, value: &str) -> Result<()> {
        match self {
            Self::Supported | Self::Ignored => Ok(()),
            Self::Integer => value.parse::<i64>().map(drop).map_err(|_| malformed_value(name)),
            Self::OnlyValues(values, _)
                if value.is_empty() || values.iter().any(|allowed| allowed.eq_ignore_ascii_case(value)) =>
            {
                Ok(())
            }
            Self::OnlyValues(_, reason) | Self::Refused(reason) => Err(not_supported(name, reason)),
        }
    }
}

fn not_supported(name: &str, reason: &str) -> EndpointError {
    EndpointError::new(Code::NotImplemented, format!("{name} is not supported; {reason}"))
}
