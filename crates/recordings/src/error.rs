//! The errors of requests about recordings. S3 has a code for each, and the Core API a problem.

use api::{Problem, UnavailableReason};
use replica::problems::RETRY_AFTER;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// An error that any request can have: of its session, its rights, its quota, or the cluster.
    #[error(transparent)]
    Problem(#[from] Problem),
    #[error("there is no such bucket, or your roles do not include it")]
    NoSuchBucket,
    /// The name has no current version. `marker` is the version id of the delete marker that hides it.
    #[error("there is no such recording")]
    NoSuchKey { marker: Option<String> },
    #[error("there is no such version")]
    NoSuchVersion,
    /// The requested version, of this id, is a delete marker.
    #[error("this version is a delete marker")]
    DeleteMarker(String),
    #[error("there is no such upload: it was completed or aborted, or belongs to another region")]
    NoSuchUpload,
    #[error("the tenant has this bucket already")]
    BucketExists,
    #[error("a table of the tenant has this name")]
    NameTaken,
    #[error("the bucket is not empty: delete its versions and delete markers first")]
    BucketNotEmpty,
    #[error("{0}")]
    InvalidBucketName(&'static str),
    /// The settings of the bucket do not allow the change.
    #[error("{0}")]
    InvalidBucketState(String),
    #[error("the name of a recording must have at most 1,024 bytes")]
    NameTooLong,
    #[error("the metadata of a recording must have at most 8 KiB")]
    MetadataTooLarge,
    #[error("{0}")]
    Invalid(String),
    #[error("part {0} was not uploaded, or has another entity tag")]
    InvalidPart(u16),
    #[error("the parts must be listed in ascending order")]
    InvalidPartOrder,
    #[error("part {0} has less than 5 MiB, which only the last part may")]
    PartTooSmall(u16),
    #[error("one request uploads at most 5 GiB: upload the recording in parts")]
    TooLarge,
    #[error("the precondition does not hold")]
    PreconditionFailed,
    #[error("the bucket has no object lock")]
    ObjectLockDisabled,
    /// A legal hold or a retention forbids it.
    #[error("{0}")]
    Locked(String),
    #[error("the disks of this region have no room for more recordings")]
    DiskFull,
    #[error("the tenant's quota of stored bytes has no room for this upload: delete what is not held, or raise it")]
    OverQuota,
    #[error("a recording has at most 10 tags, with distinct keys of 1 to 128 characters and values of at most 256")]
    InvalidTag,
}

impl Error {
    /// Returns the error of a request that may succeed when it is repeated.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER).into()
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::Problem(problem) => problem,
            Error::NoSuchBucket => Self::not_found("bucket"),
            Error::NoSuchKey { .. } | Error::NoSuchVersion | Error::DeleteMarker(_) => Self::not_found("recording"),
            Error::NoSuchUpload => Self::not_found("upload"),
            Error::InvalidBucketName(_) | Error::NameTooLong => Self::invalid("name", text),
            Error::MetadataTooLarge
            | Error::Invalid(_)
            | Error::InvalidPart(_)
            | Error::InvalidPartOrder
            | Error::PartTooSmall(_)
            | Error::TooLarge => Self::invalid("body", text),
            Error::InvalidTag => Self::invalid("tags", text),
            Error::PreconditionFailed => Self::PreconditionFailed { operation: None },
            Error::BucketExists
            | Error::NameTaken
            | Error::BucketNotEmpty
            | Error::InvalidBucketState(_)
            | Error::ObjectLockDisabled
            | Error::OverQuota
            | Error::Locked(_) => Self::conflict(text),
            Error::DiskFull => Self::unavailable(UnavailableReason::NoQuorum, text, RETRY_AFTER),
        }
    }
}
