//! The supported attributes of a user. The same table checks requests and describes the service.

use super::error::{ScimError, scim_error};
use crate::profile::{NAME_BYTES_MAX, is_valid_name};
use serde_json::{Map, Value, json};

pub(super) const CORE_SCHEMA: &str = "urn:ietf:params:scim:schemas:core:2.0:User";
pub(super) const ENTERPRISE_SCHEMA: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";
/// The highest number of users in one response.
pub const PAGE_MAX: usize = 200;
/// The highest number of values of a list.
const VALUES_MAX: usize = 16;

/// An attribute with its name.
pub(super) struct Attribute(pub &'static str, pub AttributeKind);

pub(super) enum AttributeKind {
    Text,
    Boolean,
    Object(&'static [Attribute]),
    List(&'static [Attribute]),
}

const fn text_attribute(name: &'static str) -> Attribute {
    Attribute(name, AttributeKind::Text)
}

const NAME_ATTRIBUTES: &[Attribute] =
    &[text_attribute("formatted"), text_attribute("givenName"), text_attribute("familyName")];
const EMAIL_ATTRIBUTES: &[Attribute] =
    &[text_attribute("value"), text_attribute("type"), Attribute("primary", AttributeKind::Boolean)];
const ENTERPRISE_ATTRIBUTES: &[Attribute] = &[Attribute("manager", AttributeKind::Object(&[text_attribute("value")]))];
const USER_ATTRIBUTES: &[Attribute] = &[
    text_attribute("userName"),
    text_attribute("externalId"),
    text_attribute("displayName"),
    Attribute("active", AttributeKind::Boolean),
    Attribute("name", AttributeKind::Object(NAME_ATTRIBUTES)),
    Attribute("emails", AttributeKind::List(EMAIL_ATTRIBUTES)),
    Attribute(ENTERPRISE_SCHEMA, AttributeKind::Object(ENTERPRISE_ATTRIBUTES)),
];
pub(super) const USER: Attribute = Attribute("a user", AttributeKind::Object(USER_ATTRIBUTES));

impl Attribute {
    /// Returns the sub-attribute with a name, whatever its case.
    pub fn sub_attribute(&self, name: &str) -> Option<&'static Self> {
        let (AttributeKind::Object(parts) | AttributeKind::List(parts)) = self.1 else { return None };
        parts.iter().find(|part| part.0.eq_ignore_ascii_case(name))
    }

    /// Validates a value, and returns its supported parts, or null if it has none.
    pub fn parse_value(&self, value: &Value) -> Result<Value, ScimError> {
        let type_error =
            |description: &str| Err(scim_error("invalidValue", format!("{} must be {description}", self.0)));
        match (&self.1, value) {
            _ if value.is_null() || value == "" => Ok(Value::Null),
            (AttributeKind::Text, Value::String(text)) if is_valid_name(text) => Ok(value.clone()),
            (AttributeKind::Text, _) => type_error(&format!("a text of at most {NAME_BYTES_MAX} bytes on one line")),
            (AttributeKind::Boolean, Value::Bool(_)) => Ok(value.clone()),
            // Some directories write "False", and a manager as the bare id.
            (AttributeKind::Boolean, _) => match value.as_str().and_then(|text| text.to_ascii_lowercase().parse().ok())
            {
                Some(boolean) => Ok(Value::Bool(boolean)),
                None => type_error("true or false"),
            },
            (AttributeKind::Object(_), Value::String(_)) if self.0 == "manager" => {
                self.parse_value(&json!({"value": value}))
            }
            // Entra ID sends a list of one manager.
            (AttributeKind::Object(_), Value::Array(values)) if self.0 == "manager" && values.len() <= 1 => {
                values.first().map_or(Ok(Value::Null), |manager| self.parse_value(manager))
            }
            (AttributeKind::Object(parts), Value::Object(_)) => {
                let parse_member = |part: &Self| Ok((part.0.to_owned(), part.parse_value(get_member(value, part.0))?));
                let mut parsed = parts.iter().map(parse_member).collect::<Result<Map<_, _>, ScimError>>()?;
                parsed.retain(|_, value| !value.is_null());
                Ok(if parsed.is_empty() { Value::Null } else { parsed.into() })
            }
            (AttributeKind::Object(_), _) => type_error("an object"),
            (AttributeKind::List(parts), Value::Array(values)) if values.len() <= VALUES_MAX => {
                let item = Self(self.0, AttributeKind::Object(parts));
                let mut parsed = values.iter().map(|value| item.parse_value(value)).collect::<Result<Vec<_>, _>>()?;
                parsed.retain(|value| !value.is_null());
                Ok(if parsed.is_empty() { Value::Null } else { parsed.into() })
            }
            (AttributeKind::List(_), _) => type_error(&format!("a list of at most {VALUES_MAX} items")),
        }
    }

    fn to_definition(&self) -> Value {
        let is_key = self.0 == "userName";
        let mut definition = json!({"name": self.0, "type": "complex", "multiValued": matches!(self.1, AttributeKind::List(_)),
            "required": is_key, "caseExact": false, "mutability": "readWrite", "returned": "default",
            "uniqueness": if is_key { "server" } else { "none" }});
        match self.1 {
            AttributeKind::Text => definition["type"] = json!("string"),
            AttributeKind::Boolean => definition["type"] = json!("boolean"),
            AttributeKind::Object(parts) | AttributeKind::List(parts) => {
                definition["subAttributes"] = parts.iter().map(Self::to_definition).collect()
            }
        }
        definition
    }
}

/// Returns a page of `total` resources whose first one has the number `start`, counted from 1.
pub fn list_response(resources: &[Value], start: usize, total: usize) -> Value {
    json!({"schemas": ["urn:ietf:params:scim:api:messages:2.0:ListResponse"], "totalResults": total,
        "startIndex": start, "itemsPerPage": resources.len(), "Resources": resources})
}

/// Returns the description of the service at a path below `base`, such as `Schemas`.
pub fn discovery_document(path: &str, base: &str) -> Option<Value> {
    let (collection, id) = path.split_once('/').map_or((path, None), |(collection, id)| (collection, Some(id)));
    let with_metadata = |mut resource: Value| {
        let kind = collection.trim_end_matches('s');
        let id = resource["id"].as_str().map(|id| format!("/{id}")).unwrap_or_default();
        resource["schemas"] = json!([format!("urn:ietf:params:scim:schemas:core:2.0:{kind}")]);
        resource["meta"] = json!({"resourceType": kind, "location": format!("{base}/{collection}{id}")});
        resource
    };
    let schema = |id: &str, name: &str, attributes: &[Attribute]| {
        let listed_attributes = attributes.iter().filter(|entry| !["externalId", ENTERPRISE_SCHEMA].contains(&entry.0));
        with_metadata(
            json!({"id": id, "name": name, "attributes": listed_attributes.map(Attribute::to_definition).collect::<Value>()}),
        )
    };
    let resources = match collection {
        "ServiceProviderConfig" if id.is_none() => return Some(with_metadata(service_provider_config())),
        "Schemas" => vec![
            schema(CORE_SCHEMA, "User", USER_ATTRIBUTES),
            schema(ENTERPRISE_SCHEMA, "EnterpriseUser", ENTERPRISE_ATTRIBUTES),
        ],
        "ResourceTypes" => {
            vec![with_metadata(json!({"id": "User", "name": "User", "endpoint": "/Users", "schema": CORE_SCHEMA,
            "schemaExtensions": [{"schema": ENTERPRISE_SCHEMA, "required": false}]}))]
        }
        _ => return None,
    };
    match id {
        Some(id) => resources.into_iter().find(|entry| entry["id"] == id),
        None => Some(list_response(&resources, 1, resources.len())),
    }
}

fn service_provider_config() -> Value {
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
pub(super) fn split_path(path: &str) -> Vec<String> {
    let path = path.trim().to_ascii_lowercase();
    let extension = ENTERPRISE_SCHEMA.to_ascii_lowercase();
    let (first, rest) = match path.strip_prefix(&extension) {
        Some(rest) => (Some(extension), rest),
        // Entra ID leaves the URN out.
        None if path.split('.').next() == Some("manager") => (Some(extension), path.as_str()),
        None => (None, path.strip_prefix(&CORE_SCHEMA.to_ascii_lowercase()).unwrap_or(&path)),
    };
    let rest = rest.trim_start_matches(':').split('.').filter(|name| !name.is_empty());
    first.into_iter().chain(rest.map(str::to_owned)).collect()
}

/// Returns a member of an object, whatever the case of its name.
pub(super) fn get_member<'a>(object: &'a Value, name: &str) -> &'a Value {
    let entry = object.as_object().into_iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(name));
    entry.map_or(&Value::Null, |(_, value)| value)
}
