//! Tests of storage's public API, on every runtime backend.

#[cfg(test)]
mod aborted;
#[cfg(test)]
mod append_and_read;
#[cfg(test)]
mod bad_disk;
#[cfg(test)]
mod bad_sectors;
#[cfg(test)]
mod budget;
#[cfg(test)]
mod cache;
#[cfg(test)]
mod closing;
#[cfg(test)]
mod compaction;
#[cfg(test)]
mod crash;
mod damage;
#[cfg(test)]
mod deletion;
#[cfg(test)]
mod directories;
#[cfg(test)]
mod directory;
#[cfg(test)]
mod erasure;
#[cfg(test)]
mod even_flow;
#[cfg(test)]
mod false_gaps;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod first_start;
#[cfg(test)]
mod follow;
#[cfg(test)]
mod forged;
#[cfg(test)]
mod freeing_space;
#[cfg(test)]
mod full_disk;
#[cfg(test)]
mod history;
#[cfg(test)]
mod holes;
#[cfg(test)]
mod hung_writes;
#[cfg(test)]
mod journal_heads;
#[cfg(test)]
mod kept;
#[cfg(test)]
mod large;
#[cfg(test)]
mod metadata;
#[cfg(test)]
mod metadata_crash;
#[cfg(test)]
mod missing;
#[cfg(test)]
mod old_files;
#[cfg(test)]
mod pooled;
#[cfg(test)]
mod power;
#[cfg(test)]
mod producer_truncation;
#[cfg(test)]
mod producers;
#[cfg(test)]
mod races;
#[cfg(test)]
mod repair;
#[cfg(test)]
mod reserve;
mod restarts;
#[cfg(test)]
mod scrubber;
#[cfg(test)]
mod segment_age;
mod sharing;
#[cfg(test)]
mod sizing;
#[cfg(test)]
mod support;
#[cfg(test)]
mod tiering;
#[cfg(test)]
mod tombstones;
#[cfg(test)]
mod transactions;
#[cfg(test)]
mod unknown_logs;
#[cfg(test)]
mod unsynced;
#[cfg(test)]
mod write_behind;
#[cfg(test)]
mod write_path;
