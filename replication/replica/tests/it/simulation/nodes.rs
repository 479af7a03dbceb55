//! Sets of brokers, by index.

/// The maximum number of brokers.
pub(crate) const NODES_MAX: usize = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Nodes(u8);

impl Nodes {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn first(count: usize) -> Self {
        (0..count).fold(Self::NONE, Self::with)
    }

    pub(crate) fn one(node: usize) -> Self {
        Self::NONE.with(node)
    }

    pub(crate) fn with(self, node: usize) -> Self {
        Self(self.0 | 1 << node)
    }

    pub(crate) fn or(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub(crate) fn and(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    pub(crate) fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub(crate) fn has(self, node: usize) -> bool {
        self.0 >> node & 1 == 1
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn count(self) -> usize {
        usize::try_from(self.0.count_ones()).unwrap()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..NODES_MAX).filter(move |&node| self.has(node))
    }
}
