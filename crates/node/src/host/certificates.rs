//! This node's certificates: chooses the ones to use, renews them, and warns of those that expire soon.
//!
//! - `files` finds them, and `pair` notices when the operator replaces them;
//! - `link` and `server` use them, between nodes and for the API;
//! - `checks` verifies them, and `expiry` decides when to warn;
//! - `renewal` replaces them, and `watch` drives all of that while the node runs.
//!
//! The files that the configuration names are never written.

mod checks;
mod expiry;
mod files;
mod link;
mod pair;
mod renewal;
mod server;
mod watch;

pub(crate) use checks::{check_certificates, hostname_warning, is_signed_by, startup_warnings};
pub(crate) use link::{bind_link, follow_topology, read_link_pems};
pub(crate) use server::ApiCertificate;
pub(crate) use watch::CertificateWatcher;
