//! Tasks around people's access: noting its use, and notifying those who must act.

pub(crate) mod notices;
pub(crate) mod uses;
