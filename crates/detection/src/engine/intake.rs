//! Input of events, either normalised or as the bytes that were received.
//!
//! Both ways must have the same effects. Raw bytes are normalised only if a rule matches, which is rare, or if the fast
//! path cannot read them.

use super::streams::Coming;
use super::{Arrived, Detector, Effect};
use events::event::HOST_FIELD;
use events::normalise::normalise_for;
use events::{Event, Owner, Position, RawEvent, Reject};
use std::sync::Arc;

impl Detector {
    /// Processes a raw event. The effects are those of [`Self::step`] with the normalised event, but this is faster.
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised. Nothing else happens then.
    pub fn raw(&mut self, now_ms: u64, raw: &RawEvent, effects: &mut Vec<Effect>) -> Result<(), Reject> {
        self.raw_for(now_ms, raw, Owner::Itself, effects)
    }

    /// Processes a raw event that belongs to `owner`. The effects are those of [`Self::step`] with the result of
    /// [`normalise_for`].
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised. Nothing else happens then.
    pub fn raw_for(
        &mut self,
        now_ms: u64,
        raw: &RawEvent,
        owner: Owner<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Reject> {
        self.gather(now_ms, raw, owner, effects)?;
        self.settle(now_ms, effects);
        Ok(())
    }

    /// Processes a raw event like [`Self::raw_for`], but leaves to [`Self::settle`] what events change that are out of
    /// order. This is much faster if many are.
    ///
    /// # Errors
    /// Returns a dead letter if the event cannot be normalised. Nothing else happens then.
    pub fn gather(
        &mut self,
        now_ms: u64,
        raw: &RawEvent,
        owner: Owner<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Reject> {
        let rules = Arc::clone(&self.rules);
        let look = rules.program.run_raw_for(&mut self.worker, raw, owner)?;
        self.counts.events += 1;
        let (time_ms, is_clamped) = self.clamped(look.time_ms, raw.received_ms);
        self.settle_before(time_ms, now_ms, effects);
        let (product, host) = match &look.event {
            Some(event) => (event.logsource.product.as_deref(), event.text(HOST_FIELD)),
            None => (self.worker.product(), Some(self.worker.host())),
        };
        let name = name_of(raw.position.as_ref(), product);
        let (stream, coming) = self.streams.arrive(raw.received_ms, name, host.unwrap_or_default(), time_ms);
        let arrived = self.arrived(raw.received_ms, stream, coming, is_clamped);
        if self.worker.hits().len() > 0 {
            let made = look.event.map_or_else(|| normalise_for(raw, owner), Ok)?;
            self.matched(now_ms, arrived, &Event { time_ms, ..made }, effects);
        }
        self.tell_lost(raw.received_ms, effects);
        Ok(())
    }

    pub(super) fn gather_event(&mut self, now_ms: u64, mut event: Event, effects: &mut Vec<Effect>) {
        self.counts.events += 1;
        let (time_ms, is_clamped) = self.clamped(event.time_ms, event.received_ms);
        event.time_ms = time_ms;
        let name = name_of(event.position.as_ref(), event.logsource.product.as_deref());
        let host = event.text(HOST_FIELD).unwrap_or_default();
        self.settle_before(event.time_ms, now_ms, effects);
        let (stream, coming) = self.streams.arrive(event.received_ms, name, host, event.time_ms);
        let arrived = self.arrived(event.received_ms, stream, coming, is_clamped);
        let rules = Arc::clone(&self.rules);
        rules.program.run(&mut self.worker, &event);
        if self.worker.hits().len() > 0 {
            self.matched(now_ms, arrived, &event, effects);
        }
        self.tell_lost(event.received_ms, effects);
    }

    fn arrived(&mut self, received_ms: u64, stream: u32, coming: Coming, is_clamped: bool) -> Arrived {
        self.counts.late += u64::from(coming.is_late);
        self.counts.behind += u64::from(coming.is_behind);
        Arrived { received_ms, stream, is_late: coming.is_late, is_clamped }
    }

    /// Returns the time of an event, or the time of its receipt if its clock was too far ahead, and whether that was
    /// so.
    fn clamped(&mut self, time_ms: u64, received_ms: u64) -> (u64, bool) {
        let believed_ms = self.options.believed_ms(time_ms, received_ms);
        self.counts.ahead += u64::from(believed_ms != time_ms);
        (believed_ms, believed_ms != time_ms)
    }
}

/// Returns the name of an event's stream.
fn name_of<'a>(position: Option<&'a Position>, product: Option<&'a str>) -> &'a str {
    position.map_or(product.unwrap_or_default(), |position| &position.stream)
}
