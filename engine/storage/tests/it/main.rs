//! Tests of storage's public API, on every runtime backend.

#[cfg(test)]
mod append_and_read;
#[cfg(test)]
mod behind;
#[cfg(test)]
mod budget;
#[cfg(test)]
mod compaction;
#[cfg(test)]
#[cfg(feature = "sim")]
mod crash;
mod damage;
#[cfg(test)]
mod deletion;
#[cfg(test)]
mod directories;
#[cfg(test)]
mod directory;
#[cfg(test)]
#[cfg(feature = "sim")]
mod faults;
#[cfg(test)]
#[cfg(feature = "sim")]
mod first_start;
#[cfg(test)]
mod follow;
#[cfg(test)]
mod forged;
#[cfg(test)]
#[cfg(feature = "sim")]
mod full_disk;
#[cfg(test)]
mod heads;
#[cfg(test)]
mod history;
#[cfg(test)]
mod holes;
#[cfg(test)]
mod large;
#[cfg(test)]
mod leaps;
#[cfg(test)]
mod metadata;
#[cfg(test)]
#[cfg(feature = "sim")]
mod metadata_crash;
#[cfg(test)]
mod missing;
#[cfg(test)]
#[cfg(feature = "sim")]
mod power;
#[cfg(test)]
mod producers;
#[cfg(test)]
#[cfg(feature = "sim")]
mod rewind;
#[cfg(test)]
mod segment_age;
#[cfg(test)]
mod support;
#[cfg(test)]
mod tombstones;
#[cfg(test)]
mod unknown_logs;
#[cfg(test)]
#[cfg(feature = "sim")]
mod way_out;
