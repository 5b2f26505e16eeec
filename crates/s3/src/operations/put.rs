//! Uploads of objects and parts. Everything that can be refused by the headers is refused before `100 Continue`.

use super::conditions::precondition;
use super::endpoint::{Endpoint, Transfer};
use super::metadata::{self, checksum_headers, encryption};
use crate::checksum::{self, Algorithm};
use crate::error::Result;
use crate::guard::Payload;
use api::types::Requester;
use http::HeaderMap;
use identity::Action;
use recordings::Recordings;
use recordings::objects::{NewObject, UploadWriter};
use recordings::row::Checksum;
use s3s::{S3Request, S3Response, dto};

pub async fn object(
    endpoint: &Endpoint,
    who: &Requester,
    mut request: S3Request<dto::PutObjectInput>,
) -> Result<S3Response<dto::PutObjectOutput>> {
    let topic = &endpoint.topic;
    let body = request.input.body.take();
    let user = request.input.metadata.take();
    let bucket = topic.authorize_bucket(who, Action::RecordWrite, &request.input.bucket).await?;
    let new = metadata::new_object(&request.input.key, &request.headers, user)?;
    let precondition = precondition(&request.headers)?;
    topic.check_object(&bucket, &new)?;
    topic.check_precondition_region(&bucket, &precondition)?;
    let payload = Payload::new(&request, body, None)?;
    let transfer = endpoint.begin_transfer(who)?;
    let mut incoming = topic.open_writer(&bucket, payload.size()).await?;
    let checksum = receive(payload, &transfer, &mut incoming).await?;
    let mut headers = checksum_headers(checksum.as_ref());
    let version = topic.put_object(who, &bucket, NewObject { checksum, ..new }, &precondition, incoming).await?;
    super::lifecycle::set_expiration(endpoint, &mut headers, &bucket, &version);
    let output = dto::PutObjectOutput {
        e_tag: Some(metadata::etag(&version)),
        version_id: metadata::own_id(&version),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    };
    Ok(S3Response::with_headers(output, headers))
}

pub async fn part(
    endpoint: &Endpoint,
    who: &Requester,
    mut request: S3Request<dto::UploadPartInput>,
) -> Result<S3Response<dto::UploadPartOutput>> {
    let topic = &endpoint.topic;
    let body = request.input.body.take();
    let bucket = topic.authorize_bucket(who, Action::RecordWrite, &request.input.bucket).await?;
    let number = Recordings::check_part_number(request.input.part_number)?;
    let upload = topic.find_upload(&bucket, &request.input.key, &request.input.upload_id).await?;
    let payload = Payload::new(&request, body, upload.checksum.as_ref().and_then(Algorithm::of))?;
    let transfer = endpoint.begin_transfer(who)?;
    let mut incoming = topic.open_writer(&bucket, payload.size()).await?;
    let checksum = receive(payload, &transfer, &mut incoming).await?;
    let part = topic.put_part(who, &bucket, (&upload, number), checksum, incoming).await?;
    let mut headers = HeaderMap::new();
    if let Some(checksum) = &part.checksum {
        checksum::set_header(&mut headers, checksum);
    }
    let e_tag = Some(metadata::part_etag(part.md5));
    let server_side_encryption = Some(encryption());
    Ok(S3Response::with_headers(dto::UploadPartOutput { e_tag, server_side_encryption, ..Default::default() }, headers))
}

/// Streams a body to the nodes that keep it, and verifies it. Returns its checksum.
async fn receive(mut payload: Payload, transfer: &Transfer, incoming: &mut UploadWriter) -> Result<Option<Checksum>> {
    while let Some(bytes) = payload.read().await? {
        transfer.write(incoming, &bytes).await?;
    }
    payload.verify(incoming.md5())
}
