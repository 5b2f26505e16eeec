//! Refuses the features of S3 that Holdfast lacks. No client may believe that an ignored setting has taken effect.

use crate::checksum::{Algorithm, unknown_algorithm};
use crate::error::{Failure, Result};
use http::{HeaderMap, Uri};
use s3s::S3ErrorCode as Code;

pub const RIGHTS: &str = "roles give access to a bucket, not ACLs or policies: grant `agent` or `reader` on its name";
const ENCRYPTION: &str = "every recording is encrypted under its tenant's key; other keys cannot be chosen";
const CONDITIONS: &str = "deletions have no conditions: delete a version by its id";

/// The beginning of a header's name, the values that ask for nothing but what Holdfast does anyway, and the reason to
/// refuse the others. The first match counts.
const HEADERS: [(&str, &[&str], &str); 13] = [
    ("x-amz-acl", &["private", "bucket-owner-full-control"], RIGHTS),
    ("x-amz-grant-", &[], RIGHTS),
    ("x-amz-object-ownership", &["BucketOwnerEnforced"], RIGHTS),
    ("x-amz-expected-bucket-owner", &[], "an access key reaches the buckets of its own tenant only"),
    ("x-amz-source-expected-bucket-owner", &[], "an access key reaches the buckets of its own tenant only"),
    ("x-amz-server-side-encryption-", &["false"], ENCRYPTION),
    ("x-amz-server-side-encryption", &["AES256"], ENCRYPTION),
    ("x-amz-copy-source-server-side-encryption-", &[], ENCRYPTION),
    ("x-amz-storage-class", &["STANDARD"], "the only storage class is STANDARD"),
    ("x-amz-website-", &[], "buckets are not served as web sites"),
    ("x-amz-write-offset-bytes", &[], "recordings cannot be appended to: upload them in parts"),
    ("x-amz-if-match-", &[], CONDITIONS),
    ("x-amz-mfa", &[], "deletions take no one-time code: use object lock"),
];

/// The operations to which `s3s` routes a request with a subresource that it does not know, with their own parameters.
/// It would take a request to delete some new setting of a bucket for one to delete the bucket.
const FALLBACKS: [(&str, &[&str]); 7] = [
    ("ListObjects", &["prefix", "delimiter", "marker", "max-keys", "encoding-type"]),
    ("CreateBucket", &[]),
    ("DeleteBucket", &[]),
    ("PutObject", &[]),
    ("CopyObject", &[]),
    ("DeleteObject", &["versionId"]),
    ("GetObject", &["versionId", "partNumber", "response-"]),
];

pub fn unknown_operation(name: &str) -> Failure {
    let hints = [
        ("Acl", RIGHTS),
        ("Policy", RIGHTS),
        ("PublicAccess", RIGHTS),
        ("Ownership", RIGHTS),
        ("Encryption", ENCRYPTION),
        ("Tagging", "only recordings have tags"),
        ("Cors", "api.origins in each node's configuration lists the allowed origins"),
        ("Replication", "every recording reaches all regions of its tenant"),
        ("Logging", "the audit log has every access: see `holdfast recordings listens`"),
    ];
    let hint = hints.into_iter().find(|(word, _)| name.contains(*word)).map(|(_, hint)| format!("; {hint}"));
    Failure::new(Code::NotImplemented, format!("{name} is not implemented{}", hint.unwrap_or_default()))
}

/// Checks the parameters and headers of a request for an operation that is implemented.
pub fn check(operation: &str, uri: &Uri, headers: &HeaderMap) -> Result<()> {
    let refuse = |name: &str, why: &str| Failure::new(Code::NotImplemented, format!("{name} is not supported; {why}"));
    if let Some((_, own)) = FALLBACKS.into_iter().find(|(name, _)| *name == operation) {
        for (name, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
            // Applications add parameters to links. A subresource has no value.
            let is_foreign = !value.is_empty()
                && !operation.starts_with("Delete")
                && !["uploadid", "partnumber", "versionid", "list-type"].contains(&&*name.to_lowercase());
            if !is_foreign
                && !name.starts_with("x-")
                && !name.starts_with("X-")
                && !own.iter().any(|own| name.starts_with(*own))
            {
                return Err(refuse(&name, "this method has no such parameter"));
            }
        }
    }
    if (operation.starts_with("Delete") || operation == "AbortMultipartUpload")
        && let Some(name) = headers.keys().find(|name| name.as_str().starts_with("if-"))
    {
        return Err(refuse(name.as_str(), CONDITIONS));
    }
    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        let name = name.as_str();
        if let Some((_, allowed, why)) = HEADERS.into_iter().find(|(prefix, ..)| name.starts_with(*prefix))
            && !allowed.iter().any(|allowed| allowed.as_bytes() == value.as_bytes())
        {
            return Err(refuse(name, why));
        }
        let is_unknown = |rest: &str| !matches!(rest, "algorithm" | "mode" | "type") && Algorithm::parse(rest).is_err();
        if name.strip_prefix("x-amz-checksum-").is_some_and(is_unknown) {
            return Err(unknown_algorithm());
        }
    }
    Ok(())
}
