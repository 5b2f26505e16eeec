//! Computes S3 checksums of bytes, and combines the checksums of parts into one for the object. Values are in base64.

use crate::error::{EndpointError, Result};
use crate::headers;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use http::HeaderMap;
use recordings::row::Checksum;
use s3s::S3ErrorCode as Code;
use s3s::crypto::{Checksum as _, Sha1, Sha256};
use s3s::dto::ChecksumType;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

pub struct ChecksumHasher {
    algorithm: Algorithm,
    state: HasherState,
}

enum HasherState {
    /// A CRC, with its size in bytes.
    Crc(crc_fast::Digest, usize),
    Sha1(Sha1),
    Sha256(Sha256),
}

/// Stores an `Option<&Checksum>` in the matching one of a document's five checksum fields, and returns the document.
macro_rules! with_checksum {
    ($document:expr, $checksum:expr) => {{
        use $crate::checksum::Algorithm;
        let mut document = $document;
        if let Some(checksum) = $checksum {
            let value = Some(checksum.value.clone());
            match Algorithm::from_checksum(checksum) {
                Some(Algorithm::Crc32) => document.checksum_crc32 = value,
                Some(Algorithm::Crc32c) => document.checksum_crc32c = value,
                Some(Algorithm::Crc64Nvme) => document.checksum_crc64nvme = value,
                Some(Algorithm::Sha1) => document.checksum_sha1 = value,
                Some(Algorithm::Sha256) => document.checksum_sha256 = value,
                None => {}
            }
        }
        document
    }};
}

pub(crate) use with_checksum;

impl Algorithm {
    pub const ALL: [Self; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    pub const fn header(self) -> &'static str {
        match self {
            Self::Crc32 => "x-amz-checksum-crc32",
            Self::Crc32c => "x-amz-checksum-crc32c",
            Self::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Self::Sha1 => "x-amz-checksum-sha1",
            Self::Sha256 => "x-amz-checksum-sha256",
        }
    }

    /// Returns the CRC and its size in bytes; `None` for a hash, which cannot be computed from the hashes of the parts.
    pub const fn crc(self) -> Option<(CrcAlgorithm, usize)> {
        match self {
            Self::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
            Self::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
            Self::Crc64Nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
            Self::Sha1 | Self::Sha256 => None,
        }
    }

    pub fn from_checksum(checksum: &Checksum) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == checksum.algorithm)
    }

    /// Parses the name of an algorithm, or that of its header.
    pub fn parse(text: &str) -> Result<Self> {
        let is_named = |algorithm: &Self| {
            text.eq_ignore_ascii_case(algorithm.name()) || text.eq_ignore_ascii_case(algorithm.header())
        };
        Self::ALL.into_iter().find(is_named).ok_or_else(unknown_algorithm_error)
    }

    /// Returns the algorithm that a request names without sending a value.
    pub fn requested_in(headers: &HeaderMap) -> Result<Option<Self>> {
        headers::text(headers, "x-amz-checksum-algorithm").map(Self::parse).transpose()
    }

    /// Returns the checksum in the headers of a request.
    pub fn declared_in(headers: &HeaderMap) -> Result<Option<(Self, String)>> {
        let value = |algorithm: Self| Some((algorithm, headers::text(headers, algorithm.header())?.to_owned()));
        let mut present = Self::ALL.into_iter().filter_map(value);
        match (present.next(), present.next()) {
            (first, None) => Ok(first),
            _ => Err(EndpointError::new(Code::InvalidRequest, "a request must have at most one checksum")),
        }
    }

    pub fn mismatch_error(self) -> EndpointError {
        EndpointError::new(Code::BadDigest, format!("the {} checksum does not match the content", self.name()))
    }

    pub fn hasher(self) -> ChecksumHasher {
        let state = match self.crc() {
            Some((crc, size_bytes)) => HasherState::Crc(crc_fast::Digest::new(crc), size_bytes),
            None if self == Self::Sha1 => HasherState::Sha1(Sha1::new()),
            None => HasherState::Sha256(Sha256::new()),
        };
        ChecksumHasher { algorithm: self, state }
    }

    /// Returns the checksum of an object from the checksums and sizes of its parts. The result is the checksum of all
    /// the object's bytes if the algorithm is a CRC and `is_composite` is false; otherwise it is a composite checksum.
    pub fn combine(self, is_composite: bool, parts: &[(String, u64)]) -> Checksum {
        let decoded = parts.iter().map(|(value, size)| (BASE64_STANDARD.decode(value).unwrap_or_default(), *size));
        if let Some((crc, size_bytes)) = self.crc().filter(|_| !is_composite) {
            // All three CRCs of no bytes are 0.
            let combined = decoded.filter(|(_, size)| *size > 0).fold(0, |combined, (bytes, size)| {
                let part = bytes.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte));
                crc_fast::checksum_combine(crc, combined, part, size)
            });
            return self.encode_digest(&u64::to_be_bytes(combined)[8 - size_bytes..]);
        }
        let mut hasher = self.hasher();
        decoded.for_each(|(bytes, _)| hasher.update(&bytes));
        let checksum = hasher.finish();
        Checksum { is_composite: true, value: format!("{}-{}", checksum.value, parts.len()), ..checksum }
    }

    fn encode_digest(self, digest: &[u8]) -> Checksum {
        Checksum { algorithm: self.name().into(), is_composite: false, value: BASE64_STANDARD.encode(digest) }
    }
}

impl ChecksumHasher {
    pub const fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.state {
            HasherState::Crc(digest, _) => digest.update(bytes),
            HasherState::Sha1(digest) => digest.update(bytes),
            HasherState::Sha256(digest) => digest.update(bytes),
        }
    }

    pub fn finish(self) -> Checksum {
        match self.state {
            HasherState::Crc(digest, size) => {
                self.algorithm.encode_digest(&digest.finalize().to_be_bytes()[8 - size..])
            }
            HasherState::Sha1(digest) => self.algorithm.encode_digest(&digest.finalize()),
            HasherState::Sha256(digest) => self.algorithm.encode_digest(&digest.finalize()),
        }
    }
}

fn unknown_algorithm_error() -> EndpointError {
    EndpointError::new(Code::NotImplemented, "the checksum algorithms are CRC32, CRC32C, CRC64NVME, SHA1 and SHA256")
}

pub fn checksum_type(checksum: &Checksum) -> ChecksumType {
    ChecksumType::from_static(if checksum.is_composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT })
}

/// Sets the header with the value of a checksum.
pub fn set_header(headers: &mut HeaderMap, checksum: &Checksum) {
    if let Some(algorithm) = Algorithm::from_checksum(checksum) {
        headers::set(headers, algorithm.header(), &checksum.value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compute(algorithm: Algorithm, bytes: &[u8]) -> Checksum {
        let mut hasher = algorithm.hasher();
        hasher.update(bytes);
        hasher.finish()
    }

    #[test]
    fn crcs_of_parts_combine_into_crc_of_whole_object() {
        let test_vectors =
            [(Algorithm::Crc32, "y/Q5Jg=="), (Algorithm::Crc32c, "4waSgw=="), (Algorithm::Crc64Nvme, "rosUhgp5mIg=")];
        for (algorithm, value) in test_vectors {
            let parts =
                ["1234", "56789", ""].map(|part| (compute(algorithm, part.as_bytes()).value, part.len() as u64));
            assert_eq!(compute(algorithm, b"123456789").value, value);
            assert_eq!(algorithm.combine(false, &parts), compute(algorithm, b"123456789"));
        }
    }

    #[test]
    fn composite_checksum_is_hash_of_part_digests_plus_part_count() {
        let parts = ["a", "b"].map(|part| (compute(Algorithm::Sha256, part.as_bytes()).value, 1));
        assert_eq!(Algorithm::Sha256.combine(true, &parts).value, "5aAf7hTg7VxIcU8iGA8lrYNltT+XefedxKPX6Tlj+Uo=-2");
    }
}
