//! How each operation handles every header, query parameter and XML element (its *members*) that it can get.
//!
//! In each table, the first rule that matches the operation and the member applies. A name that ends in `*` is a
//! prefix.

#[cfg(test)]
mod tests;

use Handling::{Ignored, Integer, OnlyValues, Refused, Supported};

pub const REASON_ACLS: &str =
    "roles give access to a bucket, not ACLs or policies: grant `agent` or `reader` on its name";
const REASON_ENCRYPTION: &str = "every recording is encrypted under its tenant's key; other keys cannot be chosen";
pub const REASON_CORS: &str = "api.origins in each node's configuration lists the allowed origins";
const REASON_CONDITIONAL_DELETE: &str = "deletions have no conditions: delete a version by its id";
const REASON_PARTIAL_UPLOAD: &str = "an upload replaces the whole recording: send all of it, or upload it in parts";
const REASON_LIFECYCLE: &str =
    "a rule goes by a prefix and by days: not by tags, sizes, dates or counts, and has no transitions";
const REASON_ALGORITHMS: &str = "the checksum algorithms are CRC32, CRC32C, CRC64NVME, SHA1 and SHA256";
const REASON_MFA: &str = "deletions take no one-time code: use object lock";
const REASON_BUCKET_TAGS: &str = "only recordings have tags";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    /// The guard or the handler reads it, and refuses a value that it cannot act on.
    Supported,
    /// Supported, and must be an integer. `s3s` would read `1,000` as 1.
    Integer,
    /// Safe to ignore: the outcome is the one that the client intends, whatever the value.
    Ignored,
    /// Ignored with these values, which ask for what Holdfast does anyway. Others are refused with this reason.
    OnlyValues(&'static [&'static str], &'static str),
    Refused(&'static str),
}

/// The operations, their handling of some members, and those members. Both lists are separated by spaces.
type HandlingRule = (&'static str, Handling, &'static str);

const READ_OPERATIONS: &str = "Get* Head* List*";
const DELETE_OPERATIONS: &str = "Delete* Abort*";
/// The operations that describe a new version.
const NEW_VERSION_OPERATIONS: &str = "PutObject CopyObject CreateMultipartUpload";
const METADATA_HEADERS: &str = "x-amz-meta-* x-amz-tagging x-amz-object-lock-mode x-amz-object-lock-retain-until-date \
    x-amz-object-lock-legal-hold";
const CHECKSUM_HEADERS: &str = "content-md5 x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme \
    x-amz-checksum-sha1 x-amz-checksum-sha256";
const COPY_SOURCE_HEADERS: &str = "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-none-match \
    x-amz-copy-source-if-modified-since x-amz-copy-source-if-unmodified-since";

/// The fields of a form count as the headers of a PutObject. `PostObject` is the request that carries them.
const HEADERS: &[HandlingRule] = &[
    // Signatures, framing, and the notes of SDKs about themselves.
    ("*", Supported, "x-amz-date x-amz-content-sha256 content-length"),
    ("PutObject", Supported, "x-amz-algorithm x-amz-credential x-amz-signature"),
    ("PutObject UploadPart", Supported, "x-amz-decoded-content-length x-amz-trailer"),
    ("*", Ignored, "x-amz-decoded-content-length x-amz-security-token x-amz-request-payer"),
    ("*", Ignored, "x-amz-user-agent x-amz-api-version x-amz-te x-amz-sdk-*"),
    // Checksums.
    ("Put* Upload* Copy* Create* Complete* DeleteObjects", Supported, CHECKSUM_HEADERS),
    ("Get* Head* List* Delete* Abort*", Ignored, CHECKSUM_HEADERS),
    ("PutObject UploadPart CopyObject CreateMultipartUpload", Supported, "x-amz-checksum-algorithm"),
    ("CreateMultipartUpload CompleteMultipartUpload", Supported, "x-amz-checksum-type"),
    ("CompleteMultipartUpload", Integer, "x-amz-mp-object-size"),
    ("GetObject HeadObject", Supported, "x-amz-checksum-mode"),
    ("*", Ignored, "x-amz-checksum-algorithm x-amz-checksum-type x-amz-checksum-mode"),
    ("PostObject", Refused("a form has its checksum in a field"), "x-amz-checksum-*"),
    ("*", Refused(REASON_ALGORITHMS), "x-amz-checksum-*"),
    // The description of a version. Tools repeat it in each request of an upload, or of a run.
    (
        NEW_VERSION_OPERATIONS,
        Supported,
        "cache-control content-disposition content-encoding content-language content-type expires",
    ),
    (NEW_VERSION_OPERATIONS, Supported, METADATA_HEADERS),
    ("CompleteMultipartUpload", Supported, METADATA_HEADERS),
    ("UploadPart* Delete* Abort*", Ignored, METADATA_HEADERS),
    // Tools that change metadata send back the headers of a download.
    (NEW_VERSION_OPERATIONS, Ignored, "x-amz-version-id"),
    ("*", Ignored, "x-amz-tagging-count x-amz-expiration x-amz-mp-parts-count x-amz-request-id"),
    // Copies. Each part names its own source.
    ("CopyObject UploadPartCopy", Supported, COPY_SOURCE_HEADERS),
    ("CreateMultipartUpload CompleteMultipartUpload", Ignored, COPY_SOURCE_HEADERS),
    ("UploadPartCopy", Supported, "x-amz-copy-source-range"),
    ("CopyObject", Refused("only UploadPartCopy copies a range"), "x-amz-copy-source-range"),
    ("CopyObject", Supported, "x-amz-metadata-directive x-amz-tagging-directive"),
    ("*", Ignored, "x-amz-metadata-directive x-amz-tagging-directive"),
    // Conditions. Uploading a part changes no recording, and a full response also serves a client that would accept
    // `304 Not Modified`.
    (DELETE_OPERATIONS, Refused(REASON_CONDITIONAL_DELETE), "if-* x-amz-if-match-*"),
    ("GetObject HeadObject GetObjectAttributes", Supported, "if-match if-none-match"),
    ("GetObject HeadObject GetObjectAttributes", Supported, "if-modified-since if-unmodified-since"),
    ("PutObject CopyObject CreateMultipartUpload CompleteMultipartUpload", Supported, "if-match if-none-match"),
    ("UploadPart* ListParts", Ignored, "if-match if-none-match"),
    (READ_OPERATIONS, Ignored, "if-none-match"),
    ("GetObject HeadObject", Supported, "range if-range"),
    ("*", Ignored, "if-modified-since if-range"),
    ("PutObject CopyObject Create* Complete*", Refused("an upload takes If-Match or If-None-Match"), "if-*"),
    ("*", Refused("this operation has no conditions"), "if-*"),
    // Ranges. The number of a part says where it belongs.
    ("PutObject PostObject", Supported, "content-range"),
    ("Get* Head* List* UploadPart", Ignored, "range content-range"),
    ("*", Refused(REASON_PARTIAL_UPLOAD), "range content-range upload-offset x-amz-write-offset-bytes"),
    // The settings of single operations.
    ("CreateBucket", Supported, "x-amz-bucket-object-lock-enabled"),
    ("DeleteObject DeleteObjects PutObjectRetention", Supported, "x-amz-bypass-governance-retention"),
    ("GetObjectAttributes", Supported, "x-amz-object-attributes"),
    ("GetObjectAttributes", Integer, "x-amz-max-parts x-amz-part-number-marker"),
    ("*", Ignored, "x-amz-bypass-governance-retention x-amz-bucket-object-lock-token"),
    ("*", Ignored, "x-amz-optional-object-attributes x-amz-skip-destination-validation"),
    ("*", Ignored, "x-amz-transition-default-minimum-object-size x-amz-object-annotation-directive"),
    // The features that Holdfast lacks.
    ("*", OnlyValues(&["private", "bucket-owner-full-control"], REASON_ACLS), "x-amz-acl"),
    ("*", OnlyValues(&["BucketOwnerEnforced"], REASON_ACLS), "x-amz-object-ownership"),
    ("*", Refused(REASON_ACLS), "x-amz-grant-*"),
    (
        "*",
        Refused("a key reaches only its own tenant"),
        "x-amz-expected-bucket-owner x-amz-source-expected-bucket-owner",
    ),
    ("*", OnlyValues(&["global"], "each tenant has its own names of buckets"), "x-amz-bucket-namespace"),
    ("*", OnlyValues(&["AES256"], REASON_ENCRYPTION), "x-amz-server-side-encryption"),
    ("*", OnlyValues(&["false"], REASON_ENCRYPTION), "x-amz-server-side-encryption-bucket-key-enabled"),
    ("*", Refused(REASON_ENCRYPTION), "x-amz-server-side-encryption-* x-amz-copy-source-server-side-encryption-*"),
    ("*", OnlyValues(&["STANDARD"], "the only storage class is STANDARD"), "x-amz-storage-class"),
    ("*", Refused("buckets are not served as web sites"), "x-amz-website-redirect-location"),
    ("*", Refused(REASON_MFA), "x-amz-mfa"),
];

const PARAMETERS: &[HandlingRule] = &[
    ("ListBuckets", Supported, "prefix continuation-token max-buckets"),
    // A bucket is reached under the name of any region.
    ("ListBuckets", Ignored, "bucket-region"),
    ("ListObject* ListMultipartUploads", Supported, "prefix delimiter encoding-type"),
    ("ListObjects", Supported, "max-keys marker"),
    ("ListObjectsV2", Supported, "list-type max-keys continuation-token start-after fetch-owner"),
    ("ListObjectVersions", Supported, "versions max-keys key-marker version-id-marker"),
    ("ListMultipartUploads", Supported, "uploads max-uploads key-marker upload-id-marker"),
    ("ListParts", Supported, "uploadId max-parts part-number-marker"),
    ("GetObject HeadObject", Supported, "versionId partNumber response-cache-control response-content-disposition"),
    ("GetObject HeadObject", Supported, "response-content-encoding response-content-language response-content-type"),
    ("GetObject HeadObject", Supported, "response-expires"),
    ("GetObjectAttributes", Supported, "attributes versionId"),
    ("DeleteObject", Supported, "versionId"),
    ("DeleteObjects", Supported, "delete"),
    ("CreateMultipartUpload", Supported, "uploads"),
    ("UploadPart*", Supported, "uploadId partNumber"),
    ("CompleteMultipartUpload AbortMultipartUpload", Supported, "uploadId"),
    ("GetObjectTagging PutObjectTagging DeleteObjectTagging", Supported, "tagging versionId"),
    ("GetObjectRetention PutObjectRetention", Supported, "retention versionId"),
    ("GetObjectLegalHold PutObjectLegalHold", Supported, "legal-hold versionId"),
    ("GetObjectAcl PutObjectAcl", Supported, "acl versionId"),
    ("GetObjectLockConfiguration PutObjectLockConfiguration", Supported, "object-lock"),
    ("GetBucketLifecycle* PutBucketLifecycle* DeleteBucketLifecycle", Supported, "lifecycle"),
    ("GetBucketLocation", Supported, "location"),
    ("GetBucketVersioning PutBucketVersioning", Supported, "versioning"),
    ("GetBucketAcl PutBucketAcl", Supported, "acl"),
    ("GetBucketCors PutBucketCors", Supported, "cors"),
    ("GetBucketPolicy DeleteBucketPolicy", Supported, "policy"),
    ("GetBucketPolicyStatus", Supported, "policyStatus"),
    ("GetBucketTagging PutBucketTagging DeleteBucketTagging", Supported, "tagging"),
    ("GetBucketWebsite DeleteBucketWebsite", Supported, "website"),
    ("GetBucketReplication DeleteBucketReplication", Supported, "replication"),
    ("GetBucketLogging PutBucketLogging", Supported, "logging"),
    ("GetBucketNotification* PutBucketNotification*", Supported, "notification"),
    ("GetBucketAccelerate* PutBucketAccelerate*", Supported, "accelerate"),
    ("GetBucketRequestPayment PutBucketRequestPayment", Supported, "requestPayment"),
    ("GetBucketEncryption PutBucketEncryption DeleteBucketEncryption", Supported, "encryption"),
    ("GetPublicAccessBlock PutPublicAccessBlock DeletePublicAccessBlock", Supported, "publicAccessBlock"),
    ("GetBucketOwnership* PutBucketOwnership* DeleteBucketOwnership*", Supported, "ownershipControls"),
    // These belong to other operations, and would choose something else to act on.
    ("*", Refused("this operation has no such parameter"), "versionId uploadId partNumber"),
    ("ListObjects", Refused("its only value is 2"), "list-type"),
    ("List*", Refused("this list has no such parameter"), "prefix delimiter marker start-after continuation-token"),
    ("List*", Refused("this list has no such parameter"), "key-marker version-id-marker upload-id-marker"),
];

const PUT_ACL_OPERATIONS: &str = "PutBucketAcl PutObjectAcl";
const PUT_LIFECYCLE: &str = "PutBucketLifecycleConfiguration";

/// XML elements are named by their paths below the root. An element that only contains other elements is not listed.
const ELEMENTS: &[HandlingRule] = &[
    ("CreateBucket", Supported, "LocationConstraint"),
    ("CreateBucket", Refused("there are no directory buckets"), "Bucket Location"),
    ("CreateBucket", Refused(REASON_BUCKET_TAGS), "Tags/Tag"),
    ("PutBucketVersioning", Supported, "Status"),
    ("PutBucketVersioning", OnlyValues(&["Disabled"], REASON_MFA), "MfaDelete"),
    ("DeleteObjects", Supported, "Quiet Object/Key Object/VersionId Object/ETag Object/LastModifiedTime Object/Size"),
    ("CompleteMultipartUpload", Integer, "Part/PartNumber"),
    ("CompleteMultipartUpload", Supported, "Part/ETag Part/ChecksumSHA1 Part/ChecksumSHA256"),
    ("CompleteMultipartUpload", Supported, "Part/ChecksumCRC32 Part/ChecksumCRC32C Part/ChecksumCRC64NVME"),
    ("PutObjectTagging", Supported, "TagSet/Tag/Key TagSet/Tag/Value"),
    ("PutObjectRetention", Supported, "Mode RetainUntilDate"),
    ("PutObjectLegalHold", Supported, "Status"),
    ("PutObjectLockConfiguration", Supported, "ObjectLockEnabled Rule/DefaultRetention/Mode"),
    ("PutObjectLockConfiguration", Integer, "Rule/DefaultRetention/Days Rule/DefaultRetention/Years"),
    (PUT_LIFECYCLE, Supported, "Rule/ID Rule/Status Rule/Prefix Rule/Filter/Prefix"),
    (PUT_LIFECYCLE, Supported, "Rule/Expiration/ExpiredObjectDeleteMarker"),
    (PUT_LIFECYCLE, Integer, "Rule/Expiration/Days Rule/NoncurrentVersionExpiration/NoncurrentDays"),
    (PUT_LIFECYCLE, Integer, "Rule/AbortIncompleteMultipartUpload/DaysAfterInitiation"),
    (
        PUT_LIFECYCLE,
        Refused(REASON_LIFECYCLE),
        "Rule/Filter/And Rule/Filter/Tag Rule/Filter/ObjectSize* Rule/Expiration/Date",
    ),
    (PUT_LIFECYCLE, Refused(REASON_LIFECYCLE), "Rule/Transition Rule/NoncurrentVersionTransition"),
    (PUT_LIFECYCLE, Refused(REASON_LIFECYCLE), "Rule/NoncurrentVersionExpiration/NewerNoncurrentVersions"),
    // The settings that are the same for every bucket.
    (PUT_ACL_OPERATIONS, Supported, "Owner/ID AccessControlList/Grant/Permission AccessControlList/Grant/Grantee/ID"),
    (PUT_ACL_OPERATIONS, Supported, "AccessControlList/Grant/Grantee/EmailAddress AccessControlList/Grant/Grantee/URI"),
    (PUT_ACL_OPERATIONS, Ignored, "Owner/DisplayName AccessControlList/Grant/Grantee/DisplayName"),
    ("PutBucketCors", Supported, "CORSRule/AllowedOrigin CORSRule/AllowedMethod"),
    ("PutBucketCors", Supported, "CORSRule/AllowedHeader CORSRule/ExposeHeader CORSRule/ID CORSRule/MaxAgeSeconds"),
    (
        "PutBucketEncryption",
        OnlyValues(&["AES256"], REASON_ENCRYPTION),
        "Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm",
    ),
    (
        "PutBucketEncryption",
        OnlyValues(&[], REASON_ENCRYPTION),
        "Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID",
    ),
    ("PutBucketEncryption", OnlyValues(&["false"], REASON_ENCRYPTION), "Rule/BucketKeyEnabled"),
    ("PutPublicAccessBlock", OnlyValues(&["true"], REASON_ACLS), "BlockPublicAcls BlockPublicPolicy"),
    ("PutPublicAccessBlock", OnlyValues(&["true"], REASON_ACLS), "IgnorePublicAcls RestrictPublicBuckets"),
    ("PutBucketOwnershipControls", OnlyValues(&["BucketOwnerEnforced"], REASON_ACLS), "Rule/ObjectOwnership"),
    ("PutBucketRequestPayment", OnlyValues(&["BucketOwner"], "requests are not billed"), "Payer"),
    ("PutBucketAccelerateConfiguration", OnlyValues(&["Suspended"], "there is no acceleration"), "Status"),
    ("PutBucketTagging", Refused(REASON_BUCKET_TAGS), "TagSet/Tag"),
    (
        "PutBucketLogging",
        Refused("the audit log has every access: see `holdfast recordings listens`"),
        "LoggingEnabled",
    ),
    ("PutBucketNotificationConfiguration", Refused("there are no notifications"), "TopicConfiguration"),
    ("PutBucketNotificationConfiguration", Refused("there are no notifications"), "QueueConfiguration"),
    ("PutBucketNotificationConfiguration", Refused("there are no notifications"), "CloudFunctionConfiguration"),
    ("PutBucketNotificationConfiguration", Refused("there are no notifications"), "EventBridgeConfiguration"),
];

/// The rules of one operation.
pub struct OperationRules {
    pub name: &'static str,
    pub headers: MemberRules,
    pub parameters: MemberRules,
    pub elements: MemberRules,
}

pub struct MemberRules(Vec<(&'static str, Handling)>);

impl OperationRules {
    pub fn new(name: &'static str) -> Self {
        let [headers, parameters, elements] = [HEADERS, PARAMETERS, ELEMENTS].map(|table| {
            let rules = table
                .iter()
                .filter(|(operations, ..)| operations.split(' ').any(|pattern| matches_pattern(pattern, name)));
            MemberRules(
                rules.flat_map(|(_, handling, members)| members.split(' ').map(|member| (member, *handling))).collect(),
            )
        });
        Self { name, headers, parameters, elements }
    }

    pub fn is_read(&self) -> bool {
        READ_OPERATIONS.split(' ').any(|pattern| matches_pattern(pattern, self.name))
    }
}

impl MemberRules {
    pub fn handling(&self, name: &str) -> Option<Handling> {
        self.0.iter().find(|(pattern, _)| matches_pattern(pattern, name)).map(|(_, handling)| *handling)
    }

    /// Returns whether an element is the root, or contains some that are listed.
    pub fn is_container(&self, path: &str) -> bool {
        path.is_empty()
            || self.0.iter().any(|(listed, _)| listed.strip_prefix(path).is_some_and(|rest| rest.starts_with('/')))
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns whether any operation has a parameter.
pub fn is_parameter(name: &str) -> bool {
    PARAMETERS.iter().any(|(_, _, members)| members.split(' ').any(|member| member == name))
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}
