//! Restores backups, without a running cluster: a whole region into the data folder of a node ([`region`]), or a tenant
//! into a temporary folder, to read its records ([`scratch`]).
//!
//! Everything is compared with the hashes that were noted when the backup was written. Needs the private key of a
//! recipient, which no node has.

mod group;
pub mod region;
pub mod scratch;
pub mod zone;

use crate::driver::backup::write::CONTROL;
use ::backup::manifest::Part;
use ::backup::segment::{self, Segment};
use ::backup::{Manifest, SegmentReader, Store};
use anyhow::{Context as _, bail};
use keyring::VerifyingKey;
use keyring::age::Identity;
use machine::rebuild::{Rows, objects};
use std::io;
use std::sync::Arc;
use storage::{Batch, StateStore};

/// The backups of a region, and the keys that they need.
pub struct Source {
    /// The place of the backups.
    pub store: Box<dyn Store>,
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the region.
    pub region: String,
    /// The key that the region signs with.
    pub signer: VerifyingKey,
    /// The private keys of recipients.
    pub identities: Vec<Identity>,
    /// The moment to restore, in milliseconds since 1970; none for the last one.
    pub at_ms: Option<u64>,
}

/// Receives the size of each piece of the backups that was read, in bytes.
pub type Progress<'a> = &'a dyn Fn(u64);

impl Source {
    /// Returns the backups that lead to the moment, in order.
    pub fn chain(&self) -> anyhow::Result<Vec<Manifest>> {
        self.chain_until(self.at_ms)
    }

    fn chain_until(&self, at_ms: Option<u64>) -> anyhow::Result<Vec<Manifest>> {
        Ok(Manifest::chain(&*self.store, &self.cluster, &self.region, &self.signer, at_ms)?)
    }

    /// Returns the segments of a part that lead to the moment, each with whether it is a whole state, and the part's state
    /// after it.
    fn segments<'a>(chain: &'a [Manifest], name: &str) -> anyhow::Result<Vec<(bool, Option<&'a Segment>, &'a Part)>> {
        let parts = chain.iter().enumerate().map(|(place, manifest)| {
            let part = manifest.parts.get(name).with_context(|| format!("backup {} has no {name}", manifest.number))?;
            Ok((place == 0, if place == 0 { part.whole.as_ref() } else { part.news.as_ref() }, part))
        });
        parts.collect()
    }

    /// Returns the number of bytes to read for these parts.
    pub fn size_bytes(chain: &[Manifest], names: &[String]) -> anyhow::Result<u64> {
        let mut size_bytes = 0;
        for name in names {
            size_bytes +=
                Self::segments(chain, name)?.iter().flat_map(|(_, one, _)| *one).map(|one| one.size_bytes).sum::<u64>();
        }
        Ok(size_bytes)
    }

    fn read(
        &self,
        segment: &Segment,
        progress: Progress<'_>,
        mut take: impl FnMut(&Batch) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let (mut reader, mut told_bytes) = (SegmentReader::open(&*self.store, segment, &self.identities)?, 0);
        while let Some(batch) = reader.next_batch()? {
            take(&batch).with_context(|| segment.file.clone())?;
            let before = std::mem::replace(&mut told_bytes, reader.read_bytes());
            progress(told_bytes - before);
        }
        progress(segment.size_bytes - told_bytes);
        Ok(())
    }

    /// Rebuilds the control plane's state in an empty store.
    fn control(&self, chain: &[Manifest], space: &Arc<dyn StateStore>, progress: Progress<'_>) -> anyhow::Result<()> {
        let mut rows = Rows::new(Arc::clone(space), None)?;
        let mut expected = None;
        for (_, segment, part) in Self::segments(chain, CONTROL)? {
            if let Some(segment) = segment {
                self.read(segment, progress, |batch| batch.writes().try_for_each(|row| rows.put(row)))?;
            }
            expected = Some(&part.state);
        }
        rows.settle(None)?;
        let expected = expected.context("there is no backup")?;
        let (size, root) = rows.audit_head();
        let found = (size, hex::encode(root), hex::encode(objects(&**space, |_| Ok(()))?));
        if found != (expected.audit_size, expected.audit_root.clone(), expected.objects.clone()) {
            bail!("the control plane that comes out is not the one that was backed up: use an earlier backup (--at)");
        }
        Ok(())
    }

    /// Compares all files that lead to the moment with their manifests, without opening them.
    pub fn check(&self, chain: &[Manifest], progress: Progress<'_>) -> anyhow::Result<()> {
        for (place, manifest) in chain.iter().enumerate() {
            let used = manifest
                .parts
                .values()
                .filter_map(|part| if place == 0 { part.whole.as_ref() } else { part.news.as_ref() });
            for segment in used {
                segment::check(&*self.store, segment)?;
                progress(segment.size_bytes);
            }
        }
        Ok(())
    }
}
