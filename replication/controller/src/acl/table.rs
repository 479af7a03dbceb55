//! All ACLs of a cluster, indexed so that a decision takes a few hash lookups and allocates
//! nothing. Every listing is sorted, so the hashes do not affect any stored or visible order.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;

use types::Principal;

use super::binding::{Acl, Clients, WILDCARD};
use super::filter::{AclFilter, PatternFilter};
use super::kinds::{Operation, PatternType, Permission, ResourceType};

/// The maximum number of ACLs in a cluster.
pub const ACLS_MAX: usize = 100_000;

/// The maximum number of ACLs that one request creates or deletes.
pub const REQUEST_ACLS_MAX: usize = 10_000;

const USER_PREFIX: &str = "User:";

/// The client whose request is decided.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The principal's name, without `User:`.
    pub user: &'a str,
    pub address: IpAddr,
}

/// What the ACLs say about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling<'a> {
    /// This ACL allows the request, and none denies it.
    Allowed(&'a Acl),
    Denied(&'a Acl),
    /// The resource has ACLs, but none of them applies to the request.
    NotAllowed,
    /// No ACL, for any principal, matches the resource.
    NoAcls,
}

/// Has a fixed key, which keeps simulations repeatable. Only administrators choose what is stored.
type Hasher = BuildHasherDefault<DefaultHasher>;

/// An ACL and the hash of its user, which lets a search skip other users without reading their ACLs.
type Entry = (u64, Arc<Acl>);

/// The ACLs of one pattern, sorted by hash and then by ACL. The list is never empty.
type Entries = Vec<Entry>;

#[expect(clippy::disallowed_types, reason = "listings are sorted")]
type ByName = std::collections::HashMap<Box<str>, Entries, Hasher>;

/// The patterns of one resource type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Patterns {
    literal: ByName,
    prefixed: ByName,
    /// The number of prefixed patterns of each length.
    prefix_lengths: BTreeMap<usize, usize>,
}

/// A set of ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_type: [Patterns; ResourceType::ALL.len()],
    length: usize,
}

impl Acls {
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Returns every ACL, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Acl>> {
        self.by_type.iter().flat_map(Patterns::all).flat_map(sorted)
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let entries = self.patterns(acl.resource_type).of(acl.pattern_type);
        let entries = entries.get(acl.name.as_str());
        entries.is_some_and(|entries| search(entries, acl).is_ok())
    }

    /// Adds an ACL, and returns whether it is new.
    pub fn insert(&mut self, acl: Arc<Acl>) -> bool {
        let patterns = &mut self.by_type[acl.resource_type as usize];
        if acl.pattern_type == PatternType::Prefixed
            && !patterns.prefixed.contains_key(acl.name.as_str())
        {
            *patterns.prefix_lengths.entry(acl.name.len()).or_default() += 1;
        }
        let by_name = patterns.of_mut(acl.pattern_type);
        let entries = by_name.entry(acl.name.as_str().into()).or_default();
        let Err(index) = search(entries, &acl) else {
            return false;
        };
        entries.insert(index, (user_hash(&acl), acl));
        self.length += 1;
        true
    }

    /// Removes an ACL, and returns whether it was there.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        let patterns = &mut self.by_type[acl.resource_type as usize];
        let Some(entries) = patterns.of_mut(acl.pattern_type).get_mut(acl.name.as_str()) else {
            return false;
        };
        let Ok(index) = search(entries, acl) else {
            return false;
        };
        entries.remove(index);
        if entries.is_empty() {
            patterns.remove(acl.pattern_type, &acl.name);
        }
        self.length -= 1;
        true
    }

    /// Returns the ACLs that a filter selects. Those with the same pattern are adjacent.
    pub fn matching<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Arc<Acl>> {
        self.candidates(filter).filter(|acl| filter.matches(acl))
    }

    /// Returns a superset of the ACLs that a filter selects. It is small if the filter has a name.
    pub(crate) fn candidates<'a>(
        &'a self,
        filter: &'a AclFilter,
    ) -> impl Iterator<Item = &'a Arc<Acl>> {
        let kinds = ResourceType::ALL.iter().copied();
        let kinds = kinds.filter(|&kind| filter.resource_type.is_none_or(|it| it == kind));
        let entries = kinds.flat_map(|kind| -> Box<dyn Iterator<Item = &'a Entries> + 'a> {
            let patterns = self.patterns(kind);
            match (filter.name.as_deref(), filter.pattern) {
                (None, _) => Box::new(patterns.all()),
                (Some(name), PatternFilter::Match) => Box::new(patterns.applying_to(name)),
                (Some(name), _) => {
                    let named = [patterns.literal.get(name), patterns.prefixed.get(name)];
                    Box::new(named.into_iter().flatten())
                }
            }
        });
        entries.flat_map(sorted)
    }

    /// Decides an operation on one resource. A Deny wins over any Allow.
    pub fn decide<'a>(
        &'a self,
        subject: Subject<'_>,
        operation: Operation,
        (kind, name): (ResourceType, &str),
    ) -> Ruling<'a> {
        let mut ruling = Ruling::NoAcls;
        for entries in self.patterns(kind).applying_to(name) {
            if matches!(ruling, Ruling::NoAcls) {
                ruling = Ruling::NotAllowed;
            }
            for acl in applying(entries, subject, operation) {
                match (acl.permission, ruling) {
                    (Permission::Deny, _) => return Ruling::Denied(acl),
                    (Permission::Allow, Ruling::NotAllowed) => ruling = Ruling::Allowed(acl),
                    (Permission::Allow, _) => {}
                }
            }
        }
        ruling
    }

    /// Decides whether an operation is allowed on at least one possible resource of a type, which
    /// takes an Allow that no single Deny covers. This visits every pattern of the type.
    ///
    /// Returns [`Ruling::NoAcls`] if there is no such Allow and some names have no ACLs.
    pub fn decide_any<'a>(
        &'a self,
        subject: Subject<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> Ruling<'a> {
        let patterns = self.patterns(kind);
        let find = |entries: &'a Entries, permission: Permission| {
            applying(entries, subject, operation).find(|acl| acl.permission == permission)
        };
        let wildcard = patterns.literal.get(WILDCARD);
        if let Some(acl) = wildcard.and_then(|entries| find(entries, Permission::Deny)) {
            return Ruling::Denied(acl);
        }
        let denies = |entries: &'a Entries| find(entries, Permission::Deny).is_some();
        let is_covered = |acl: &Acl| match acl.pattern_type {
            PatternType::Literal if acl.name == WILDCARD => false,
            PatternType::Literal => patterns.applying_to(&acl.name).any(denies),
            PatternType::Prefixed => patterns.prefixes_of(&acl.name).any(denies),
        };
        let mut allows = (patterns.literal.values().chain(patterns.prefixed.values()))
            .filter_map(|entries| find(entries, Permission::Allow));
        match allows.find(|acl| !is_covered(acl)) {
            Some(acl) => Ruling::Allowed(acl),
            None if wildcard.is_some() => Ruling::NotAllowed,
            None => Ruling::NoAcls,
        }
    }

    /// Returns the user that the most specific ACL allows an operation on a resource. The resource
    /// counts toward that user's share if its creator is not known.
    pub fn owner(&self, operation: Operation, kind: ResourceType, name: &str) -> Principal {
        let acls = self.patterns(kind).applying_to(name).flatten();
        let mut users = acls.filter_map(|(_, acl)| {
            allowed_user(acl).filter(|_| acl.operation.covers(acl.permission, operation))
        });
        users.next().map_or(Principal::ANONYMOUS, Principal::user)
    }

    /// Returns whether more than one user is allowed something by name. This may visit every ACL.
    pub fn has_several_users(&self) -> bool {
        let patterns = self.by_type.iter();
        let entries = patterns.flat_map(|it| it.literal.values().chain(it.prefixed.values()));
        let mut users = entries.flatten().filter_map(|(_, acl)| allowed_user(acl));
        let first = users.next();
        users.any(|user| Some(user) != first)
    }

    fn patterns(&self, kind: ResourceType) -> &Patterns {
        &self.by_type[kind as usize]
    }
}

impl Patterns {
    fn of(&self, kind: PatternType) -> &ByName {
        match kind {
            PatternType::Literal => &self.literal,
            PatternType::Prefixed => &self.prefixed,
        }
    }

    fn of_mut(&mut self, kind: PatternType) -> &mut ByName {
        match kind {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    fn remove(&mut self, kind: PatternType, name: &str) {
        self.of_mut(kind).remove(name);
        if kind == PatternType::Prefixed
            && let Some(count) = self.prefix_lengths.get_mut(&name.len())
        {
            *count -= 1;
            if *count == 0 {
                self.prefix_lengths.remove(&name.len());
            }
        }
    }

    /// Returns the literal patterns and then the prefixed ones, each sorted by name.
    fn all(&self) -> impl Iterator<Item = &Entries> {
        [&self.literal, &self.prefixed]
            .into_iter()
            .flat_map(|by_name| {
                let mut patterns: Vec<_> = by_name.iter().collect();
                patterns.sort_unstable_by_key(|&(name, _)| name);
                patterns.into_iter().map(|(_, entries)| entries)
            })
    }

    /// Returns the patterns that match a resource, the most specific first.
    fn applying_to<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Entries> {
        let own = self.literal.get(name).filter(|_| name != WILDCARD);
        let wildcard = self.literal.get(WILDCARD);
        own.into_iter()
            .chain(self.prefixes_of(name))
            .chain(wildcard)
    }

    /// Returns the prefixed patterns that match a name, the longest first.
    fn prefixes_of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Entries> {
        let lengths = self.prefix_lengths.range(..=name.len()).rev();
        lengths.filter_map(move |(&length, _)| self.prefixed.get(name.get(..length)?))
    }
}

fn allowed_user(acl: &Acl) -> Option<&str> {
    let user = acl.principal.strip_prefix(USER_PREFIX)?;
    (acl.permission == Permission::Allow && user != WILDCARD).then_some(user)
}

fn hash(user: &str) -> u64 {
    Hasher::default().hash_one(user)
}

fn user_hash(acl: &Acl) -> u64 {
    acl.principal.strip_prefix(USER_PREFIX).map_or(0, hash)
}

fn search(entries: &[Entry], acl: &Acl) -> Result<usize, usize> {
    let wanted = (user_hash(acl), acl);
    entries.binary_search_by(|(hash, it)| (*hash, it.as_ref()).cmp(&wanted))
}

/// Returns the ACLs of one pattern in ascending order.
fn sorted(entries: &Entries) -> Vec<&Arc<Acl>> {
    let mut acls: Vec<_> = entries.iter().map(|(_, acl)| acl).collect();
    acls.sort_unstable();
    acls
}

/// Returns the ACLs of one pattern that apply to a subject and an operation.
fn applying<'a>(
    entries: &'a [Entry],
    subject: Subject<'_>,
    operation: Operation,
) -> impl Iterator<Item = &'a Acl> {
    let hosts = [Clients::At(subject.address.to_canonical()), Clients::All];
    let of_users = [subject.user, WILDCARD].into_iter().map(move |user| {
        let wanted = hash(user);
        let same_hash = equal_range(entries, |(hash, _)| hash.cmp(&wanted));
        equal_range(same_hash, |(_, acl)| {
            match acl.principal.strip_prefix(USER_PREFIX) {
                Some(name) => name.cmp(user),
                None => acl.principal.as_str().cmp(USER_PREFIX),
            }
        })
    });
    of_users
        .flat_map(move |own| {
            hosts.map(|host| equal_range(own, |(_, acl)| acl.host.clients.cmp(&host)))
        })
        .flatten()
        .map(|(_, acl)| acl.as_ref())
        .filter(move |acl| acl.operation.covers(acl.permission, operation))
}

/// Returns the entries that compare as equal. The end is found by doubling, because most ranges are
/// short.
fn equal_range(entries: &[Entry], compare: impl Fn(&Entry) -> std::cmp::Ordering) -> &[Entry] {
    let rest = &entries[entries.partition_point(|it| compare(it).is_lt())..];
    let mut end = 1;
    while rest.get(end - 1).is_some_and(|it| compare(it).is_eq()) {
        end *= 2;
    }
    let start = end / 2;
    let unsure = &rest[start..(end - 1).min(rest.len())];
    &rest[..start + unsure.partition_point(|it| compare(it).is_eq())]
}
