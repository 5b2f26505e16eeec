//! Reads `multipart/form-data` (RFC 7578): a few fields, and then one file as a stream. `s3s` would buffer the file.

use super::limited_body::LimitedBody;
use crate::error::{EndpointError, Result};
use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use memchr::memmem::find;
use s3s::S3ErrorCode as Code;
use std::collections::BTreeMap;

/// The size limit of all that precedes the file. It is read before the signature is verified.
const FIELDS_BYTES_MAX: usize = 32 << 10;

pub struct FormData {
    body: LimitedBody,
    buffer: BytesMut,
    delimiter: Vec<u8>,
    remaining_bytes: usize,
    /// Whether the file has neither a name nor bytes so far, as when nobody has chosen one in a browser.
    is_file_missing: bool,
}

impl FormData {
    pub fn new(body: LimitedBody, content_type: &str) -> Result<Self> {
        let delimiter =
            format!("\r\n--{}", header_parameter(content_type, "boundary").ok_or_else(malformed_form)?).into();
        Ok(Self { body, buffer: "\r\n".into(), delimiter, remaining_bytes: FIELDS_BYTES_MAX, is_file_missing: false })
    }

    /// Returns the fields before the file, by their names in lower case, with `${filename}` replaced.
    pub async fn read_fields(&mut self) -> Result<BTreeMap<String, String>> {
        let delimiter = self.delimiter.clone();
        let mut fields = BTreeMap::<String, String>::new();
        self.read_text_until(&delimiter).await?;
        loop {
            let (name, path) = self.read_field_header().await?;
            if name == "file" {
                self.is_file_missing = path.as_deref() == Some("");
                let file = path.as_deref().and_then(|path| path.rsplit(['/', '\\']).next()).unwrap_or("");
                fields.entry("key".into()).and_modify(|key| *key = key.replacen("${filename}", file, 4));
                return Ok(fields);
            }
            if fields.insert(name, self.read_text_until(&delimiter).await?).is_some() {
                return Err(malformed_form());
            }
        }
    }

    /// Returns the next bytes of the file.
    pub async fn read_file_chunk(&mut self) -> Result<Option<Bytes>> {
        loop {
            match (find(&self.buffer, &self.delimiter), self.buffer.len().saturating_sub(self.delimiter.len())) {
                (Some(0), _) if self.is_file_missing => {
                    return Err(EndpointError::new(Code::IncorrectNumberOfFilesInPostRequest, "no file was chosen"));
                }
                (Some(0), _) => return self.finish().await.map(|()| None),
                (None, 0) => self.fill_buffer().await?,
                (Some(end), _) | (None, end) => {
                    self.is_file_missing = false;
                    return Ok(Some(self.buffer.split_to(end).freeze()));
                }
            }
        }
    }

    /// Reads the fields after the file. A button may be among them, but no second file and no setting.
    async fn finish(&mut self) -> Result<()> {
        let delimiter = self.delimiter.clone();
        self.remaining_bytes = FIELDS_BYTES_MAX;
        loop {
            self.read_text_until(&delimiter).await?;
            while self.buffer.len() < 2 {
                self.fill_buffer().await?;
            }
            if self.buffer.starts_with(b"--") {
                return Ok(());
            }
            let (name, path) = self.read_field_header().await?;
            let is_setting = ["x-amz-", "if-"].iter().any(|prefix| name.starts_with(prefix)) || name == "tagging";
            if is_setting || name == "file" || path.is_some_and(|path| !path.is_empty() && path != name) {
                return Err(malformed_form());
            }
        }
    }

    /// Reads the head of a field, and returns its name in lower case and the path of its file.
    async fn read_field_header(&mut self) -> Result<(String, Option<String>)> {
        let header = self.read_text_until(b"\r\n\r\n").await?;
        let line =
            header.lines().find(|line| line.to_ascii_lowercase().starts_with("content-disposition:")).unwrap_or("");
        let name = header_parameter(line, "name").ok_or_else(malformed_form)?.to_ascii_lowercase();
        Ok((name, header_parameter(line, "filename").map(str::to_owned)))
    }

    async fn read_text_until(&mut self, end: &[u8]) -> Result<String> {
        loop {
            if let Some(offset) = find(&self.buffer[..self.buffer.len().min(self.remaining_bytes)], end) {
                let text = self.buffer.split_to(offset);
                self.buffer.advance(end.len());
                self.remaining_bytes -= offset + end.len();
                return String::from_utf8(text.into()).map_err(|_| malformed_form());
            }
            if self.buffer.len() >= self.remaining_bytes {
                return Err(EndpointError::new(
                    Code::MaxPostPreDataLengthExceededError,
                    "the fields before the file must have at most 32 KiB",
                ));
            }
            self.fill_buffer().await?;
        }
    }

    async fn fill_buffer(&mut self) -> Result<()> {
        self.buffer
            .extend_from_slice(&self.body.frame().await.ok_or_else(malformed_form)??.into_data().unwrap_or_default());
        self.body.mark_consumed();
        Ok(())
    }
}

/// Returns a parameter of a header. Browsers escape quotes in values as `%22`.
fn header_parameter<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut is_quoted = false;
    let parts = header.split(|character| {
        is_quoted ^= character == '"';
        character == ';' && !is_quoted
    });
    let (_, value) =
        parts.filter_map(|part| part.split_once('=')).find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"'))
}

fn malformed_form() -> EndpointError {
    EndpointError::new(
        Code::MalformedPOSTRequest,
        "a form needs distinct fields, then the field `file`, then its boundary",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const FORM: &[u8] = b"--b\r\nContent-Disposition: form-data; name=\"Key\"\r\n\r\nin/${filename}\r\n--b\r\n\
        content-disposition: form-data; filename=\"a; name=b\"; name=file\r\n\r\n\r\n--\r\n-b\r\n--b--\r\n";

    async fn parse(form: &[u8], piece_bytes: usize) -> Option<(Option<String>, Vec<u8>)> {
        let pieces: Vec<_> = form.chunks(piece_bytes).map(|piece| std::io::Result::Ok(piece.to_vec())).collect();
        let body = axum::body::Body::from_stream(futures::stream::iter(pieces));
        let body = LimitedBody::new(body, std::time::Duration::from_secs(9), Arc::new(tokio::sync::Semaphore::new(0)));
        let mut data = FormData::new(body, "multipart/form-data; boundary=\"b\"").ok()?;
        let key = data.read_fields().await.ok()?.remove("key");
        let mut file = Vec::new();
        while let Some(bytes) = data.read_file_chunk().await.ok()? {
            file.extend(bytes);
        }
        Some((key, file))
    }

    #[tokio::test]
    async fn multipart_form_parser_accepts_any_chunking_and_rejects_truncation() {
        for offset in 1..FORM.len() - 2 {
            assert_eq!(parse(FORM, offset).await, Some((Some("in/a; name=b".into()), b"\r\n--\r\n-b".into())));
            assert_eq!(parse(&FORM[..offset], 7).await, None);
            for byte in b"\r\n-b\";=\xff" {
                let changed = [&FORM[..offset], &[*byte], &FORM[offset + 1..]].concat();
                assert_eq!(parse(&changed, 1).await, parse(&changed, 999).await);
            }
        }
    }
}
