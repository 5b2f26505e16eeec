//! The limits in the OpenAPI document, each tested at its edge and beyond: allowed values are accepted, and forbidden
//! ones are refused.

use crate::client::{Client, TestResponse};
use crate::harness::TestCluster;
use crate::people::{self, TestTenant};
use regex::Regex;
use reqwest::Method;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::time::SystemTime;
use tokio::task::JoinSet;

/// Operations that are not tested: they would end or create sessions, remove the test's table, get its requests
/// refused, lock the account, or change the cluster or its keys. The last ones need a token, an access policy, a
/// service account or a password.
const SKIPPED_OPERATIONS: [&str; 29] = [
    "change_strict_mode",
    "propose_release",
    "apply_bia",
    "set_up_probes",
    "run_probes",
    "login",
    "oidc_options",
    "oidc_login",
    "passkey_login",
    "logout",
    "change_password",
    "drop_table",
    "change_tenant",
    "delete_tenant",
    "adopt_topology",
    "begin_topology_change",
    "invite_node",
    "revoke_node",
    "rotate_authority",
    "rotate_session_key",
    "rotate_audit_key",
    "join_cluster",
    "set_access_concept",
    "request_access",
    "sign_log_review",
    "create_program",
    "change_program",
    "change_second_factor",
    "add_passkey",
];
/// Parameters that must name something that exists, or that have a grammar of their own. So not every value within
/// their limits is accepted. The shortest `timeout_ms` suffices for no query.
const CONSTRAINED_PARAMETERS: [&str; 36] = [
    "Holdfast-Recipient",
    "action",
    "add_fields",
    "add_indexes",
    "add_unique_indexes",
    "change_fields",
    "dialect",
    "indexes",
    "unique_indexes",
    "drop_indexes",
    "rename_fields",
    "retire_fields",
    "expires_at",
    "filter",
    "if",
    "order",
    "Last-Event-ID",
    "Holdfast-Session",
    "fields",
    "level",
    "log",
    "node",
    "only",
    "operations",
    "page_token",
    "password",
    "pipelines",
    "rule",
    "rules",
    "sql",
    "table",
    "text",
    "time_zone",
    "timeout_ms",
    "to_ms",
    "until_ms",
];
/// Texts that match the patterns of the document.
const SAMPLE_TEXTS: [&str; 15] = [
    "acme",
    "a-1",
    "*",
    "\"a\"",
    "region",
    "0/000",
    "user:ann",
    "open",
    "CHG-1",
    "3-17",
    "a,b",
    "0123456789abcdef0123456789abcdef",
    "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
    "",
    "ä\n",
];
/// The number of concurrent requests.
const CONCURRENCY: usize = 32;

/// The OpenAPI document, from which test values are generated.
struct OpenApiDocument(Value);

impl OpenApiDocument {
    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        match schema["$ref"].as_str() {
            Some(reference) => self.0.pointer(&reference[1..]).expect("the $ref resolves"),
            None => schema,
        }
    }

    /// Whether the schema's own limits allow a value.
    fn allows(&self, schema: &Value, value: &Value) -> bool {
        let schema = self.resolve(schema);
        let bound = |name: &str| schema[name].as_f64();
        let within = |size: f64, min: &str, max: &str| {
            bound(min).is_none_or(|min| size >= min) && bound(max).is_none_or(|max| size <= max)
        };
        let is_in_enum = schema["enum"].as_array().is_none_or(|words| words.contains(value));
        is_in_enum
            && match value {
                Value::String(text) => {
                    let fits = |pattern: &str| Regex::new(pattern).expect("the pattern is valid").is_match(text);
                    within(text.chars().count() as f64, "minLength", "maxLength")
                        && schema["pattern"].as_str().is_none_or(fits)
                }
                Value::Number(number) => within(number.as_f64().unwrap(), "minimum", "maximum"),
                Value::Array(items) => within(items.len() as f64, "minItems", "maxItems"),
                Value::Object(members) => within(members.len() as f64, "minProperties", "maxProperties"),
                _ => true,
            }
    }

    /// Returns a value that the schema allows.
    fn sample(&self, schema: &Value) -> Value {
        let schema = self.resolve(schema);
        let example = schema.get("example").or_else(|| schema["examples"].get(0));
        if let Some(example) = example.or_else(|| schema["enum"].get(0)) {
            return example.clone();
        }
        let variant = schema["oneOf"].as_array().into_iter().flatten().find(|variant| variant["type"] != "null");
        if let Some(variant) = variant {
            return self.sample(variant);
        }
        match schema_type(schema) {
            "string" => {
                let lengths = ["minLength", "maxLength"].map(|name| schema[name].as_u64().unwrap_or(20) as usize);
                let texts =
                    SAMPLE_TEXTS.iter().map(|text| json!(text)).chain([json!("a".repeat(lengths[0].min(lengths[1])))]);
                texts
                    .into_iter()
                    .find(|text| self.allows(schema, text))
                    .unwrap_or_else(|| panic!("no text for {schema}"))
            }
            "integer" | "number" => schema["minimum"].as_u64().unwrap_or(1).into(),
            "boolean" => false.into(),
            "array" => vec![self.sample(&schema["items"]); schema["minItems"].as_u64().unwrap_or(0) as usize].into(),
            _ => {
                let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                required
                    .map(|name| (name.to_owned(), self.sample(&schema["properties"][name])))
                    .collect::<Map<_, _>>()
                    .into()
            }
        }
    }

    /// Returns values at the edges of a schema and beyond them, with whether they are allowed.
    fn boundary_values(&self, schema: &Value) -> Vec<(Value, bool)> {
        let schema = self.resolve(schema);
        let edge = |name: &str| schema[name].as_u64();
        let mut values = Vec::new();
        match schema_type(schema) {
            "string" if schema.get("enum").is_some() => {
                values.extend(schema["enum"].as_array().unwrap().iter().cloned());
                values.push(json!("no-such-word"));
            }
            "string" => {
                if schema.get("pattern").is_some() {
                    values.extend(
                        SAMPLE_TEXTS.iter().chain(&[&*"a".repeat(64), &*"a".repeat(65)]).map(|text| json!(text)),
                    );
                }
                let sizes = [edge("minLength"), edge("minLength").map(|min| min - 1), edge("maxLength")];
                let sizes = sizes.into_iter().chain([edge("maxLength").map(|max| max + 1)]).flatten();
                // A password must not repeat a single letter.
                values
                    .extend(sizes.map(|size| json!("Kq7-zv".chars().cycle().take(size as usize).collect::<String>())));
            }
            "integer" => {
                let edges = [edge("minimum"), edge("maximum"), edge("maximum").map(|max| max + 1)];
                values.extend(edges.into_iter().flatten().map(Value::from));
                values.extend(edge("minimum").map(|min| json!(min as i64 - 1)));
            }
            "array" => {
                let sizes = [edge("minItems"), edge("minItems").map(|min| min - 1), edge("maxItems")];
                let sizes = sizes.into_iter().chain([edge("maxItems").map(|max| max + 1)]).flatten();
                let item = self.sample(&schema["items"]);
                values.extend(sizes.map(|size| Value::from(vec![item.clone(); size as usize])));
            }
            "object" if edge("minProperties") == Some(1) => values.push(json!({})),
            _ => {}
        }
        values.into_iter().map(|value| (value.clone(), self.allows(schema, &value))).collect()
    }
}

fn schema_type(schema: &Value) -> &str {
    let kinds = schema["type"].as_array().into_iter().flatten().filter_map(Value::as_str);
    schema["type"].as_str().or_else(|| kinds.into_iter().find(|kind| *kind != "null")).unwrap_or_default()
}

/// A request of one operation.
#[derive(Clone)]
struct OperationRequest {
    method: Method,
    path: String,
    /// Parameters by location and name.
    parameters: BTreeMap<(String, String), String>,
    body: Option<Value>,
}

impl OperationRequest {
    async fn send(&self, client: &Client) -> TestResponse {
        let mut path = self.path.clone();
        let mut query = Vec::new();
        for ((location, name), value) in &self.parameters {
            // The longest page token fits the limit of a request's head only if its letters stay as they are.
            let encode = |byte: u8| {
                if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("%{byte:02X}") }
            };
            let value: String = value.bytes().map(encode).collect();
            match location.as_str() {
                "path" => path = path.replace(&format!("{{{name}}}"), &value),
                "query" => query.push(format!("{name}={value}")),
                _ => {}
            }
        }
        let mut request = client.request(self.method.clone(), &format!("{path}?{}", query.join("&")));
        for ((_, name), value) in self.parameters.iter().filter(|((location, _), _)| location == "header") {
            request = request.header(name, value);
        }
        match &self.body {
            Some(body) => request.json(body).send().await,
            None => request.send().await,
        }
    }
}

/// Whether a response rejects the request itself, and not because of existing data.
fn is_refused(response: &TestResponse) -> bool {
    [400, 413, 422].contains(&response.status.as_u16()) && !response.text.contains("idempotency-reuse")
}

#[tokio::test]
async fn server_enforces_every_openapi_limit() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let tenant = TestTenant::create(&admin, "acme").await;
    let soc = people::create_user(&admin, "sue", "platform", json!([{"role": "soc"}, {"role": "auditor"}])).await;
    let document = OpenApiDocument(admin.get("/v1/openapi.json").await.json());
    let written =
        tenant.agent.put(&people::record_path("acme", "k"), json!({"fields": {"name": "a"}})).await.assert_status(201);
    let in_one_hour_ms =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as u64 + 3_600_000;
    // A limit counts before a conflict, whether or not the requests below have deleted their bucket.
    for (days, status) in [(1, 201), (36_501, 422)] {
        tenant
            .admin
            .post("/v1/tenants/acme/buckets", json!({"name": "taken", "longest_lock_days": days}))
            .await
            .assert_status(status);
    }
    let clients = [&tenant.agent, &tenant.admin, &soc, &admin];
    let mut cases = Vec::new();
    let mut mismatches = Vec::new();
    for (path, item) in document.0["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            if SKIPPED_OPERATIONS.contains(&operation["operationId"].as_str().unwrap()) {
                continue;
            }
            let parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
            let location =
                |parameter: &Value| ["in", "name"].map(|member| parameter[member].as_str().unwrap().to_owned()).into();
            let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let sample = |parameter: &Value| {
                let value = match parameter["name"].as_str() {
                    Some("Holdfast-Session") => written.header("holdfast-session").into(),
                    _ => parameter.get("example").cloned().unwrap_or_else(|| document.sample(&parameter["schema"])),
                };
                (location(parameter), text(&value))
            };
            let content = &operation["requestBody"]["content"];
            let mut body = content["application/json"].get("schema").map(|schema| document.sample(schema));
            if let Some(until_ms) = body.as_mut().and_then(|body| body.get_mut("until_ms")) {
                *until_ms = in_one_hour_ms.into();
            }
            let base = OperationRequest {
                method: method.to_uppercase().parse().unwrap(),
                path: path.clone(),
                parameters: parameters.iter().filter(|parameter| parameter["required"] == true).map(sample).collect(),
                body,
            };
            // The request is sent with the first session that may make it.
            let mut client = clients[0];
            for candidate in clients {
                client = candidate;
                let response = base.send(candidate).await;
                if ![401, 403].contains(&response.status.as_u16()) {
                    if is_refused(&response) {
                        mismatches.push(format!("{method} {path}, as the document has it: {}", response.text));
                    }
                    break;
                }
            }
            let is_predictable = |name: &str, is_allowed: bool| !is_allowed || !CONSTRAINED_PARAMETERS.contains(&name);
            for parameter in &parameters {
                for (value, is_allowed) in document.boundary_values(&parameter["schema"]) {
                    let key: (String, String) = location(parameter);
                    let is_path = key.0 == "path";
                    // An empty path segment would give another path, and headers are ASCII.
                    if (is_path && value == "")
                        || (key.0 == "header" && !text(&value).bytes().all(|b| b.is_ascii_graphic()))
                        || !is_predictable(&key.1, is_allowed)
                    {
                        continue;
                    }
                    let mut request = base.clone();
                    let name = key.1.clone();
                    request.parameters.insert(key, text(&value));
                    cases.push((client.clone(), request, name, is_path, is_allowed));
                }
            }
            let schema = document.resolve(&content["application/json"]["schema"]);
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                let values = document.boundary_values(property).into_iter();
                for (value, is_allowed) in values.filter(|(_, is_allowed)| is_predictable(name, *is_allowed)) {
                    let mut request = base.clone();
                    request.body.as_mut().unwrap()[name] = value;
                    cases.push((client.clone(), request, name.clone(), false, is_allowed));
                }
            }
        }
    }
    assert!(cases.len() > 500, "the document has limits: {}", cases.len());
    let count = cases.len();
    while !cases.is_empty() {
        let mut tasks = JoinSet::new();
        for (client, request, name, is_path, is_allowed) in cases.split_off(cases.len().saturating_sub(CONCURRENCY)) {
            tasks.spawn(async move {
                let response = request.send(&client).await;
                // A path with a name that is not allowed may also get 404, because nothing has such a name.
                let is_unknown = is_path && !is_allowed && response.status == 404;
                if (is_refused(&response) || is_unknown) != is_allowed {
                    return None;
                }
                let sent = format!("{:?} {}", request.parameters, request.body.unwrap_or_default());
                let sent: String = sent.chars().take(300).collect();
                let OperationRequest { method, path, .. } = request;
                Some(format!(
                    "{method} {path} {name}, allowed: {is_allowed}: {} {}\n  {sent}",
                    response.status, response.text
                ))
            });
        }
        mismatches.extend(tasks.join_all().await.into_iter().flatten());
    }
    assert!(mismatches.is_empty(), "{} of {count}:\n{}", mismatches.len(), mismatches.join("\n"));
}
