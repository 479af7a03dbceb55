//! The blocking client of a real store, and the threads on which a shard runs it.

use std::pin::Pin;
use std::sync::Arc;

use runtime::BackgroundThreads;

use crate::directory::Directory;
use crate::error::{Cause, Error};
use crate::request::{Backend, Operation, Request, Response};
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
            Self::S3(bucket) => bucket.execute(request),
            Self::Directory(directory) => directory.execute(request),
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
        let threads = match request.operation() {
            Operation::Get => &self.readers,
            Operation::Put | Operation::List | Operation::Delete => &self.writers,
        };
        let client = Arc::clone(&self.client);
        Box::pin(async move {
            let result = threads.run(move || client.execute(&request)).await;
            result.map_err(|error| {
                Error::failed(
                    Cause::Unavailable,
                    format!("cannot start a request: {error}"),
                )
            })?
        })
    }
}
