//! How each operation handles every header, query parameter and XML element (its *members*) that it can get.
//!
//! In each table, the first rule that matches the operation and the member applies. A name that ends in `*` is a
//! prefix.

#[cfg(test)]
mod tests;

use Class::{Harmless, Honoured, Number, Only, Refused};

pub const RIGHTS: &str = "roles give access to a bucket, not ACLs or policies: grant `agent` or `reader` on its name";
const ENCRYPTION: &str = "every recording is encrypted under its tenant's key; other keys cannot be chosen";
pub const ORIGINS: &str = "api.origins in each node's configuration lists the allowed origins";
const CONDITIONS: &str = "deletions have no conditions: delete a version by its id";
const WHOLE: &str = "an upload replaces the whole recording: send all of it, or upload it in parts";
const RULES: &str = "a rule goes by a prefix and by days: not by tags, sizes, dates or counts, and has no transitions";
const ALGORITHMS: &str = "the checksum algorithms are CRC32, CRC32C, CRC64NVME, SHA1 and SHA256";
const CODES: &str = "deletions take no one-time code: use object lock";
const TAGS: &str = "only recordings have tags";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The guard or the handler reads it, and refuses a value that it cannot act on.
    Honoured,
    /// Supported, and must be an integer. `s3s` would read `1,000` as 1.
    Number,
    /// Safe to ignore: the outcome is the one that the client intends, whatever the value.
    Harmless,
    /// Ignored with these values, which ask for what Holdfast does anyway. Others are refused with this reason.
    Only(&'static [&'static str], &'static str),
    Refused(&'static str),
}

/// The operations, their handling of some members, and those members. Both lists are separated by spaces.
type Row = (&'static str, Class, &'static str);

const READS: &str = "Get* Head* List*";
const REMOVALS: &str = "Delete* Abort*";
/// The operations that describe a new version.
const DESCRIBING: &str = "PutObject CopyObject CreateMultipartUpload";
const DESCRIPTION: &str = "x-amz-meta-* x-amz-tagging x-amz-object-lock-mode x-amz-object-lock-retain-until-date \
    x-amz-object-lock-legal-hold";
const CHECKSUMS: &str = "content-md5 x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme \
    x-amz-checksum-sha1 x-amz-checksum-sha256";
const SOURCE: &str = "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-none-match \
    x-amz-copy-source-if-modified-since x-amz-copy-source-if-unmodified-since";

/// The fields of a form count as the headers of a PutObject. `PostObject` is the request that carries them.
const HEADERS: &[Row] = &[
    // Signatures, framing, and the notes of SDKs about themselves.
    ("*", Honoured, "x-amz-date x-amz-content-sha256 content-length"),
    ("PutObject", Honoured, "x-amz-algorithm x-amz-credential x-amz-signature"),
    ("PutObject UploadPart", Honoured, "x-amz-decoded-content-length x-amz-trailer"),
    ("*", Harmless, "x-amz-decoded-content-length x-amz-security-token x-amz-request-payer"),
    ("*", Harmless, "x-amz-user-agent x-amz-api-version x-amz-te x-amz-sdk-*"),
    // Checksums.
    ("Put* Upload* Copy* Create* Complete* DeleteObjects", Honoured, CHECKSUMS),
    ("Get* Head* List* Delete* Abort*", Harmless, CHECKSUMS),
    ("PutObject UploadPart CopyObject CreateMultipartUpload", Honoured, "x-amz-checksum-algorithm"),
    ("CreateMultipartUpload CompleteMultipartUpload", Honoured, "x-amz-checksum-type"),
    ("CompleteMultipartUpload", Number, "x-amz-mp-object-size"),
    ("GetObject HeadObject", Honoured, "x-amz-checksum-mode"),
    ("*", Harmless, "x-amz-checksum-algorithm x-amz-checksum-type x-amz-checksum-mode"),
    ("PostObject", Refused("a form has its checksum in a field"), "x-amz-checksum-*"),
    ("*", Refused(ALGORITHMS), "x-amz-checksum-*"),
    // The description of a version. Tools repeat it in each request of an upload, or of a run.
    (DESCRIBING, Honoured, "cache-control content-disposition content-encoding content-language content-type expires"),
    (DESCRIBING, Honoured, DESCRIPTION),
    ("CompleteMultipartUpload", Honoured, DESCRIPTION),
    ("UploadPart* Delete* Abort*", Harmless, DESCRIPTION),
    // Tools that change metadata send back the headers of a download.
    (DESCRIBING, Harmless, "x-amz-version-id"),
    ("*", Harmless, "x-amz-tagging-count x-amz-expiration x-amz-mp-parts-count x-amz-request-id"),
    // Copies. Each part names its own source.
    ("CopyObject UploadPartCopy", Honoured, SOURCE),
    ("CreateMultipartUpload CompleteMultipartUpload", Harmless, SOURCE),
    ("UploadPartCopy", Honoured, "x-amz-copy-source-range"),
    ("CopyObject", Refused("only UploadPartCopy copies a range"), "x-amz-copy-source-range"),
    ("CopyObject", Honoured, "x-amz-metadata-directive x-amz-tagging-directive"),
    ("*", Harmless, "x-amz-metadata-directive x-amz-tagging-directive"),
    // Conditions. A part changes no recording, and a whole response serves a client that would take less.
    (REMOVALS, Refused(CONDITIONS), "if-* x-amz-if-match-*"),
    ("GetObject HeadObject GetObjectAttributes", Honoured, "if-match if-none-match"),
    ("GetObject HeadObject GetObjectAttributes", Honoured, "if-modified-since if-unmodified-since"),
    ("PutObject CopyObject CreateMultipartUpload CompleteMultipartUpload", Honoured, "if-match if-none-match"),
    ("UploadPart* ListParts", Harmless, "if-match if-none-match"),
    (READS, Harmless, "if-none-match"),
    ("GetObject HeadObject", Honoured, "range if-range"),
    ("*", Harmless, "if-modified-since if-range"),
    ("PutObject CopyObject Create* Complete*", Refused("an upload takes If-Match or If-None-Match"), "if-*"),
    ("*", Refused("this operation has no conditions"), "if-*"),
    // Ranges. The number of a part says where it belongs.
    ("PutObject PostObject", Honoured, "content-range"),
    ("Get* Head* List* UploadPart", Harmless, "range content-range"),
    ("*", Refused(WHOLE), "range content-range upload-offset x-amz-write-offset-bytes"),
    // The settings of single operations.
    ("CreateBucket", Honoured, "x-amz-bucket-object-lock-enabled"),
    ("DeleteObject DeleteObjects PutObjectRetention", Honoured, "x-amz-bypass-governance-retention"),
    ("GetObjectAttributes", Honoured, "x-amz-object-attributes"),
    ("GetObjectAttributes", Number, "x-amz-max-parts x-amz-part-number-marker"),
    ("*", Harmless, "x-amz-bypass-governance-retention x-amz-bucket-object-lock-token"),
    ("*", Harmless, "x-amz-optional-object-attributes x-amz-skip-destination-validation"),
    ("*", Harmless, "x-amz-transition-default-minimum-object-size x-amz-object-annotation-directive"),
    // The features that Holdfast lacks.
    ("*", Only(&["private", "bucket-owner-full-control"], RIGHTS), "x-amz-acl"),
    ("*", Only(&["BucketOwnerEnforced"], RIGHTS), "x-amz-object-ownership"),
    ("*", Refused(RIGHTS), "x-amz-grant-*"),
    (
        "*",
        Refused("a key reaches only its own tenant"),
        "x-amz-expected-bucket-owner x-amz-source-expected-bucket-owner",
    ),
    ("*", Only(&["global"], "each tenant has its own names of buckets"), "x-amz-bucket-namespace"),
    ("*", Only(&["AES256"], ENCRYPTION), "x-amz-server-side-encryption"),
    ("*", Only(&["false"], ENCRYPTION), "x-amz-server-side-encryption-bucket-key-enabled"),
    ("*", Refused(ENCRYPTION), "x-amz-server-side-encryption-* x-amz-copy-source-server-side-encryption-*"),
    ("*", Only(&["STANDARD"], "the only storage class is STANDARD"), "x-amz-storage-class"),
    ("*", Refused("buckets are not served as web sites"), "x-amz-website-redirect-location"),
    ("*", Refused(CODES), "x-amz-mfa"),
];

const PARAMETERS: &[Row] = &[
    ("ListBuckets", Honoured, "prefix continuation-token max-buckets"),
    // A bucket is reached under the name of any region.
    ("ListBuckets", Harmless, "bucket-region"),
    ("ListObject* ListMultipartUploads", Honoured, "prefix delimiter encoding-type"),
    ("ListObjects", Honoured, "max-keys marker"),
    ("ListObjectsV2", Honoured, "list-type max-keys continuation-token start-after fetch-owner"),
    ("ListObjectVersions", Honoured, "versions max-keys key-marker version-id-marker"),
    ("ListMultipartUploads", Honoured, "uploads max-uploads key-marker upload-id-marker"),
    ("ListParts", Honoured, "uploadId max-parts part-number-marker"),
    ("GetObject HeadObject", Honoured, "versionId partNumber response-cache-control response-content-disposition"),
    ("GetObject HeadObject", Honoured, "response-content-encoding response-content-language response-content-type"),
    ("GetObject HeadObject", Honoured, "response-expires"),
    ("GetObjectAttributes", Honoured, "attributes versionId"),
    ("DeleteObject", Honoured, "versionId"),
    ("DeleteObjects", Honoured, "delete"),
    ("CreateMultipartUpload", Honoured, "uploads"),
    ("UploadPart*", Honoured, "uploadId partNumber"),
    ("CompleteMultipartUpload AbortMultipartUpload", Honoured, "uploadId"),
    ("GetObjectTagging PutObjectTagging DeleteObjectTagging", Honoured, "tagging versionId"),
    ("GetObjectRetention PutObjectRetention", Honoured, "retention versionId"),
    ("GetObjectLegalHold PutObjectLegalHold", Honoured, "legal-hold versionId"),
    ("GetObjectAcl PutObjectAcl", Honoured, "acl versionId"),
    ("GetObjectLockConfiguration PutObjectLockConfiguration", Honoured, "object-lock"),
    ("GetBucketLifecycle* PutBucketLifecycle* DeleteBucketLifecycle", Honoured, "lifecycle"),
    ("GetBucketLocation", Honoured, "location"),
    ("GetBucketVersioning PutBucketVersioning", Honoured, "versioning"),
    ("GetBucketAcl PutBucketAcl", Honoured, "acl"),
    ("GetBucketCors PutBucketCors", Honoured, "cors"),
    ("GetBucketPolicy DeleteBucketPolicy", Honoured, "policy"),
    ("GetBucketPolicyStatus", Honoured, "policyStatus"),
    ("GetBucketTagging PutBucketTagging DeleteBucketTagging", Honoured, "tagging"),
    ("GetBucketWebsite DeleteBucketWebsite", Honoured, "website"),
    ("GetBucketReplication DeleteBucketReplication", Honoured, "replication"),
    ("GetBucketLogging PutBucketLogging", Honoured, "logging"),
    ("GetBucketNotification* PutBucketNotification*", Honoured, "notification"),
    ("GetBucketAccelerate* PutBucketAccelerate*", Honoured, "accelerate"),
    ("GetBucketRequestPayment PutBucketRequestPayment", Honoured, "requestPayment"),
    ("GetBucketEncryption PutBucketEncryption DeleteBucketEncryption", Honoured, "encryption"),
    ("GetPublicAccessBlock PutPublicAccessBlock DeletePublicAccessBlock", Honoured, "publicAccessBlock"),
    ("GetBucketOwnership* PutBucketOwnership* DeleteBucketOwnership*", Honoured, "ownershipControls"),
    // These belong to other operations, and would choose something else to act on.
    ("*", Refused("this operation has no such parameter"), "versionId uploadId partNumber"),
    ("ListObjects", Refused("its only value is 2"), "list-type"),
    ("List*", Refused("this list has no such parameter"), "prefix delimiter marker start-after continuation-token"),
    ("List*", Refused("this list has no such parameter"), "key-marker version-id-marker upload-id-marker"),
];

const ACLS: &str = "PutBucketAcl PutObjectAcl";
const LIFECYCLE: &str = "PutBucketLifecycleConfiguration";

/// Elements have their paths below the root. One that only holds others is not listed.
const ELEMENTS: &[Row] = &[
    ("CreateBucket", Honoured, "LocationConstraint"),
    ("CreateBucket", Refused("there are no directory buckets"), "Bucket Location"),
    ("CreateBucket", Refused(TAGS), "Tags/Tag"),
    ("PutBucketVersioning", Honoured, "Status"),
    ("PutBucketVersioning", Only(&["Disabled"], CODES), "MfaDelete"),
    ("DeleteObjects", Honoured, "Quiet Object/Key Object/VersionId Object/ETag Object/LastModifiedTime Object/Size"),
    ("CompleteMultipartUpload", Number, "Part/PartNumber"),
    ("CompleteMultipartUpload", Honoured, "Part/ETag Part/ChecksumSHA1 Part/ChecksumSHA256"),
    ("CompleteMultipartUpload", Honoured, "Part/ChecksumCRC32 Part/ChecksumCRC32C Part/ChecksumCRC64NVME"),
    ("PutObjectTagging", Honoured, "TagSet/Tag/Key TagSet/Tag/Value"),
    ("PutObjectRetention", Honoured, "Mode RetainUntilDate"),
    ("PutObjectLegalHold", Honoured, "Status"),
    ("PutObjectLockConfiguration", Honoured, "ObjectLockEnabled Rule/DefaultRetention/Mode"),
    ("PutObjectLockConfiguration", Number, "Rule/DefaultRetention/Days Rule/DefaultRetention/Years"),
    (LIFECYCLE, Honoured, "Rule/ID Rule/Status Rule/Prefix Rule/Filter/Prefix"),
    (LIFECYCLE, Honoured, "Rule/Expiration/ExpiredObjectDeleteMarker"),
    (LIFECYCLE, Number, "Rule/Expiration/Days Rule/NoncurrentVersionExpiration/NoncurrentDays"),
    (LIFECYCLE, Number, "Rule/AbortIncompleteMultipartUpload/DaysAfterInitiation"),
    (LIFECYCLE, Refused(RULES), "Rule/Filter/And Rule/Filter/Tag Rule/Filter/ObjectSize* Rule/Expiration/Date"),
    (LIFECYCLE, Refused(RULES), "Rule/Transition Rule/NoncurrentVersionTransition"),
    (LIFECYCLE, Refused(RULES), "Rule/NoncurrentVersionExpiration/NewerNoncurrentVersions"),
    // The settings that are the same for every bucket.
    (ACLS, Honoured, "Owner/ID AccessControlList/Grant/Permission AccessControlList/Grant/Grantee/ID"),
    (ACLS, Honoured, "AccessControlList/Grant/Grantee/EmailAddress AccessControlList/Grant/Grantee/URI"),
    (ACLS, Harmless, "Owner/DisplayName AccessControlList/Grant/Grantee/DisplayName"),
    ("PutBucketCors", Honoured, "CORSRule/AllowedOrigin CORSRule/AllowedMethod"),
    ("PutBucketCors", Honoured, "CORSRule/AllowedHeader CORSRule/ExposeHeader CORSRule/ID CORSRule/MaxAgeSeconds"),
    ("PutBucketEncryption", Only(&["AES256"], ENCRYPTION), "Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm"),
    ("PutBucketEncryption", Only(&[], ENCRYPTION), "Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID"),
    ("PutBucketEncryption", Only(&["false"], ENCRYPTION), "Rule/BucketKeyEnabled"),
    ("PutPublicAccessBlock", Only(&["true"], RIGHTS), "BlockPublicAcls BlockPublicPolicy"),
    ("PutPublicAccessBlock", Only(&["true"], RIGHTS), "IgnorePublicAcls RestrictPublicBuckets"),
    ("PutBucketOwnershipControls", Only(&["BucketOwnerEnforced"], RIGHTS), "Rule/ObjectOwnership"),
    ("PutBucketRequestPayment", Only(&["BucketOwner"], "requests are not billed"), "Payer"),
    ("PutBucketAccelerateConfiguration", Only(&["Suspended"], "there is no acceleration"), "Status"),
    ("PutBucketTagging", Refused(TAGS), "TagSet/Tag"),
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
pub struct Operation {
    pub name: &'static str,
    pub headers: Members,
    pub parameters: Members,
    pub elements: Members,
}

pub struct Members(Vec<(&'static str, Class)>);

impl Operation {
    pub fn new(name: &'static str) -> Self {
        let [headers, parameters, elements] = [HEADERS, PARAMETERS, ELEMENTS].map(|table| {
            let own = table.iter().filter(|(operations, ..)| operations.split(' ').any(|one| covers(one, name)));
            Members(own.flat_map(|(_, class, members)| members.split(' ').map(|member| (member, *class))).collect())
        });
        Self { name, headers, parameters, elements }
    }

    pub fn is_read(&self) -> bool {
        READS.split(' ').any(|pattern| covers(pattern, self.name))
    }
}

impl Members {
    pub fn class(&self, name: &str) -> Option<Class> {
        self.0.iter().find(|(pattern, _)| covers(pattern, name)).map(|(_, class)| *class)
    }

    /// Returns whether an element is the root, or contains some that are listed.
    pub fn holds_elements(&self, path: &str) -> bool {
        path.is_empty()
            || self.0.iter().any(|(own, _)| own.strip_prefix(path).is_some_and(|rest| rest.starts_with('/')))
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns whether any operation has a parameter.
pub fn is_parameter(name: &str) -> bool {
    PARAMETERS.iter().any(|(_, _, members)| members.split(' ').any(|member| member == name))
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}
