//! The catalog of known events: their log sources, and the fields that each can have. Checks of rules compare with it.

use crate::sigma::{LogSourceFilter, Rule};
use events::normalise::OWN_PRODUCT;
use events::{Event, LogSource};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of log sources that are learnt from events.
const SOURCES_MAX: usize = 10_000;

/// The log sources and fields that events are known to have. An empty list means that nothing is known.
#[derive(Clone, Debug, Default)]
pub struct EventCatalog {
    /// The log sources of events.
    pub sources: Vec<LogSource>,
    /// The fields that events of a log source can have.
    pub schemas: Vec<EventSchema>,
    /// The fields of past events, by log source.
    pub samples: Vec<(LogSource, BTreeSet<String>)>,
}

/// The fields that certain events can have.
#[derive(Clone, Debug, Default)]
pub struct EventSchema {
    /// The log source of these events. The schema applies only to rules whose log source lies within it.
    pub source: LogSourceFilter,
    /// All possible fields. A name that ends with `.*` stands for all names with that prefix.
    pub fields: BTreeSet<String>,
}

/// The fields of the platform's own events.
pub(super) const PLATFORM_FIELDS: [&str; 39] = [
    "activity_id",
    "actor.app_name",
    "actor.session.uid",
    "actor.user.name",
    "actor.user.type",
    "api.operation",
    "api.request.uid",
    "category_uid",
    "class_uid",
    "cloud.provider",
    "cloud.region",
    "count",
    "database.name",
    "database.type_id",
    "metadata.log_name",
    "metadata.product.name",
    "metadata.tenant_uid",
    "metadata.version",
    "privileges",
    "resources.name",
    "service.name",
    "session.uid",
    "severity_id",
    "src_endpoint.ip",
    "src_endpoint.location.country",
    "src_endpoint.name",
    "src_endpoint.svc_name",
    "status",
    "status_detail",
    "status_id",
    "time",
    "type_uid",
    "unmapped.detail_digest",
    "unmapped.fields",
    "unmapped.group",
    "unmapped.node",
    "user.name",
    "user.uid",
    "unmapped.*",
];

impl EventCatalog {
    /// Returns the known properties of the platform's own events.
    pub fn platform() -> Self {
        let source = LogSourceFilter { product: Some(OWN_PRODUCT.into()), ..LogSourceFilter::default() };
        let fields = PLATFORM_FIELDS.map(str::to_owned).into();
        Self { sources: Vec::new(), schemas: vec![EventSchema { source, fields }], samples: Vec::new() }
    }

    /// Adds the log sources of past events and their fields.
    #[must_use]
    pub fn with_samples<'a>(mut self, events: impl IntoIterator<Item = &'a Event>) -> Self {
        let mut fields: BTreeMap<LogSource, BTreeSet<String>> = BTreeMap::new();
        for event in events {
            if fields.len() < SOURCES_MAX || fields.contains_key(&event.logsource) {
                fields.entry(event.logsource.clone()).or_default().extend(event.fields.keys().cloned());
            }
        }
        // The platform's own events are always expected, even if there were none.
        let platform_source =
            LogSource { product: Some(OWN_PRODUCT.into()), services: vec!["audit".into()], ..LogSource::default() };
        self.sources = std::iter::once(platform_source).chain(fields.keys().cloned()).collect();
        self.samples = fields.into_iter().collect();
        self
    }
}

/// Returns the fields that a rule's events can have, if known. A schema that covers the rule's log source takes
/// precedence; otherwise the result is the union of the matching samples and the narrower schemas.
pub(super) fn schema_for(rule: &Rule, catalog: &EventCatalog) -> Option<EventSchema> {
    let samples: Vec<_> = catalog.samples.iter().filter(|(source, _)| rule.source.matches(source)).collect();
    match catalog.schemas.iter().find(|schema| schema.source.contains(&rule.source)) {
        Some(schema) => Some(schema.clone()),
        None if samples.is_empty() => None,
        None => Some(EventSchema {
            source: rule.source.clone(),
            fields: samples
                .iter()
                .map(|(_, fields)| fields)
                .chain(
                    catalog
                        .schemas
                        .iter()
                        .filter(|narrower| rule.source.contains(&narrower.source))
                        .map(|narrower| &narrower.fields),
                )
                .flatten()
                .cloned()
                .collect(),
        }),
    }
}

/// Returns whether events can have a field.
pub(super) fn has_field(schema: &EventSchema, name: &str) -> bool {
    schema.fields.contains(name)
        || schema.fields.iter().any(|field| field.strip_suffix('*').is_some_and(|prefix| name.starts_with(prefix)))
}
