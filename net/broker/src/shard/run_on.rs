//! Runs a closure on another shard and returns its typed result.
//!
//! This is how work crosses cores, except on the paths of Produce, Fetch and OffsetCommit. Those
//! have their own variants of [`ShardRequest`], which need no allocation for the closure, its
//! future and its result.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use runtime::{Payer, PeerGone, Queue, Reply, Responder};
use types::ShardId;

use super::messages::{ShardMesh, ShardRequest, ShardResponse};
use super::state::Shard;

type JobFuture = Pin<Box<dyn Future<Output = Box<dyn Any + Send>>>>;

/// Takes the receiving shard and its services, whose type only `node` knows.
type Start = dyn FnOnce(Rc<Shard>, &dyn Any) -> JobFuture + Send;

/// The payload of [`ShardRequest::Run`].
struct Job {
    queue: Queue,
    payer: Payer,
    start: Box<Start>,
}

/// The other payload of [`ShardRequest::Run`], which needs neither a task nor a response.
type Notice = Box<dyn FnOnce(&dyn Any) + Send>;

/// The result of work on another shard, or [`PeerGone`] if that shard has stopped. Dropping it does
/// not cancel the work.
#[must_use = "the result arrives only if it is awaited"]
pub(crate) struct Pending<T> {
    reply: Reply<ShardResponse>,
    result: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Pending<T> {
    type Output = Result<T, PeerGone>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.reply).poll(context).map_ok(|response| {
            let ShardResponse::Ran(result) = response else {
                unreachable!("a job responds with its result")
            };
            *result.downcast().expect("`run_on` has set the type")
        })
    }
}

impl Shard {
    /// Sends `work` to a shard, which may be this one. When this returns, its position among this
    /// shard's messages is fixed.
    ///
    /// The receiver calls closures in order of arrival and spawns their futures on `queue`.
    /// Anything that must stay ordered therefore goes before the `async` block. Both run as the
    /// caller's [`Payer`].
    pub(crate) async fn run_on<F>(
        &self,
        to: ShardId,
        queue: Queue,
        work: impl FnOnce(Rc<Self>) -> F + Send + 'static,
    ) -> Pending<F::Output>
    where
        F: Future<Output: Send> + 'static,
    {
        run_on(&self.mesh, to, queue, |shard, _| work(shard)).await
    }
}

/// Reaches the instances of a service on all shards, like Seastar's `sharded<T>`.
pub(crate) struct Sharded<T> {
    mesh: ShardMesh,
    select: fn(&dyn Any) -> Rc<T>,
}

impl<T: 'static> Sharded<T> {
    /// `select` picks the instance from the services that [`spawn_job`] gets.
    pub(crate) fn new(mesh: &ShardMesh, select: fn(&dyn Any) -> Rc<T>) -> Self {
        let mesh = mesh.clone();
        Self { mesh, select }
    }

    /// Like [`Shard::run_on`], but `work` also gets that shard's instance.
    pub(crate) async fn run_on<F>(
        &self,
        to: ShardId,
        queue: Queue,
        work: impl FnOnce(Rc<Shard>, Rc<T>) -> F + Send + 'static,
    ) -> Pending<F::Output>
    where
        F: Future<Output: Send> + 'static,
    {
        let select = self.select;
        let work = move |shard, services: &dyn Any| work(shard, select(services));
        run_on(&self.mesh, to, queue, work).await
    }

    /// Like [`Self::run_on`], for work that never waits and has no result. Its end does not wake
    /// this shard.
    pub(crate) async fn notify(&self, to: ShardId, work: impl FnOnce(Rc<T>) + Send + 'static) {
        let select = self.select;
        let notice: Notice = Box::new(move |services| work(select(services)));
        self.mesh
            .notify(to, ShardRequest::Run(Box::new(notice)))
            .await;
    }

    /// Sends `work` to every shard. The results are in the order of the shards.
    pub(crate) async fn run_on_all<F>(
        &self,
        queue: Queue,
        work: impl FnOnce(Rc<Shard>, Rc<T>) -> F + Clone + Send + 'static,
    ) -> Vec<Pending<F::Output>>
    where
        F: Future<Output: Send> + 'static,
    {
        let mut all = Vec::with_capacity(self.mesh.shards().into());
        for shard in 0..self.mesh.shards() {
            all.push(self.run_on(ShardId(shard), queue, work.clone()).await);
        }
        all
    }
}

pub(crate) async fn run_on<F>(
    mesh: &ShardMesh,
    to: ShardId,
    queue: Queue,
    work: impl FnOnce(Rc<Shard>, &dyn Any) -> F + Send + 'static,
) -> Pending<F::Output>
where
    F: Future<Output: Send> + 'static,
{
    let start = Box::new(move |shard, services: &dyn Any| -> JobFuture {
        let future = work(shard, services);
        Box::pin(async move { Box::new(future.await) as Box<dyn Any + Send> })
    });
    let payer = Payer::current();
    let request = ShardRequest::Run(Box::new(Job {
        queue,
        payer,
        start,
    }));
    Pending {
        reply: mesh.call(to, request).await,
        result: PhantomData,
    }
}

/// Starts the work that [`run_on`] has sent to this shard.
pub(crate) fn spawn_job(
    shard: &Rc<Shard>,
    services: &dyn Any,
    job: Box<dyn Any + Send>,
    responder: Responder<ShardResponse>,
) {
    let job = match job.downcast::<Notice>() {
        Ok(notice) => {
            notice(services);
            return responder.respond(ShardResponse::Done);
        }
        Err(job) => job,
    };
    let Job {
        queue,
        mut payer,
        start,
    } = *job.downcast().expect("only `run_on` sends jobs");
    let future = payer.enter(|| start(Rc::clone(shard), services));
    shard.tasks.spawn(queue, async move {
        responder.respond(ShardResponse::Ran(payer.scope(future).await));
    });
}
