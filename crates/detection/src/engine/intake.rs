//! Input of events, either normalised or as the bytes that were received. Raw bytes are normalised only if the fast
//! path cannot read them.
//!
//! Invariant: a raw event has the same effects as its normalised form.

use super::streams::EventDelay;
use super::{Arrival, Detector, Effect};
use events::event::HOST_FIELD;
use events::{Event, EventOwner, Position, RawEvent, RejectedEvent};
use std::sync::Arc;

impl Detector {
    /// Processes a raw event. This has the same effects as [`Self::step`] with the normalised event, but is faster.
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised. Nothing else happens then.
    pub fn process_raw(&mut self, now_ms: u64, raw: &RawEvent, effects: &mut Vec<Effect>) -> Result<(), RejectedEvent> {
        self.process_raw_for(now_ms, raw, EventOwner::FromEvent, effects)
    }

    /// Processes a raw event of `owner`, with the effects of [`Self::step`] on the result of
    /// [`events::normalise::normalise_for`].
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised. Nothing else happens then.
    pub fn process_raw_for(
        &mut self,
        now_ms: u64,
        raw: &RawEvent,
        owner: EventOwner<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RejectedEvent> {
        self.process_raw_batched(now_ms, raw, owner, effects)?;
        self.flush(now_ms, effects);
        Ok(())
    }

    /// Processes a raw event like [`Self::process_raw_for`], but defers the effects of out-of-order events until
    /// [`Self::flush`], which evaluates them together. This is much faster if there are many.
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised. Nothing else happens then.
    pub fn process_raw_batched(
        &mut self,
        now_ms: u64,
        raw: &RawEvent,
        owner: EventOwner<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RejectedEvent> {
        let rules = Arc::clone(&self.rules);
        let scanned = rules.matcher.run_raw_for(&mut self.worker, raw, owner)?;
        self.counts.events += 1;
        let (time_ms, is_clamped) = self.clamp_time(scanned.time_ms, raw.received_ms);
        self.flush_before(time_ms, now_ms, effects);
        let (product, host) = match &scanned.event {
            Some(event) => (event.logsource.product.as_deref(), event.text(HOST_FIELD)),
            None => (self.worker.product(), Some(self.worker.host())),
        };
        let name = stream_name(raw.position.as_ref(), product);
        // A batch is stored tenant by tenant, so a host's events are in order only within a tenant.
        let host = host.unwrap_or_default();
        let tenant_host = if let EventOwner::Tenant(tenant) = owner { Some([tenant, host].join("/")) } else { None };
        let (stream, delay) =
            self.streams.record_arrival(raw.received_ms, name, tenant_host.as_deref().unwrap_or(host), time_ms);
        let arrival = self.count_arrival(raw.received_ms, stream, delay, is_clamped);
        match scanned.event {
            _ if self.worker.hits().len() == 0 => {}
            Some(event) => self.process_matches(now_ms, arrival, &Event { time_ms, ..event }, effects),
            None => {
                let event = rules.matcher.scanned_event(&mut self.worker, raw, owner, time_ms);
                self.process_matches(now_ms, arrival, &event, effects);
                self.worker.reclaim_slots(event);
            }
        }
        self.report_stream_loss(raw.received_ms, effects);
        Ok(())
    }

    pub(super) fn process_batched(&mut self, now_ms: u64, mut event: Event, effects: &mut Vec<Effect>) {
        self.counts.events += 1;
        let (time_ms, is_clamped) = self.clamp_time(event.time_ms, event.received_ms);
        event.time_ms = time_ms;
        let name = stream_name(event.position.as_ref(), event.logsource.product.as_deref());
        let host = event.text(HOST_FIELD).unwrap_or_default();
        self.flush_before(event.time_ms, now_ms, effects);
        let (stream, delay) = self.streams.record_arrival(event.received_ms, name, host, event.time_ms);
        let arrival = self.count_arrival(event.received_ms, stream, delay, is_clamped);
        let rules = Arc::clone(&self.rules);
        self.worker.merger.merge(&mut event);
        rules.matcher.run(&mut self.worker, &event);
        if self.worker.hits().len() > 0 {
            self.process_matches(now_ms, arrival, &event, effects);
        }
        self.report_stream_loss(event.received_ms, effects);
    }

    fn count_arrival(&mut self, received_ms: u64, stream: u32, delay: EventDelay, is_clamped: bool) -> Arrival {
        self.counts.late += u64::from(delay.is_late);
        self.counts.lagging += u64::from(delay.is_lagging);
        Arrival { received_ms, stream, is_late: delay.is_late, is_clamped }
    }

    /// Returns the time to use for an event, and whether that is the time of receipt because its clock was far ahead.
    fn clamp_time(&mut self, time_ms: u64, received_ms: u64) -> (u64, bool) {
        let trusted_ms = self.options.effective_time_ms(time_ms, received_ms);
        self.counts.clamped += u64::from(trusted_ms != time_ms);
        (trusted_ms, trusted_ms != time_ms)
    }
}

/// Returns the name of an event's stream: the stream in its position, or else its product.
fn stream_name<'a>(position: Option<&'a Position>, product: Option<&'a str>) -> &'a str {
    position.map_or(product.unwrap_or_default(), |position| &position.stream)
}
