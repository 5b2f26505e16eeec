//! Tests of filters, orders, counts and lookups. Random queries over random indexes equal a naive evaluation.

use crate::fixture::{Answer, Client};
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

    /// Returns fields. A few records have only the hidden one, and a few more values than get an entry each.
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
        let (one, first) = self.filter(records, depth - 1);
        if choice == 2 {
            return (format!("NOT ({one})"), first.iter().map(|holds| !holds).collect());
        }
        let (other, second) = self.filter(records, depth - 1);
        let both = first.into_iter().zip(second);
        match choice {
            3 | 4 => (format!("({one} OR {other})"), both.map(|(one, other)| one || other).collect()),
            _ => (format!("{one} AND {other}"), both.map(|(one, other)| one && other).collect()),
        }
    }

    fn comparison(&mut self, records: &[Value]) -> (String, Vec<bool>) {
        let queue = self.pick(&QUEUES);
        let other = self.pick(&QUEUES);
        let at = self.below(4) as u64;
        let (name, folded) = self.pick(&NAMES);
        let phone = self.pick(&PHONES);
        let word = self.pick(&["an", "anna", "mull"]);
        let of = |text: String, holds: &dyn Fn(&Value) -> bool| (text, records.iter().map(holds).collect::<Vec<_>>());
        let has_word = |one: &Value, start: &str| {
            text(one, "fold(name)").is_some_and(|all| all.split(' ').any(|word| word.starts_with(start)))
        };
        let has_phone = |one: &Value, holds: &dyn Fn(&str) -> bool| {
            let mut phones = one["phones"].as_array().into_iter().flatten();
            phones.any(|phone| phone.as_str().map_or(phone.is_number() && holds("7"), holds))
        };
        match self.below(14) {
            0 => of(format!("queue = {queue}"), &|one| one["queue"] == queue),
            1 => of(format!("queue IN ({queue}, {other})"), &|one| one["queue"] == queue || one["queue"] == other),
            2 => of(format!("queue != {queue}"), &|one| one["queue"] != queue),
            3 => of("queue = null".into(), &|one| one["queue"].is_null()),
            4 => of("queue = a*".into(), &|one| text(one, "queue").is_some_and(|queue| queue.starts_with('a'))),
            5 => of(format!("at IN ({at}, null)"), &|one| one["at"].as_u64().is_none_or(|found| found == at)),
            6 => of(format!("at > {at}"), &|one| one["at"].as_u64().is_some_and(|found| found > at)),
            7 => of(format!("at <= {at}"), &|one| one["at"].as_u64().is_some_and(|found| found <= at)),
            8 => of(format!("fold(name) = \"{name}\""), &|one| text(one, "fold(name)") == Some(folded)),
            9 => of(format!("name >= \"{name}\""), &|one| text(one, "name").is_some_and(|found| found >= name)),
            10 => of(format!("phones:\"{phone}\""), &|one| has_phone(one, &|found| found == phone)),
            11 => of("phones:+4*".into(), &|one| has_phone(one, &|found| found.starts_with("+4"))),
            12 => of(format!("words(name):{word}"), &|one| has_word(one, word)),
            _ => of("words(name):\"MÜL an\"".into(), &|one| has_word(one, "mul") && has_word(one, "an")),
        }
    }
}

fn text<'a>(record: &'a Value, column: &str) -> Option<&'a str> {
    match column {
        "fold(name)" => NAMES.iter().find(|(name, _)| record["name"] == *name).map(|(_, folded)| *folded),
        _ => record[column].as_str(),
    }
}

fn compare(order: &[(&str, bool)], one: &Value, other: &Value) -> Ordering {
    order.iter().fold(Ordering::Equal, |before, &(column, descends)| {
        let found = (text(one, column), one[column].as_u64()).cmp(&(text(other, column), other[column].as_u64()));
        before.then(if descends { found.reverse() } else { found })
    })
}

fn parameter(name: &str, value: &str) -> String {
    let escaped: Vec<String> = value.bytes().map(|byte| format!("%{byte:02x}")).collect();
    if value.is_empty() { String::new() } else { format!("&{name}={}", escaped.concat()) }
}

/// Returns alice, who may do everything, and mia, who does not see `secret`.
async fn people() -> (Client, Client) {
    let alice = Client::start("alice").await;
    let fields = [("queue", "text"), ("at", "int"), ("name", "text"), ("phones", "list"), ("secret", "int")];
    let fields = fields.map(|(name, kind)| json!({"name": name, "kind": kind}));
    assert_eq!(alice.post(TABLES, json!({"name": "people", "fields": fields})).await.status, 201);
    let grant = alice.limited(Role::Agent, &[("people", "queue,at,name,phones")]);
    let mia = alice.add_user("mia", "acme", grant).await;
    (alice, mia)
}

async fn change(alice: &Client, changes: Value) {
    let changed = alice.json("PATCH", PEOPLE, &[], changes).await;
    assert_eq!(changed.status, 200, "{}", changed.text());
    alice.wait_for_indexes(PEOPLE).await;
}

async fn put(client: &Client, key: &str, fields: &Value) -> Answer {
    let operation = json!({"op": "put", "table": "people", "key": key, "fields": fields, "overwrite": true});
    client.post("/v1/tenants/acme/transactions", json!({"operations": [operation]})).await
}

/// Returns the first response to a query, after adding the indexes that its refusal names. `None` if it names none.
async fn advised(alice: &Client, client: &Client, path: &str) -> Option<Value> {
    let mut answer = client.get(path).await;
    if answer.status == 422 {
        let message = answer.json()["violations"][0]["message"].as_str().unwrap().to_owned();
        let Some((start, end)) = message.find('{').zip(message.rfind('}')) else {
            assert!(message.contains("whole table") && !path.contains("order="), "{path}: {message}");
            return None;
        };
        change(alice, serde_json::from_str(&message[start..=end]).unwrap()).await;
        answer = client.get(path).await;
    }
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    Some(answer.json())
}

/// Returns the keys of all pages of a list.
async fn listed(alice: &Client, client: &Client, list: &str) -> Option<Vec<String>> {
    let mut page = advised(alice, client, list).await?;
    let mut keys = Vec::new();
    loop {
        keys.extend(page["records"].as_array().unwrap().iter().map(|one| one["key"].as_str().unwrap().to_owned()));
        let Some(token) = page["next_page_token"].as_str() else { return Some(keys) };
        let next = client.get(&format!("{list}&page_token={token}")).await;
        assert_eq!(next.status, 200, "{list}: {}", next.text());
        page = next.json();
    }
}

#[tokio::test(start_paused = true)]
async fn random_queries_equal_a_naive_evaluation_and_refusals_name_indexes_that_serve_them() {
    let (alice, mia) = people().await;
    let mut random = Random(45);
    let mut records = vec![Value::Null; 30];
    let mut served = 0;
    for step in 0..200 {
        let table = alice.get(PEOPLE).await.json();
        let old: Vec<&Value> = table["indexes"].as_array().unwrap().iter().map(|index| &index["fields"]).collect();
        if old.is_empty() || old.len() > 8 {
            let new: Vec<_> = (0..5).map(|_| random.index()).collect();
            change(&alice, json!({"drop_indexes": old, "add_indexes": new})).await;
        }
        // All records are written at first, and one before each query.
        for at in (0..records.len()).filter(|at| step == 0 || step % 30 == *at) {
            let key = format!("{at:02}");
            let mut record = random.fields();
            assert_eq!(put(&alice, &key, &record).await.status, 200);
            record["key"] = key.into();
            records[at] = record;
        }
        let is_masked = random.below(3) == 0;
        let order = random.order();
        let (filter, holds) = match random.below(8) {
            0 => (String::new(), vec![true; records.len()]),
            _ => random.filter(&records, 2),
        };
        // The list by keys says which records have only hidden fields.
        let client = if is_masked { &mia } else { &alice };
        let visible = listed(&alice, client, &format!("{PEOPLE}/records?fields=at")).await.unwrap();
        let matching = records.iter().zip(holds).filter(|(_, holds)| *holds);
        let keys = matching.map(|(one, _)| one["key"].as_str().unwrap().to_owned());
        let expected: Vec<String> = keys.filter(|key| visible.contains(key)).collect();
        assert!(is_masked || visible.len() == records.len());
        let columns = order.iter().map(|(name, descends)| format!("{name}{}", if *descends { " desc" } else { "" }));
        let by = parameter("order", &columns.collect::<Vec<_>>().join(","));
        let matches = parameter("filter", &filter);
        let list = format!("{PEOPLE}/records?fields=at&limit={}{matches}{by}", random.pick(&[1, 4, 9, 100]));
        let Some(mut found) = listed(&alice, client, &list).await else { continue };
        let record = |key: &String| &records[key.parse::<usize>().unwrap()];
        let is_sorted = found.is_sorted_by(|one, other| compare(&order, record(one), record(other)).is_le());
        assert!(is_sorted, "{step}: {filter} by {order:?}: {found:?}");
        found.sort();
        assert_eq!(found, expected, "{step}: {filter} by {order:?}");
        let count = format!("{PEOPLE}/count?{}", matches.trim_start_matches('&'));
        if let Some(count) = advised(&alice, client, &count).await {
            assert_eq!(count["count"], expected.len(), "{step}: {filter}");
        }
        served += 1;
    }
    assert!(served > 150, "{served}");
}

#[tokio::test(start_paused = true)]
async fn texts_that_begin_alike_are_ordered_by_their_rest() {
    let (alice, mia) = people().await;
    change(&alice, json!({"add_indexes": [["name", "secret"], ["queue"]]})).await;
    let long = |first: &str, rest: &str| format!("{}{rest}", first.repeat(256));
    let names =
        [long("b", ""), long("b", "1"), long("b", "2"), long("b", "2"), "c".into(), long("d", "1"), long("d", "2")];
    let keys = ["g", "f", "d", "e", "c", "b", "a"];
    for (at, (key, name)) in keys.iter().zip(&names).enumerate() {
        let fields = json!({"name": name, "queue": (["x", "y"][at % 2]), "at": at, "secret": 9 - at});
        assert_eq!(put(&alice, key, &fields).await.status, 200);
    }
    let lists = [
        ("", "name,key", "gfdecba"),
        ("", "name", "gfdecba"),
        ("", "name desc", "abcedfg"),
        ("", "name,at desc", "gfedcba"),
        ("queue IN (x, y)", "fold(name) desc,at", "abcdefg"),
        ("at > 1", "name,at desc", "edcba"),
    ];
    for (filter, order, wanted) in lists {
        for limit in [1, 2, 3, 9] {
            let list =
                format!("{PEOPLE}/records?limit={limit}{}{}", parameter("filter", filter), parameter("order", order));
            assert_eq!(listed(&alice, &mia, &list).await.unwrap().concat(), wanted, "{filter}, {order}, {limit}");
        }
    }
    let list = format!("{PEOPLE}/records?limit=1&order=name");
    let next = format!("{list}&page_token={}", alice.get(&list).await.json()["next_page_token"].as_str().unwrap());
    put(&alice, "g", &json!({"name": "z"})).await;
    assert_eq!(alice.get(&next).await.json()["records"][0]["key"], "f");
    put(&alice, "f", &json!({"name": "z"})).await;
    assert!(alice.get(&next).await.text().contains("begin the list again"));
}

#[tokio::test(start_paused = true)]
async fn a_sort_of_too_many_records_names_the_index_that_needs_none() {
    let (alice, _) = people().await;
    change(&alice, json!({"add_indexes": [["queue"]]})).await;
    let name = "n".repeat(60_000);
    let list = format!("{PEOPLE}/records?fields=at&limit=1&filter=queue%3Da&order=at%20desc");
    for at in 0..145 {
        assert_eq!(put(&alice, &at.to_string(), &json!({"queue": "a", "at": at, "name": name})).await.status, 200);
        if at == 10 {
            assert_eq!(alice.get(&list).await.json()["records"][0]["key"], "10");
        }
    }
    assert_eq!(alice.get(&list).await.status, 422);
    assert_eq!(advised(&alice, &alice, &list).await.unwrap()["records"][0]["key"], "144");
    let keys: Vec<String> = (0..145).map(|at| at.to_string()).collect();
    let refused = alice.post(&format!("{PEOPLE}/lookup"), json!({"keys": keys})).await;
    assert_eq!(refused.json()["violations"][0]["at"], "keys");
}

#[tokio::test(start_paused = true)]
async fn folded_values_are_unique_and_older_duplicates_are_listed() {
    let (alice, _) = people().await;
    for (key, name) in [("a", "Änne"), ("b", "ANNE")] {
        assert_eq!(put(&alice, key, &json!({"name": name})).await.status, 200);
    }
    change(&alice, json!({"add_indexes": [["fold(name) desc"], ["each(phones)"]]})).await;
    let same = alice.get(&format!("{PEOPLE}/duplicates?fields=fold(name)")).await.json();
    assert_eq!(same["duplicates"], json!([{"fields": {"name": "Änne"}, "keys": ["a", "b"], "more": false}]));
    assert_eq!(put(&alice, "b", &json!({"name": "Bea"})).await.status, 200);
    change(&alice, json!({"add_unique_indexes": [["fold(name) desc"]]})).await;
    for (key, name, status) in [("c", "anne", 409), ("a", "Anne", 200), ("c", "Anna", 200)] {
        assert_eq!(put(&alice, key, &json!({"name": name})).await.status, status, "{name}");
    }
    for wrong in [
        json!({"add_unique_indexes": [["words(name)"]]}),
        json!({"add_indexes": [["words(name)", "each(phones)"]]}),
        json!({"add_indexes": [["fold(at)"]]}),
        json!({"change_fields": [{"name": "phones", "kind": "text"}]}),
    ] {
        assert_eq!(alice.json("PATCH", PEOPLE, &[], wrong.clone()).await.status, 422, "{wrong}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_keeps_the_order_of_its_keys_and_misses_hidden_records() {
    let (alice, mia) = people().await;
    for (key, fields) in [("a", json!({"at": 1, "secret": 1})), ("b", json!({"secret": 2})), ("c", json!({"at": 3}))] {
        assert_eq!(put(&alice, key, &fields).await.status, 200);
    }
    let found = mia.post(&format!("{PEOPLE}/lookup"), json!({"keys": ["c", "x", "b", "a", "c"]})).await.json();
    let fields: Vec<&Value> = found["records"].as_array().unwrap().iter().map(|one| &one["fields"]).collect();
    assert_eq!(json!([fields, found["missing"]]), json!([[{"at": 3}, {"at": 1}], ["x", "b"]]));
    let backwards = listed(&alice, &alice, &format!("{PEOPLE}/records?limit=1&to=c&order=key%20desc")).await;
    assert_eq!(backwards.unwrap(), ["b", "a"]);
}
