//! The source's part of a move: reads a partition in pieces while it is written.
//!
//! No snapshot is held. A [`Tap`] notes each key that is written after the start, and its row is sent again with the
//! value that it has then. Once the partition is sealed and the tap is empty, the copy is exact.

use crate::command::partition::{Closing, Move, MoveCommand};
use crate::data::DataMachine;
use crate::keys;
use crate::reads::internal::has_more;
use crate::state::ownership::{Ownerships, Stage};
use crate::state::rows::{self, Range};
use crate::state::tap::Tap;
use crate::state::values::Applied;
use bytes::Bytes;
use model::RegionId;
use replication::convergence::Sum;
use std::collections::VecDeque;
use std::io;
use std::ops::Bound;
use storage::Batch;
use storage::batch::Update;

/// The size of the rewritten rows in one batch, in bytes. No more than this is left when the partition is sealed.
const BACKLOG_BYTES: usize = 512 << 10;
/// The limits for the size of the scanned rows in one batch, in bytes. The target's clients wait while it stores them.
const SCAN_BYTES_MIN: usize = 4 << 10;
const SCAN_BYTES_MAX: usize = 256 << 10;
const SCAN_ROWS: usize = 2_000;
/// The size limit of a piece, in bytes. A batch needs several only for large records, which may exceed a log entry.
const PIECE_BYTES_MAX: usize = if cfg!(test) { 8 << 10 } else { 2 << 20 };

/// The progress of reading a partition.
pub struct Export {
    of: Move,
    /// The rows that have not been scanned yet.
    ranges: VecDeque<Range>,
    /// The sequence number of the next piece.
    next: u64,
}

impl Export {
    /// Returns whether every row has been sent once.
    pub fn is_scanned(&self) -> bool {
        self.ranges.is_empty()
    }
}

fn tap_of(applied: &mut Applied, of: Move) -> io::Result<&mut Tap> {
    let lost = || io::Error::other("the copy has fallen too far behind the writes, or the state was replaced");
    applied.tap.as_mut().filter(|tap| tap.of == of).ok_or_else(lost)
}

impl DataMachine {
    /// Begins to read an open partition, and ends any other export. [`DataMachine::end_export`] must follow.
    pub fn begin_export(&self, of: Move) -> io::Result<Export> {
        self.applied.lock().tap = Some(Tap::new(of, self.partitions));
        // Tenants whose first rows come later are in the tap.
        let scan = || rows::of_tenants_in(&*self.space, of.partition, self.partitions);
        let ranges = self.while_open(of.partition, scan)?.into_iter();
        Ok(Export {
            of,
            ranges: ranges.chain(rows::of_partition(of.partition)).chain(rows::shared()).collect(),
            next: 0,
        })
    }

    pub fn end_export(&self, of: Move) {
        self.applied.lock().tap.take_if(|tap| tap.of == of);
        self.ownership_changed.send_replace(());
    }

    /// Returns the move whose rows this node is sending.
    pub fn exported(&self) -> Option<Move> {
        self.applied.lock().tap.as_ref().map(|tap| tap.of)
    }

    /// Returns whether the rewritten rows exceed one batch.
    pub fn is_behind(&self, export: &Export) -> io::Result<bool> {
        Ok(tap_of(&mut self.applied.lock(), export.of)?.backlog_bytes > BACKLOG_BYTES)
    }

    /// Returns the commands with the next batch, all of which must reach the target; none if it has every row.
    pub fn next_pieces(&self, export: &mut Export) -> io::Result<Vec<MoveCommand>> {
        let (ranges, written) = tap_of(&mut self.applied.lock(), export.of)?.take(BACKLOG_BYTES);
        let mut batch = Batch::default();
        ranges.into_iter().for_each(|(keyspace, from, to)| batch.delete_range(keyspace, from, to));
        for (keyspace, key) in written {
            let value = self.space.get(keyspace, &key)?;
            batch.push((keyspace, &key, value.as_deref().map_or(Update::Delete, Update::Put)));
        }
        if !self.is_behind(export)? {
            self.scan_into(&mut batch, &mut export.ranges)?;
        }
        let (bytes, mut pieces) = (batch.as_bytes(), Vec::new());
        let count = bytes.len().div_ceil(PIECE_BYTES_MAX);
        for (piece, number) in bytes.chunks(PIECE_BYTES_MAX).zip(1..) {
            let (bytes, is_last) = (Bytes::copy_from_slice(piece), number == count);
            pieces.push(MoveCommand::Import { of: export.of, sequence: export.next, bytes, is_last });
            export.next += 1;
        }
        Ok(pieces)
    }

    fn scan_into(&self, batch: &mut Batch, ranges: &mut VecDeque<Range>) -> io::Result<()> {
        let end_bytes = batch.as_bytes().len() + self.sizes.piece_bytes.clamp(SCAN_BYTES_MIN, SCAN_BYTES_MAX);
        while batch.as_bytes().len() < end_bytes
            && let Some((keyspace, from, to)) = ranges.pop_front()
        {
            let left_bytes = end_bytes - batch.as_bytes().len();
            let (start, end) = (Bound::Included(from.as_slice()), Bound::Excluded(to.as_slice()));
            let rows = self.space.scan_within(keyspace, start, end, false, SCAN_ROWS, left_bytes)?;
            rows.iter().for_each(|(key, value)| batch.put(keyspace, key, value));
            if let Some((last, _)) = rows.last().filter(|_| has_more(&rows, SCAN_ROWS, left_bytes)) {
                ranges.push_front((keyspace, [last.as_slice(), &[0]].concat(), to));
            }
        }
        Ok(())
    }

    /// Returns the command that opens the partition in the target. Fails unless this node has applied the seal of this
    /// attempt, and has sent every row.
    pub fn close_export(&self, export: &Export) -> io::Result<MoveCommand> {
        let (of, partition, mut applied) = (export.of, export.of.partition, self.applied.lock());
        let is_sent = tap_of(&mut applied, of)?.is_empty() && export.is_scanned();
        let sum = self.buckets(partition)?.into_values().fold(Sum::ZERO, Sum::plus);
        let key = |region| keys::transfer(partition, RegionId::new(region));
        let (from, to) = (key(0), key(u16::MAX));
        let transfers = self.space.scan(keys::META, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        // The store is asked, because a snapshot replaces it before the values in memory.
        let stage = Ownerships::load(&*self.space)?.ownership(partition, self.group, self.groups).stage;
        if !is_sent || stage != Stage::Sealed(of) {
            return Err(io::Error::other("the partition is not sealed for this attempt, or rows are left"));
        }
        let values = &applied.values;
        let progress = values.progress.iter().filter_map(|(region, all)| Some((*region, all.get(&partition)?.clone())));
        let closing = Closing {
            pieces: export.next,
            sum,
            hlc: values.scalars.hlc,
            positions: values.positions.get(&partition).cloned().unwrap_or_default(),
            joined: values.joined.get(&partition).cloned(),
            transfers: transfers.into_iter().map(|(key, row)| (keys::transfer_region(&key), row)).collect(),
            progress: progress.collect(),
        };
        Ok(MoveCommand::Open(of, closing))
    }
}
