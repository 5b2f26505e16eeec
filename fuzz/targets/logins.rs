//! Input from browsers, identity providers and directories: passkeys, ID tokens, and SCIM.
#![no_main]

use identity::oidc::{Expected, verify};
use identity::passkey::RelyingParty;
use identity::scim::{Filter, User, project};
use libfuzzer_sys::fuzz_target;
use serde_json::{Value, from_str, json};

fuzz_target!(|text: &str| {
    let (line, rest) = text.split_once('\n').unwrap_or((text, text));
    let document: Value = from_str(rest).unwrap_or_default();

    let party = RelyingParty { id: "localhost".into(), origins: vec!["https://localhost".into()] };
    let enrolled = from_str(line).ok().and_then(|new| party.register(new, String::new(), 0).ok());
    if let Ok(signed) = from_str(rest) {
        let _ = party.verify(&signed, enrolled.map(|verified| verified.passkey).as_slice());
    }

    let _ = verify(line, &document, Expected { issuer: "i", client_id: "c", nonce: "n", claim: "sub", now_ms: 0 });

    let known = User::parse(&json!({"userName": "a", "emails": [{"value": "a@b"}]})).expect("the sample user is valid");
    let patch = json!({"Operations": [{"op": "add", "path": line, "value": document}]});
    for user in [User::parse(&document), known.patched(&document), known.patched(&patch)].into_iter().flatten() {
        assert!(!user.person().is_empty());
        let _ = user.login("acme", |_| false);
        let mut resource = user.resource("id", "");
        assert_eq!(User::parse(&resource), Ok(user));
        let _ = Filter::parse(line).map(|filter| filter.matches(&resource));
        project(&mut resource, &[line.to_owned()], &[]);
    }
});
