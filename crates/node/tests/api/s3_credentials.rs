//! Tests of the credentials for S3, and of the sessions that their keys yield.

use crate::fixture::Client;
use api::types::Caller;
use iam::types::S3Credentials;
use serde_json::json;

const PATH: &str = "/v1/s3-credentials";

#[tokio::test(start_paused = true)]
async fn s3_access_key_acts_as_session_until_logout() {
    let alice = Client::start("alice").await;
    let mut recorder = alice.clone();
    let account = json!({"name": "acme-recorder", "tenant": "acme", "grants": [{"role": "custodian"}]});
    recorder.bearer = alice.post("/v1/programs", account).await.json()["secret"].as_str().map(str::to_owned);
    for (client, login) in [(recorder, "acme-recorder"), (alice, "alice")] {
        let credentials: S3Credentials =
            serde_json::from_value(client.send("POST", PATH, &[], "").await.json()).unwrap();
        let node = &client.node;
        let id = credentials.access_key_id;
        assert!(id.starts_with(if login == "alice" { "HFS" } else { "HFP" }), "{id} shows an address");
        assert_eq!(node.s3_secret(&id), Some(credentials.secret_access_key));
        assert_ne!(node.ticket_secret(&id), node.s3_secret(&id));
        let as_token = client.send("GET", "/v1/me", &[("authorization", &format!("Bearer {id}"))], "").await;
        assert_eq!(as_token.problem_type(), "session-invalid");

        let caller = Caller { access_key: Some(id), ..Caller::new(client.address, None) };
        let requester = node.authenticate(caller.clone()).await.unwrap();
        assert_eq!(
            (requester.session.account().login.as_str(), requester.session.expires_ms()),
            (login, credentials.expires_ms)
        );
        assert!(client.topics.accounts.s3_credentials(&requester).await.is_err(), "a key does not lead to its secret");
        assert_eq!(client.send("DELETE", "/v1/sessions/current", &[], "").await.status, 204);
        assert!(node.verify_session(&caller).await.is_err(), "{login}");
    }
}

#[tokio::test(start_paused = true)]
async fn s3_credentials_require_session_with_mfa() {
    let mut bob = Client::start("bob").await;
    let node = bob.node.clone();
    let id = model::SessionId::new([1; 16]);
    let account = node.control().user("bob").cloned().unwrap();
    let issued = node.session_keys().unwrap().issue(&account, bob.address, false, node.now_ms(), 60_000, id);
    bob.bearer = Some(issued.token);
    assert_eq!(bob.send("POST", PATH, &[], "").await.problem_type(), "mfa-required");
    let session = node.verify_session(&Caller::new(bob.address, bob.bearer.clone())).await.unwrap();
    let (id, secret) = node.ticket_credentials(&session).unwrap();
    assert_eq!((node.ticket_secret(&id), node.s3_secret(&id)), (Some(secret), None));
}
