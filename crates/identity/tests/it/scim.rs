//! Tests of SCIM's users, filters and patches.

use identity::scim::{Filter, User};
use proptest::prelude::*;
use serde_json::{Value, json};

const MANAGER: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User:manager";

fn carol() -> User {
    let document = json!({"USERNAME": "Carol.Ng@acme.example", "name": {"givenName": "Carol", "familyName": "Ng"},
        "externalId": "X7", "password": "secret", "roles": [{"value": "tenant-admin"}]});
    User::parse(&document).unwrap()
}

#[test]
fn patches_work_in_the_dialects_of_directories() {
    let patch = json!({"Operations": [
        {"op": "Replace", "path": "active", "value": "False"},
        {"op": "Add", "path": "emails[type eq \"work\"].value", "value": "old@acme.example"},
        {"op": "replace", "path": "emails[type eq \"work\"].value", "value": "carol@acme.example"},
        {"op": "add", "path": MANAGER, "value": "acme-sue"},
        {"op": "replace", "value": {"name.familyName": "Ott", "title": "not kept"}},
        {"op": "remove", "path": "externalId"},
    ]});
    let user = carol().patched(&patch).unwrap();
    assert_eq!((user.is_active(), user.manager(), &*user.person()), (Some(false), Some("acme-sue"), "Carol Ott"));
    assert_eq!(user.attributes()["emails"], json!([{"type": "work", "value": "carol@acme.example"}]));
    assert!(["externalId", "title", "password", "roles"].iter().all(|name| user.attributes().get(name).is_none()));
    for (operation, kind) in [
        (json!({"op": "remove"}), "noTarget"),
        (json!({"op": "remove", "path": "userName"}), "invalidValue"),
        (json!({"op": "add", "path": "active", "value": "no"}), "invalidValue"),
        (json!({"op": "add", "path": "emails[type", "value": "x"}), "invalidPath"),
        (json!({"op": "move"}), "invalidSyntax"),
    ] {
        assert_eq!(carol().patched(&json!({"Operations": [operation]})).unwrap_err().kind, kind);
    }
}

#[test]
fn a_manager_is_set_with_a_list_and_without_the_urn() {
    let patched = |user: &User, operation: Value| user.patched(&json!({"Operations": [operation]}));
    let sue = json!({"$ref": "https://node/scim/v2/Users/acme-sue", "value": "acme-sue"});
    for path in ["manager", MANAGER] {
        let user = patched(&carol(), json!({"op": "Add", "path": path, "value": [sue]})).unwrap();
        assert_eq!(user.manager(), Some("acme-sue"));
        assert_eq!(patched(&user, json!({"op": "Remove", "path": path})), Ok(carol()));
        let two = json!({"op": "Add", "path": path, "value": [sue, sue]});
        assert_eq!(patched(&user, two).unwrap_err().kind, "invalidValue");
    }
}

#[test]
fn filters_compare_and_others_are_refused() {
    let emails = json!([{"type": "home", "value": "c@home.example"}, {"type": "work", "value": "c@acme.example"}]);
    let more = json!({"emails": emails, "manager": "acme-sue", "active": true, "displayName": "Ng and \"Co]"});
    let user = carol().patched(&json!({"Operations": [{"op": "add", "value": more}]})).unwrap();
    let resource = user.resource("acme-carol", "");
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
fn a_login_is_new_and_names_a_person() {
    assert_eq!(carol().login("acme", |login| login == "acme-carol-ng").unwrap().as_str(), "acme-carol-ng-2");
    assert!(User::parse(&json!({"userName": "Support@acme.example"})).unwrap().login("acme", |_| false).is_err());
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
    fn any_patch_is_refused_or_leaves_a_user(operations in prop::collection::vec(any_operation(), 1..4)) {
        if let Ok(user) = carol().patched(&json!({"Operations": operations})) {
            prop_assert_eq!(User::parse(&user.resource("id", "")), Ok(user));
        }
    }
}
