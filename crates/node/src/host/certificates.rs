//! This node's certificates: chooses the ones to use, renews them, and warns of those that expire soon.
//!
//! `files` finds them, `link` binds the link and keeps its peers current, `server` has that of the API, `renewal` replaces
//! them, `checks` judges them, `expiry` knows their ends, and `watch` does all that while the node runs. The files of the
//! configuration are never written.

mod checks;
mod expiry;
mod files;
mod link;
mod pair;
mod renewal;
mod server;
mod watch;

pub(crate) use checks::{concerns, finding, is_signed, name_concern};
pub(crate) use link::{bind_link, follow, link_files};
pub(crate) use server::ApiCertificate;
pub(crate) use watch::Certificates;
