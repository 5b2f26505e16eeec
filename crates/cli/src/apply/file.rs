//! The file of `holdfast apply`. A section that it lacks is left as it is.

use crate::controls::registers::resolve_file_hash;
use anyhow::{Context as _, Result};
use iam::types::AccessPolicyView;
use recordings::types::{BucketRetention, BucketVersioning};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use store::types::{FieldSpec, Quota};
use toml::de::DeTable;

pub(super) const PLATFORM: &str = "platform";

pub(super) type Section<T> = Option<BTreeMap<String, T>>;

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TenantSpec {
    pub tenant: String,
    /// Whether the entries of its registers are marked as sample data.
    pub sample: Option<bool>,
    pub regions: Option<Vec<String>>,
    pub continuity_class: Option<u8>,
    pub quota: Option<Quota>,
    pub people: Section<PersonSpec>,
    pub tables: Section<TableSpec>,
    pub buckets: Section<BucketSpec>,
    /// The periods of a tenant's tables and buckets, or of the platform's logs.
    pub retention: Section<String>,
    pub access: Option<AccessPolicyView>,
    /// The entries by kind and id: `title`, `owner`, `expires` and the fields of the kind.
    pub registers: Section<BTreeMap<String, toml::Table>>,
    pub escalation: Option<toml::Table>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PersonSpec {
    pub name: String,
    pub email: Option<String>,
    pub superior: Option<String>,
    /// The roles that are assigned directly, for all tables.
    pub roles: Option<Vec<String>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TableSpec {
    pub fields: Vec<FieldSpec>,
    pub indexes: Option<Vec<Vec<String>>>,
    pub unique_indexes: Option<Vec<Vec<String>>>,
    pub strong: Option<bool>,
    pub history_days: Option<u16>,
    pub expires_at: Option<String>,
    pub combine_reads: Option<bool>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BucketSpec {
    pub versioning: Option<BucketVersioning>,
    pub object_lock: Option<bool>,
    pub default_retention: Option<BucketRetention>,
    pub remote_copies: Option<u8>,
    pub longest_lock_days: Option<u32>,
    pub move_out_days: Option<u32>,
}

pub(super) struct ApplyFile {
    name: String,
    text: String,
    pub desired: TenantSpec,
}

impl ApplyFile {
    pub fn read(path: &Path) -> Result<Self> {
        let name = path.display().to_string();
        let text = crate::host::init::read_text(path)?;
        let mut file = Self { desired: toml::from_str(&text).with_context(|| name.clone())?, name, text };
        let mut tables = file.desired.tables.take();
        for (name, table) in tables.iter_mut().flatten() {
            table
                .fields
                .iter_mut()
                .try_for_each(normalise_field_rules)
                .with_context(|| file.locate(&["tables", name, "fields"]))?;
        }
        file.desired.tables = tables;
        let mut registers = file.desired.registers.take();
        for (kind, entries) in registers.iter_mut().flatten() {
            for (id, (name, value)) in
                entries.iter_mut().flat_map(|(id, fields)| fields.iter_mut().map(move |field| (id, field)))
            {
                let hash =
                    resolve_file_hash(kind, (name, value.as_str().unwrap_or_default()), &path.with_file_name("."));
                if let Some(hash) = hash.with_context(|| file.locate(&["registers", kind, id, name]))? {
                    *value = hash.into();
                }
            }
        }
        file.desired.registers = registers;
        Ok(file)
    }

    /// Returns `FILE:LINE: KEYS`, with the line of as many of the keys as the file has.
    pub fn locate(&self, keys: &[impl AsRef<str>]) -> String {
        let keys = Vec::from_iter(keys.iter().map(AsRef::as_ref));
        let root = DeTable::parse(&self.text).ok();
        let mut table = root.as_ref().map(|root| root.get_ref());
        let mut start = 0;
        for key in &keys {
            let Some((entry_key, value)) = table.and_then(|table| table.iter().find(|(name, _)| name.get_ref() == key))
            else {
                break;
            };
            table = value.get_ref().as_table();
            start = entry_key.span().start;
        }
        format!("{}:{}: {}", self.name, self.text[..start].matches('\n').count() + 1, keys.join("."))
    }
}

/// Converts the values in a field's rules to the form in which the API returns them, so that they compare equal.
fn normalise_field_rules(field: &mut FieldSpec) -> Result<()> {
    let mut spec = serde_json::json!(field);
    for (name, rule) in spec.as_object_mut().into_iter().flatten().filter(|(_, rule)| !rule.is_null()) {
        let values = match (name.as_str(), rule) {
            ("enum", serde_json::Value::Array(values)) => &mut values[..],
            ("default" | "minimum" | "maximum", value) => std::slice::from_mut(value),
            _ => continue,
        };
        for value in values {
            // Serde has no type for the dates of TOML, which arrive as objects.
            let date =
                serde_json::from_value::<toml::value::Datetime>(value.clone()).ok().map(|date| date.to_string().into());
            let typed = model::Value::from_json(field.kind, date.as_ref().unwrap_or(value));
            *value = typed.with_context(|| format!("the {name} of {}", field.name))?.to_json();
        }
    }
    *field = serde_json::from_value(spec)?;
    Ok(())
}

/// Returns the items of a section.
pub(super) fn items<T>(section: &Section<T>) -> impl Iterator<Item = (&String, &T)> {
    section.iter().flatten()
}
