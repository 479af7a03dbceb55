//! Snapshots, restores and corrupts a disk from outside its host. These operations take no virtual
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use types::ByteCount;

use super::content::Content;
use super::inode::Inode;
use super::namespace::{Namespace, NodeId};
use super::volume::Disk;

const ROOT: &str = "/";

/// The content of a disk at one instant. The default is an empty disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskImage {
    directories: BTreeSet<PathBuf>,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// A file without an entry is born when the image is restored.
    births: BTreeMap<PathBuf, u64>,
}

impl DiskImage {
    /// Replaces a directory's subtree with the same subtree of another image.
    pub fn replace_directory(&mut self, directory: &Path, other: &Self) {
        let is_below = |path: &Path| path.starts_with(directory);
        self.directories.retain(|path| !is_below(path));
        self.files.retain(|path, _| !is_below(path));
        let directories = other.directories.iter().filter(|path| is_below(path));
        self.directories.extend(directories.cloned());
        for (path, bytes) in other.files.iter().filter(|(path, _)| is_below(path)) {
            self.files.insert(path.clone(), bytes.clone());
        }
        self.births.retain(|path, _| !is_below(path));
        let births = other.births.iter().filter(|(path, _)| is_below(path));
        (self.births).extend(births.map(|(path, &born)| (path.clone(), born)));
    }

    /// Turns the snapshot of a volume into an archive, whose files a restore creates again.
    #[must_use]
    pub fn into_archive(mut self) -> Self {
        self.births.clear();
        self
    }
}

impl Disk {
    pub(crate) fn copy(&self) -> DiskImage {
        let mut image = DiskImage::default();
        for (path, inode) in self.walk() {
            if let Some(inode) = inode {
                let state = inode.lock();
                let bytes = (state.content).read(0, ByteCount(state.content.size()).as_usize());
                image.births.insert(path.clone(), state.born);
                image.files.insert(path, bytes);
            } else {
                image.directories.insert(path);
            }
        }
        image
    }

    pub(crate) fn restore(&self, image: &DiskImage) {
        let entries = self.walk();
        let mut names = self.names.borrow_mut();
        let mut parents: BTreeSet<NodeId> = BTreeSet::new();
        let mut dentry = |names: &Namespace, path: &Path| {
            parents.extend(path.parent().and_then(|parent| names.find(parent).ok()));
            names.dentry(path).expect("a parent precedes its entries")
        };
        for (path, _) in entries.iter().rev() {
            let dentry = dentry(&names, path);
            names.remove(&dentry).expect("its entries are removed");
        }
        for path in &image.directories {
            let dentry = dentry(&names, path);
            names.add_directory(dentry).expect("the disk was emptied");
        }
        for (path, bytes) in &image.files {
            let inode = self.new_file();
            if let Some(&born) = image.births.get(path) {
                inode.lock().born = born;
            }
            inode.reserve(0, ByteCount::of(bytes).0);
            write_durably(&inode, bytes.clone());
            let dentry = dentry(&names, path);
            names.add_file(dentry, inode).expect("the disk was emptied");
        }
        let stamp = names.stamp();
        for directory in parents {
            names.sync_to(directory, stamp);
        }
    }

    pub(crate) fn files(&self) -> Vec<(PathBuf, u64)> {
        let sized = |(path, inode): (_, Option<Inode>)| Some((path, inode?.lock().content.size()));
        self.walk().into_iter().filter_map(sized).collect()
    }

    pub(crate) fn defects(&self) -> Vec<(PathBuf, u64)> {
        let first = |(path, inode): (PathBuf, Option<Inode>)| {
            Some((path, inode?.lock().content.defects.first()?))
        };
        self.walk().into_iter().filter_map(first).collect()
    }

    /// Panics if the file does not exist.
    pub(crate) fn with_content<T>(&self, path: &Path, work: impl FnOnce(&mut Content) -> T) -> T {
        let names = self.names.borrow();
        let file = names.find(path).and_then(|node| names.file(node));
        let mut state = file.expect("the file exists").lock();
        work(&mut state.content)
    }

    /// Lists all paths, each directory before its entries. Directories have no inode.
    fn walk(&self) -> Vec<(PathBuf, Option<Inode>)> {
        let names = self.names.borrow();
        let root = names.find(Path::new(ROOT)).expect("a disk has a root");
        let mut directories = vec![(PathBuf::from(ROOT), root)];
        let mut found = Vec::new();
        while let Some((parent, directory)) = directories.pop() {
            for (name, &node) in names.list(directory).expect("it is a directory") {
                let path = parent.join(name);
                if names.is_directory(node) {
                    directories.push((path.clone(), node));
                }
                found.push((path, names.file(node).ok().cloned()));
            }
        }
        found
    }
}

fn write_durably(inode: &Inode, bytes: Vec<u8>) {
    let content = &mut inode.lock().content;
    let count = bytes.len();
    let write = content.begin_write(0, bytes);
    content.finish_write(write, count);
    content.sync_to(content.stamp());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::{Crash, Simulation};

    #[test]
    fn a_restored_image_survives_a_power_failure() {
        for seed in 0..10 {
            let simulation = Simulation::new(seed);
            let write = |name: &'static str| {
                move |_: crate::Mesh<(), ()>| async move {
                    crate::create_dir_all(Path::new("/a/b")).await.unwrap();
                    let path = Path::new("/a/b").join(name);
                    crate::write_file_durably(&path, name.as_bytes())
                        .await
                        .unwrap();
                }
            };
            let node = simulation.spawn_node("node", 1, write("old"));
            simulation.join(&node);
            let image = node.copy_disk();
            simulation.restart(&node, write("newer"));
            simulation.join(&node);
            assert_eq!(node.files().len(), 2);

            node.restore_disk(&image);
            simulation.crash(&node, Crash::Power);
            assert_eq!(node.files(), [(PathBuf::from("/a/b/old"), 3)]);
            assert_eq!(node.copy_disk(), image);

            node.corrupt(Path::new("/a/b/old"), 1);
            assert_eq!(
                node.copy_disk().files[Path::new("/a/b/old")],
                [b'o', !b'l', b'd']
            );
        }
    }
}
