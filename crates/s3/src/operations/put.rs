//! Uploads of objects and parts. Everything that can be refused by the headers is refused before `100 Continue`.

use super::conditions::write_precondition;
use super::endpoint::{Endpoint, Transfer};
use super::metadata::{self, checksum_headers, encryption};
use crate::checksum::{self, Algorithm};
use crate::error::Result;
use crate::guard::UploadBody;
use api::types::Requester;
use http::HeaderMap;
use identity::Action;
use recordings::Recordings;
use recordings::objects::{NewObject, UploadWriter};
use recordings::row::Checksum;
use s3s::{S3Request, S3Response, dto};

pub async fn object(
    endpoint: &Endpoint,
    requester: &Requester,
    mut request: S3Request<dto::PutObjectInput>,
) -> Result<S3Response<dto::PutObjectOutput>> {
    let recordings = &endpoint.recordings;
    let body = request.input.body.take();
    let user_metadata = request.input.metadata.take();
    let bucket = recordings.authorize_bucket(requester, Action::RecordWrite, &request.input.bucket).await?;
    let new_object = metadata::new_object(&request.input.key, &request.headers, user_metadata)?;
    let precondition = write_precondition(&request.headers)?;
    recordings.check_object(&bucket, &new_object)?;
    recordings.check_precondition_region(&bucket, &precondition)?;
    let payload = UploadBody::new(&request, body, None)?;
    let transfer = endpoint.start_transfer(requester)?;
    let mut writer = recordings.open_writer(&bucket, payload.size()).await?;
    let checksum = receive_body(payload, &transfer, &mut writer).await?;
    let mut headers = checksum_headers(checksum.as_ref());
    let version =
        recordings.put_object(requester, &bucket, NewObject { checksum, ..new_object }, &precondition, writer).await?;
    super::lifecycle::set_expiration(endpoint, &mut headers, &bucket, &version);
    let output = dto::PutObjectOutput {
        e_tag: Some(metadata::etag(&version)),
        version_id: metadata::version_id_if_versioned(&version),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    };
    Ok(S3Response::with_headers(output, headers))
}

pub async fn part(
    endpoint: &Endpoint,
    requester: &Requester,
    mut request: S3Request<dto::UploadPartInput>,
) -> Result<S3Response<dto::UploadPartOutput>> {
    let recordings = &endpoint.recordings;
    let body = request.input.body.take();
    let bucket = recordings.authorize_bucket(requester, Action::RecordWrite, &request.input.bucket).await?;
    let number = Recordings::check_part_number(request.input.part_number)?;
    let upload = recordings.find_upload(&bucket, &request.input.key, &request.input.upload_id).await?;
    let payload = UploadBody::new(&request, body, upload.checksum.as_ref().and_then(Algorithm::from_checksum))?;
    let transfer = endpoint.start_transfer(requester)?;
    let mut writer = recordings.open_writer(&bucket, payload.size()).await?;
    let checksum = receive_body(payload, &transfer, &mut writer).await?;
    let part = recordings.put_part(requester, &bucket, (&upload, number), checksum, writer).await?;
    let mut headers = HeaderMap::new();
    if let Some(checksum) = &part.checksum {
        checksum::set_header(&mut headers, checksum);
    }
    let e_tag = Some(metadata::part_etag(part.md5));
    let server_side_encryption = Some(encryption());
    Ok(S3Response::with_headers(dto::UploadPartOutput { e_tag, server_side_encryption, ..Default::default() }, headers))
}

/// Streams a body to the nodes that keep it, and verifies it. Returns its checksum.
async fn receive_body(
    mut payload: UploadBody,
    transfer: &Transfer,
    writer: &mut UploadWriter,
) -> Result<Option<Checksum>> {
    while let Some(bytes) = payload.read().await? {
        transfer.write(writer, &bytes).await?;
    }
    payload.verify(writer.md5())
}
