//! Limits the log lines that clients can cause, and counts those that it suppresses.
//!
//! Each kind of line has a limit for each address and user, within that for each client ID, and
//! within that for each subject. A client can make up subjects and client IDs, but that only uses up
//! the limit of its own address and user.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::net::IpAddr;
use std::time::Duration;

use types::{ClientId, Monotonic, Principal};

/// The time for which lines count against the limits.
const WINDOW: Duration = Duration::from_mins(1);

/// The number of characters of a client's text that are logged.
const TEXT_LENGTH_MAX: usize = 300;

/// The client that has caused a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedClient {
    pub id: ClientId,
    /// It is unknown for a group member that a coordinator has loaded from its log.
    pub user: Option<Principal>,
    pub address: IpAddr,
}

impl LoggedClient {
    pub fn user_name(&self) -> Option<&str> {
        self.user.as_ref().map(|it| loggable(it.name()))
    }
}

/// Cuts a client's text to the length that is logged. The log's writer escapes it.
pub fn loggable(text: &str) -> &str {
    let end = text.char_indices().nth(TEXT_LENGTH_MAX);
    end.map_or(text, |(end, _)| &text[..end])
}

/// The numbers of lines in a minute.
#[derive(Clone, Copy, Debug)]
pub struct LogLimits {
    pub subject: u32,
    pub client: u32,
    /// The limit of an address and user. The node itself counts as one.
    pub source: u32,
    /// The limit of all kinds and sources together. As many sources again may then log their first
    /// line of a kind.
    pub total: u32,
}

/// The lines of one kind and client that were not logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suppressed {
    pub kind: &'static str,
    /// Its ID is empty if the lines are from several clients of that address and user. It is `None`
    /// for the node's own lines, and for sources beyond the total limit.
    pub client: Option<LoggedClient>,
    pub count: u64,
}

/// The state of the limits. Only an admitted line adds to it, so the total limit bounds its size.
#[derive(Debug)]
pub struct LogLimiter {
    limits: LogLimits,
    /// The time of the window's first line.
    since: Option<Monotonic>,
    total: u32,
    /// The admitted lines of each source, client and subject, by its hash.
    admitted: BTreeMap<u64, u32>,
    suppressed: BTreeMap<u64, Suppressed>,
}

impl LogLimiter {
    pub fn new(limits: LogLimits) -> Self {
        Self {
            limits,
            since: None,
            total: 0,
            admitted: BTreeMap::new(),
            suppressed: BTreeMap::new(),
        }
    }

    /// Returns whether a line may be logged, and otherwise counts it.
    pub fn admit(
        &mut self,
        now: Monotonic,
        kind: &'static str,
        client: Option<&LoggedClient>,
        subject: impl Hash,
    ) -> bool {
        self.since.get_or_insert(now);
        let of_source = hash((kind, client.map(|it| (it.address, it.user_name()))));
        let of_client = hash((of_source, client.map(|it| &it.id)));
        let of_subject = hash((of_client, subject, u8::MAX));
        let count = |key| self.admitted.get(&key).copied().unwrap_or(0);
        let limits = self.limits;
        let is_new_source = count(of_source) == 0;
        let is_new_client = count(of_client) == 0;
        if self.total < limits.total * if is_new_source { 2 } else { 1 }
            && count(of_source) < limits.source
            && count(of_client) < limits.client
            && count(of_subject) < limits.subject
        {
            self.total += 1;
            for key in [of_source, of_client, of_subject] {
                *self.admitted.entry(key).or_default() += 1;
            }
            return true;
        }
        // Only those that have a line in the log get a count of their own.
        let key = match (is_new_source, is_new_client) {
            (true, _) => hash(kind),
            (false, true) => of_source,
            (false, false) => of_client,
        };
        let entry = self.suppressed.entry(key).or_insert_with(|| {
            let mut client = client.filter(|_| !is_new_source).cloned();
            if is_new_client && let Some(client) = &mut client {
                client.id = ClientId::sanitised("");
            }
            Suppressed {
                kind,
                client,
                count: 0,
            }
        });
        entry.count += 1;
        false
    }

    /// Ends the window if it is over, and then returns what it has suppressed. Call this every few
    /// seconds.
    pub fn expire(&mut self, now: Monotonic) -> Vec<Suppressed> {
        if self.since.is_some_and(|since| now.since(since) >= WINDOW) {
            return self.finish();
        }
        Vec::new()
    }

    /// Ends the window now, and returns what it has suppressed.
    pub fn finish(&mut self) -> Vec<Suppressed> {
        let ended = std::mem::replace(self, Self::new(self.limits));
        ended.suppressed.into_values().collect()
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const LIMITS: LogLimits = LogLimits {
        subject: 2,
        client: 5,
        source: 10,
        total: 30,
    };

    fn client(address: u32, id: &str) -> LoggedClient {
        LoggedClient {
            id: ClientId::sanitised(id),
            user: Some(Principal::ANONYMOUS),
            address: Ipv4Addr::from_bits(address).into(),
        }
    }

    fn second(count: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(count))
    }

    /// Offers 1,000 lines, each with a client and a subject, and returns how many are admitted.
    fn flood(limiter: &mut LogLimiter, line: impl Fn(u32) -> (LoggedClient, u32)) -> usize {
        let lines = (0..1_000).map(line);
        let admitted = lines.filter(|it| limiter.admit(second(5), "kind", Some(&it.0), it.1));
        admitted.count()
    }

    #[test]
    fn repetitions_are_counted_and_reported_after_a_minute() {
        let mut limiter = LogLimiter::new(LIMITS);
        assert_eq!(flood(&mut limiter, |_| (client(1, "a"), 0)), 2);
        assert_eq!(limiter.expire(second(64)), []);
        let suppressed = Suppressed {
            kind: "kind",
            client: Some(client(1, "a")),
            count: 998,
        };
        assert_eq!(limiter.expire(second(65)), [suppressed]);
        assert_eq!(flood(&mut limiter, |_| (client(1, "a"), 0)), 2);
    }

    #[test]
    fn a_client_that_makes_up_names_hides_no_other() {
        let mut limiter = LogLimiter::new(LIMITS);
        assert_eq!(flood(&mut limiter, |it| (client(1, "a"), it)), 5);
        assert!(limiter.admit(second(5), "kind", Some(&client(1, "b")), 0));
        assert_eq!(flood(&mut limiter, |it| (client(1, &it.to_string()), 0)), 4);
        let mut other_user = client(1, "a");
        other_user.user = Some(Principal::user("u"));
        assert!(limiter.admit(second(5), "kind", Some(&other_user), 0));
        assert!(limiter.admit(second(5), "kind", Some(&client(2, "a")), 0));
        assert!(limiter.admit(second(5), "other", Some(&client(1, "a")), 0));
        assert!(limiter.admit(second(5), "kind", None, 0));
        let mut counts: Vec<_> = (limiter.finish().into_iter())
            .map(|it| (it.client.unwrap(), it.count))
            .collect();
        counts.sort_by_key(|it| it.1);
        assert_eq!(counts, [(client(1, "a"), 995), (client(1, ""), 996)]);
    }

    #[test]
    fn many_addresses_fill_neither_the_log_nor_the_memory() {
        let mut limiter = LogLimiter::new(LIMITS);
        let busy = |it: u32| (client(it % 10, "a"), it);
        assert_eq!(flood(&mut limiter, busy), 30);
        assert_eq!(flood(&mut limiter, |it| (client(10 + it, "a"), 0)), 30);
        assert!(limiter.admitted.len() <= 3 * 60);
        let suppressed = limiter.finish();
        assert_eq!(suppressed.len(), 11);
        assert_eq!(suppressed.iter().map(|it| it.count).sum::<u64>(), 1_940);
    }

    #[test]
    fn long_text_is_cut_between_characters() {
        assert_eq!(loggable(&"é".repeat(40_000)), "é".repeat(300));
        assert_eq!(loggable("short"), "short");
    }
}
