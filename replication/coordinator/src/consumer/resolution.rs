//! Finds the topics that a pattern gives each of its subscribers, in steps of bounded cost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use types::TopicName;

use crate::catalog::{Catalog, CatalogChange, Subscriber};
use crate::pattern::Pattern;
use crate::record::{Matches, TopicNames, text_bytes};
use crate::text::Text;

/// The work of compiling a simple pattern.
const COMPILE_WORK: usize = 256;

/// The factor by which other patterns can be slower than simple ones.
const COSTLY_FACTOR: usize = 512;

/// The size limit of one subscriber's topics, so that their record fits in a batch.
const VIEW_BYTES_MAX: usize = 5 << 19;

/// The matching topics that each subscriber of a pattern may describe.
pub(crate) type Views = BTreeMap<Subscriber, TopicNames>;

/// The work that a slice may still do.
pub(crate) struct Budget {
    left: usize,
    is_strict: bool,
}

impl Budget {
    /// Refuses any step that does not fit.
    pub(crate) fn at_most(left: usize) -> Self {
        let is_strict = true;
        Self { left, is_strict }
    }

    /// Lets the last step exceed the budget.
    pub(crate) fn at_least_one_step(left: usize) -> Self {
        let is_strict = false;
        Self { left, is_strict }
    }

    pub(super) fn is_strict(&self) -> bool {
        self.is_strict
    }

    pub(super) fn spend(&mut self, work: usize) -> Option<()> {
        let fits = self.left >= if self.is_strict { work } else { 1 };
        fits.then(|| self.left = self.left.saturating_sub(work))
    }
}

/// The memory that a group's matches may still take. Equal lists share theirs.
#[derive(Debug)]
pub(super) struct Room {
    free_bytes: usize,
    /// The memory of the admitted lists, including those that did not fit.
    pub(super) used_bytes: usize,
    lists: BTreeSet<TopicNames>,
    pub(super) was_exceeded: bool,
}

impl Room {
    pub(super) fn new(free_bytes: usize) -> Self {
        Self {
            free_bytes,
            used_bytes: 0,
            lists: BTreeSet::new(),
            was_exceeded: false,
        }
    }

    /// Admits a list, or if it does not fit, the part of it that is already stored.
    fn admit(&mut self, mut list: TopicNames, stored: Option<&Matches>) -> TopicNames {
        let size = text_bytes(list.iter());
        let is_stored = |name: &Text| stored.is_some_and(|it| it.topics.contains(name));
        if size <= self.free_bytes.min(VIEW_BYTES_MAX) {
            self.free_bytes -= size;
        } else if !list.iter().all(is_stored) {
            self.was_exceeded = true;
            Arc::make_mut(&mut list).retain(is_stored);
        }
        self.used_bytes += text_bytes(list.iter());
        list
    }

    fn share(&mut self, list: TopicNames) -> TopicNames {
        let shared = self.lists.get(&list).cloned().unwrap_or(list);
        self.lists.insert(Arc::clone(&shared));
        shared
    }
}

#[derive(Debug)]
pub(super) struct Resolution {
    pub(super) text: Text,
    stored: Option<Arc<Matches>>,
    /// The subscribers that remain, each with its previous view.
    remaining: Vec<(Subscriber, Option<TopicNames>)>,
    /// The pattern, if it is valid, and its cost relative to a simple one.
    compiled: Option<(Option<Pattern>, usize)>,
    /// The last name that was matched.
    cursor: Option<TopicName>,
    is_matched: bool,
    matched: BTreeSet<Text>,
    views: Views,
    /// Each view so far, and what [`Room::admit`] has made of it.
    admitted: BTreeMap<TopicNames, TopicNames>,
    pub(super) has_changed: bool,
}

impl Resolution {
    pub(super) fn new(
        text: &Text,
        stored: Option<Arc<Matches>>,
        subscribers: Vec<(Subscriber, Option<TopicNames>)>,
    ) -> Self {
        Self {
            text: text.clone(),
            stored,
            remaining: subscribers,
            compiled: None,
            cursor: None,
            is_matched: false,
            matched: BTreeSet::new(),
            views: Views::new(),
            admitted: BTreeMap::new(),
            has_changed: false,
        }
    }

    pub(super) fn pause(&mut self) {
        self.compiled = None;
    }

    /// Returns the views once they are complete.
    pub(super) fn advance(
        &mut self,
        catalog: &dyn Catalog,
        change: Option<&CatalogChange>,
        room: &mut Room,
        budget: &mut Budget,
    ) -> Option<Views> {
        let none = BTreeSet::new();
        let changed = match change {
            None => Some(&none),
            Some(CatalogChange::Topics(names)) => Some(&**names),
            Some(CatalogChange::Everything) => None,
        };
        if !self.is_matched {
            let are_all_known = self.remaining.iter().all(|it| it.1.is_some());
            self.match_names(catalog, changed.filter(|_| are_all_known), budget)?;
            (self.is_matched, self.compiled) = (true, None);
        }
        while let Some((_, previous)) = self.remaining.last() {
            budget.spend(1 + self.matched.len() + previous.as_ref().map_or(0, |it| it.len()))?;
            let (subscriber, previous) = self.remaining.pop()?;
            let is_visible = |it: &&Text| {
                catalog.topic(it.as_str()).is_some()
                    && catalog.may_describe(&subscriber, it.as_str())
            };
            let visible = self.matched.iter().filter(is_visible);
            let kept = previous.iter().flat_map(|it| it.iter());
            let kept = kept.filter(|it| changed.is_some_and(|names| !names.contains(it.as_str())));
            let view = room.share(Arc::new(visible.chain(kept).cloned().collect()));
            let admitted = self.admitted.entry(view);
            let view = admitted
                .or_insert_with_key(|it| room.admit(Arc::clone(it), self.stored.as_deref()));
            self.has_changed |= previous.as_ref() != Some(view);
            self.views.insert(subscriber, Arc::clone(view));
        }
        Some(std::mem::take(&mut self.views))
    }

    /// Matches the given names, or else those of all topics.
    fn match_names(
        &mut self,
        catalog: &dyn Catalog,
        names: Option<&BTreeSet<TopicName>>,
        budget: &mut Budget,
    ) -> Option<()> {
        loop {
            let after = self.cursor.as_ref();
            let start = after.map_or(Bound::Unbounded, Bound::Excluded);
            let next = match names {
                Some(names) => (names
                    .range::<TopicName, _>((start, Bound::Unbounded))
                    .next())
                .cloned(),
                None => catalog.topic_after(after),
            };
            let Some(name) = next else {
                return Some(());
            };
            if self.compiled.is_none() {
                self.compiled = Some(compile(self.text.as_str(), budget)?);
            }
            let (pattern, factor) = self.compiled.as_ref()?;
            // A slice matches at least one name, or pauses could keep it compiling for ever.
            let work = factor * (1 + name.as_str().len() / 4);
            if budget.is_strict() {
                budget.spend(work)?;
            }
            // An earlier release may have accepted a pattern that is invalid now.
            let is_stored = || (self.stored.iter()).any(|it| it.topics.contains(name.as_str()));
            if (pattern.as_ref()).map_or_else(is_stored, |it| it.matches(name.as_str())) {
                self.matched.extend(name.as_str().parse::<Text>());
            }
            self.cursor = Some(name);
            if !budget.is_strict() {
                budget.spend(work)?;
            }
        }
    }
}

fn compile(text: &str, budget: &mut Budget) -> Option<(Option<Pattern>, usize)> {
    budget.spend(COMPILE_WORK)?;
    if let Some(pattern) = Pattern::simple(text) {
        return Some((Some(pattern), 1));
    }
    if budget.is_strict() {
        return None;
    }
    budget.left = 0;
    Some((Pattern::for_topics(text).ok(), COSTLY_FACTOR))
}
