//! A slab whose keys are passed through the kernel as epoll or io_uring user data.

/// Stores values under integer keys. A key is reused after its value is removed.
#[derive(Debug)]
pub(super) struct Slots<T> {
    slots: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slots<T> {
    /// Stores a value and returns its key.
    pub(super) fn insert(&mut self, value: T) -> usize {
        let key = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        if let Some(slot) = self.slots.get_mut(key) {
            *slot = Some(value);
        }
        key
    }

    /// Looks up a key in the `u64` form that the kernel returns.
    pub(super) fn get(&self, key: u64) -> Option<&T> {
        let key = usize::try_from(key).ok()?;
        self.slots.get(key)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, key: usize) -> Option<&mut T> {
        self.slots.get_mut(key)?.as_mut()
    }

    pub(super) fn remove(&mut self, key: usize) -> Option<T> {
        let value = self.slots.get_mut(key)?.take()?;
        self.free.push(key);
        Some(value)
    }
}
