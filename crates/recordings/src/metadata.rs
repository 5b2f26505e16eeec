//! The limits on the name and the metadata of a version.

use crate::error::{Error, Result};
use crate::lineage;
use crate::row::Metadata;

const NAME_BYTES_MAX: usize = 1_024;
const METADATA_BYTES_MAX: usize = 8 * 1_024;
pub(crate) const SUBJECTS_MAX: usize = 16;
const SUBJECT_BYTES_MAX: usize = 256;

/// Checks the name of an object. Sort keys end names with a zero byte.
pub(crate) fn check_name(name: &str) -> Result<()> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::NameTooLong);
    }
    if name.is_empty() || name.contains('\0') {
        return Err(Error::Invalid("the name of a recording must not be empty or contain a zero byte".into()));
    }
    Ok(())
}

pub(crate) fn check_metadata(metadata: &Metadata) -> Result<()> {
    crate::tags::check(&metadata.tags())?;
    let client_entries = metadata
        .headers
        .iter()
        .filter(|(name, _)| {
            ![lineage::SOURCES_HEADER, lineage::UPLOADED_HEADER].contains(&name.as_str())
                && !name.starts_with(crate::tags::PREFIX)
        })
        .chain(&metadata.user);
    if client_entries.map(|(name, value)| name.len() + value.len()).sum::<usize>() > METADATA_BYTES_MAX {
        return Err(Error::MetadataTooLarge);
    }
    let is_invalid = |subject: &str| subject.len() > SUBJECT_BYTES_MAX || subject.contains('\0');
    if metadata.subjects().count() > SUBJECTS_MAX || metadata.subjects().any(is_invalid) {
        let limits = format!("at most {SUBJECTS_MAX} people, each in at most {SUBJECT_BYTES_MAX} bytes");
        return Err(Error::Invalid(format!("the metadata `subject` names {limits}; those of a copy's sources count")));
    }
    Ok(())
}
