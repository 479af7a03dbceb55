//! Decides which console query runs next, so that no user takes all workers or the whole queue.
//! This module has no threads.

use std::collections::VecDeque;

use types::Principal;
use types::shares::load;

/// The number of queries of one user that run concurrently. The first page has three that can wait
/// for a failed node.
const RUNNING_MAX: usize = 4;

/// The number of workers, of which the last is only for other users.
pub(super) const THREADS: usize = RUNNING_MAX + 1;

/// The maximum number of one user's queued queries. A browser sends a few at a time.
const WAITING_MAX: usize = 32;

/// Only one query reads records at a time. That of a second user may wait for it on a worker.
const READERS_MAX: usize = 2;

/// The inputs that decide the order of queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) user: Principal,
    pub(super) reads_records: bool,
}

#[derive(Debug)]
pub(super) struct Queue<T> {
    waiting: VecDeque<(Ticket, T)>,
    running: Vec<Ticket>,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            running: Vec::new(),
        }
    }

    /// Adds a query, or returns it if its user has its share of the queue.
    pub(super) fn push(&mut self, ticket: Ticket, query: T) -> Option<T> {
        let own = self.waiting.iter().filter(|it| it.0.user == ticket.user);
        if load(own.count(), self.waiting.len()) >= WAITING_MAX {
            return Some(query);
        }
        self.waiting.push_back((ticket, query));
        None
    }

    /// Starts the first query that may run. Its ticket must be passed to [`Self::finish`].
    pub(super) fn start(&mut self) -> Option<(Ticket, T)> {
        let index = self.waiting.iter().position(|it| self.may_run(&it.0))?;
        let (ticket, query) = self.waiting.remove(index)?;
        // The user's other queries go to the back, so users take turns.
        (self.waiting.make_contiguous()).sort_by_key(|it| it.0.user == ticket.user);
        self.running.push(ticket.clone());
        Some((ticket, query))
    }

    /// Notes that a running query reads no more records, and returns its new ticket.
    pub(super) fn end_reading(&mut self, mut ticket: Ticket) -> Ticket {
        self.finish(&ticket);
        ticket.reads_records = false;
        self.running.push(ticket.clone());
        ticket
    }

    pub(super) fn finish(&mut self, ticket: &Ticket) {
        if let Some(index) = self.running.iter().position(|it| it == ticket) {
            self.running.swap_remove(index);
        }
    }

    fn may_run(&self, ticket: &Ticket) -> bool {
        let own = self.running.iter().filter(|it| it.user == ticket.user);
        let readers = self.running.iter().filter(|it| it.reads_records);
        let may_read = || readers.count() < READERS_MAX && !self.running.contains(ticket);
        load(own.count(), self.running.len()) < RUNNING_MAX && (!ticket.reads_records || may_read())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(user: &str, reads_records: bool) -> Ticket {
        Ticket {
            user: Principal::user(user),
            reads_records,
        }
    }

    fn start_all(queue: &mut Queue<&'static str>) -> Vec<&'static str> {
        std::iter::from_fn(|| Some(queue.start()?.1)).collect()
    }

    #[test]
    fn one_user_takes_neither_all_workers_nor_the_whole_queue() {
        let mut queue = Queue::new();
        let refused = (0..50).filter_map(|_| queue.push(ticket("alice", false), "a"));
        assert_eq!(refused.count(), 50 - WAITING_MAX);
        assert_eq!(queue.push(ticket("bob", false), "b"), None);
        assert_eq!(start_all(&mut queue), ["a", "b", "a", "a", "a"]);
        queue.finish(&ticket("bob", false));
        assert!(start_all(&mut queue).is_empty());
        assert_eq!(queue.push(ticket("bob", false), "b"), None);
        assert_eq!(start_all(&mut queue), ["b"]);
    }

    #[test]
    fn searches_wait_in_the_queue_and_not_on_workers() {
        let mut queue = Queue::new();
        for user in ["alice", "alice", "bob", "carol"] {
            assert_eq!(queue.push(ticket(user, true), user), None);
        }
        assert_eq!(queue.push(ticket("alice", false), "overview"), None);
        assert_eq!(start_all(&mut queue), ["alice", "bob", "overview"]);
        queue.end_reading(ticket("alice", true));
        assert_eq!(start_all(&mut queue), ["carol"]);
    }
}
