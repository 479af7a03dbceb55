//! The blocking client of a real store, and the threads on which a shard runs it.

use std::pin::Pin;
use std::sync::Arc;

use runtime::BackgroundThreads;
use types::ByteCount;
use types::limits::FRAME_SIZE_MAX;

use crate::directory::Directory;
use crate::error::{Cause, Error};
use crate::request::{Backend, Request, Response};
use crate::s3::Bucket;
use crate::settings::Settings;

/// The number of gets that a shard runs at once.
pub(crate) const READS_MAX: usize = 8;

/// The number of other requests that a shard runs at once.
pub(crate) const WRITES_MAX: usize = 4;

pub(crate) enum Client {
    S3(Box<Bucket>),
    Directory(Directory),
}

impl Client {
    pub(crate) fn new(settings: &Settings) -> Self {
        match settings {
            Settings::S3(settings) => {
                Self::S3(Box::new(Bucket::new(settings, READS_MAX + WRITES_MAX)))
            }
            Settings::Directory(root) => Self::Directory(Directory::new(root)),
        }
    }

    pub(crate) fn execute(&self, request: &Request) -> Result<Response, Error> {
        self.execute_into(request, &mut Vec::new())
    }

    /// A successful download takes the memory of `buffer`, which must be empty.
    fn execute_into(&self, request: &Request, buffer: &mut Vec<u8>) -> Result<Response, Error> {
        // Anyone may have put such a name into a listing, and a file system or a proxy would resolve
        // it to another object.
        let name = request.name();
        if name.starts_with('/') || name.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(Error::failed(
                Cause::Rejected,
                format!("{name:?} is not a valid key"),
            ));
        }
        match self {
            Self::S3(bucket) => bucket.execute(request, buffer),
            Self::Directory(directory) => directory.execute(request, buffer),
        }
    }
}

/// The backend of a real store.
pub(crate) struct Threaded {
    client: Arc<Client>,
    readers: BackgroundThreads,
    writers: BackgroundThreads,
}

impl Threaded {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            client: Arc::new(Client::new(settings)),
            readers: BackgroundThreads::new("remote-read", READS_MAX),
            writers: BackgroundThreads::new("remote-write", WRITES_MAX),
        }
    }
}

impl Backend for Threaded {
    fn execute(
        &self,
        request: Request,
    ) -> Pin<Box<dyn Future<Output = Result<Response, Error>> + '_>> {
        let (threads, size) = match &request {
            Request::Get { range, .. } => (&self.readers, range.size()),
            _ => (&self.writers, 0),
        };
        // The shard both allocates and frees every large buffer, including those of the request.
        // See docs/decisions/0017-allocator.md.
        let mut buffer = Vec::with_capacity(ByteCount(size).min(FRAME_SIZE_MAX).as_usize());
        let client = Arc::clone(&self.client);
        Box::pin(async move {
            let work = move || (client.execute_into(&request, &mut buffer), request, buffer);
            let result = threads.run(work).await.map(|(result, ..)| result);
            result.map_err(|error| {
                Error::failed(
                    Cause::Unavailable,
                    format!("cannot start a request: {error}"),
                )
            })?
        })
    }
}
