//! The on-disk structures that the journal, recovery and the logs have in common.

mod checksum;
mod frame;
mod log_end;
mod loss;
mod run;

pub(crate) use checksum::checksum;
pub(crate) use frame::{
    Entry, Extent, FRAME_HEADER_SIZE, Frame, Inherited, frame_padding, frame_size,
};
pub use log_end::LogEnd;
pub use loss::{is_loss_batch, loss_batch};
pub(crate) use run::{Run, Secret, Sequence};
