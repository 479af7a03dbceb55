//! Produce (0) appends record batches.
//!
//! The broker parses a request as a [`RequestView`], which neither allocates nor copies records,
//! and responds with [`RequestView::encode_response`]. Clients use the owned [`Request`] and
//! [`Response`].
//!
//! A request with `acks=0` gets no response.

mod message;
mod view;

pub use message::{
    LEADER_VERSION, PartitionData, PartitionResponse, RecordError, Request, Response, TopicData,
    TopicResponse,
};
pub use view::{Partition, RequestView, Topic};
