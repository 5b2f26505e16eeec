//! The operations of S3 that are implemented. The guard refuses all others, and gives each of these a session.

mod attributes;
mod buckets;
mod conditions;
mod copy;
mod delete;
mod endpoint;
mod fixed;
mod get;
mod lifecycle;
mod list;
mod lock;
mod metadata;
mod multipart;
mod put;
mod tags;

pub use endpoint::Endpoint;

use crate::guard::VerifiedRequest;
use api::types::Requester;
use s3s::dto;
use s3s::{S3, S3ErrorCode as Code, S3Request, S3Response, S3Result};

/// Implements the trait of `s3s` and [`names`] from one list, so that they cannot disagree. The operations after
/// `@fixed` only check access to the bucket, and return a constant result.
macro_rules! operations {
    ($($method:ident($input:ident) -> $output:ident = $handler:path;)*
     @fixed $($fixed:ident($request:ident) -> $response:ident = $result:expr;)*) => {
        /// Returns the names of the operations, such as `PutObject`.
        pub fn names() -> Vec<&'static str> {
            vec![$(stringify!($input).trim_end_matches("Input"),)* $(stringify!($request).trim_end_matches("Input")),*]
        }

        #[async_trait::async_trait]
        impl S3 for Endpoint {
            $(async fn $method(&self, mut request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                let requester = request.extensions.remove::<Requester>().expect("the guard admits no request without a session");
                let withheld = request.extensions.get::<VerifiedRequest>().map(|verified| verified.withheld_headers.clone());
                request.headers.extend(withheld.unwrap_or_default());
                Ok($handler(self, &requester, request).await?)
            })*

            $(async fn $fixed(&self, request: S3Request<dto::$request>) -> S3Result<S3Response<dto::$response>> {
                let requester = request.extensions.get::<Requester>().expect("the guard admits no request without a session");
                self.view_bucket(requester, &request.input.bucket).await?;
                Ok(S3Response::new($result?))
            })*
        }
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput = buckets::list;
    create_bucket(CreateBucketInput) -> CreateBucketOutput = buckets::create;
    head_bucket(HeadBucketInput) -> HeadBucketOutput = buckets::head;
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = buckets::location;
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput = buckets::delete;
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = buckets::versioning;
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput = buckets::set_versioning;

    put_object(PutObjectInput) -> PutObjectOutput = put::object;
    copy_object(CopyObjectInput) -> CopyObjectOutput = copy::object;
    get_object(GetObjectInput) -> GetObjectOutput = get::object;
    head_object(HeadObjectInput) -> HeadObjectOutput = get::head;
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput = attributes::get;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = tags::get;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = delete::object;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = delete::objects;

    list_objects(ListObjectsInput) -> ListObjectsOutput = list::objects;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = list::objects_v2;
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = list::versions;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = list::uploads;

    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = multipart::create;
    upload_part(UploadPartInput) -> UploadPartOutput = put::part;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = copy::part;
    list_parts(ListPartsInput) -> ListPartsOutput = multipart::parts;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput = multipart::complete;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = multipart::abort;

    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput = lock::settings;
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput = lock::enable;
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput = lock::retention;
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput = lock::set_retention;
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput = lock::hold;
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput = lock::set_hold;

    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput = tags::put;
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput = tags::delete;
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput)
        -> GetBucketLifecycleConfigurationOutput = lifecycle::get;
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput)
        -> PutBucketLifecycleConfigurationOutput = lifecycle::put;
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput = lifecycle::delete;
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput = fixed::cors;
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput = fixed::set_cors;
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput = fixed::bucket_acl;
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput = fixed::object_acl;
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput = fixed::set_bucket_acl;
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput = fixed::set_object_acl;

    @fixed
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput = fixed::absent(Code::NoSuchBucketPolicy);
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput = fixed::absent(Code::NoSuchTagSet);
    get_bucket_website(GetBucketWebsiteInput)
        -> GetBucketWebsiteOutput = fixed::absent(Code::NoSuchWebsiteConfiguration);
    get_bucket_replication(GetBucketReplicationInput)
        -> GetBucketReplicationOutput = fixed::absent(Code::ReplicationConfigurationNotFoundError);
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput = fixed::empty();
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
        -> GetBucketNotificationConfigurationOutput = fixed::empty();
    get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput)
        -> GetBucketAccelerateConfigurationOutput = fixed::empty();
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput = fixed::empty();
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput = fixed::empty();
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput = fixed::policy_status();
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput = fixed::payer();
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput = fixed::public_access();
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput)
        -> GetBucketOwnershipControlsOutput = fixed::ownership();
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput = fixed::encryption();

    // The guard has refused every other value than the one that a bucket has.
    put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput = fixed::empty();
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput = fixed::empty();
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput = fixed::empty();
    put_bucket_request_payment(PutBucketRequestPaymentInput) -> PutBucketRequestPaymentOutput = fixed::empty();
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput = fixed::empty();
    put_bucket_logging(PutBucketLoggingInput) -> PutBucketLoggingOutput = fixed::empty();
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput)
        -> PutBucketNotificationConfigurationOutput = fixed::empty();
    put_bucket_accelerate_configuration(PutBucketAccelerateConfigurationInput)
        -> PutBucketAccelerateConfigurationOutput = fixed::empty();
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput = fixed::empty();
    delete_bucket_website(DeleteBucketWebsiteInput) -> DeleteBucketWebsiteOutput = fixed::empty();
    delete_bucket_replication(DeleteBucketReplicationInput) -> DeleteBucketReplicationOutput = fixed::empty();
    delete_public_access_block(DeletePublicAccessBlockInput)
        -> DeletePublicAccessBlockOutput = fixed::not_removable("NoSuchPublicAccessBlockConfiguration");
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput)
        -> DeleteBucketOwnershipControlsOutput = fixed::not_removable("OwnershipControlsNotFoundError");
}
