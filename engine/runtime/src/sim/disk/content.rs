//! The content of a simulated file, both as reads see it and as a power failure could leave it.
//!
//! Every write gets a sequence number, called its stamp. A page keeps one version for each write
//! since the last sync that covered it:
//!
//! ```text
//!   versions of a page:     [ durable, write 7, write 9, write 12 ]
//!                               |                          `--- visible to reads
//!                               `--- oldest version that a power failure can leave
//!   sync begun at stamp 9:  [ write 9, write 12 ]
//!   power failure:          each sector gets any one of the versions
//! ```
//!
//! File systems journal size changes, so a prefix of the size changes since the last sync survives.
//! A truncation takes effect for all of its pages or for none.

use std::collections::{BTreeMap, BTreeSet};

use super::super::rng::Rng;
use super::defects::Defects;
use super::page::{PAGE, Page};

#[cfg(test)]
mod tests;

/// The unit of atomic writes. A power failure never tears a sector.
pub(crate) const SECTOR: usize = 512;

/// [`PAGE`] as a `u64`, for arithmetic on file positions.
pub(crate) const PAGE_SIZE: u64 = 4096;

const _: () = assert!(PAGE.is_multiple_of(SECTOR));

/// The stamp of a version that no later sync can make durable.
const LOST: u64 = u64::MAX;

/// The bytes of a page. `None` means all zeros.
type Image = Option<Page>;

#[derive(Debug)]
struct Version {
    stamp: u64,
    image: Image,
    origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Written,
    /// The version was created by a truncation, and survives only if that size change does.
    Truncated,
}

/// The policy for which unsynced data survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Survival {
    /// All data survives, as if the device had flushed its cache.
    Everything,
    Nothing,
    /// Each page independently keeps its newest version with this probability per mille, and a
    /// random version otherwise.
    Pages(u16),
    /// Like `Pages`, but for each sector.
    Sectors(u16),
}

impl Survival {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        match rng.below(8) {
            0 => Self::Everything,
            1 => Self::Nothing,
            2 | 3 => Self::Pages(500),
            4 => Self::Sectors(900),
            5 => Self::Sectors(100),
            _ => Self::Sectors(500),
        }
    }

    /// Randomly picks the index of the surviving version out of `count`, ordered oldest first.
    fn choose(self, rng: &mut Rng, count: usize) -> usize {
        match self {
            Self::Everything => count - 1,
            Self::Nothing => 0,
            Self::Pages(permille) | Self::Sectors(permille) if rng.chance(permille) => count - 1,
            Self::Pages(_) | Self::Sectors(_) => rng.index(count),
        }
    }

    /// Randomly decides whether an atomic change survives.
    pub(crate) fn survives(self, rng: &mut Rng) -> bool {
        self.choose(rng, 2) == 1
    }

    /// Returns the size of the units for which a version is picked independently.
    fn unit(self) -> usize {
        match self {
            Self::Sectors(_) => SECTOR,
            Self::Everything | Self::Nothing | Self::Pages(_) => PAGE,
        }
    }
}

#[derive(Debug)]
struct InFlightWrite {
    position: u64,
    bytes: Vec<u8>,
}

/// The content of one file.
#[derive(Debug)]
pub(crate) struct Content {
    /// The versions of each page, oldest first and never empty. A missing page is durably zero.
    pages: BTreeMap<u64, Vec<Version>>,
    /// Pages that have more than one version, or a lost one.
    dirty: BTreeSet<u64>,
    /// The size history as `(stamp, size)`, oldest first and never empty. The first entry is
    /// durable.
    sizes: Vec<(u64, u64)>,
    in_flight: BTreeMap<u64, InFlightWrite>,
    stamp: u64,
    pub(crate) defects: Defects,
}

impl Default for Content {
    fn default() -> Self {
        Self {
            pages: BTreeMap::new(),
            dirty: BTreeSet::new(),
            sizes: vec![(0, 0)],
            in_flight: BTreeMap::new(),
            stamp: 0,
            defects: Defects::default(),
        }
    }
}

impl Content {
    /// Returns the size that is visible to reads.
    pub(crate) fn size(&self) -> u64 {
        self.sizes
            .last()
            .expect("the size history is never empty")
            .1
    }

    /// Returns the stamp of the latest change. A sync that begins now covers changes up to it.
    pub(crate) fn stamp(&self) -> u64 {
        self.stamp
    }

    /// Starts a write and returns its key. From now on, a power failure may persist any part of it.
    pub(crate) fn begin_write(&mut self, position: u64, bytes: Vec<u8>) -> u64 {
        let key = self.next_stamp();
        self.in_flight
            .insert(key, InFlightWrite { position, bytes });
        key
    }

    /// Applies the first `count` bytes of a write and discards the rest. Returns the write's stamp,
    /// or `None` if a crash came first.
    pub(crate) fn finish_write(&mut self, key: u64, count: usize) -> Option<u64> {
        let write = self.in_flight.remove(&key)?;
        let stamp = self.next_stamp();
        self.apply(stamp, write.position, &write.bytes[..count]);
        Some(stamp)
    }

    /// Fails a write. Each sector is randomly written or not, and no sync can make it durable.
    pub(crate) fn fail_write(&mut self, key: u64, rng: &mut Rng) {
        let Some(write) = self.in_flight.remove(&key) else {
            return;
        };
        for (index, sector) in write.bytes.chunks(SECTOR).enumerate() {
            if rng.chance(500) {
                let index = u64::try_from(index * SECTOR).expect("a write's size fits in u64");
                self.apply(LOST, write.position + index, sector);
            }
        }
    }

    /// Reads up to `len` bytes, stopping at the end of the file.
    pub(crate) fn read(&self, position: u64, len: usize) -> Vec<u8> {
        let available = self.size().saturating_sub(position);
        let len = usize::try_from(available).map_or(len, |available| len.min(available));
        let mut bytes = vec![0; len];
        let mut done = 0;
        while done < len {
            let (page, within, count) = step(position, done, len);
            if let Some(image) = self.newest(page).map(Page::unpack) {
                bytes[done..done + count].copy_from_slice(&image[within..within + count]);
            }
            done += count;
        }
        self.defects.apply(position, &mut bytes);
        bytes
    }

    /// Grows the file to `len` if it is shorter.
    pub(crate) fn extend(&mut self, len: u64) {
        if len > self.size() {
            let stamp = self.next_stamp();
            self.sizes.push((stamp, len));
        }
    }

    /// A file system must read the page in which the kept bytes end, to zero the rest of it.
    pub(crate) fn can_set_len(&self, len: u64) -> bool {
        let kept = len.min(self.size());
        let page = kept - kept % PAGE_SIZE..kept.next_multiple_of(PAGE_SIZE);
        self.defects.is_readable(page)
    }

    /// Sets the size. A truncated range reads as zeros if the file grows again.
    pub(crate) fn set_len(&mut self, len: u64) {
        if len >= self.size() {
            return self.extend(len);
        }
        self.defects.clear(len..u64::MAX);
        let stamp = self.next_stamp();
        self.sizes.push((stamp, len));
        let kept =
            usize::try_from(len % PAGE_SIZE).expect("a position within a page fits in usize");
        let first = len / PAGE_SIZE;
        let touched: Vec<u64> = self.pages.range(first..).map(|(page, _)| *page).collect();
        for page in touched {
            let mut image = None;
            if page == first && kept > 0 {
                image = self.newest(page).map(|it| it.truncated(kept));
            }
            self.push(page, stamp, image, Origin::Truncated);
        }
    }

    /// Makes all changes up to `stamp` durable.
    pub(crate) fn sync_to(&mut self, stamp: u64) {
        let pages: Vec<u64> = self.dirty.iter().copied().collect();
        for page in pages {
            self.sync_page(page, stamp);
        }
        self.sync_size(stamp);
    }

    /// Makes the size and the pages of one synced write durable, up to `stamp`.
    pub(crate) fn sync_range(&mut self, stamp: u64, position: u64, len: u64) {
        let pages = position / PAGE_SIZE..(position + len).div_ceil(PAGE_SIZE);
        for page in pages {
            self.sync_page(page, stamp);
        }
        self.sync_size(stamp);
    }

    /// Fails a sync. No later sync can make the writes that it covered durable.
    pub(crate) fn fail_sync(&mut self, stamp: u64) {
        for page in &self.dirty {
            let versions = self.pages.get_mut(page).into_iter().flatten().skip(1);
            for version in versions.filter(|version| version.origin == Origin::Written) {
                if version.stamp <= stamp {
                    version.stamp = LOST;
                }
            }
        }
    }

    /// Returns the positions of the pages that are being written, or are not synced yet.
    pub(crate) fn unsettled_pages(&self) -> Vec<u64> {
        let pages = self.in_flight.values().flat_map(|write| {
            let len = u64::try_from(write.bytes.len()).expect("a write's size fits in u64");
            write.position / PAGE_SIZE..(write.position + len).div_ceil(PAGE_SIZE)
        });
        let pages: BTreeSet<u64> = pages.chain(self.dirty.iter().copied()).collect();
        pages.into_iter().map(|page| page * PAGE_SIZE).collect()
    }

    /// Simulates a power failure by choosing the surviving version of every sector.
    pub(crate) fn fail_power(&mut self, rng: &mut Rng, survival: Survival) {
        self.resolve_in_flight(rng, survival);
        let survivor = survival.choose(rng, self.sizes.len());
        let (survived, size) = self.sizes[survivor];
        for page in std::mem::take(&mut self.dirty) {
            let versions = self.pages.remove(&page).expect("a dirty page has versions");
            let image = collapse(versions, survived, rng, survival);
            self.keep(page, image);
        }
        self.drop_beyond(size);
        self.sizes = vec![(self.stamp, size)];
    }

    /// Simulates a process crash. Completed writes are kept, and writes in flight may or may not
    /// take effect.
    pub(crate) fn fail_process(&mut self, rng: &mut Rng) {
        let survival = Survival::Sectors(500);
        self.resolve_in_flight(rng, survival);
    }

    /// Applies each write that is in flight at a crash fully, partly or not at all.
    fn resolve_in_flight(&mut self, rng: &mut Rng, survival: Survival) {
        for write in std::mem::take(&mut self.in_flight).into_values() {
            if !survival.survives(rng) {
                continue;
            }
            let stamp = self.next_stamp();
            let sectors = write.bytes.len().div_ceil(SECTOR);
            if sectors == 0 {
                continue;
            }
            let count = (SECTOR * (rng.index(sectors) + 1)).min(write.bytes.len());
            self.apply(stamp, write.position, &write.bytes[..count]);
        }
    }

    /// Adds a new version to every page that the bytes touch. The range need not be aligned.
    fn apply(&mut self, stamp: u64, position: u64, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let mut done = 0;
        while done < bytes.len() {
            let (page, within, count) = step(position, done, bytes.len());
            let old = (count < PAGE).then(|| self.newest(page)).flatten();
            let mut image = old.map_or([0; PAGE], Page::unpack);
            image[within..within + count].copy_from_slice(&bytes[done..done + count]);
            self.push(page, stamp, Some(Page::pack(&image)), Origin::Written);
            done += count;
        }
        let end = position + u64::try_from(bytes.len()).expect("a write's size fits in u64");
        self.defects.clear(position..end);
        if end > self.size() {
            let stamp = if stamp == LOST {
                self.next_stamp()
            } else {
                stamp
            };
            self.sizes.push((stamp, end));
        }
    }

    fn push(&mut self, page: u64, stamp: u64, image: Image, origin: Origin) {
        let durable = || {
            vec![Version {
                stamp: 0,
                image: None,
                origin: Origin::Written,
            }]
        };
        let versions = self.pages.entry(page).or_insert_with(durable);
        versions.push(Version {
            stamp,
            image,
            origin,
        });
        self.dirty.insert(page);
    }

    fn sync_page(&mut self, page: u64, stamp: u64) {
        let Some(versions) = self.pages.get_mut(&page) else {
            return;
        };
        let durable = versions.iter().rposition(|version| version.stamp <= stamp);
        if let Some(durable) = durable {
            versions.drain(..durable);
        }
        if versions.len() == 1 && versions[0].stamp != LOST {
            self.dirty.remove(&page);
            if versions[0].image.is_none() {
                self.pages.remove(&page);
            }
        }
    }

    fn sync_size(&mut self, stamp: u64) {
        let durable = self.sizes.iter().rposition(|(at, _)| *at <= stamp);
        if let Some(durable) = durable {
            self.sizes.drain(..durable);
        }
    }

    fn keep(&mut self, page: u64, image: Image) {
        if image.is_some() {
            let version = Version {
                stamp: self.stamp,
                image,
                origin: Origin::Written,
            };
            self.pages.insert(page, vec![version]);
        }
    }

    fn drop_beyond(&mut self, size: u64) {
        self.defects.clear(size..u64::MAX);
        let kept =
            usize::try_from(size % PAGE_SIZE).expect("a position within a page fits in usize");
        self.pages.split_off(&size.div_ceil(PAGE_SIZE));
        if kept == 0 {
            return;
        }
        let last = self.pages.get_mut(&(size / PAGE_SIZE));
        for version in last.into_iter().flatten() {
            if let Some(image) = &mut version.image {
                *image = image.truncated(kept);
            }
        }
    }

    fn newest(&self, page: u64) -> Option<&Page> {
        self.pages.get(&page)?.last()?.image.as_ref()
    }

    fn next_stamp(&mut self) -> u64 {
        self.stamp += 1;
        self.stamp
    }
}

/// Returns the page that contains the next byte, the byte's position in it, and the number of bytes
/// to copy for that page.
fn step(position: u64, done: usize, len: usize) -> (u64, usize, usize) {
    let at = position + u64::try_from(done).expect("usize fits in u64");
    let within = usize::try_from(at % PAGE_SIZE).expect("a position within a page fits in usize");
    (at / PAGE_SIZE, within, (PAGE - within).min(len - done))
}

/// Merges a page's versions into its image after a power failure. Size changes up to the stamp
/// `survived` took effect.
fn collapse(mut versions: Vec<Version>, survived: u64, rng: &mut Rng, survival: Survival) -> Image {
    versions.retain(|version| version.origin == Origin::Written || version.stamp <= survived);
    let truncation = versions
        .iter()
        .rposition(|version| version.origin == Origin::Truncated);
    versions.drain(..truncation.unwrap_or(0));
    if versions.len() == 1 {
        return versions.pop().expect("one version remains").image;
    }
    let mut image = [0; PAGE];
    let unit = survival.unit();
    for start in (0..PAGE).step_by(unit) {
        let chosen = &versions[survival.choose(rng, versions.len())];
        if let Some(source) = chosen.image.as_ref().map(Page::unpack) {
            image[start..start + unit].copy_from_slice(&source[start..start + unit]);
        }
    }
    Some(Page::pack(&image))
}
