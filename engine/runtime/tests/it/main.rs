//! Tests of the runtime's public API. They run on both backends, except those that inject faults or
//! test the simulator itself.

#[cfg(feature = "sim")]
mod crashes;
mod dirs;
#[cfg(feature = "sim")]
mod encryption;
#[cfg(feature = "sim")]
mod faults;
mod files;
mod mesh;
#[cfg(test)]
mod pool;
#[cfg(feature = "sim")]
mod simulation;
mod sync;
mod tasks;
mod tcp;
