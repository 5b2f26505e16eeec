//! Draws the requests to the routes of data. They name hidden fields too, which must be refused alike.

use super::routes::TestRequest;
use super::store::{KEYS, PEOPLE, Random, SLOT_MS, STEP_COUNT, Store, overwrite, transaction};
use model::sql::port::Statement;
use serde_json::{Value, json};

const FILTERS: [&str; 21] = [
    "city=Bern",
    "city=null",
    "city>=B",
    "city=Bern AND name!=ann",
    "name=null",
    "name=eva",
    "salary>500",
    "city IN (Bern, Chur, null)",
    "city=Chur OR name=eva",
    "city=Bern OR salary>500",
    "NOT city=Bern",
    "fold(name)=\"ann*\"",
    "fold(name) IN (ANN, null)",
    "words(name):eva",
    "words(note):none",
    "phones:\"+41*\"",
    "phones:\"+49\" OR words(name):ann",
    "visits<2",
    "key>=b",
    "key IN (a, c, e) AND name=null",
    "city=Bern AND key<d",
];
const ORDERS: [&str; 10] = [
    "city",
    "city desc",
    "name",
    "name desc",
    "salary",
    "fold(name) desc",
    "city,name desc",
    "fold(name),salary desc",
    "visits desc,key",
    "key desc",
];
/// Generated keys, which begin with a digit, differ between the stores.
const QUERIES: [&str; 5] = [
    "SELECT * FROM people WHERE key >= 'a' ORDER BY key",
    "SELECT city, count(*) AS n, sum(visits) AS visits FROM people GROUP BY city ORDER BY city",
    "SELECT count(*) FROM people a JOIN people b ON a.city = b.city WHERE a.name = 'eva'",
    "SELECT max(salary) FROM people",
    "SELECT count(*) FROM calls",
];
/// The queries of PostgreSQL's port, which also has a catalog.
const PORT_QUERIES: [&str; 3] = [
    "SELECT string_agg(key || ' ' || coalesce(city, ''), ',' ORDER BY key) FROM people WHERE key >= 'a'",
    "SELECT table_name, column_name, ordinal_position FROM information_schema.columns ORDER BY 1, 3",
    "SELECT relname, reltuples, relnatts FROM pg_class ORDER BY 1",
];

fn percent_encode(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat()
}

/// Returns a dry run of a change of `people`, with rules for visible fields, hidden ones, or both.
pub fn dry_run(round: usize) -> TestRequest {
    let city = json!({"name": "city", "kind": "text", "required": true});
    let changes: [Value; 5] = [
        json!({"change_fields": [city]}),
        json!({"change_fields": [city, {"name": "salary", "kind": "int", "minimum": 500}]}),
        json!({"change_fields": [{"name": "note", "kind": "int"}]}),
        json!({"add_unique_indexes": [["fold(name)"], ["city", "salary"]]}),
        json!({"add_fields": [{"name": "team", "kind": "text", "required": true}]}),
    ];
    TestRequest::with_body(format!("{PEOPLE}?dry_run=true"), changes[round].clone())
}

impl Store {
    /// Returns a request to a route that reads data.
    pub fn read_request(&self, route: &str, random: &mut Random) -> TestRequest {
        let table = format!("/v1/tenants/acme/tables/{}", if random.below(8) == 0 { "calls" } else { "people" });
        let key = random.pick(&KEYS);
        let limit = 1 + random.below(3);
        let level = random.pick(&["local", "linearizable", "home"]);
        let filter = percent_encode(random.pick(&FILTERS));
        let order = percent_encode(random.pick(&ORDERS));
        let at_ms = self.started_ms + random.below(2 * STEP_COUNT) * SLOT_MS + SLOT_MS - 1;
        let mut one_of = |queries: &[String]| queries[random.below(queries.len() as u64) as usize].clone();
        TestRequest::new(match route {
            "/conflicts" => format!("/v1/tenants/acme/conflicts?limit={limit}"),
            "/durability" => "/v1/tenants/acme/durability".to_owned(),
            "/tables" => "/v1/tenants/acme/tables".to_owned(),
            "/tables/{table}" => table,
            "/tables/{table}/changes" => {
                let fields = one_of(&[String::new(), "&fields=city".into(), "&fields=note".into()]);
                let filter = one_of(&[String::new(), format!("&filter={filter}")]);
                let images = one_of(&[String::new(), "&images=true".into()]);
                format!("{table}/changes?wait=0&limit={}{fields}{filter}{images}", limit * 4)
            }
            "/tables/{table}/export" => {
                format!("{table}/export?limit={limit}{}", one_of(&[String::new(), format!("&filter={filter}")]))
            }
            "/tables/{table}/count" => {
                format!("{table}/count{}", one_of(&[String::new(), format!("?filter={filter}")]))
            }
            "/tables/{table}/duplicates" => {
                format!("{table}/duplicates?limit={limit}&fields={}", one_of(&["name".into(), "salary".into()]))
            }
            "/tables/{table}/records" => {
                let filter = format!("&filter={filter}");
                let order = format!("&order={order}");
                let query = one_of(&[String::new(), format!("&from={key}"), format!("{filter}{order}"), filter, order]);
                format!("{table}/records?limit={limit}&level={level}{query}")
            }
            "/tables/{table}/records/{key}" => {
                format!("{table}/records/{key}?{}", one_of(&[format!("level={level}"), format!("at={at_ms}")]))
            }
            "/tables/{table}/records/{key}/versions" => format!("{table}/records/{key}/versions?limit={limit}"),
            _ => panic!("GET {route} reads data: add requests for it"),
        })
    }

    /// Returns a request to a route of data or tables with another method than `GET`. Writers learn whether a key is
    /// taken, so they avoid the keys that may have records of hidden fields.
    pub fn write_request(&self, method: &str, route: &str, round: usize, random: &mut Random) -> TestRequest {
        let keys: Vec<&str> = self.visible_keys.iter().copied().chain(["new", "newer"]).collect();
        let key = random.pick(&keys);
        let any_key = random.pick(&KEYS);
        let fields = if random.below(6) == 0 { json!({"salary": 1}) } else { random.visible_fields() };
        let record = |body: Value, condition: Option<&'static str>| TestRequest {
            headers: condition
                .map(|name| (name, "*"))
                .into_iter()
                .chain([("prefer", "return=representation")])
                .collect(),
            ..TestRequest::with_body(format!("{PEOPLE}/records/{key}"), body)
        };
        let filter = random.pick(&FILTERS);
        let is_unconditional = round % 3 < 2;
        let conditional_path = |key: &str| format!("{PEOPLE}/records/{key}?if={}", percent_encode(filter));
        match (method, route) {
            ("POST", "/sql") if round >= QUERIES.len() => {
                let sql = PORT_QUERIES[round - QUERIES.len()].into();
                let time_zone = "UTC".into();
                let statement = Statement { sql, time_zone, timeout_ms: 20_000, ..Statement::default() };
                let request = TestRequest::with_body("/v1/tenants/acme/sql/port", json!(statement));
                TestRequest { headers: vec![("holdfast-internal", "1")], ..request }
            }
            ("POST", "/sql") => TestRequest::with_body("/v1/tenants/acme/sql", json!({"sql": QUERIES[round]})),
            ("POST", "/tables/{table}/lookup") => {
                TestRequest::with_body(format!("{PEOPLE}/lookup"), json!({"keys": KEYS[round % KEYS.len()..]}))
            }
            ("POST", "/tables/{table}/records") => {
                TestRequest { path: format!("{PEOPLE}/records"), ..record(json!({"fields": fields}), None) }
            }
            ("PUT", "/tables/{table}/records/{key}") if !is_unconditional => {
                TestRequest { path: conditional_path(key), ..record(json!({"fields": fields}), None) }
            }
            ("PUT", "/tables/{table}/records/{key}") => {
                record(json!({"fields": fields}), Some(random.pick(&["if-match", "if-none-match"])))
            }
            ("PATCH", "/tables/{table}/records/{key}") => match round % 3 {
                0 => record(json!({"set": fields}), Some("if-match")),
                1 => record(json!({"increment": {"visits": 1}, "create": true}), None),
                _ => record(json!({"set": fields, "if": filter}), None),
            },
            ("DELETE", "/tables/{table}/records/{key}") if !is_unconditional => {
                TestRequest::new(conditional_path(any_key))
            }
            ("DELETE", "/tables/{table}/records/{key}") => TestRequest {
                headers: vec![("if-match", "*")],
                ..TestRequest::new(format!("{PEOPLE}/records/{any_key}"))
            },
            ("POST", "/transactions") => {
                let mut check = json!({"op": "check", "table": "people", "key": any_key});
                let condition = if is_unconditional { random.pick(&["if_match", "if_none_match"]) } else { "if" };
                check[condition] = json!(if is_unconditional { "*" } else { filter });
                let put = (random.below(2) == 0).then(|| overwrite("people", key, fields));
                transaction("acme", [check].into_iter().chain(put).collect())
            }
            ("POST", "/erasures") => {
                TestRequest::with_body("/v1/tenants/acme/erasures", json!({"records": {"people": KEYS}}))
            }
            ("POST", "/tables") => TestRequest::with_body(
                "/v1/tenants/acme/tables",
                json!({"name": "notes", "fields": [{"name": "a", "kind": "int"}]}),
            ),
            ("PATCH", "/tables/{table}") => {
                let changes = [
                    json!({"swap_with": "notes"}),
                    json!({"change_fields": [{"name": "salary", "kind": "decimal", "required": true, "minimum": 500}]}),
                    json!({"add_unique_indexes": [["note"]]}),
                    json!({"add_fields": [{"name": "team", "kind": "text", "required": true}]}),
                ];
                TestRequest::with_body(PEOPLE, changes[round].clone())
            }
            ("DELETE", "/tables/{table}") => TestRequest::new("/v1/tenants/acme/tables/calls"),
            ("POST", "/tables/{table}/restore") => TestRequest::new("/v1/tenants/acme/tables/calls/restore"),
            ("POST", "/tables/{table}/copy") => {
                TestRequest::with_body(format!("{PEOPLE}/copy"), json!({"name": "people-before"}))
            }
            _ => panic!("{method} {route} changes data: add requests for it"),
        }
    }
}
