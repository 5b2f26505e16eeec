//! The supported attributes of a user. The same table checks requests and describes the service.

use super::error::{ScimError, refuse};
use crate::profile::{NAME_BYTES_MAX, is_name};
use serde_json::{Map, Value, json};

pub(super) const CORE: &str = "urn:ietf:params:scim:schemas:core:2.0:User";
pub(super) const ENTERPRISE: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";
/// The highest number of users in one response.
pub const PAGE_MAX: usize = 200;
/// The highest number of values of a list.
const VALUES_MAX: usize = 16;

/// An attribute with its name.
pub(super) struct Attribute(pub &'static str, pub Kind);

pub(super) enum Kind {
    Text,
    Boolean,
    Object(&'static [Attribute]),
    List(&'static [Attribute]),
}

const fn text(name: &'static str) -> Attribute {
    Attribute(name, Kind::Text)
}

const OF_NAME: &[Attribute] = &[text("formatted"), text("givenName"), text("familyName")];
const OF_EMAIL: &[Attribute] = &[text("value"), text("type"), Attribute("primary", Kind::Boolean)];
const OF_ENTERPRISE: &[Attribute] = &[Attribute("manager", Kind::Object(&[text("value")]))];
const OF_USER: &[Attribute] = &[
    text("userName"),
    text("externalId"),
    text("displayName"),
    Attribute("active", Kind::Boolean),
    Attribute("name", Kind::Object(OF_NAME)),
    Attribute("emails", Kind::List(OF_EMAIL)),
    Attribute(ENTERPRISE, Kind::Object(OF_ENTERPRISE)),
];
pub(super) const USER: Attribute = Attribute("a user", Kind::Object(OF_USER));

impl Attribute {
    /// Returns the sub-attribute with a name, whatever its case.
    pub fn part(&self, name: &str) -> Option<&'static Self> {
        let (Kind::Object(parts) | Kind::List(parts)) = self.1 else { return None };
        parts.iter().find(|part| part.0.eq_ignore_ascii_case(name))
    }

    /// Validates a value, and returns its supported parts, or null if it has none.
    pub fn read(&self, value: &Value) -> Result<Value, ScimError> {
        let expected = |what: &str| Err(refuse("invalidValue", format!("{} must be {what}", self.0)));
        match (&self.1, value) {
            _ if value.is_null() || value == "" => Ok(Value::Null),
            (Kind::Text, Value::String(text)) if is_name(text) => Ok(value.clone()),
            (Kind::Text, _) => expected(&format!("a text of at most {NAME_BYTES_MAX} bytes on one line")),
            (Kind::Boolean, Value::Bool(_)) => Ok(value.clone()),
            // Some directories write "False", and a manager as the bare id.
            (Kind::Boolean, _) => match value.as_str().and_then(|text| text.to_ascii_lowercase().parse().ok()) {
                Some(truth) => Ok(Value::Bool(truth)),
                None => expected("true or false"),
            },
            (Kind::Object(_), Value::String(_)) if self.0 == "manager" => self.read(&json!({"value": value})),
            // Entra ID sends a list of one manager.
            (Kind::Object(_), Value::Array(values)) if self.0 == "manager" && values.len() <= 1 => {
                values.first().map_or(Ok(Value::Null), |one| self.read(one))
            }
            (Kind::Object(parts), Value::Object(_)) => {
                let read = |part: &Self| Ok((part.0.to_owned(), part.read(member(value, part.0))?));
                let mut kept = parts.iter().map(read).collect::<Result<Map<_, _>, ScimError>>()?;
                kept.retain(|_, value| !value.is_null());
                Ok(if kept.is_empty() { Value::Null } else { kept.into() })
            }
            (Kind::Object(_), _) => expected("an object"),
            (Kind::List(parts), Value::Array(values)) if values.len() <= VALUES_MAX => {
                let item = Self(self.0, Kind::Object(parts));
                let mut kept = values.iter().map(|value| item.read(value)).collect::<Result<Vec<_>, _>>()?;
                kept.retain(|value| !value.is_null());
                Ok(if kept.is_empty() { Value::Null } else { kept.into() })
            }
            (Kind::List(_), _) => expected(&format!("a list of at most {VALUES_MAX} items")),
        }
    }

    fn described(&self) -> Value {
        let is_key = self.0 == "userName";
        let mut described = json!({"name": self.0, "type": "complex", "multiValued": matches!(self.1, Kind::List(_)),
            "required": is_key, "caseExact": false, "mutability": "readWrite", "returned": "default",
            "uniqueness": if is_key { "server" } else { "none" }});
        match self.1 {
            Kind::Text => described["type"] = json!("string"),
            Kind::Boolean => described["type"] = json!("boolean"),
            Kind::Object(parts) | Kind::List(parts) => {
                described["subAttributes"] = parts.iter().map(Self::described).collect()
            }
        }
        described
    }
}

/// Returns a page of `total` resources whose first one has the number `start`, counted from 1.
pub fn list(resources: &[Value], start: usize, total: usize) -> Value {
    json!({"schemas": ["urn:ietf:params:scim:api:messages:2.0:ListResponse"], "totalResults": total,
        "startIndex": start, "itemsPerPage": resources.len(), "Resources": resources})
}

/// Returns the description of the service at a path below `base`, such as `Schemas`.
pub fn discovery(path: &str, base: &str) -> Option<Value> {
    let (collection, id) = path.split_once('/').map_or((path, None), |(collection, id)| (collection, Some(id)));
    let complete = |mut resource: Value| {
        let kind = collection.trim_end_matches('s');
        let id = resource["id"].as_str().map(|id| format!("/{id}")).unwrap_or_default();
        resource["schemas"] = json!([format!("urn:ietf:params:scim:schemas:core:2.0:{kind}")]);
        resource["meta"] = json!({"resourceType": kind, "location": format!("{base}/{collection}{id}")});
        resource
    };
    let schema = |id: &str, name: &str, attributes: &[Attribute]| {
        let own = attributes.iter().filter(|one| !["externalId", ENTERPRISE].contains(&one.0));
        complete(json!({"id": id, "name": name, "attributes": own.map(Attribute::described).collect::<Value>()}))
    };
    let all = match collection {
        "ServiceProviderConfig" if id.is_none() => return Some(complete(features())),
        "Schemas" => vec![schema(CORE, "User", OF_USER), schema(ENTERPRISE, "EnterpriseUser", OF_ENTERPRISE)],
        "ResourceTypes" => vec![complete(json!({"id": "User", "name": "User", "endpoint": "/Users", "schema": CORE,
            "schemaExtensions": [{"schema": ENTERPRISE, "required": false}]}))],
        _ => return None,
    };
    match id {
        Some(id) => all.into_iter().find(|one| one["id"] == id),
        None => Some(list(&all, 1, all.len())),
    }
}

fn features() -> Value {
    json!({
        "patch": {"supported": true},
        "filter": {"supported": true, "maxResults": PAGE_MAX},
        "bulk": {"supported": false, "maxOperations": 0, "maxPayloadSize": 0},
        "changePassword": {"supported": false},
        "sort": {"supported": false},
        "etag": {"supported": false},
        "authenticationSchemes": [{"type": "oauthbearertoken", "name": "Bearer token",
            "description": "The secret of a service account with the role provisioner"}],
    })
}

/// Splits a path into its names, in lower case. An extension is an object under its URN.
pub(super) fn names(path: &str) -> Vec<String> {
    let path = path.trim().to_ascii_lowercase();
    let extension = ENTERPRISE.to_ascii_lowercase();
    let (first, rest) = match path.strip_prefix(&extension) {
        Some(rest) => (Some(extension), rest),
        // Entra ID leaves the URN out.
        None if path.split('.').next() == Some("manager") => (Some(extension), path.as_str()),
        None => (None, path.strip_prefix(&CORE.to_ascii_lowercase()).unwrap_or(&path)),
    };
    let rest = rest.trim_start_matches(':').split('.').filter(|name| !name.is_empty());
    first.into_iter().chain(rest.map(str::to_owned)).collect()
}

/// Returns a member of an object, whatever the case of its name.
pub(super) fn member<'a>(object: &'a Value, name: &str) -> &'a Value {
    let found = object.as_object().into_iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}
