//! Turns events and deadlines into records and audit entries, from which `cluster/rules/sites.yml` raises alerts.

use super::ledger::{self, ALARMS, Batch, NO_SITE};
use super::roster::{self, BADGE, Roster, SENSOR, SITE};
use super::signal::{Signal, Swipe};
use super::watch::{self, ANY_DOOR};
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
const KEPT_MS_MIN: u64 = 400 * DAY_MS;
/// Each region reports a deadline this much later than the region before it, whose record has arrived by then.
const STAGGER_MS: u64 = 2 * MINUTE_MS;

pub(super) struct Findings<'a> {
    pub batch: Batch<'a>,
    roster: Roster<'a>,
    now_ms: u64,
}

impl<'a> Findings<'a> {
    pub const fn new(node: &'a Node, roster: Roster<'a>, now_ms: u64) -> Self {
        Self { batch: Batch::new(node), roster, now_ms }
    }

    /// Processes an event. One that is dated after its receipt counts as of its receipt.
    pub fn take(&mut self, signal: Signal, received_ms: u64) -> ApiResult<()> {
        match signal {
            Signal::Swipe(swipe) => self.swipe(&swipe, swipe.at_ms.min(received_ms)),
            Signal::Reading { sensor, value, at_ms } => self.reading(&sensor, value, at_ms.min(received_ms)),
        }
    }

    fn swipe(&mut self, swipe: &Swipe, at_ms: u64) -> ApiResult<()> {
        let site = self.roster.site(&swipe.site, at_ms);
        let id = site.map_or(NO_SITE, |site| site.content.id.as_str());
        if site.is_some() {
            let reader = ledger::readers(id) + swipe.door.as_deref().unwrap_or(ANY_DOOR);
            self.batch.advance(reader, at_ms, None)?;
        }
        let name = if site.is_some() { id } else { swipe.site.as_str() };
        let Some(shown) = swipe.badge.as_deref().or(swipe.person.as_deref()) else {
            return if site.is_some() { Ok(()) } else { self.unknown(format!("sites/{name}"), at_ms) };
        };
        let (verdict, login, grant) = self.roster.judge(swipe, site, at_ms);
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
        let fault = verdict.is_mismatch().then(|| variant_name(&verdict));
        let draft = ledger::entry(self.batch.node, action, format!("sites/{name}/badges/{shown}"), fault);
        // The key has the stated time, because a repeat has another time of receipt.
        let key = ledger::timed(&ledger::visits(id), swipe.at_ms, swipe);
        let is_new =
            self.batch.once(key, &visit, AuditDraft { user: login.or_else(|| draft.user.clone()), ..draft })?;
        if is_new && verdict.is_mismatch() && visit.opened {
            self.batch.advance(ledger::mismatch(id), visit.recorded_ms, None)?;
        }
        Ok(())
    }

    fn reading(&mut self, name: &str, value: f64, at_ms: u64) -> ApiResult<()> {
        let sensor = roster::find(self.roster.register(), SENSOR, name);
        if let Some(sensor) = sensor {
            self.batch.advance(ledger::sensor(&sensor.content.id), at_ms, Some(value))?;
        }
        let Some(sensor) = sensor.filter(|sensor| sensor.is_open()) else {
            return self.unknown(format!("sensors/{name}"), at_ms);
        };
        let sensor = self.roster.control.entry_at(sensor, at_ms);
        let Some(excess) = watch::excess(sensor, value) else { return Ok(()) };
        let resource = format!("sites/{}/sensors/{}", sensor.field("site"), sensor.content.id);
        let draft = ledger::entry(self.batch.node, audit::Action::SiteRange, resource, Some(excess));
        self.alarm(at_ms - at_ms % HOUR_MS, &value, draft)
    }

    /// Reports a sender that is not registered, once a day.
    fn unknown(&mut self, resource: String, at_ms: u64) -> ApiResult<()> {
        let draft = ledger::entry(self.batch.node, audit::Action::SiteUnknown, resource, Some("not registered".into()));
        self.alarm(at_ms - at_ms % DAY_MS, &at_ms, draft)
    }

    /// Writes an audit entry once for its action, its resource and a time.
    fn alarm(&mut self, at_ms: u64, value: &impl serde::Serialize, draft: AuditDraft) -> ApiResult<()> {
        // An older record would expire at once, and the alarm would be raised again.
        if at_ms >= self.kept_from_ms() {
            let key = ledger::alarm(at_ms, &draft.action, draft.resource.as_deref());
            self.batch.once(key, value, draft)?;
        }
        Ok(())
    }

    fn kept_from_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.roster.control.retention.period_ms(RetentionKind::AuditLog).max(KEPT_MS_MIN))
    }

    /// Reports the deadlines that have passed, and deletes old records. All events up to now must be stored.
    pub fn check_deadlines(&mut self, is_cut_off: bool) -> ApiResult<()> {
        let node = self.batch.node;
        let register = self.roster.register();
        let serving = node.serving_regions();
        let rank = serving.iter().position(|region| *region == node.region.id).unwrap_or(serving.len());
        let turn_ms = self.now_ms.saturating_sub(rank as u64 * STAGGER_MS);
        for site in register.open_entries(SITE) {
            self.check_silence(site, is_cut_off)?;
        }
        for badge in register.entries_of_kind(BADGE) {
            self.check_badge(badge, turn_ms)?;
        }
        if rank == 0 && !self.roster.control.retention.holds.contains_key(&TenantId::PLATFORM) {
            let sites = register.entries_of_kind(SITE).map(|site| site.content.id.as_str()).chain([NO_SITE]);
            let before_ms = self.kept_from_ms();
            for prefix in sites.map(ledger::visits).chain([ALARMS.to_owned()]) {
                self.batch.expire(&prefix, before_ms)?;
            }
        }
        Ok(())
    }

    fn check_silence(&mut self, site: &RegisterEntry, is_cut_off: bool) -> ApiResult<()> {
        let node = self.batch.node;
        let readers = watch::readers(node, site, self.now_ms)?.into_iter().map(|one| ("readers", one));
        let sensors = watch::sensors(node, self.roster.register(), site, self.now_ms)?;
        let devices = readers.chain(sensors.into_iter().map(|one| ("sensors", one)));
        for (kind, device) in devices.filter(|(_, device)| device.state == SiteDeviceState::Silent) {
            let fault = match device.heard_ms {
                Some(heard_ms) => format!("silent for {}", duration::format(self.now_ms.saturating_sub(heard_ms))),
                // It may have begun to report to another region.
                None if is_cut_off => continue,
                None => "it has not reported".to_owned(),
            };
            let resource = watch::resource(site, kind, &device.name);
            self.alarm(device.due_ms, &device, ledger::entry(node, audit::Action::SiteSilence, resource, Some(fault)))?;
        }
        Ok(())
    }

    fn check_badge(&mut self, badge: &RegisterEntry, turn_ms: u64) -> ApiResult<()> {
        let Some(revocation) = self.roster.revocation(badge, self.now_ms) else { return Ok(()) };
        let delay = duration::format(revocation.delay_ms);
        let cause = if revocation.leaver { "left" } else { "no grant" };
        let (action, at_ms, fault) = match revocation.closed_ms {
            Some(closed_ms) => (audit::Action::BadgeClosed, closed_ms, None),
            None if revocation.due_ms <= turn_ms => {
                (audit::Action::BadgeOverdue, revocation.due_ms, Some(format!("{cause}, and still open after {delay}")))
            }
            None => (audit::Action::BadgeDue, revocation.since_ms, Some(format!("{cause}: disable the badge"))),
        };
        if turn_ms < at_ms {
            return Ok(());
        }
        let resource = format!("badges/{}/holders/{}", revocation.badge, revocation.user);
        self.alarm(at_ms, &revocation, ledger::entry(self.batch.node, action, resource, fault))
    }
}
