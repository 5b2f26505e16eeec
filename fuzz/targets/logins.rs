//! Input from browsers, identity providers and directories: passkeys, ID tokens, and SCIM.
#![no_main]

use identity::oidc::{ExpectedClaims, verify};
use identity::passkey::RelyingParty;
use identity::scim::{DirectoryUser, Filter, project};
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

    let _ = verify(
        line,
        &document,
        ExpectedClaims { issuer: "i", client_id: "c", nonce: "n", name_claim: "sub", now_ms: 0 },
    );

    let known = DirectoryUser::parse(&json!({"userName": "a", "emails": [{"value": "a@b"}]}))
        .expect("the sample user is valid");
    let patch = json!({"Operations": [{"op": "add", "path": line, "value": document}]});
    for user in
        [DirectoryUser::parse(&document), known.apply_patch(&document), known.apply_patch(&patch)].into_iter().flatten()
    {
        assert!(!user.person_name().is_empty());
        let _ = user.generate_login("acme", |_| false);
        let mut resource = user.to_resource("id", "");
        assert_eq!(DirectoryUser::parse(&resource), Ok(user));
        let _ = Filter::parse(line).map(|filter| filter.matches(&resource));
        project(&mut resource, &[line.to_owned()], &[]);
    }
});
