//! Stores the domain for which the cluster's passkeys were created, because the passkeys themselves do not include it.

use encryption::key_file::write_secret_file;
use replica::Node;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const FILE: &str = "passkey-domain";
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the warning about a configuration with another domain.
pub(crate) fn changed_domain_warning(data_dir: &Path, domain: &str) -> Option<String> {
    let path = data_dir.join(FILE);
    let stored = std::fs::read_to_string(&path).ok().filter(|stored| stored != domain)?;
    Some(format!(
        "sessions.passkey_domain = '{domain}': the passkeys that were made for '{stored}' do not work: set it back, or \
         delete {} and have people enrol new ones",
        path.display()
    ))
}

/// Stores the domain once there is a passkey, unless one is stored already.
pub(crate) async fn store_domain(node: Arc<Node>, data_dir: PathBuf, domain: String) {
    let path = data_dir.join(FILE);
    while !path.exists() {
        if node.control().profiles.values().any(|profile| !profile.passkeys.is_empty())
            && let Err(error) = write_secret_file(&path, &domain)
        {
            tracing::warn!(%error, "cannot store the domain of the passkeys");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
