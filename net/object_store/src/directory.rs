//! A directory as a store. Each key is the path of a file.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;

use bytes::Bytes;
use types::ByteCount;

use crate::error::{Cause, Error};
use crate::request::{Listing, Page, Range, Request, Response, random_name};

/// As in S3.
const PAGE_LENGTH_MAX: usize = if cfg!(test) { 3 } else { 1_000 };

/// Objects have the same records as segments, and so the same permissions.
const PERMISSIONS: u32 = 0o640;

/// Files are written in the root under this prefix, and then renamed.
const TEMPORARY_PREFIX: &str = ".upload-";

/// A temporary file of this age was left by a crash. A younger one may belong to another node.
const TEMPORARY_AGE_MAX: Duration = Duration::from_hours(1);

pub(crate) struct Directory {
    root: PathBuf,
    /// Whether a request has found the cluster's directory.
    was_mounted: AtomicBool,
}

impl Directory {
    pub(crate) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            was_mounted: AtomicBool::new(false),
        }
    }

    pub(crate) fn execute(
        &self,
        request: &Request,
        buffer: &mut Vec<u8>,
    ) -> Result<Response, Error> {
        let path = self.root.join(request.name());
        let result = match request {
            Request::Put { parts, .. } => self.put(request, &path, parts).map(|()| Response::Done),
            Request::Get { range, .. } => match get(&path, *range, buffer) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    match self.check_mounted(request) {
                        Ok(()) => return Err(Error::Missing),
                        Err(error) => Err(error),
                    }
                }
                result => result.map(Response::Bytes),
            },
            Request::List {
                prefix,
                listing,
                token,
            } => {
                let mut names = Vec::new();
                let listed =
                    self.list(prefix, *listing, token.as_deref().unwrap_or(""), &mut names);
                let next = names
                    .last()
                    .filter(|_| names.len() == PAGE_LENGTH_MAX)
                    .cloned();
                listed
                    .and_then(|()| self.check_mounted(request))
                    .map(|()| Response::Page(Page { names, next }))
            }
            Request::Delete { .. } => self.delete(request, &path).map(|()| Response::Done),
        };
        result.map_err(|error| {
            Error::failed(Cause::Directory, format!("{}: {error}", path.display()))
        })
    }

    /// Fails if the request relies on the cluster's directory, and that is missing. A mount point
    /// outlasts its file system, and a later mount would hide what was written below it.
    ///
    /// Only a claim or a probe may create that directory, and not once it has been there.
    fn check_mounted(&self, request: &Request) -> io::Result<()> {
        let cluster = request.name().split('/').next().unwrap_or_default();
        // Read before the lookup, because another thread may create the directory after that.
        let was_mounted = self.was_mounted.load(Acquire);
        if self.root.join(cluster).try_exists()? {
            self.was_mounted.store(true, Release);
        } else if request.is_in_tier() || (matches!(request, Request::Put { .. }) && was_mounted) {
            return Err(io::Error::other("the cluster's directory is missing"));
        }
        Ok(())
    }

    fn put(&self, request: &Request, path: &Path, parts: &[Bytes]) -> io::Result<()> {
        self.check_mounted(request)?;
        // The root's parent is not created, because a missing one is probably not mounted.
        match fs::create_dir(&self.root) {
            Ok(()) => sync(&self.root.join(".."))?,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        if !request.is_in_tier() {
            self.remove_abandoned();
        }
        let temporary = self
            .root
            .join(format!("{TEMPORARY_PREFIX}{}", random_name()));
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(PERMISSIONS)
            .open(&temporary)?;
        let written = (parts.iter().try_for_each(|part| file.write_all(part)))
            .and_then(|()| file.sync_data())
            // The first check may have preceded an unmount, which the open file now prevents.
            .and_then(|()| self.check_mounted(request))
            .and_then(|()| path.parent().map_or(Ok(()), fs::create_dir_all))
            .and_then(|()| fs::rename(&temporary, path));
        if written.is_err() {
            fs::remove_file(&temporary).ok();
        }
        written?;
        // Whoever has created one of these directories may not have synced its parent yet.
        self.parents(path).chain([&*self.root]).try_for_each(sync)
    }

    fn remove_abandoned(&self) {
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let modified = entry.metadata().and_then(|it| it.modified());
            let is_old =
                modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > TEMPORARY_AGE_MAX));
            if is_old
                && entry
                    .file_name()
                    .to_string_lossy()
                    .starts_with(TEMPORARY_PREFIX)
            {
                fs::remove_file(entry.path()).ok();
            }
        }
    }

    /// Adds the names that follow `after` in order, until the page is full.
    fn list(
        &self,
        prefix: &str,
        listing: Listing,
        after: &str,
        page: &mut Vec<String>,
    ) -> io::Result<()> {
        let entries = match fs::read_dir(self.root.join(prefix)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
            names.extend(
                entry
                    .file_name()
                    .to_str()
                    .map(|name| format!("{prefix}{name}{slash}")),
            );
        }
        names.sort_unstable();
        for name in names {
            let (is_directory, follows) = (name.ends_with('/'), *name > *after);
            match listing {
                _ if page.len() == PAGE_LENGTH_MAX => break,
                Listing::Keys if is_directory && (follows || after.starts_with(&name)) => {
                    self.list(&name, listing, after, page)?;
                }
                _ if follows && is_directory == (listing == Listing::Prefixes) => page.push(name),
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes a file, and the directories that this leaves empty.
    fn delete(&self, request: &Request, path: &Path) -> io::Result<()> {
        let is_absent = |error: &io::Error| error.kind() == ErrorKind::NotFound;
        match fs::remove_file(path) {
            Err(error) if is_absent(&error) => self.check_mounted(request)?,
            removed => removed?,
        }
        match path.parent().map_or(Ok(()), sync) {
            Err(error) if !is_absent(&error) => Err(error),
            _ => {
                self.parents(path).try_for_each(fs::remove_dir).ok();
                Ok(())
            }
        }
    }

    /// Iterates over the directories between a file and the root, from the inside out.
    fn parents<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        let parents = path.ancestors().skip(1);
        parents.take_while(|&it| it != self.root && it.starts_with(&self.root))
    }
}

fn get(path: &Path, range: Range, buffer: &mut Vec<u8>) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let range = range.within(file.metadata()?.len());
    buffer.resize(ByteCount(range.end - range.start).as_usize(), 0);
    file.read_exact_at(buffer, range.start)?;
    Ok(std::mem::take(buffer).into())
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
