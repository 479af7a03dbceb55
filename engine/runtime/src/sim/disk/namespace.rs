//! The directory tree, both as lookups see it and as a power failure could leave it.
//!
//! Changes since a directory's last sync are kept in order. In a power failure, each one
//! independently survives or is lost. POSIX guarantees no more, so a caller that needs two changes
//! ordered must sync between them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path};

use super::super::rng::Rng;
use super::content::Survival;
use super::inode::Inode;

/// Identifies a directory or file. IDs are assigned sequentially and never reused.
pub(crate) type NodeId = u64;

const ROOT: NodeId = 0;

#[derive(Debug, Default)]
struct Directory {
    current: BTreeMap<String, NodeId>,
    durable: BTreeMap<String, NodeId>,
}

#[derive(Debug)]
enum Node {
    Directory(Directory),
    File(Inode),
}

/// A name within a directory. The entry need not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dentry {
    directory: NodeId,
    name: String,
}

#[derive(Clone, Debug)]
enum Change {
    Add {
        to: Dentry,
        node: NodeId,
    },
    Remove {
        from: Dentry,
        node: NodeId,
    },
    Move {
        from: Dentry,
        to: Dentry,
        node: NodeId,
    },
}

impl Change {
    fn touches(&self, directory: NodeId) -> bool {
        match self {
            Self::Add { to: dentry, .. } | Self::Remove { from: dentry, .. } => {
                dentry.directory == directory
            }
            Self::Move { from, to, .. } => from.directory == directory || to.directory == directory,
        }
    }

    fn node(&self) -> NodeId {
        match self {
            Self::Add { node, .. } | Self::Remove { node, .. } | Self::Move { node, .. } => *node,
        }
    }
}

/// The directory tree of one disk.
#[derive(Debug)]
pub(crate) struct Namespace {
    nodes: BTreeMap<NodeId, Node>,
    /// Unsynced changes with their stamps, oldest first.
    pending: Vec<(u64, Change)>,
    next: NodeId,
    stamp: u64,
}

impl Default for Namespace {
    fn default() -> Self {
        let root = Node::Directory(Directory::default());
        Self {
            nodes: BTreeMap::from([(ROOT, root)]),
            pending: Vec::new(),
            next: ROOT + 1,
            stamp: 0,
        }
    }
}

impl Namespace {
    /// Returns the stamp of the latest change. A sync that begins now covers changes up to it.
    pub(crate) fn stamp(&self) -> u64 {
        self.stamp
    }

    /// Resolves a path to its node.
    pub(crate) fn find(&self, path: &Path) -> io::Result<NodeId> {
        let mut node = ROOT;
        for name in names(path)? {
            let directory = self.directory(node)?;
            node = *directory.current.get(name).ok_or_else(not_found)?;
        }
        Ok(node)
    }

    /// Resolves a path's parent directory. The last component need not exist.
    pub(crate) fn dentry(&self, path: &Path) -> io::Result<Dentry> {
        let name = names(path)?.pop().ok_or(io::ErrorKind::InvalidInput)?;
        let parent = path.parent().unwrap_or_else(|| Path::new("/"));
        let directory = self.find(parent)?;
        self.directory(directory)?;
        Ok(Dentry {
            directory,
            name: name.to_owned(),
        })
    }

    pub(crate) fn file(&self, node: NodeId) -> io::Result<&Inode> {
        match self.nodes.get(&node) {
            Some(Node::File(inode)) => Ok(inode),
            Some(Node::Directory(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(not_found()),
        }
    }

    pub(crate) fn is_directory(&self, node: NodeId) -> bool {
        matches!(self.nodes.get(&node), Some(Node::Directory(_)))
    }

    /// Returns a directory's entries, sorted by name.
    pub(crate) fn list(&self, node: NodeId) -> io::Result<&BTreeMap<String, NodeId>> {
        Ok(&self.directory(node)?.current)
    }

    /// Adds a file. Fails if the name exists.
    pub(crate) fn add_file(&mut self, dentry: Dentry, inode: Inode) -> io::Result<NodeId> {
        self.add(dentry, Node::File(inode))
    }

    /// Adds a directory. Fails if the name exists.
    pub(crate) fn add_directory(&mut self, dentry: Dentry) -> io::Result<NodeId> {
        self.add(dentry, Node::Directory(Directory::default()))
    }

    /// Unlinks a file or an empty directory.
    pub(crate) fn remove(&mut self, dentry: &Dentry) -> io::Result<()> {
        let node = self.at(dentry)?;
        if let Some(Node::Directory(directory)) = self.nodes.get(&node)
            && !directory.current.is_empty()
        {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.directory_mut(dentry.directory)?
            .current
            .remove(&dentry.name);
        self.unlink(node);
        let from = dentry.clone();
        self.record(Change::Remove { from, node });
        Ok(())
    }

    /// Removes a directory recursively, deepest entries first.
    pub(crate) fn remove_all(&mut self, dentry: &Dentry) -> io::Result<()> {
        let top = self.at(dentry)?;
        self.directory(top)?;
        // Collect parents before children, then remove them in reverse order.
        let mut order = vec![dentry.clone()];
        let mut seen = 0;
        while seen < order.len() {
            let node = self.at(&order[seen])?;
            if let Ok(directory) = self.directory(node) {
                let below = directory.current.keys().map(|name| Dentry {
                    directory: node,
                    name: name.clone(),
                });
                order.extend(below);
            }
            seen += 1;
        }
        while let Some(dentry) = order.pop() {
            self.remove(&dentry)?;
        }
        Ok(())
    }

    /// Renames a node, replacing any file at the destination.
    pub(crate) fn rename(&mut self, from: &Dentry, to: &Dentry) -> io::Result<()> {
        let node = self.at(from)?;
        if from == to {
            return Ok(());
        }
        if let Ok(replaced) = self.at(to) {
            if self.is_directory(replaced) {
                return Err(io::ErrorKind::IsADirectory.into());
            }
            self.unlink(replaced);
        }
        self.directory_mut(from.directory)?
            .current
            .remove(&from.name);
        self.directory_mut(to.directory)?
            .current
            .insert(to.name.clone(), node);
        self.record(Change::Move {
            from: from.clone(),
            to: to.clone(),
            node,
        });
        Ok(())
    }

    /// Makes a directory's changes up to `stamp` durable.
    pub(crate) fn sync_to(&mut self, directory: NodeId, stamp: u64) {
        let (synced, pending) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|(at, change)| *at <= stamp && change.touches(directory));
        self.pending = pending;
        let synced: Vec<(u64, Change)> = synced;
        let removes = synced
            .iter()
            .any(|(_, change)| !matches!(change, Change::Add { .. }));
        for (_, change) in synced {
            self.make_durable(&change);
        }
        if removes {
            self.collect();
        }
    }

    /// Simulates a power failure by choosing which unsynced changes survive.
    pub(crate) fn fail_power(&mut self, rng: &mut Rng, survival: Survival) {
        for (_, change) in std::mem::take(&mut self.pending) {
            if survival.survives(rng) {
                self.make_durable(&change);
            }
        }
        for node in self.nodes.values_mut() {
            if let Node::Directory(directory) = node {
                directory.current = directory.durable.clone();
            }
        }
        self.collect();
        for node in self.nodes.values() {
            if let Node::File(inode) = node {
                inode.link();
            }
        }
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &Inode> {
        self.nodes.values().filter_map(|node| match node {
            Node::File(inode) => Some(inode),
            Node::Directory(_) => None,
        })
    }

    fn add(&mut self, to: Dentry, node: Node) -> io::Result<NodeId> {
        let id = self.next;
        let directory = self.directory_mut(to.directory)?;
        if directory.current.contains_key(&to.name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        directory.current.insert(to.name.clone(), id);
        self.next += 1;
        self.nodes.insert(id, node);
        self.record(Change::Add { to, node: id });
        Ok(id)
    }

    fn record(&mut self, change: Change) {
        self.stamp += 1;
        self.pending.push((self.stamp, change));
    }

    fn make_durable(&mut self, change: &Change) {
        match change {
            Change::Add { to, node } => self.set_durable(to, Some(*node)),
            Change::Remove { from, node } => self.clear_durable(from, *node),
            Change::Move { from, to, node } => {
                // If the creation under the old name is still pending, it must not be applied
                // later.
                self.pending.retain(|(_, earlier)| {
                    !matches!(earlier, Change::Add { to, node: added } if to == from && added == node)
                });
                self.clear_durable(from, *node);
                self.set_durable(to, Some(*node));
            }
        }
    }

    fn set_durable(&mut self, dentry: &Dentry, node: Option<NodeId>) {
        // The directory may have been removed.
        if let Some(Node::Directory(directory)) = self.nodes.get_mut(&dentry.directory) {
            match node {
                Some(node) => directory.durable.insert(dentry.name.clone(), node),
                None => directory.durable.remove(&dentry.name),
            };
        }
    }

    fn clear_durable(&mut self, dentry: &Dentry, node: NodeId) {
        let held = match self.nodes.get(&dentry.directory) {
            Some(Node::Directory(directory)) => directory.durable.get(&dentry.name).copied(),
            _ => None,
        };
        if held == Some(node) {
            self.set_durable(dentry, None);
        }
    }

    /// Drops nodes that can no longer be reached by any name. Open files stay alive through their
    /// handles.
    fn collect(&mut self) {
        let mut reachable = BTreeSet::from([ROOT]);
        let mut frontier = vec![ROOT];
        frontier.extend(self.pending.iter().map(|(_, change)| change.node()));
        while let Some(node) = frontier.pop() {
            reachable.insert(node);
            let Some(Node::Directory(directory)) = self.nodes.get(&node) else {
                continue;
            };
            let below = directory.current.values().chain(directory.durable.values());
            frontier.extend(below.filter(|node| !reachable.contains(node)));
        }
        self.nodes.retain(|id, node| {
            let kept = reachable.contains(id);
            if let (Node::File(inode), false) = (node, kept) {
                inode.unlink();
            }
            kept
        });
    }

    fn at(&self, dentry: &Dentry) -> io::Result<NodeId> {
        let directory = self.directory(dentry.directory)?;
        directory
            .current
            .get(&dentry.name)
            .copied()
            .ok_or_else(not_found)
    }

    fn unlink(&self, node: NodeId) {
        if let Some(Node::File(inode)) = self.nodes.get(&node) {
            inode.unlink();
        }
    }

    fn directory(&self, node: NodeId) -> io::Result<&Directory> {
        match self.nodes.get(&node) {
            Some(Node::Directory(directory)) => Ok(directory),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(not_found()),
        }
    }

    fn directory_mut(&mut self, node: NodeId) -> io::Result<&mut Directory> {
        match self.nodes.get_mut(&node) {
            Some(Node::Directory(directory)) => Ok(directory),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(not_found()),
        }
    }
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

/// Splits a path into its components. A relative path is resolved from the root.
fn names(path: &Path) -> io::Result<Vec<&str>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => {
                names.push(name.to_str().ok_or(io::ErrorKind::InvalidInput)?);
            }
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(io::ErrorKind::InvalidInput.into());
            }
        }
    }
    Ok(names)
}
