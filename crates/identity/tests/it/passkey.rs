//! Tests of passkeys with what a browser has sent, for each algorithm.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use identity::passkey::{RelyingParty, Verified};
use serde_json::{Value, from_value};

fn recorded() -> (RelyingParty, [Value; 3]) {
    let mut file: Value = serde_json::from_str(include_str!("passkeys.json")).unwrap();
    let origins = vec![file["origin"].as_str().unwrap().to_owned()];
    (RelyingParty { id: "localhost".into(), origins }, from_value(file["passkeys"].take()).unwrap())
}

fn register(party: &RelyingParty, created: &Value) -> Result<Verified, &'static str> {
    party.register(from_value(created.clone()).unwrap(), "laptop".into(), 0)
}

fn changed(credential: &Value, part: &str, change: impl FnOnce(&mut Vec<u8>)) -> Value {
    let mut bytes = BASE64.decode(credential["response"][part].as_str().unwrap()).unwrap();
    change(&mut bytes);
    let mut credential = credential.clone();
    credential["response"][part] = BASE64.encode(bytes).into();
    credential
}

#[test]
fn a_browsers_signature_verifies_and_no_changed_one_does() {
    let (party, passkeys) = recorded();
    for one in passkeys {
        let known = [register(&party, &one["created"]).unwrap().passkey];
        let verify = |signed: Value| party.verify(&from_value(signed).unwrap(), &known);
        assert_eq!(verify(one["signed"].clone()).unwrap().challenge, BASE64.encode("sign"));
        for part in ["authenticatorData", "clientDataJSON", "signature"] {
            for at in 0..37 {
                assert!(verify(changed(&one["signed"], part, |bytes| bytes[at] ^= 1)).is_err(), "{part} {at}");
                assert!(verify(changed(&one["signed"], part, |bytes| bytes.truncate(at))).is_err(), "{part} {at}");
            }
        }
    }
}

#[test]
fn a_passkey_is_of_its_site_and_verifies_its_user() {
    let (party, [one, other, _]) = recorded();
    let refused = |party: &RelyingParty, created: &Value, why: &str| {
        let said = register(party, created).unwrap_err();
        assert!(said.contains(why), "{said}");
    };
    let created = &one["created"];
    refused(&RelyingParty { id: "example.com".into(), ..party.clone() }, created, "another domain");
    refused(&RelyingParty { origins: vec!["https://localhost".into()], ..party.clone() }, created, "passkey_origins");
    refused(&party, &changed(created, "authenticatorData", |bytes| bytes[32] &= !4), "not verified its user");
    refused(&party, &changed(created, "authenticatorData", |bytes| bytes.truncate(60)), "do not match the");
    for (part, from, why) in
        [("publicKey", "created", "invalid for its algorithm"), ("clientDataJSON", "signed", "type")]
    {
        let mut mixed = created.clone();
        mixed["response"][part] = other[from]["response"][part].clone();
        refused(&party, &mixed, why);
    }
}
