//! The client's side of SCRAM-SHA-256 (RFC 7677), without channel binding, for passwords in ASCII.

use anyhow::{Context as _, Result};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Returns a random text for a nonce or a password.
pub fn secret() -> Result<String> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// Returns the client's final message, and the final message that the server must send. `first` is the client's first
/// message without its header, and `challenge` the server's response to it.
pub fn prove(password: &str, first: &str, challenge: &str) -> Result<(String, String)> {
    let part = |name: &str| {
        challenge.split(',').find_map(|part| part.strip_prefix(name)).with_context(|| format!("SCRAM lacks {name}"))
    };
    let salt = STANDARD.decode(part("s=")?)?;
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, part("i=")?.parse()?, &salt, password.as_bytes(), &mut salted);
    // "biws" is the header "n,," in base64.
    let last = format!("c=biws,r={}", part("r=")?);
    let signed = format!("{first},{challenge},{last}");
    let client_key = sign(&salted, "Client Key");
    let signature = sign(digest::digest(&digest::SHA256, &client_key).as_ref(), &signed);
    let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
    let expected = sign(&sign(&salted, "Server Key"), &signed);
    Ok((format!("{last},p={}", STANDARD.encode(proof)), format!("v={}", STANDARD.encode(expected))))
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proof_is_that_of_the_rfc() {
        let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let challenge = format!("{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (last, expected) = prove("pencil", "n=user,r=rOprNGfwEbeRWgbNEkqO", &challenge).unwrap();
        assert_eq!(last, format!("c=biws,{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }
}
