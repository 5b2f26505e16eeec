//! Turns events and deadlines into records and audit entries, from which `cluster/rules/sites.yml` raises alerts.

use super::devices::{self, ANY_DOOR};
use super::ledger::{self, ALARMS_PREFIX, LedgerBatch, NO_SITE};
use super::roster::{self, BADGE, Roster, SENSOR, SITE};
use super::signal::{BadgeSwipe, SiteSignal};
use crate::types::{SiteDeviceState, SiteVisit, VisitVerdict};
use api::ApiResult;
use machine::control::retention::RetentionKind;
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::{self, DAY_MS, HOUR_MS, MINUTE_MS};
use model::register::RegisterEntry;
use replica::Node;
use replica::platform::variant_name;

/// The shortest time for which visits are retained: four quarterly reviews. The audit log's period may be longer.
const RETENTION_MS_MIN: u64 = 400 * DAY_MS;
/// Each region reports a deadline this much later than the region before it, whose record has arrived by then.
const STAGGER_MS: u64 = 2 * MINUTE_MS;

pub(super) struct SiteFindings<'a> {
    pub batch: LedgerBatch<'a>,
    roster: Roster<'a>,
    now_ms: u64,
}

impl<'a> SiteFindings<'a> {
    pub const fn new(node: &'a Node, roster: Roster<'a>, now_ms: u64) -> Self {
        Self { batch: LedgerBatch::new(node), roster, now_ms }
    }

    /// Processes an event. One that is dated after its receipt counts as of its receipt.
    pub fn process(&mut self, signal: SiteSignal, received_ms: u64) -> ApiResult<()> {
        match signal {
            SiteSignal::Swipe(swipe) => self.process_swipe(&swipe, swipe.at_ms.min(received_ms)),
            SiteSignal::Reading { sensor, value, at_ms } => {
                self.process_reading(&sensor, value, at_ms.min(received_ms))
            }
        }
    }

    fn process_swipe(&mut self, swipe: &BadgeSwipe, at_ms: u64) -> ApiResult<()> {
        let site = self.roster.site_at(&swipe.site, at_ms);
        let id = site.map_or(NO_SITE, |site| site.content.id.as_str());
        if site.is_some() {
            let reader = ledger::readers_prefix(id) + swipe.door.as_deref().unwrap_or(ANY_DOOR);
            self.batch.update_latest(reader, at_ms, None)?;
        }
        let name = if site.is_some() { id } else { swipe.site.as_str() };
        let Some(credential) = swipe.badge.as_deref().or(swipe.person.as_deref()) else {
            return if site.is_some() { Ok(()) } else { self.report_unregistered(format!("sites/{name}"), at_ms) };
        };
        let (verdict, login, grant) = self.roster.judge_swipe(swipe, site, at_ms);
        let action = match verdict {
            VisitVerdict::Granted | VisitVerdict::Refused => audit::Action::SiteVisit,
            VisitVerdict::Leaver => audit::Action::SiteLeaver,
            VisitVerdict::UnknownSite => audit::Action::SiteUnknown,
            VisitVerdict::UnknownBadge if swipe.is_refused => audit::Action::SiteUnknown,
            _ => audit::Action::SiteMismatch,
        };
        let visit = SiteVisit {
            at_ms,
            recorded_ms: self.batch.node.world.clock.wall_ms(),
            badge: swipe.badge.clone(),
            person: login.clone().or_else(|| swipe.person.clone()),
            door: swipe.door.clone(),
            direction: swipe.direction.clone(),
            opened: !swipe.is_refused,
            outcome_unknown: swipe.is_unclear,
            verdict,
            grant,
        };
        let reason = verdict.is_mismatch().then(|| variant_name(&verdict));
        let draft = ledger::audit_draft(self.batch.node, action, format!("sites/{name}/badges/{credential}"), reason);
        // The key has the stated time, because a repeat has another time of receipt.
        let key = ledger::timed_key(&ledger::visits_prefix(id), swipe.at_ms, swipe);
        let is_new =
            self.batch.insert_once(key, &visit, AuditDraft { user: login.or_else(|| draft.user.clone()), ..draft })?;
        if is_new && verdict.is_mismatch() && visit.opened {
            self.batch.update_latest(ledger::mismatch_key(id), visit.recorded_ms, None)?;
        }
        Ok(())
    }

    fn process_reading(&mut self, name: &str, value: f64, at_ms: u64) -> ApiResult<()> {
        let sensor = roster::find_entry(self.roster.register(), SENSOR, name);
        if let Some(sensor) = sensor {
            self.batch.update_latest(ledger::sensor_key(&sensor.content.id), at_ms, Some(value))?;
        }
        let Some(sensor) = sensor.filter(|sensor| sensor.is_open()) else {
            return self.report_unregistered(format!("sensors/{name}"), at_ms);
        };
        let sensor = self.roster.control.entry_at(sensor, at_ms);
        let Some(excess) = devices::range_violation(sensor, value) else { return Ok(()) };
        let resource = format!("sites/{}/sensors/{}", sensor.field("site"), sensor.content.id);
        let draft = ledger::audit_draft(self.batch.node, audit::Action::SiteRange, resource, Some(excess));
        self.raise_alarm(at_ms - at_ms % HOUR_MS, &value, draft)
    }

    /// Reports a sender that is not registered, once a day.
    fn report_unregistered(&mut self, resource: String, at_ms: u64) -> ApiResult<()> {
        let draft =
            ledger::audit_draft(self.batch.node, audit::Action::SiteUnknown, resource, Some("not registered".into()));
        self.raise_alarm(at_ms - at_ms % DAY_MS, &at_ms, draft)
    }

    /// Writes an audit entry once for its action, its resource and a time.
    fn raise_alarm(&mut self, at_ms: u64, value: &impl serde::Serialize, draft: AuditDraft) -> ApiResult<()> {
        // An older record would expire at once, and the alarm would be raised again.
        if at_ms >= self.retention_start_ms() {
            let key = ledger::alarm_key(at_ms, &draft.action, draft.resource.as_deref());
            self.batch.insert_once(key, value, draft)?;
        }
        Ok(())
    }

    fn retention_start_ms(&self) -> u64 {
        self.now_ms
            .saturating_sub(self.roster.control.retention.period_ms(RetentionKind::AuditLog).max(RETENTION_MS_MIN))
    }

    /// Reports the deadlines that have passed, and deletes old records. All events up to now must be stored.
    pub fn check_deadlines(&mut self, is_cut_off: bool) -> ApiResult<()> {
        let node = self.batch.node;
        let register = self.roster.register();
        let serving = node.serving_regions();
        let rank = serving.iter().position(|region| *region == node.region.id).unwrap_or(serving.len());
        let staggered_now_ms = self.now_ms.saturating_sub(rank as u64 * STAGGER_MS);
        for site in register.open_entries(SITE) {
            self.check_silence(site, is_cut_off)?;
        }
        for badge in register.entries_of_kind(BADGE) {
            self.check_badge(badge, staggered_now_ms)?;
        }
        if rank == 0 && !self.roster.control.retention.holds.contains_key(&TenantId::PLATFORM) {
            let sites = register.entries_of_kind(SITE).map(|site| site.content.id.as_str()).chain([NO_SITE]);
            let before_ms = self.retention_start_ms();
            for prefix in sites.map(ledger::visits_prefix).chain([ALARMS_PREFIX.to_owned()]) {
                self.batch.expire(&prefix, before_ms)?;
            }
        }
        Ok(())
    }

    fn check_silence(&mut self, site: &RegisterEntry, is_cut_off: bool) -> ApiResult<()> {
        let node = self.batch.node;
        let readers = devices::reader_states(node, site, self.now_ms)?.into_iter().map(|device| ("readers", device));
        let sensors = devices::sensor_states(node, self.roster.register(), site, self.now_ms)?;
        let devices = readers.chain(sensors.into_iter().map(|device| ("sensors", device)));
        for (kind, device) in devices.filter(|(_, device)| device.state == SiteDeviceState::Silent) {
            let reason = match device.heard_ms {
                Some(last_event_ms) => {
                    format!("silent for {}", duration::format(self.now_ms.saturating_sub(last_event_ms)))
                }
                // It may have begun to report to another region.
                None if is_cut_off => continue,
                None => "it has not reported".to_owned(),
            };
            let resource = devices::device_resource(site, kind, &device.name);
            self.raise_alarm(
                device.due_ms,
                &device,
                ledger::audit_draft(node, audit::Action::SiteSilence, resource, Some(reason)),
            )?;
        }
        Ok(())
    }

    fn check_badge(&mut self, badge: &RegisterEntry, staggered_now_ms: u64) -> ApiResult<()> {
        let Some(revocation) = self.roster.revocation(badge, self.now_ms) else { return Ok(()) };
        let delay = duration::format(revocation.delay_ms);
        let cause = if revocation.leaver { "left" } else { "no grant" };
        let (action, at_ms, reason) = match revocation.closed_ms {
            Some(closed_ms) => (audit::Action::BadgeClosed, closed_ms, None),
            None if revocation.due_ms <= staggered_now_ms => {
                (audit::Action::BadgeOverdue, revocation.due_ms, Some(format!("{cause}, and still open after {delay}")))
            }
            None => (audit::Action::BadgeDue, revocation.since_ms, Some(format!("{cause}: disable the badge"))),
        };
        if staggered_now_ms < at_ms {
            return Ok(());
        }
        let resource = format!("badges/{}/holders/{}", revocation.badge, revocation.user);
        self.raise_alarm(at_ms, &revocation, ledger::audit_draft(self.batch.node, action, resource, reason))
    }
}
