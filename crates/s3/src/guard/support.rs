//! Refuses what an operation does not understand. No client may believe that an ignored setting has taken effect.

use super::members::{self, Class, ORIGINS, Operation, RIGHTS};
use super::signature::malformed;
use crate::error::{Failure, Result};
use crate::headers;
use http::{HeaderMap, Uri};
use quick_xml::events::Event;
use s3s::S3ErrorCode as Code;

/// The operations to which `s3s` routes a request with a subresource that it does not know. It would take a request to
/// delete some new setting of a bucket for one to delete the bucket.
const FALLBACKS: [&str; 7] =
    ["ListObjects", "CreateBucket", "DeleteBucket", "PutObject", "CopyObject", "DeleteObject", "GetObject"];

/// Parameters that were meant to choose a version or a part, in lower case.
const MISSPELT: [&str; 5] = ["versionid", "version-id", "version_id", "uploadid", "partnumber"];

pub fn unknown_operation(name: &str) -> Failure {
    let hints =
        [("Policy", RIGHTS), ("Cors", ORIGINS), ("Replication", "every recording reaches all regions of its tenant")];
    let hint = hints.into_iter().find(|(word, _)| name.contains(*word)).map(|(_, hint)| format!("; {hint}"));
    Failure::new(Code::NotImplemented, format!("{name} is not implemented{}", hint.unwrap_or_default()))
}

impl Operation {
    /// Checks the headers. Those of proxies and browsers pass, and a read also ignores those of Amazon that have no
    /// rule.
    pub fn check_headers(&self, sent: &HeaderMap) -> Result<()> {
        // A script sends an empty condition if its variable is not set, and the change must not go ahead without it.
        let is_blank = |name: &&str| sent.get(*name).is_some_and(http::HeaderValue::is_empty);
        if let Some(name) = ["if-match", "x-amz-copy-source-if-match"].into_iter().find(is_blank)
            && !self.is_read()
        {
            return Err(Failure::new(Code::InvalidArgument, format!("{name} is empty")));
        }
        if sent.contains_key(api::headers::RECIPIENT) {
            return Err(refusal(
                "Holdfast-Recipient",
                "a recipient reads recordings with a service account of its own",
            ));
        }
        for (name, value) in sent.iter().filter(|(_, value)| !value.is_empty()) {
            match self.headers.class(name.as_str()) {
                Some(class) => class.check(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))?,
                None if self.is_read() || !name.as_str().starts_with("x-amz-") => {}
                None => return Err(self.lacks(name.as_str())),
            }
        }
        match headers::text(sent, "content-range") {
            Some(range)
                if self.headers.class("content-range") == Some(Class::Honoured) && !self.is_whole(range, sent) =>
            {
                Err(refusal("Content-Range", "an upload replaces the whole recording, and cannot be resumed"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the query. The parameters that applications add to links pass; those of Amazon are checked as headers.
    pub fn check_query(&self, uri: &Uri) -> Result<()> {
        let is_fallback = FALLBACKS.contains(&self.name);
        for (name, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
            let is_understood = match self.parameters.class(&name) {
                Some(Class::Refused(_)) if value.is_empty() => !is_fallback,
                Some(class) => class.check(&name, &value).map(|()| true)?,
                None if name.starts_with("x-") || name.starts_with("X-") => true,
                // A subresource has no value.
                None if value.is_empty() => !is_fallback && (self.is_read() || !members::is_parameter(&name)),
                None if is_fallback && self.name.starts_with("Delete") => false,
                None => !MISSPELT.contains(&&*name.to_lowercase()),
            };
            if !is_understood {
                return Err(self.lacks(&name));
            }
        }
        Ok(())
    }

    /// Refuses what `s3s` would skip: unknown elements, CDATA, and text between elements. Without its prefix, a
    /// lifecycle rule would purge the whole bucket.
    pub fn check_document(&self, document: &[u8]) -> Result<()> {
        let unreadable = |why: &str| Failure::new(Code::MalformedXML, why.to_owned());
        let mut reader = quick_xml::Reader::from_reader(document);
        reader.config_mut().expand_empty_elements = true;
        // The paths of the open elements. That of the root is empty.
        let mut open = Vec::<String>::new();
        let mut text = String::new();
        loop {
            match reader.read_event().map_err(|_| unreadable("the body is not well-formed XML"))? {
                Event::Start(element) => {
                    let path = match open.last().map(String::as_str) {
                        None => String::new(),
                        Some("") => element.name().0.to_owned(),
                        Some(parent) => format!("{parent}/{}", element.name().0),
                    };
                    match self.elements.class(&path) {
                        Some(Class::Refused(why)) => return Err(refusal(&path, why)),
                        None if !self.elements.holds_elements(&path) => {
                            return Err(unreadable(&format!("{} has no element {path}", self.name)));
                        }
                        _ => open.push(path),
                    }
                }
                Event::End(_) => {
                    let path = open.pop().unwrap_or_default();
                    let text = std::mem::take(&mut text);
                    self.elements.class(&path).map_or(Ok(()), |class| class.check(&path, text.trim()))?;
                }
                Event::Text(piece) if piece.trim().is_empty() => {}
                Event::Text(_) | Event::GeneralRef(_)
                    if open.last().is_some_and(|at| self.elements.holds_elements(at)) =>
                {
                    return Err(unreadable("an element that contains others must have no text"));
                }
                Event::Text(piece) => text.push_str(&piece),
                Event::GeneralRef(_) => text.push('&'),
                Event::CData(_) => return Err(unreadable("CDATA is not supported: escape the text instead")),
                Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
                Event::Eof => return Ok(()),
            }
        }
    }

    /// Returns whether a `Content-Range` covers all of an upload, as that of an uploader's only piece does.
    fn is_whole(&self, range: &str, sent: &HeaderMap) -> bool {
        let size = range.rsplit_once('/').and_then(|(_, size)| size.parse::<u64>().ok()).unwrap_or(0);
        let length = headers::text(sent, "content-length").filter(|_| self.name != "PostObject");
        size > 0
            && range == format!("bytes 0-{}/{size}", size - 1)
            && length.is_none_or(|length| length == size.to_string())
    }

    fn lacks(&self, name: &str) -> Failure {
        refusal(name, &format!("{} does not take it", self.name))
    }
}

impl Class {
    fn check(self, name: &str, value: &str) -> Result<()> {
        match self {
            Self::Honoured | Self::Harmless => Ok(()),
            Self::Number => value.parse::<i64>().map(drop).map_err(|_| malformed(name)),
            Self::Only(values, _) if value.is_empty() || values.iter().any(|own| own.eq_ignore_ascii_case(value)) => {
                Ok(())
            }
            Self::Only(_, why) | Self::Refused(why) => Err(refusal(name, why)),
        }
    }
}

fn refusal(name: &str, why: &str) -> Failure {
    Failure::new(Code::NotImplemented, format!("{name} is not supported; {why}"))
}
