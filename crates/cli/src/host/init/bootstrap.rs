//! Generates the initial secrets of a new cluster.

use identity::Login;
use identity::password;
use identity::totp::TotpSecret;
use keyring::Secret;
use model::entropy::Entropy;
use node::bootstrap::{BootstrapFile, InitialAuthority};
use transport::CertificateAuthority;

/// Generates the secrets of a new cluster.
pub(super) fn generate(login: &str, strict: bool, entropy: &dyn Entropy) -> anyhow::Result<BootstrapFile> {
    Login::parse(login)?;
    let secret = TotpSecret::generate(entropy);
    let bytes = model::codec::encode(&secret);
    Ok(BootstrapFile {
        login: login.to_owned(),
        password: generate_password(login, entropy),
        totp: secret.to_base32(),
        totp_bytes: hex::encode(bytes),
        session_key: Secret::generate(entropy).to_base64().to_string(),
        strict,
        settings: Default::default(),
        authority: None,
    })
}

/// Creates the first online authority, and signs it while the key of the offline one is at hand.
pub(super) fn create_online_authority(
    offline: &CertificateAuthority,
    now_ms: u64,
    entropy: &dyn Entropy,
) -> anyhow::Result<InitialAuthority> {
    let online = CertificateAuthority::create_online(offline.cluster(), now_ms, entropy)?;
    let cross_certificate = offline.cross_sign(online.certificate_pem(), now_ms, entropy)?;
    Ok(InitialAuthority { certificate: online.certificate_pem().to_owned(), key: online.key_pem(), cross_certificate })
}

/// Generates a password of 24 characters that the password policy accepts.
pub fn generate_password(login: &str, entropy: &dyn Entropy) -> String {
    const CHARACTERS: &[u8] = b"ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz23456789-_+=!%";
    loop {
        let mut bytes = [0; 24];
        entropy.fill(&mut bytes);
        let password: String =
            bytes.iter().map(|byte| char::from(CHARACTERS[usize::from(*byte) % CHARACTERS.len()])).collect();
        if password::check_policy(&password, login).is_ok() {
            return password;
        }
    }
}
