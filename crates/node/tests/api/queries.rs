//! Tests of filters, orders, counts and lookups. Random queries over random indexes equal a naive evaluation.

use crate::fixture::{Client, TestResponse};
use identity::Role;
use serde_json::{Value, json};
use std::cmp::Ordering;

const TABLES: &str = "/v1/tenants/acme/tables";
const PEOPLE: &str = "/v1/tenants/acme/tables/people";
/// Names, each with its folded form.
const NAMES: [(&str, &str); 6] = [
    ("Anna", "anna"),
    ("ÄNNA", "anna"),
    ("Anne Müller", "anne muller"),
    ("Mull Ann Anna", "mull ann anna"),
    ("Zoë", "zoe"),
    ("", ""),
];
const QUEUES: [&str; 3] = ["a", "ab", "b"];
const PHONES: [&str; 4] = ["+41", "+410", "+49", "7"];

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    /// Returns the fields of a record. A few records have only the hidden field, and a few have too many phone numbers
    /// for each to get an index entry.
    fn fields(&mut self) -> Value {
        let queue = self.pick(&QUEUES);
        let at = self.below(4);
        let name = self.pick(&NAMES).0;
        let mut phones: Vec<String> = (0..self.below(4)).map(|_| self.pick(&PHONES).to_owned()).collect();
        match self.below(10) {
            0 => return json!({"secret": at}),
            1 => return json!({"queue": null, "at": at}),
            2 => return json!({"queue": queue, "name": name, "phones": [7, null, ["+41"]]}),
            3 => phones.extend((0..800).map(|number| format!("x{number}"))),
            _ => {}
        }
        json!({"queue": queue, "at": at, "name": name, "phones": phones, "secret": self.below(3)})
    }

    fn index(&mut self) -> Vec<String> {
        let mut columns =
            vec!["queue", "at", "name", "fold(name)", "secret", self.pick(&["each(phones)", "words(name)"])];
        let column = |_| match columns.remove(self.below(columns.len())) {
            multi @ ("each(phones)" | "words(name)") => multi.to_owned(),
            single => format!("{single}{}", self.pick(&["", "", " desc"])),
        };
        let mut index: Vec<String> = (0..3).map(column).collect();
        index.truncate(1 + self.below(3));
        index
    }

    /// Returns columns, each with whether it descends.
    fn order(&mut self) -> Vec<(&'static str, bool)> {
        let mut names = vec!["queue", "at", "name", "fold(name)"];
        let mut order = Vec::new();
        for _ in 0..self.below(3) {
            order.push((names.remove(self.below(names.len())), self.below(2) == 0));
        }
        order.extend((self.below(3) == 0).then(|| ("key", self.below(2) == 0)));
        order
    }

    /// Returns a filter, and for each record whether it matches.
    fn filter(&mut self, records: &[Value], depth: usize) -> (String, Vec<bool>) {
        let choice = if depth == 0 { 0 } else { self.below(8) };
        if choice < 2 {
            return self.comparison(records);
        }
        let (left, left_matches) = self.filter(records, depth - 1);
        if choice == 2 {
            return (format!("NOT ({left})"), left_matches.iter().map(|is_match| !is_match).collect());
        }
        let (right, right_matches) = self.filter(records, depth - 1);
        let both = left_matches.into_iter().zip(right_matches);
        match choice {
            3 | 4 => (format!("({left} OR {right})"), both.map(|(left, right)| left || right).collect()),
            _ => (format!("{left} AND {right}"), both.map(|(left, right)| left && right).collect()),
        }
    }

    fn comparison(&mut self, records: &[Value]) -> (String, Vec<bool>) {
        let queue = self.pick(&QUEUES);
        let other_queue = self.pick(&QUEUES);
        let at = self.below(4) as u64;
        let (name, folded) = self.pick(&NAMES);
        let phone = self.pick(&PHONES);
        let word = self.pick(&["an", "anna", "mull"]);
        let evaluate = |text: String, predicate: &dyn Fn(&Value) -> bool| {
            (text, records.iter().map(predicate).collect::<Vec<_>>())
        };
        let has_word = |record: &Value, prefix: &str| {
            column_text(record, "fold(name)")
                .is_some_and(|folded_name| folded_name.split(' ').any(|word| word.starts_with(prefix)))
        };
        let has_phone = |record: &Value, predicate: &dyn Fn(&str) -> bool| {
            let mut phones = record["phones"].as_array().into_iter().flatten();
            phones.any(|phone| phone.as_str().map_or(phone.is_number() && predicate("7"), predicate))
        };
        match self.below(14) {
            0 => evaluate(format!("queue = {queue}"), &|record| record["queue"] == queue),
            1 => evaluate(format!("queue IN ({queue}, {other_queue})"), &|record| {
                record["queue"] == queue || record["queue"] == other_queue
            }),
            2 => evaluate(format!("queue != {queue}"), &|record| record["queue"] != queue),
            3 => evaluate("queue = null".into(), &|record| record["queue"].is_null()),
            4 => evaluate("queue = a*".into(), &|record| {
                column_text(record, "queue").is_some_and(|queue| queue.starts_with('a'))
            }),
            5 => {
                evaluate(format!("at IN ({at}, null)"), &|record| record["at"].as_u64().is_none_or(|value| value == at))
            }
            6 => evaluate(format!("at > {at}"), &|record| record["at"].as_u64().is_some_and(|value| value > at)),
            7 => evaluate(format!("at <= {at}"), &|record| record["at"].as_u64().is_some_and(|value| value <= at)),
            8 => evaluate(format!("fold(name) = \"{name}\""), &|record| {
                column_text(record, "fold(name)") == Some(folded)
            }),
            9 => evaluate(format!("name >= \"{name}\""), &|record| {
                column_text(record, "name").is_some_and(|value| value >= name)
            }),
            10 => evaluate(format!("phones:\"{phone}\""), &|record| has_phone(record, &|value| value == phone)),
            11 => evaluate("phones:+4*".into(), &|record| has_phone(record, &|value| value.starts_with("+4"))),
            12 => evaluate(format!("words(name):{word}"), &|record| has_word(record, word)),
            _ => {
                evaluate("words(name):\"MÜL an\"".into(), &|record| has_word(record, "mul") && has_word(record, "an"))
            }
        }
    }
}

fn column_text<'a>(record: &'a Value, column: &str) -> Option<&'a str> {
    match column {
        "fold(name)" => NAMES.iter().find(|(name, _)| record["name"] == *name).map(|(_, folded)| *folded),
        _ => record[column].as_str(),
    }
}

fn compare_records(order: &[(&str, bool)], left: &Value, right: &Value) -> Ordering {
    order.iter().fold(Ordering::Equal, |before, &(column, is_descending)| {
        let ordering = (column_text(left, column), left[column].as_u64())
            .cmp(&(column_text(right, column), right[column].as_u64()));
        before.then(if is_descending { ordering.reverse() } else { ordering })
    })
}

fn parameter(name: &str, value: &str) -> String {
    let escaped: Vec<String> = value.bytes().map(|byte| format!("%{byte:02x}")).collect();
    if value.is_empty() { String::new() } else { format!("&{name}={}", escaped.concat()) }
}

/// Returns alice, who may do everything, and mia, who does not see `secret`.
async fn start_with_people() -> (Client, Client) {
    let alice = Client::start("alice").await;
    let fields = [("queue", "text"), ("at", "int"), ("name", "text"), ("phones", "list"), ("secret", "int")];
    let fields = fields.map(|(name, kind)| json!({"name": name, "kind": kind}));
    assert_eq!(alice.post(TABLES, json!({"name": "people", "fields": fields})).await.status, 201);
    let grant = alice.limited_grant(Role::Agent, &[("people", "queue,at,name,phones")]);
    let mia = alice.add_user("mia", "acme", grant).await;
    (alice, mia)
}

async fn alter_people(alice: &Client, changes: Value) {
    let changed = alice.send_json("PATCH", PEOPLE, &[], changes).await;
    assert_eq!(changed.status, 200, "{}", changed.text());
    alice.wait_for_indexes(PEOPLE).await;
}

async fn put_person(client: &Client, key: &str, fields: &Value) -> TestResponse {
    let operation = json!({"op": "put", "table": "people", "key": key, "fields": fields, "overwrite": true});
    client.post("/v1/tenants/acme/transactions", json!({"operations": [operation]})).await
}

/// Returns the first response to a query, after adding the indexes that its refusal names. `None` if it names none.
async fn get_with_advised_indexes(alice: &Client, client: &Client, path: &str) -> Option<Value> {
    let mut response = client.get(path).await;
    if response.status == 422 {
        let message = response.json()["violations"][0]["message"].as_str().unwrap().to_owned();
        let Some((start, end)) = message.find('{').zip(message.rfind('}')) else {
            assert!(message.contains("whole table") && !path.contains("order="), "{path}: {message}");
            return None;
        };
        alter_people(alice, serde_json::from_str(&message[start..=end]).unwrap()).await;
        response = client.get(path).await;
    }
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    Some(response.json())
}

/// Returns the keys of all pages of a list.
async fn list_keys(alice: &Client, client: &Client, list: &str) -> Option<Vec<String>> {
    let mut page = get_with_advised_indexes(alice, client, list).await?;
    let mut keys = Vec::new();
    loop {
        keys.extend(
            page["records"].as_array().unwrap().iter().map(|record| record["key"].as_str().unwrap().to_owned()),
        );
        let Some(token) = page["next_page_token"].as_str() else { return Some(keys) };
        let next = client.get(&format!("{list}&page_token={token}")).await;
        assert_eq!(next.status, 200, "{list}: {}", next.text());
        page = next.json();
    }
}

#[tokio::test(start_paused = true)]
async fn random_queries_match_naive_evaluation() {
    let (alice, mia) = start_with_people().await;
    let mut random = Random(45);
    let mut records = vec![Value::Null; 30];
    let mut served_count = 0;
    for step in 0..200 {
        let table = alice.get(PEOPLE).await.json();
        let old: Vec<&Value> = table["indexes"].as_array().unwrap().iter().map(|index| &index["fields"]).collect();
        if old.is_empty() || old.len() > 8 {
            let new: Vec<_> = (0..5).map(|_| random.index()).collect();
            alter_people(&alice, json!({"drop_indexes": old, "add_indexes": new})).await;
        }
        // All records are written at first, and one before each query.
        for position in (0..records.len()).filter(|position| step == 0 || step % 30 == *position) {
            let key = format!("{position:02}");
            let mut record = random.fields();
            assert_eq!(put_person(&alice, &key, &record).await.status, 200);
            record["key"] = key.into();
            records[position] = record;
        }
        let is_masked = random.below(3) == 0;
        let order = random.order();
        let (filter, is_match) = match random.below(8) {
            0 => (String::new(), vec![true; records.len()]),
            _ => random.filter(&records, 2),
        };
        // The list by keys says which records have only hidden fields.
        let client = if is_masked { &mia } else { &alice };
        let visible = list_keys(&alice, client, &format!("{PEOPLE}/records?fields=at")).await.unwrap();
        let matching = records.iter().zip(is_match).filter(|(_, is_match)| *is_match);
        let keys = matching.map(|(item, _)| item["key"].as_str().unwrap().to_owned());
        let expected: Vec<String> = keys.filter(|key| visible.contains(key)).collect();
        assert!(is_masked || visible.len() == records.len());
        let columns =
            order.iter().map(|(name, is_descending)| format!("{name}{}", if *is_descending { " desc" } else { "" }));
        let order_parameter = parameter("order", &columns.collect::<Vec<_>>().join(","));
        let filter_parameter = parameter("filter", &filter);
        let list = format!(
            "{PEOPLE}/records?fields=at&limit={}{filter_parameter}{order_parameter}",
            random.pick(&[1, 4, 9, 100])
        );
        let Some(mut actual) = list_keys(&alice, client, &list).await else { continue };
        let record = |key: &String| &records[key.parse::<usize>().unwrap()];
        let is_sorted = actual.is_sorted_by(|item, other| compare_records(&order, record(item), record(other)).is_le());
        assert!(is_sorted, "{step}: {filter} by {order:?}: {actual:?}");
        actual.sort();
        assert_eq!(actual, expected, "{step}: {filter} by {order:?}");
        let count = format!("{PEOPLE}/count?{}", filter_parameter.trim_start_matches('&'));
        if let Some(count) = get_with_advised_indexes(&alice, client, &count).await {
            assert_eq!(count["count"], expected.len(), "{step}: {filter}");
        }
        served_count += 1;
    }
    assert!(served_count > 150, "{served_count}");
}

#[tokio::test(start_paused = true)]
async fn texts_with_long_common_prefix_sort_correctly() {
    let (alice, mia) = start_with_people().await;
    alter_people(&alice, json!({"add_indexes": [["name", "secret"], ["queue"]]})).await;
    let long = |first: &str, rest: &str| format!("{}{rest}", first.repeat(256));
    let names =
        [long("b", ""), long("b", "1"), long("b", "2"), long("b", "2"), "c".into(), long("d", "1"), long("d", "2")];
    let keys = ["g", "f", "d", "e", "c", "b", "a"];
    for (at, (key, name)) in keys.iter().zip(&names).enumerate() {
        let fields = json!({"name": name, "queue": (["x", "y"][at % 2]), "at": at, "secret": 9 - at});
        assert_eq!(put_person(&alice, key, &fields).await.status, 200);
    }
    let lists = [
        ("", "name,key", "gfdecba"),
        ("", "name", "gfdecba"),
        ("", "name desc", "abcedfg"),
        ("", "name,at desc", "gfedcba"),
        ("queue IN (x, y)", "fold(name) desc,at", "abcdefg"),
        ("at > 1", "name,at desc", "edcba"),
    ];
    for (filter, order, expected) in lists {
        for limit in [1, 2, 3, 9] {
            let list =
                format!("{PEOPLE}/records?limit={limit}{}{}", parameter("filter", filter), parameter("order", order));
            assert_eq!(list_keys(&alice, &mia, &list).await.unwrap().concat(), expected, "{filter}, {order}, {limit}");
        }
    }
    let list = format!("{PEOPLE}/records?limit=1&order=name");
    let next = format!("{list}&page_token={}", alice.get(&list).await.json()["next_page_token"].as_str().unwrap());
    put_person(&alice, "g", &json!({"name": "z"})).await;
    assert_eq!(alice.get(&next).await.json()["records"][0]["key"], "f");
    put_person(&alice, "f", &json!({"name": "z"})).await;
    assert!(alice.get(&next).await.text().contains("begin the list again"));
}

#[tokio::test(start_paused = true)]
async fn oversized_sort_is_refused_with_index_advice() {
    let (alice, _) = start_with_people().await;
    alter_people(&alice, json!({"add_indexes": [["queue"]]})).await;
    let name = "n".repeat(60_000);
    let list = format!("{PEOPLE}/records?fields=at&limit=1&filter=queue%3Da&order=at%20desc");
    for at in 0..145 {
        assert_eq!(
            put_person(&alice, &at.to_string(), &json!({"queue": "a", "at": at, "name": name})).await.status,
            200
        );
        if at == 10 {
            assert_eq!(alice.get(&list).await.json()["records"][0]["key"], "10");
        }
    }
    assert_eq!(alice.get(&list).await.status, 422);
    assert_eq!(get_with_advised_indexes(&alice, &alice, &list).await.unwrap()["records"][0]["key"], "144");
    let keys: Vec<String> = (0..145).map(|at| at.to_string()).collect();
    let refused = alice.post(&format!("{PEOPLE}/lookup"), json!({"keys": keys})).await;
    assert_eq!(refused.json()["violations"][0]["at"], "keys");
}

#[tokio::test(start_paused = true)]
async fn case_folded_index_finds_duplicates_and_enforces_uniqueness() {
    let (alice, _) = start_with_people().await;
    for (key, name) in [("a", "Änne"), ("b", "ANNE")] {
        assert_eq!(put_person(&alice, key, &json!({"name": name})).await.status, 200);
    }
    alter_people(&alice, json!({"add_indexes": [["fold(name) desc"], ["each(phones)"]]})).await;
    let page = alice.get(&format!("{PEOPLE}/duplicates?fields=fold(name)")).await.json();
    assert_eq!(page["duplicates"], json!([{"fields": {"name": "Änne"}, "keys": ["a", "b"], "more": false}]));
    assert_eq!(put_person(&alice, "b", &json!({"name": "Bea"})).await.status, 200);
    alter_people(&alice, json!({"add_unique_indexes": [["fold(name) desc"]]})).await;
    for (key, name, status) in [("c", "anne", 409), ("a", "Anne", 200), ("c", "Anna", 200)] {
        assert_eq!(put_person(&alice, key, &json!({"name": name})).await.status, status, "{name}");
    }
    for invalid in [
        json!({"add_unique_indexes": [["words(name)"]]}),
        json!({"add_indexes": [["words(name)", "each(phones)"]]}),
        json!({"add_indexes": [["fold(at)"]]}),
        json!({"change_fields": [{"name": "phones", "kind": "text"}]}),
    ] {
        assert_eq!(alice.send_json("PATCH", PEOPLE, &[], invalid.clone()).await.status, 422, "{invalid}");
    }
}

#[tokio::test(start_paused = true)]
async fn batch_lookup_keeps_key_order_and_omits_hidden_records() {
    let (alice, mia) = start_with_people().await;
    for (key, fields) in [("a", json!({"at": 1, "secret": 1})), ("b", json!({"secret": 2})), ("c", json!({"at": 3}))] {
        assert_eq!(put_person(&alice, key, &fields).await.status, 200);
    }
    let result = mia.post(&format!("{PEOPLE}/lookup"), json!({"keys": ["c", "x", "b", "a", "c"]})).await.json();
    let fields: Vec<&Value> = result["records"].as_array().unwrap().iter().map(|record| &record["fields"]).collect();
    assert_eq!(json!([fields, result["missing"]]), json!([[{"at": 3}, {"at": 1}], ["x", "b"]]));
    let backwards = list_keys(&alice, &alice, &format!("{PEOPLE}/records?limit=1&to=c&order=key%20desc")).await;
    assert_eq!(backwards.unwrap(), ["b", "a"]);
}
