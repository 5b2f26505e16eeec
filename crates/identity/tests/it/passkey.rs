//! Tests of passkeys with what a browser has sent, for each algorithm.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use identity::passkey::{RelyingParty, VerifiedPasskey};
use serde_json::{Value, from_value};

fn load_recorded_passkeys() -> (RelyingParty, [Value; 3]) {
    let mut file: Value = serde_json::from_str(include_str!("passkeys.json")).unwrap();
    let origins = vec![file["origin"].as_str().unwrap().to_owned()];
    (RelyingParty { id: "localhost".into(), origins }, from_value(file["passkeys"].take()).unwrap())
}

fn register(party: &RelyingParty, created: &Value) -> Result<VerifiedPasskey, &'static str> {
    party.register(from_value(created.clone()).unwrap(), "laptop".into(), 0)
}

fn with_changed_part(credential: &Value, part: &str, change: impl FnOnce(&mut Vec<u8>)) -> Value {
    let mut bytes = BASE64.decode(credential["response"][part].as_str().unwrap()).unwrap();
    change(&mut bytes);
    let mut credential = credential.clone();
    credential["response"][part] = BASE64.encode(bytes).into();
    credential
}

#[test]
fn passkey_assertion_is_accepted_unless_altered() {
    let (party, passkeys) = load_recorded_passkeys();
    for recording in passkeys {
        let enrolled = [register(&party, &recording["created"]).unwrap().passkey];
        let verify = |signed: Value| party.verify(&from_value(signed).unwrap(), &enrolled);
        assert_eq!(verify(recording["signed"].clone()).unwrap().challenge, BASE64.encode("sign"));
        for part in ["authenticatorData", "clientDataJSON", "signature"] {
            for offset in 0..37 {
                assert!(
                    verify(with_changed_part(&recording["signed"], part, |bytes| bytes[offset] ^= 1)).is_err(),
                    "{part} {offset}"
                );
                assert!(
                    verify(with_changed_part(&recording["signed"], part, |bytes| bytes.truncate(offset))).is_err(),
                    "{part} {offset}"
                );
            }
        }
    }
}

#[test]
fn passkey_registration_rejects_wrong_site_or_unverified_user() {
    let (party, [recording, other_recording, _]) = load_recorded_passkeys();
    let assert_rejected = |party: &RelyingParty, created: &Value, reason: &str| {
        let error = register(party, created).unwrap_err();
        assert!(error.contains(reason), "{error}");
    };
    let created = &recording["created"];
    assert_rejected(&RelyingParty { id: "example.com".into(), ..party.clone() }, created, "another domain");
    assert_rejected(
        &RelyingParty { origins: vec!["https://localhost".into()], ..party.clone() },
        created,
        "passkey_origins",
    );
    assert_rejected(
        &party,
        &with_changed_part(created, "authenticatorData", |bytes| bytes[32] &= !4),
        "not verified its user",
    );
    assert_rejected(
        &party,
        &with_changed_part(created, "authenticatorData", |bytes| bytes.truncate(60)),
        "do not match the",
    );
    for (part, ceremony, reason) in
        [("publicKey", "created", "invalid for its algorithm"), ("clientDataJSON", "signed", "type")]
    {
        let mut mixed = created.clone();
        mixed["response"][part] = other_recording[ceremony]["response"][part].clone();
        assert_rejected(&party, &mixed, reason);
    }
}
