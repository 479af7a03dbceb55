//! Tests of the runtime's public API. They run on both backends, except those that inject faults or
//! test the simulator itself.

mod crashes;
mod dirs;
mod encryption;
mod faults;
mod files;
mod mesh;
#[cfg(test)]
mod pool;
mod simulation;
mod sync;
mod tasks;
mod tcp;
