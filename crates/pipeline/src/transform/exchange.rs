//! The transform `exchange`: reads the lines of a telephone exchange by its description, and joins records to calls.

mod join;
mod joiner;
pub mod survey;
#[cfg(test)]
mod tests;

pub use joiner::{CallJoiner, is_unjoined};

use super::{Transform, TransformOpenError, TransformOutput};
use crate::record::Record;
use crate::time_parser::TimeParser;
use arc_swap::ArcSwap;
use events::event::Fields;
use events::normalise::products::telephony::number::is_extension;
use events::normalise::products::telephony::parties::{self, text_or_empty};
use events::normalise::products::telephony::{DialPlan, call_time};
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExchangeConfig {
    time_zone: String,
    /// Whether the records of calls have UTC, although the logs have local times.
    #[serde(default)]
    records_in_utc: bool,
    dial_plan: Option<DialPlan>,
    /// The devices, gateways and addresses that lead to the public network.
    #[serde(default)]
    trunks: Vec<String>,
    /// The tenants, by domain, account code or context.
    #[serde(default)]
    domains: BTreeMap<String, String>,
}

pub struct ExchangeTransform {
    config: ExchangeConfig,
    log_time_parser: TimeParser,
    record_time_parser: TimeParser,
    tracker: ArcSwap<Mutex<join::CallTracker>>,
}

impl ExchangeConfig {
    pub(super) fn open(&self) -> Result<ExchangeTransform, TransformOpenError> {
        let setting_error = |key, reason| Err(TransformOpenError::Setting { key, reason });
        let Ok(log_time_parser) = TimeParser::new(None, &self.time_zone) else {
            return setting_error("time_zone", "must be a zone such as \"Europe/Berlin\"");
        };
        if self.dial_plan.as_ref().is_some_and(|plan| !plan.is_valid()) {
            return setting_error(
                "dial_plan",
                "needs a calling code such as \"49\" as its country, and digits as prefixes",
            );
        }
        if self.domains.iter().any(|(domain, tenant)| domain.is_empty() || model::schema::check_name(tenant).is_err()) {
            return setting_error("domains", "must map each domain to the name of a tenant");
        }
        if self.trunks.contains(&String::new()) {
            return setting_error("trunks", "must not contain an empty name");
        }
        let mut record_time_parser = log_time_parser.clone();
        if self.records_in_utc {
            record_time_parser.zone = TimeZone::UTC;
        }
        let domains =
            self.domains.iter().map(|(domain, tenant)| (domain.to_ascii_lowercase(), tenant.clone())).collect();
        Ok(ExchangeTransform {
            config: Self { domains, ..self.clone() },
            log_time_parser,
            record_time_parser,
            tracker: ArcSwap::default(),
        })
    }

    /// Turns a device such as `acme-101` into the extension of its customer, by which forwards name it too.
    fn map_devices_to_extensions(&self, fields: &mut Fields) {
        let Some(customer) = self.domains.get_key_value(text_or_empty(fields, "user.domain")) else { return };
        for field in ["call.endpoint", "call.peer"] {
            let device = text_or_empty(fields, field).to_ascii_lowercase();
            let is_trunk = self.trunks.iter().any(|trunk| trunk.eq_ignore_ascii_case(&device));
            let extension = [customer.0, customer.1]
                .into_iter()
                .filter_map(|name| device.strip_prefix(name).or_else(|| device.strip_suffix(name)))
                .map(|rest| rest.trim_matches(['-', '_']))
                .find(|rest| is_extension(rest) && !is_trunk && !is_extension(&device));
            fields.extend(extension.map(|extension| (field.into(), extension.into())));
        }
    }
}

fn is_call(fields: &Fields) -> bool {
    fields.contains_key("call.outcome")
}

impl Transform for ExchangeTransform {
    fn attach_joiner(&self, joiner: &CallJoiner, name: &str) {
        self.tracker.store(joiner.tracker_for(name));
    }

    fn preview(&self, record: &mut Record) {
        let view = record.view();
        if !matches!(text_or_empty(&view, events::event::PARSER_FIELD), "asterisk" | "freeswitch" | "kamailio") {
            return;
        }
        let mut fields = view.into_owned();
        let time_parser = if is_call(&fields) { &self.record_time_parser } else { &self.log_time_parser };
        let length_ms = call_time::duration_ms(&fields);
        let id_ms = call_time::unix_seconds_in_id(&fields).map(|seconds| u64::from(seconds) * 1_000);
        let parse_time = |name: &str, after_start_ms: u64| {
            let time_ms = time_parser.parse(fields.get(name)?, record.received_ms)?;
            let near_ms = id_ms.map_or(record.received_ms, |id_ms| id_ms.saturating_add(after_start_ms));
            Some(call_time::resolve_ambiguous_time(text_or_empty(&fields, name), time_ms, near_ms, &time_parser.zone))
        };
        if let Some(time_ms) = parse_time("metadata.original_time", length_ms.unwrap_or(0))
            .or_else(|| Some(parse_time("call.original_start", 0)? + length_ms?))
        {
            fields.insert("time".into(), time_ms.into());
            fields
                .extend(length_ms.map(|length_ms| ("call.start_ms".into(), time_ms.saturating_sub(length_ms).into())));
        }
        let names = ["user.domain", "sip.domain", "call.account", "call.context"]
            .map(|name| text_or_empty(&fields, name).to_ascii_lowercase());
        fields.extend(
            names
                .into_iter()
                .find(|name| self.config.domains.contains_key(name))
                .map(|name| ("user.domain".into(), name.into())),
        );
        if is_call(&fields) {
            self.config.map_devices_to_extensions(&mut fields);
            parties::set_parties(&mut fields, &self.config.trunks);
        }
        record.fields = Some(fields);
        self.tracker.load().lock().observe(record);
    }

    fn apply(&self, mut record: Record, out: &mut TransformOutput) {
        self.tracker.load().lock().apply_join(&mut record);
        if let Some(fields) = &mut record.fields {
            if let Some(start_ms) = fields.get("call.start_ms").and_then(serde_json::Value::as_u64) {
                call_time::set_start(fields, start_ms, &self.log_time_parser.zone);
            }
            self.config.dial_plan.iter().for_each(|plan| plan.apply(fields));
            if let Some(tenant) = self.config.domains.get(text_or_empty(fields, "user.domain")) {
                record.tenant = Some(tenant.as_str().into());
                // Tenants are stored one after the other, and positions reveal duplicates only in their order.
                if let Some(position) = &mut record.position {
                    position.stream = format!("{}#{tenant}", position.stream).into();
                }
            }
        }
        out.pass(record);
    }
}
