//! The events that only this node has, which its removal would delete.

use super::Ingestion;
use pipeline::dead_letter;
use replica::holdings::PipelineEvents;
use std::io;

impl Ingestion {
    pub fn has_buffers(&self) -> bool {
        self.buffers.lock().are_configured
    }

    /// Counts the events in the pipeline. Blocks.
    pub fn held_events(&self) -> io::Result<PipelineEvents> {
        let running = self.pipeline.get().ok_or_else(|| io::Error::other("the node's pipeline has not started"))?;
        // Each stage is counted before the stages that it feeds, so that no event in transit is missed.
        let abandoned = self.buffers.lock().abandoned.clone().transpose().map_err(io::Error::other)?;
        let folder = &running.dead_letters_folder;
        let cipher = &running.cipher;
        let dead_letter_count = dead_letter::count(folder)?;
        let is_open = abandoned.is_none()
            || !dead_letter::pending_replays(folder, cipher)?.is_empty()
            || !dead_letter::pending_operations(folder, cipher)?.is_empty();
        let mut undelivered = abandoned.unwrap_or_default();
        // Twice, because a sink may come before its source in the list.
        for (name, counts) in [(); 2].into_iter().flat_map(|()| running.monitor.status().components) {
            let max = undelivered.entry(name.to_string()).or_default();
            *max = counts.buffered_events.max(*max);
        }
        undelivered.retain(|_, count| *count > 0);
        Ok(PipelineEvents {
            is_open,
            undelivered,
            dead_letters: if dead_letter_count > 0 { dead_letter_count } else { dead_letter::count(folder)? },
        })
    }
}
