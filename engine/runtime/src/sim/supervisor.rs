//! The supervisor of a simulated node. It is a task of the host that belongs to none of its shards.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use types::{Monotonic, ShardId};

use super::clock::sleep_until;
use super::context::Context;
use super::executor::{Owner, TaskId};
use super::world::World;
use crate::ports::{NewCipher, Ports};

pub(crate) struct Supervisor {
    task: TaskId,
    world: Rc<World>,
}

impl Supervisor {
    #[expect(
        clippy::unnecessary_wraps,
        reason = "matches the signature of the uring backend"
    )]
    pub(crate) fn start(
        interval: Duration,
        mut check: impl FnMut(&dyn Ports) + Send + 'static,
    ) -> io::Result<Self> {
        let Context { world, host, .. } = Context::current();
        let owner = Owner {
            host: host.id,
            shard: ShardId(u16::MAX),
        };
        let checks = async move {
            let context = Context::current();
            loop {
                let next = context.world.executor.now() + interval;
                sleep_until(Monotonic::from_start(next)).await;
                check(&context);
            }
        };
        let task = world.executor.add(owner, Box::pin(checks));
        Ok(Self { task, world })
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        drop(self.world.executor.remove(self.task));
    }
}

impl Ports for Context {
    fn disconnect(&self, listener: SocketAddr) {
        let network = &self.world.network;
        network.reset_port(self.host.id, listener.port());
    }

    fn refuse(&self, listener: SocketAddr, response: &[u8], cipher: Option<NewCipher<'_>>) {
        let now = self.world.executor.now();
        while let Some(socket) = self.world.network.accept(self.host.id, listener.port()) {
            // No simulated client uses an encrypted admin port.
            if !response.is_empty() && cipher.is_none() {
                let response = Bytes::copy_from_slice(response);
                socket.outgoing.write(response, now, Duration::ZERO);
            }
            socket.finish(now, Duration::ZERO);
            socket.outgoing.deliver(now);
        }
    }
}
