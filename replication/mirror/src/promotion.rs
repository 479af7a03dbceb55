//! Makes mirrors writable after a complete copy.

use std::time::Duration;

use types::Monotonic;
use types::mirror::SOURCE_KEY;

use super::configs::{self, Described};
use super::machine::{Machine, join_all};
use super::options::{Options, Patience};
use super::readiness::Snapshot;
use super::remote::{Clusters, Name, Place, Remote};
use super::report::{Problem, Promotion, PromotionError, State};
use super::topics::{self, Pair, Relation};
use super::{reads, survey};

/// The longest pause between two looks at the clusters.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Promotes the chosen mirrors once the source has stood still and they have all of it. Topics that
/// are already promoted are left out.
pub fn promote(options: Options, patience: Patience) -> Machine<Result<Promotion, PromotionError>> {
    let clusters = Clusters::new(options);
    Machine::new(clusters.io.clone(), async move {
        let mut watch = Watch {
            clusters: &clusters,
            patience,
            quiet: None,
            has_inspected: false,
        };
        let (names, snapshot, groups_ahead) = watch.run().await.map_err(PromotionError::Refused)?;
        let limit = clusters.options.request_timeout;
        release(&clusters, &names, limit).await?;
        let after = clusters.retry(limit, async || {
            clusters.source.refresh().await?;
            Snapshot::take(&clusters, &names).await
        });
        let unchanged = after.await.and_then(|it| it.check_unchanged(&snapshot));
        unchanged.map_err(PromotionError::SourceMoved)?;
        let ends = snapshot.bounds.iter();
        Ok(Promotion {
            topics: names.iter().map(ToString::to_string).collect(),
            ends: ends
                .map(|(key, it)| ((key.0.to_string(), key.1), it.end))
                .collect(),
            groups: snapshot.group_count(),
            groups_ahead,
            ..Promotion::default()
        })
    })
}

/// The mirrors, the source's state that they equal, and the groups that are ahead.
type Ready = (Vec<Name>, Snapshot, Vec<String>);

enum Obstacle {
    /// Waiting may remove it.
    Passing(Problem),
    Lasting(Problem),
}

impl From<Problem> for Obstacle {
    fn from(problem: Problem) -> Self {
        Self::Passing(problem)
    }
}

struct Watch<'a> {
    clusters: &'a Clusters,
    patience: Patience,
    /// The state of the source, and the time since which it has had that state.
    quiet: Option<(Snapshot, Monotonic)>,
    has_inspected: bool,
}

impl Watch<'_> {
    async fn run(&mut self) -> Result<Ready, Problem> {
        let Clusters { io, options, .. } = self.clusters;
        let (deadline, mut reported) = (io.now().after(self.patience.wait), None);
        loop {
            match self.look().await {
                Ok(Some(ready)) => return Ok(ready),
                Ok(None) => {}
                Err(Obstacle::Passing(problem)) if io.now() < deadline => {
                    if reported.is_none_or(|at| io.now().since(at) >= options.interval) {
                        io.note(format!("waiting: {problem}"));
                        reported = Some(io.now());
                    }
                }
                Err(Obstacle::Passing(problem) | Obstacle::Lasting(problem)) => {
                    return Err(problem);
                }
            }
            io.sleep(PAUSE_MAX.min(options.interval)).await;
            // One broker's metadata may be out of date.
            self.clusters.source.change_broker();
            self.clusters.target.change_broker();
        }
    }

    /// Returns `None` if only the quiet time is missing.
    async fn look(&mut self) -> Result<Option<Ready>, Obstacle> {
        let clusters = self.clusters;
        // Any failure to see the source starts the quiet time again.
        let before = self.quiet.take();
        let quiet_time = before.as_ref().map(|it| clusters.io.now().since(it.1));
        let is_due = quiet_time.is_some_and(|it| it >= self.patience.quiet_for);
        let pairs = topics::discover(clusters).await?;
        if pairs.is_empty() {
            return Err(Obstacle::Lasting(Problem("no topic matches".into())));
        }
        check_direction(&pairs).map_err(Obstacle::Lasting)?;
        // Reading the last batches is expensive, so it happens at the start and at the end.
        if is_due || !self.has_inspected {
            inspect(clusters, &pairs).await?;
            if !std::mem::replace(&mut self.has_inspected, true) {
                for pair in pairs.iter().filter(|it| it.relation == Relation::Ordinary) {
                    let note = format!("{} is not a mirror, and is left as it is", pair.name);
                    clusters.io.note(note);
                }
            }
        }
        let chosen = pairs.iter().filter(|it| it.relation != Relation::Ordinary);
        let chosen: Vec<&Pair> = chosen.collect();
        let names: Vec<Name> = chosen.iter().map(|it| Name::clone(&it.name)).collect();
        let snapshot = Snapshot::take(clusters, &names).await?;
        if names.is_empty() {
            return Ok(Some((names, snapshot, Vec::new())));
        }
        snapshot.check_unused(&clusters.source).await?;
        let since = match before {
            Some((before, since)) => snapshot.check_unchanged(&before).map(|()| since),
            None => Ok(clusters.io.now()),
        };
        // The copy may catch up during the quiet time, which shortens the clients' pause.
        let ahead = match &since {
            Ok(_) => snapshot.check_copied(clusters, &chosen).await,
            Err(problem) => Err(problem.clone()),
        };
        match ahead {
            Ok(ahead) if is_due => Ok(Some((names, snapshot, ahead))),
            other => {
                self.quiet = Some((snapshot, since.unwrap_or_else(|_| clusters.io.now())));
                Ok(other.map(|_| None)?)
            }
        }
    }
}

/// Fails if the only mirrors are on the source, where they would stay mirrors.
fn check_direction(pairs: &[Pair]) -> Result<(), Problem> {
    match pairs.iter().find(|it| it.is_reversed) {
        Some(pair) if pairs.iter().all(|it| it.mirror().is_none()) => Err(Problem(format!(
            "{} on the source is a mirror of the target; are -b and --source swapped?",
            pair.name
        ))),
        _ => Ok(()),
    }
}

/// Fails if a topic has a state other than `mirroring`, `promoted` and `missing`.
async fn inspect(clusters: &Clusters, pairs: &[Pair]) -> Result<(), Obstacle> {
    let (statuses, _) = survey::inspect(clusters, &pairs.iter().collect::<Vec<_>>()).await;
    let mut result = Ok(());
    for status in statuses {
        match status.state {
            State::Mirroring | State::Promoted | State::Missing => {}
            State::Unknown => result = Err(Problem(status.describe()).into()),
            State::Conflict | State::SourceGone | State::Diverged | State::OldFormat => {
                return Err(Obstacle::Lasting(Problem(status.describe())));
            }
        }
    }
    result
}

/// Promotes the mirrors in one request, and waits until every broker accepts writes to them.
pub(super) async fn release(
    clusters: &Clusters,
    names: &[Name],
    limit: Duration,
) -> Result<(), PromotionError> {
    let target = &clusters.target;
    let promoted = |name| {
        (
            Name::clone(name),
            vec![(SOURCE_KEY.to_owned(), String::new())],
        )
    };
    let topics: Vec<_> = names.iter().map(promoted).collect();
    if topics.is_empty() {
        return Ok(());
    }
    let send = async |validate_only| match configs::set(target, &topics, validate_only).await?.pop()
    {
        None => Ok(Ok(())),
        Some((name, error)) => {
            let problem = target.refusal(&format!("promote {name}"), &error);
            if error.is_retriable() {
                Err(problem)
            } else {
                Ok(Err(problem))
            }
        }
    };
    // Each topic is authorized on its own, so a trial keeps a refusal from splitting them.
    let trial = clusters.retry(limit, async || send(true).await).await;
    trial.flatten().map_err(PromotionError::Refused)?;
    let sent = clusters.retry(limit, async || send(false).await).await;
    sent.flatten().map_err(PromotionError::Unfinished)?;
    let applied = clusters.retry(limit.min(target.timeout), async || {
        let places = places_of(target, names).await?;
        reads::check_promoted(target, &places).await?;
        // Transaction coordinators refuse mirrors too, and need not lead any of their partitions.
        let (view, last) = (target.view(), &names[names.len() - 1..]);
        let nodes = view.brokers.keys();
        let calls = nodes.map(|&node| target.call(node, configs::request(last.iter())));
        for response in join_all(calls).await {
            let name = &last[0];
            let described = Described::of(response?).take(name);
            let described =
                described.map_err(|it| target.refusal(&format!("describe {name}"), &it))?;
            if !described.get(SOURCE_KEY).is_empty() {
                return Err(Problem(format!("{name} is still a mirror")));
            }
        }
        Ok(())
    });
    if let Err(problem) = applied.await {
        target
            .io
            .warn(format!("a broker may refuse writes for a while: {problem}"));
    }
    Ok(())
}

pub(super) async fn places_of(target: &Remote, names: &[Name]) -> Result<Vec<Place>, Problem> {
    let view = target.refresh().await?;
    let topics = names.iter().filter_map(|name| view.topics.get(name));
    Ok(topics.flat_map(|it| &it.partitions).cloned().collect())
}
