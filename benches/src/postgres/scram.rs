//! The client's side of SCRAM-SHA-256 (RFC 7677), without channel binding, for passwords in ASCII.

use anyhow::{Context as _, Result};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Returns a random text for a nonce or a password.
pub fn random_secret() -> Result<String> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// Returns the client's final message, and the final message that the server must send. `client_first` is the client's first
/// message without its header, and `server_first` the server's response to it.
pub fn final_messages(password: &str, client_first: &str, server_first: &str) -> Result<(String, String)> {
    let attribute = |name: &str| {
        server_first
            .split(',')
            .find_map(|attribute| attribute.strip_prefix(name))
            .with_context(|| format!("SCRAM lacks {name}"))
    };
    let salt = STANDARD.decode(attribute("s=")?)?;
    let mut salted_password = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        attribute("i=")?.parse()?,
        &salt,
        password.as_bytes(),
        &mut salted_password,
    );
    // "biws" is the header "n,," in base64.
    let client_final = format!("c=biws,r={}", attribute("r=")?);
    let auth_message = format!("{client_first},{server_first},{client_final}");
    let client_key = hmac_sha256(&salted_password, "Client Key");
    let signature = hmac_sha256(digest::digest(&digest::SHA256, &client_key).as_ref(), &auth_message);
    let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
    let server_signature = hmac_sha256(&hmac_sha256(&salted_password, "Server Key"), &auth_message);
    Ok((format!("{client_final},p={}", STANDARD.encode(proof)), format!("v={}", STANDARD.encode(server_signature))))
}

fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scram_client_proof_matches_rfc_7677_example() {
        let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let server_first = format!("{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (client_final, server_final) =
            final_messages("pencil", "n=user,r=rOprNGfwEbeRWgbNEkqO", &server_first).unwrap();
        assert_eq!(client_final, format!("c=biws,{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(server_final, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }
}
