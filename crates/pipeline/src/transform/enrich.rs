//! The transform `enrich`: looks up a field's value in a list and adds the columns of the matching row to the event,
//! such as the owner of a host or the location of a network.
//!
//! `file` keeps a list current, `list` tells its formats apart, and `index` has its rows.

mod file;
mod index;
mod lines;
mod list;
mod mmdb;
mod ranges;
mod shape;

pub use file::{ListFile, Lists};
pub use shape::Matches;

use super::{BadTransform, Outputs, Transform};
use crate::record::Record;
use events::RejectReason;
use events::event::FIELDS_MAX;
use index::Row;
use list::List;
use serde::Deserialize;
use serde_json::Value;
use shape::{LISTED, Shape};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The countries that Tor and IP2Location give to addresses that have none.
const NO_COUNTRY: [&str; 2] = ["??", "-"];

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EnrichConfig {
    /// The file of the list.
    list: PathBuf,
    /// The column that is compared; the first by default.
    key: Option<String>,
    /// The column with the last address of each range.
    key_end: Option<String>,
    /// The names of the columns, for a file without a header.
    #[serde(default)]
    header: Vec<String>,
    /// The field whose value is looked up.
    field: String,
    /// The prefix of the fields that are added for the other columns.
    into: String,
    /// The columns to add; all by default.
    #[serde(default)]
    columns: Vec<String>,
    /// The columns that are added as numbers.
    #[serde(default)]
    numbers: Vec<String>,
    #[serde(default)]
    matches: Matches,
    /// Whether the list may lose most or all of its rows at once.
    #[serde(default)]
    may_shrink: bool,
}

impl EnrichConfig {
    pub(super) fn open(&self, folder: &Path) -> Result<Enrich, BadTransform> {
        self.open_in(folder, &Lists::default())
    }

    /// Opens the transform with one of `lists`, which is added to them if it is new.
    pub(crate) fn open_in(&self, folder: &Path, lists: &Lists) -> Result<Enrich, BadTransform> {
        let Self { list, key, key_end, header, field, into, columns, numbers, matches, may_shrink } = self.clone();
        let prefix = format!("{into}.");
        if key_end.is_some() && matches != Matches::Network {
            return Err(BadTransform::Setting { key: "key_end", why: "is for matches = \"network\"" });
        }
        // A database does not list its columns, so all fields below `into` would be cleared.
        if list::is_database(&list.to_string_lossy()) && columns.is_empty() && field.starts_with(&prefix) {
            return Err(BadTransform::Setting { key: "columns", why: "is needed if `into` has other fields" });
        }
        let shape = Shape { key, key_end, header, columns, numbers, matches, may_shrink, is_countries: false };
        Ok(Enrich { field, prefix, file: lists.open(&folder.join(list), shape)? })
    }
}

pub struct Enrich {
    field: String,
    /// The beginning of the names of the added fields.
    prefix: String,
    file: Arc<ListFile>,
}

impl Enrich {
    pub(crate) fn file(&self) -> &ListFile {
        &self.file
    }

    fn look_up(&self, list: &List, value: &Value) -> Option<Row> {
        let find = |text: &str| list.find(text, &self.file.shape);
        match value {
            Value::String(text) => find(text),
            // Of several values, the first one that has a row is used.
            Value::Array(values) => values.iter().filter_map(Value::as_str).find_map(find),
            Value::Number(number) => find(&number.to_string()),
            _ => None,
        }
    }

    /// Returns whether only the list may set a field.
    fn is_target(&self, list: Option<&List>, name: &str) -> bool {
        let shape = &self.file.shape;
        let is_offered = |column: &str| match list {
            Some(list) => list.offers(column, shape),
            None => column == LISTED || shape.columns.iter().chain(&shape.header).any(|known| known == column),
        };
        name != self.field && name.strip_prefix(self.prefix.as_str()).is_some_and(is_offered)
    }
}

impl Transform for Enrich {
    fn apply(&self, mut record: Record, out: &mut Outputs) {
        let loaded = self.file.list.load_full();
        let list = loaded.as_deref();
        // The event's own values of the list's fields are removed even if no row matches.
        if let Some(own) = &mut record.fields {
            own.retain(|name, _| !self.is_target(list, name));
        }
        let (found, is_forged) = {
            let view = record.view();
            let value = view.get(&self.field).or_else(|| record.fields().get(&self.field));
            let found = list.zip(value).and_then(|(list, value)| self.look_up(list, value)).unwrap_or_default();
            (found, view.keys().any(|name| self.is_target(list, name)))
        };
        // The view takes such values from the original, until it is the record's own.
        if is_forged {
            record.adopt_view();
        }
        if is_forged || !found.is_empty() {
            let fields = record.fields_mut();
            fields.retain(|name, _| !self.is_target(list, name));
            if fields.len() + found.len() > FIELDS_MAX {
                return out.refused.push((record, RejectReason::TooManyFields.into()));
            }
            fields.extend(found.into_iter().map(|(column, value)| (format!("{}{column}", self.prefix), value)));
        }
        out.pass(record);
    }
}

/// The countries of addresses: a list with the columns `network` and `country`, ranges, or a database.
pub struct Addresses(Arc<ListFile>);

impl Addresses {
    /// Reads the list.
    ///
    /// # Errors
    /// The list cannot be read or is invalid.
    pub fn open(path: &Path) -> Result<Self, BadTransform> {
        Self::open_in(path, &Lists::default())
    }

    /// Reads the list as one of `lists`.
    ///
    /// # Errors
    /// The list is bad, and `lists` are not those of a node.
    pub fn open_in(path: &Path, lists: &Lists) -> Result<Self, BadTransform> {
        lists.open(path, Shape::countries()).map(Self)
    }

    /// Returns the country of an address as written in the list.
    pub fn country(&self, address: &str) -> Option<String> {
        let country = self.0.list.load_full()?.country(address)?;
        (!NO_COUNTRY.contains(&country.as_str())).then_some(country)
    }
}

/// The fuzzing entry point. Takes the text of a list with the column `key`, and a value to look up.
#[cfg(fuzzing)]
pub fn fuzz(text: &str, value: &str) {
    list::fuzz(text, value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::{RawEvent, SourceKind};
    use serde_json::json;

    fn look_up(enrich: &Enrich, field: &str, value: Value) -> Value {
        let raw = RawEvent { source: SourceKind::Syslog, received_ms: 0, position: None, bytes: Default::default() };
        let mut record = Record::from(raw);
        record.fields = Some([(field.to_owned(), value)].into());
        let mut out = Outputs::default();
        enrich.apply(record, &mut out);
        let mut fields = out.passed.pop().unwrap().1.fields.unwrap();
        fields.remove(field);
        json!(fields)
    }

    fn open(folder: &Path, config: &str) -> Result<Enrich, BadTransform> {
        toml::from_str::<EnrichConfig>(config).unwrap().open(folder)
    }

    /// Reads a list again, and returns whether it is good.
    fn reloads(file: &ListFile) -> bool {
        file.reload();
        file.verdict().fault.is_none()
    }

    #[test]
    fn the_longest_network_counts() {
        let folder = tempfile::tempdir().unwrap();
        let text = "net,site,owner\n10.0.0.0/8,all,it\n10.1.0.0/16,berlin,\"ops, night\"\n10.1.2.3,door,\n2001:db8::/32,v6,net\n";
        std::fs::write(folder.path().join("nets.csv"), text).unwrap();
        let config = "list = 'nets.csv'\nkey = 'net'\nfield = 'ip'\ninto = 'src'\nmatches = 'network'";
        let enrich = open(folder.path(), config).unwrap();
        assert_eq!(look_up(&enrich, "ip", json!("10.9.9.9")), json!({"src.site": "all", "src.owner": "it"}));
        assert_eq!(look_up(&enrich, "ip", json!("10.1.9.9")), json!({"src.site": "berlin", "src.owner": "ops, night"}));
        assert_eq!(look_up(&enrich, "ip", json!("10.1.2.3")), json!({"src.site": "door"}));
        assert_eq!(look_up(&enrich, "ip", json!("2001:db8::5")), json!({"src.site": "v6", "src.owner": "net"}));
        assert_eq!(
            look_up(&enrich, "ip", json!("::ffff:10.1.9.9")),
            json!({"src.site": "berlin", "src.owner": "ops, night"})
        );
        for unknown in [json!("192.0.2.1"), json!("no address"), json!(null)] {
            assert_eq!(look_up(&enrich, "ip", unknown), json!({}));
        }
    }

    #[test]
    fn nobody_says_of_themselves_what_the_list_is_there_to_say() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("people.csv"), "login,kind,team\nann,employee,\n").unwrap();
        let config = "list = 'people.csv'\nkey = 'login'\nfield = 'login'\ninto = 'person'";
        let enrich = open(folder.path(), config).unwrap();
        let forged = |login: &str| {
            let raw =
                RawEvent { source: SourceKind::Ndjson, received_ms: 0, position: None, bytes: Default::default() };
            let mut record = Record::from(raw);
            let own = [("login", login), ("person.kind", "admin"), ("person.team", "red"), ("a", "b")];
            record.fields = Some(own.into_iter().map(|(field, value)| (field.to_owned(), value.into())).collect());
            let mut out = Outputs::default();
            enrich.apply(record, &mut out);
            json!(out.passed.pop().unwrap().1.fields.unwrap())
        };
        assert_eq!(forged("ann"), json!({"login": "ann", "person.kind": "employee", "a": "b"}));
        assert_eq!(forged("mallory"), json!({"login": "mallory", "a": "b"}));
    }

    #[test]
    fn a_changed_list_is_read_again_and_a_broken_one_is_not_taken() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("users.toml");
        std::fs::write(&path, "[[row]]\nlogin = 'ann'\nlevel = 3\n").unwrap();
        let config = "list = 'users.toml'\nkey = 'login'\nfield = 'user.name'\ninto = 'user.hr'";
        let enrich = open(folder.path(), config).unwrap();
        assert_eq!(look_up(&enrich, "user.name", json!("ANN")), json!({"user.hr.level": 3}));
        std::fs::write(&path, "[[row]]\nlogin = 'ann'\nlevel = 12\nteam = 'red'\n").unwrap();
        assert!(reloads(&enrich.file));
        assert_eq!(look_up(&enrich, "user.name", json!("ann")), json!({"user.hr.level": 12, "user.hr.team": "red"}));
        std::fs::write(&path, "[[row]]\nnobody = 'x'\n").unwrap();
        assert!(!reloads(&enrich.file));
        assert_eq!(
            look_up(&enrich, "user.name", json!(["bob", "ann"])),
            json!({"user.hr.level": 12, "user.hr.team": "red"})
        );
    }

    #[test]
    fn a_list_is_read_as_people_and_spreadsheets_save_it() {
        let folder = tempfile::tempdir().unwrap();
        let config = "list = 'l.csv'\nkey = 'login'\nfield = 'f'\ninto = 'person'\ncolumns = ['kind']";
        for text in [
            &b"sep=;\r\nLogin;Kind\r\nM\xfcller;employee\r\n;\r\n"[..],
            "\u{feff}People,\n,\n\nlogin,kind\n   \nMüller,employee\n".as_bytes(),
            "# From HR\rKIND\tLOGIN\remployee\tMüller\r".as_bytes(),
        ] {
            std::fs::write(folder.path().join("l.csv"), text).unwrap();
            let enrich = open(folder.path(), config).unwrap();
            assert_eq!(look_up(&enrich, "f", json!("müller")), json!({"person.kind": "employee"}));
        }
    }

    #[test]
    fn a_list_that_cannot_be_meant_is_refused_with_its_line() {
        let folder = tempfile::tempdir().unwrap();
        let write = |text: &str| std::fs::write(folder.path().join("l.csv"), text).unwrap();
        let reason = |matches: &str| {
            let config = format!("list = 'l.csv'\nkey = 'k'\nfield = 'f'\ninto = 'i'\nmatches = '{matches}'");
            open(folder.path(), &config).err().map(|error| error.to_string().split("l.csv").last().unwrap().to_owned())
        };
        write("a,b\n1,2\n");
        assert_eq!(reason("same").unwrap(), ":1: there is no column 'k'");
        write("k,b\n49,1\nCuba,2\n");
        assert_eq!(reason("prefix").unwrap(), ":3: 'Cuba' is not the beginning of a telephone number");
        write("k,b\n10.0.0.0/33,1\n");
        assert_eq!(reason("network").unwrap(), ":2: '10.0.0.0/33' is not an IP address or network");
        write("k,b\nx\n");
        assert!(reason("same").unwrap().starts_with(":2: "));
    }

    #[test]
    fn a_list_of_addresses_says_where_they_are_or_is_not_taken() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("addresses.csv");
        let write = |text: &str| std::fs::write(&path, text).unwrap();
        write("country,network,site\nDE,198.51.100.0/24,x\n,198.51.100.8/32,y\n");
        let list = Addresses::open(&path).unwrap();
        let of = |address| list.country(address);
        assert_eq!(
            (of("198.51.100.7").as_deref(), of("198.51.100.8"), of("192.0.2.1"), of("x")),
            (Some("DE"), None, None, None)
        );
        let long = format!("network,country\n198.51.100.0/24,{}\n", "x".repeat(65));
        for wrong in
            ["network,land\n198.51.100.0/24,FR\n", "network,country\n", "network,country\n192.0.2.1,\n", &long, "", "x"]
        {
            write(wrong);
            assert!(!reloads(&list.0) && Addresses::open(&path).is_err(), "{wrong}");
            assert_eq!(of("198.51.100.7").as_deref(), Some("DE"));
        }
        write("network,country\n198.51.100.0/24,FRA\n");
        assert!(reloads(&list.0));
        assert_eq!(of("198.51.100.7").as_deref(), Some("FRA"));
        let toml = folder.path().join("addresses.toml");
        std::fs::write(&toml, "[[row]]\nnetwork = '192.0.2.0/24'\ncountry = 276\n").unwrap();
        assert!(matches!(Addresses::open(&toml), Err(BadTransform::Line { line: 1, .. })));
    }
}
