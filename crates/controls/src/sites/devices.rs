//! The state of a site's readers and sensors, from their latest events and the limits in the registers.

use super::ledger::{self, LatestEvent};
use super::roster::{SENSOR, is_server_site};
use crate::types::{SiteDevice, SiteDeviceState};
use api::ApiResult;
use machine::control::platform::VISITS;
use model::duration::{self, DAY_MS, HOUR_MS};
use model::register::{Register, RegisterEntry};
use replica::Node;

/// The name of a reader whose events name no door.
pub(super) const ANY_DOOR: &str = "any";
const READER_SILENCE_MS: u64 = DAY_MS;
const SENSOR_SILENCE_MS: u64 = HOUR_MS;

/// Returns the readers of a site. A terminal site has none unless it states how long they may be silent.
pub(super) fn reader_states(node: &Node, site: &RegisterEntry, now_ms: u64) -> ApiResult<Vec<SiteDevice>> {
    let stated_ms = duration::parse(site.field("reader_silence")).ok();
    let Some(silence_ms) = stated_ms.or(is_server_site(site).then_some(READER_SILENCE_MS)) else {
        return Ok(Vec::new());
    };
    let prefix = ledger::readers_prefix(&site.content.id);
    let mut readers = Vec::new();
    for (key, _, latest) in node.json_records::<LatestEvent>(VISITS, &prefix)? {
        let due_ms = latest.at_ms.saturating_add(silence_ms);
        let reader = device_state(node, (site, "readers", &key[prefix.len()..]), Some(latest), due_ms, now_ms)?;
        // Readers are not registered, so a removed one is forgotten with the next change of its site.
        if site.changed_ms < reader.due_ms {
            readers.push(reader);
        }
    }
    if readers.is_empty() {
        let due_ms = site.changed_ms.saturating_add(silence_ms);
        readers.push(device_state(node, (site, "readers", ANY_DOOR), None, due_ms, now_ms)?);
    }
    Ok(readers)
}

pub(super) fn sensor_states(
    node: &Node,
    register: &Register,
    site: &RegisterEntry,
    now_ms: u64,
) -> ApiResult<Vec<SiteDevice>> {
    let mut sensors = Vec::new();
    for entry in register.open_entries(SENSOR).filter(|entry| entry.field("site") == site.content.id) {
        let stated = [entry.field("silence"), site.field("sensor_silence")];
        let silence_ms = stated.into_iter().find_map(|text| duration::parse(text).ok()).unwrap_or(SENSOR_SILENCE_MS);
        let latest = ledger::load_latest(node, &ledger::sensor_key(&entry.content.id))?;
        let due_ms = latest.map_or(entry.created_ms, |latest| latest.at_ms).saturating_add(silence_ms);
        let mut sensor = device_state(node, (site, "sensors", &entry.content.id), latest, due_ms, now_ms)?;
        sensor.quantity = Some(entry.field("quantity").to_lowercase());
        if sensor.state == SiteDeviceState::Ok
            && sensor.value.is_some_and(|value| range_violation(entry, value).is_some())
        {
            sensor.state = SiteDeviceState::OutOfRange;
        }
        sensors.push(sensor);
    }
    Ok(sensors)
}

/// Returns whether a sensor has reported a value out of its range since its entry was closed, and within the last hour.
pub(super) fn is_closed_but_alarming(node: &Node, sensor: &RegisterEntry, now_ms: u64) -> ApiResult<bool> {
    let Some(closed_ms) = sensor.closed_ms else { return Ok(false) };
    let since_ms = closed_ms.max(now_ms.saturating_sub(SENSOR_SILENCE_MS));
    let latest =
        ledger::load_latest(node, &ledger::sensor_key(&sensor.content.id))?.filter(|latest| latest.at_ms > since_ms);
    Ok(latest.and_then(|latest| range_violation(sensor, latest.value?)).is_some())
}

/// Describes a reading that is outside a sensor's range.
pub(super) fn range_violation(sensor: &RegisterEntry, value: f64) -> Option<String> {
    let limit = |name: &str| sensor.field(name).parse::<f64>().ok();
    let below = limit("min").filter(|min| value < *min).map(|min| format!("below {min}"));
    let violation = below.or(limit("max").filter(|max| value > *max).map(|max| format!("above {max}")))?;
    Some(format!("{} is {value}, {violation}", sensor.field("quantity")))
}

/// Returns the name of a device in the audit log. `kind` is `readers` or `sensors`.
pub(super) fn device_resource(site: &RegisterEntry, kind: &str, name: &str) -> String {
    format!("sites/{}/{kind}/{name}", site.content.id)
}

/// Returns whether this region monitors a device. Among the regions that serve, that is the one which received its last
/// event, or else the first of its site, or else the first of all.
fn is_watched_here(node: &Node, site: &RegisterEntry, latest: Option<LatestEvent>) -> bool {
    let serving = node.serving_regions();
    let cluster = node.cluster();
    let site_regions = cluster.regions.iter().filter(|region| site.list("regions").any(|name| name == region.name));
    let mut preferred = latest.and_then(|latest| latest.region).into_iter().chain(site_regions.map(|region| region.id));
    preferred.find(|id| serving.contains(id)).or(serving.first().copied()) == Some(node.region.id)
}

fn device_state(
    node: &Node,
    (site, kind, name): (&RegisterEntry, &str, &str),
    latest: Option<LatestEvent>,
    due_ms: u64,
    now_ms: u64,
) -> ApiResult<SiteDevice> {
    let alarm_key = || ledger::alarm_key(due_ms, &audit::Action::SiteSilence, Some(&device_resource(site, kind, name)));
    let state = match latest {
        // Other regions cannot tell a silent device from a broken link, so they wait for the watching region's alarm.
        _ if due_ms <= now_ms => match is_watched_here(node, site, latest) || ledger::has_record(node, &alarm_key())? {
            true => SiteDeviceState::Silent,
            false => SiteDeviceState::Waiting,
        },
        None => SiteDeviceState::Waiting,
        Some(_) => SiteDeviceState::Ok,
    };
    let value = latest.and_then(|latest| latest.value);
    let heard_ms = latest.map(|latest| latest.at_ms);
    Ok(SiteDevice { name: name.to_owned(), quantity: None, value, heard_ms, due_ms, state })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sensor_range_is_inclusive() {
        let mut sensor = RegisterEntry::default();
        let fields = [("quantity", "temperature"), ("min", "18"), ("max", "27.5")];
        sensor.content.fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        assert_eq!([18.0, 27.5].map(|value| range_violation(&sensor, value)), [None, None]);
        assert_eq!(range_violation(&sensor, 31.0).unwrap(), "temperature is 31, above 27.5");
        assert_eq!(range_violation(&sensor, -2.5).unwrap(), "temperature is -2.5, below 18");
    }
}
