//! Tests of SCIM's users, filters and patches.

use identity::scim::{DirectoryUser, Filter};
use proptest::prelude::*;
use serde_json::{Value, json};

const MANAGER: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User:manager";

fn carol() -> DirectoryUser {
    let document = json!({"USERNAME": "Carol.Ng@acme.example", "name": {"givenName": "Carol", "familyName": "Ng"},
        "externalId": "X7", "password": "secret", "roles": [{"value": "tenant-admin"}]});
    DirectoryUser::parse(&document).unwrap()
}

#[test]
fn scim_patch_accepts_vendor_dialects() {
    let patch = json!({"Operations": [
        {"op": "Replace", "path": "active", "value": "False"},
        {"op": "Add", "path": "emails[type eq \"work\"].value", "value": "old@acme.example"},
        {"op": "replace", "path": "emails[type eq \"work\"].value", "value": "carol@acme.example"},
        {"op": "add", "path": MANAGER, "value": "acme-sue"},
        {"op": "replace", "value": {"name.familyName": "Ott", "title": "not kept"}},
        {"op": "remove", "path": "externalId"},
    ]});
    let user = carol().apply_patch(&patch).unwrap();
    assert_eq!((user.is_active(), user.manager(), &*user.person_name()), (Some(false), Some("acme-sue"), "Carol Ott"));
    assert_eq!(user.attributes()["emails"], json!([{"type": "work", "value": "carol@acme.example"}]));
    assert!(["externalId", "title", "password", "roles"].iter().all(|name| user.attributes().get(name).is_none()));
    for (operation, kind) in [
        (json!({"op": "remove"}), "noTarget"),
        (json!({"op": "remove", "path": "userName"}), "invalidValue"),
        (json!({"op": "add", "path": "active", "value": "no"}), "invalidValue"),
        (json!({"op": "add", "path": "emails[type", "value": "x"}), "invalidPath"),
        (json!({"op": "move"}), "invalidSyntax"),
    ] {
        assert_eq!(carol().apply_patch(&json!({"Operations": [operation]})).unwrap_err().kind, kind);
    }
}

#[test]
fn scim_patch_accepts_alternative_syntax_for_manager() {
    let apply = |user: &DirectoryUser, operation: Value| user.apply_patch(&json!({"Operations": [operation]}));
    let sue = json!({"$ref": "https://node/scim/v2/Users/acme-sue", "value": "acme-sue"});
    for path in ["manager", MANAGER] {
        let user = apply(&carol(), json!({"op": "Add", "path": path, "value": [sue]})).unwrap();
        assert_eq!(user.manager(), Some("acme-sue"));
        assert_eq!(apply(&user, json!({"op": "Remove", "path": path})), Ok(carol()));
        let two_managers = json!({"op": "Add", "path": path, "value": [sue, sue]});
        assert_eq!(apply(&user, two_managers).unwrap_err().kind, "invalidValue");
    }
}

#[test]
fn scim_filter_supports_only_equality_and_conjunction() {
    let emails = json!([{"type": "home", "value": "c@home.example"}, {"type": "work", "value": "c@acme.example"}]);
    let attributes = json!({"emails": emails, "manager": "acme-sue", "active": true, "displayName": "Ng and \"Co]"});
    let user = carol().apply_patch(&json!({"Operations": [{"op": "add", "value": attributes}]})).unwrap();
    let resource = user.to_resource("acme-carol", "");
    for (text, expected) in [
        (r#"username EQ "carol.ng@ACME.example""#, Some(true)),
        (r#"externalId eq "x7""#, Some(false)),
        (r#"externalId eq "X7" AND active eq true"#, Some(true)),
        (r#"externalId eq "X7" and active eq false"#, Some(false)),
        (r#"emails[type eq "work"].value eq "C@acme.example""#, Some(true)),
        (r#"emails[type eq "work"].value eq "c@home.example""#, Some(false)),
        (r#"emails[type eq "home" and value eq "c@home.example"] and id eq "acme-carol""#, Some(true)),
        (r#"id eq "acme-carol" and manager eq "acme-sue""#, Some(true)),
        (r#"id eq "acme-carol" and manager eq "acme-sam""#, Some(false)),
        ("id eq acme-carol and manager.value eq acme-sue", Some(true)),
        (r#"displayName eq "Ng and \"Co]""#, Some(true)),
        (r#"userName sw "c""#, None),
        (r#"id eq "a" or id eq "acme-carol""#, None),
        (r#"id eq "acme-carol" and"#, None),
        (r#"emails[type eq "work""#, None),
        (r#"emails[type[value eq "work"]]"#, None),
        ("id eq", None),
    ] {
        assert_eq!(Filter::parse(text).map(|filter| filter.matches(&resource)).ok(), expected, "{text}");
    }
}

#[test]
fn scim_generates_unique_unreserved_login() {
    assert_eq!(carol().generate_login("acme", |login| login == "acme-carol-ng").unwrap().as_str(), "acme-carol-ng-2");
    assert!(
        DirectoryUser::parse(&json!({"userName": "Support@acme.example"}))
            .unwrap()
            .generate_login("acme", |_| false)
            .is_err()
    );
}

fn any_operation() -> impl Strategy<Value = Value> {
    let path =
        r#"(emails|name|active|userName|)(\[(type|primary|x) eq ("a"|true|\{\})\]?)?(\.value|\.givenName|\PC){0,2}"#;
    let values = vec![json!(null), json!("a"), json!(1), json!([{"value": "a"}]), json!([1]), json!({"value": "b"})];
    (prop::sample::select(vec!["add", "replace", "remove"]), path, prop::sample::select(values))
        .prop_map(|(op, path, value)| json!({"op": op, "path": path, "value": value}))
}

proptest! {
    #[test]
    fn arbitrary_scim_patch_fails_or_yields_valid_user(operations in prop::collection::vec(any_operation(), 1..4)) {
        if let Ok(user) = carol().apply_patch(&json!({"Operations": operations})) {
            prop_assert_eq!(DirectoryUser::parse(&user.to_resource("id", "")), Ok(user));
        }
    }
}
