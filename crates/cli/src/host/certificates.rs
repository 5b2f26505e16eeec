//! `holdfast certificates renew`: replaces the certificates that `holdfast init` wrote.
//!
//! It must never lose a certificate or key of another CA: nobody here can issue them again.

use anyhow::{Context, bail};
use clap::Subcommand;
use model::time::Clock as _;
use replica::world::{SystemClock, SystemEntropy};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use transport::CertificateAuthority;

#[derive(Subcommand)]
pub enum Command {
    /// Issue new certificates for the nodes of a cluster. They are valid for a year.
    #[command(after_help = "Then copy each node's new .pem and .key files to its machine. No restart is needed.")]
    Renew {
        /// The folder that `holdfast init` wrote. It must contain ca.key.
        folder: PathBuf,
        /// The nodes to renew certificates for. Default: all.
        nodes: Vec<String>,
        /// Also replace certificates of another CA. They and their keys are kept, with the ending .foreign.
        #[arg(long)]
        replace_foreign: bool,
    },
}

pub fn run(Command::Renew { folder, mut nodes, replace_foreign }: Command) -> anyhow::Result<()> {
    let certificate = folder.join("ca.pem");
    let key = folder.join("ca.key");
    let authority = CertificateAuthority::load(&read(&certificate)?, &read(&key)?)
        .with_context(|| format!("{} and {}", certificate.display(), key.display()))?;
    let nodes_folder = folder.join("nodes");
    if nodes.is_empty() {
        for entry in std::fs::read_dir(&nodes_folder).with_context(|| nodes_folder.display().to_string())? {
            nodes.push(entry?.file_name().to_string_lossy().into_owned());
        }
        nodes.sort();
    }
    if let Some(unknown) = nodes.iter().find(|node| !nodes_folder.join(node).join("node.pem").exists()) {
        bail!("{}: there is no node {unknown} with a certificate", nodes_folder.display());
    }
    for node in &nodes {
        renew_node(&authority, &nodes_folder.join(node), replace_foreign)?;
    }
    Ok(())
}

/// Renews a node's certificates of the cluster's own CA once half of their year is over, and prints nothing.
pub(super) fn renew_if_due(folder: &Path, node: &str) -> anyhow::Result<()> {
    let now_ms = SystemClock::new().wall_ms();
    let threshold_ms = now_ms + transport::authority::CERTIFICATE_VALIDITY.as_secs() * 1_000 / 2;
    for name in ["node.pem", "api.pem"] {
        let certificate = folder.join("nodes").join(node).join(name);
        let Ok(old) = read(&certificate) else { continue };
        if transport::earliest_expiry_ms(old.as_bytes()).is_some_and(|expires_ms| expires_ms < threshold_ms)
            && let Ok(key) = read(&folder.join("ca.key"))
            && let authority = CertificateAuthority::load(&read(&folder.join("ca.pem"))?, &key)?
            && is_issued_by(&authority, &old)?
        {
            let issued = authority.renew(&old, now_ms, &SystemEntropy)?;
            replace_file(&certificate.with_extension("key"), &issued.key_pem, 0o600)?;
            replace_file(&certificate, &issued.certificate_pem, 0o644)?;
        }
    }
    Ok(())
}

fn renew_node(authority: &CertificateAuthority, folder: &Path, replace_foreign: bool) -> anyhow::Result<()> {
    let now_ms = SystemClock::new().wall_ms();
    let mut renewed = Vec::new();
    for name in ["node.pem", "api.pem"] {
        let certificate = folder.join(name);
        let key = certificate.with_extension("key");
        let old = read(&certificate)?;
        let is_foreign = !is_issued_by(authority, &old).with_context(|| certificate.display().to_string())?;
        if is_foreign && !replace_foreign {
            println!(
                "{}: left alone with its key, because another CA issued it: renew it there, or give --replace-foreign",
                certificate.display()
            );
            continue;
        }
        let issued = authority.renew(&old, now_ms, &SystemEntropy);
        let issued = issued.with_context(|| certificate.display().to_string())?;
        if is_foreign {
            back_up_foreign([&key, &certificate])?;
        }
        replace_file(&key, &issued.key_pem, 0o600)?;
        replace_file(&certificate, &issued.certificate_pem, 0o644)?;
        renewed.push(name);
    }
    match renewed[..] {
        [] => {}
        [name] => println!("{}: new certificate", folder.join(name).display()),
        _ => println!("{}: new certificates", folder.display()),
    }
    Ok(())
}

/// Whether the CA has signed the first certificate in `pem`. The issuer's name is no proof: two CAs may share it.
fn is_issued_by(authority: &CertificateAuthority, pem: &str) -> anyhow::Result<bool> {
    let expires_ms = transport::earliest_expiry_ms(pem.as_bytes()).context("not a certificate")?;
    let der = CertificateDer::from_pem_slice(pem.as_bytes())?;
    // A certificate that rustls cannot parse is foreign, because rustls parses every certificate that our CA issues.
    let Ok(certificate) = ParsedCertificate::try_from(&der) else { return Ok(false) };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes())?)?;
    // Verified as of its expiry time, so that an expired certificate is recognised too.
    let expiry = UnixTime::since_unix_epoch(Duration::from_millis(expires_ms));
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
    Ok(verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], expiry, algorithms).is_ok())
}

/// Copies a key and its certificate to `NAME.foreign`. Fails rather than overwrite a copy with other content.
fn back_up_foreign(paths: [&Path; 2]) -> anyhow::Result<()> {
    let mut copies = Vec::new();
    for path in paths {
        let text = read(path)?;
        let copy = with_suffix(path, ".foreign");
        if copy.exists() && read(&copy)? != text {
            bail!("{}: there is another copy already: move it away, and run this again", copy.display());
        }
        copies.push((text, copy));
    }
    for (text, copy) in copies {
        replace_file(&copy, &text, 0o600)?;
        println!("{}: kept from another CA", copy.display());
    }
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| path.display().to_string())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Replaces a file atomically: writes a new file beside it and renames that.
fn replace_file(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let temporary = with_suffix(path, ".new");
    let file = std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&temporary);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .and_then(|()| std::fs::rename(&temporary, path))
        .with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_of_expired_certificate_is_recognised() {
        const YEAR_2001_MS: u64 = 1_000_000_000_000;
        let [issuer, other] =
            [(); 2].map(|()| CertificateAuthority::create_offline("mesh", YEAR_2001_MS, &SystemEntropy).unwrap());
        let issued = issuer.issue_api_server(&[], &[], YEAR_2001_MS, &SystemEntropy).unwrap();
        assert!(is_issued_by(&issuer, &issued.certificate_pem).unwrap());
        assert!(!is_issued_by(&other, &issued.certificate_pem).unwrap());
        assert!(is_issued_by(&issuer, "nonsense").is_err());
    }
}
