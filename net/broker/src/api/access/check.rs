//! Checks one request's operations against the ACLs of the current image.

use std::cell::RefCell;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::rc::Rc;
use std::str::FromStr;
use std::time::Duration;

use controller::Image;
use controller::acl::{Operation, ResourceType, Ruling};
use controller::image::Topic;
use server::Session;
use types::{ErrorCode, Monotonic, Principal};
use wire::api::ApiKey;
use wire::messages::topic::TopicRef;

use super::audit::{self, Event, Stalled};
use super::caller::Caller;
use super::on::{self, Resource};
use super::op::{self, Op};
use crate::shard::Shard;

/// The time between two looks at a stalled audit log.
const AUDIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Proof that the client may apply the operation `O` to a value. It must not outlive its request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowed<O, T> {
    value: T,
    operation: PhantomData<O>,
}

impl<O, T> Allowed<O, T> {
    fn new(value: T) -> Self {
        Self {
            value,
            operation: PhantomData,
        }
    }

    pub(crate) fn into_inner(self) -> T {
        self.value
    }
}

impl<O, R: Resource> Allowed<O, R> {
    /// Parses the resource's name into the type that the rest of the broker uses.
    pub(crate) fn parse<T: FromStr>(self) -> Result<Allowed<O, T>, T::Err> {
        self.value.name().parse().map(Allowed::new)
    }
}

impl<O, T> Deref for Allowed<O, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// The permissions of one request. It is `None` for an anonymous client of a node without an
/// authorizer, so that such a request allocates nothing.
#[derive(Clone)]
pub(crate) struct Access(Option<Rc<Client>>);

struct Client {
    shard: Rc<Shard>,
    caller: Caller,
    api: ApiKey,
    origin: Origin,
    /// The last audited refusal. A request repeats it for each partition of a topic.
    refused: RefCell<Option<(Operation, ResourceType, String)>>,
}

/// Where a request has arrived.
#[derive(Clone, Copy)]
enum Origin {
    Listener(usize),
    AdminPort,
    Forwarded,
}

/// A change whose result is not known yet. If it is dropped unfinished, as when the client resets
/// its connection, it writes an audit line that says so.
#[must_use = "dropping it writes an audit line"]
pub(crate) struct PendingChange(Option<(Rc<Client>, String)>);

impl PendingChange {
    /// Records the result. A change that has succeeded still needs [`Access::audit_change`].
    pub(crate) fn finish(mut self, error_code: i16) {
        let is_unknown = matches!(
            ErrorCode::from_wire(error_code).unwrap_or(ErrorCode::UnknownServerError),
            ErrorCode::RequestTimedOut
                | ErrorCode::NotController
                | ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::KafkaStorageError
                | ErrorCode::UnknownServerError
        );
        if !is_unknown {
            self.0 = None;
        }
    }
}

impl Drop for PendingChange {
    fn drop(&mut self) {
        if let Some((client, change)) = &self.0 {
            audit::unknown_result(&client.caller, client.listener(), client.api, change);
        }
    }
}

impl Access {
    /// The access of the node's own work.
    pub(crate) const NODE: Self = Self(None);

    /// Returns the access of a request from a client of this node.
    pub(crate) fn of(shard: &Rc<Shard>, session: &Session, api: ApiKey) -> Self {
        let principal = session.principal();
        if !shard.config.has_authorizer() && *principal == Principal::ANONYMOUS {
            return Self(None);
        }
        let caller = Caller::of(&shard.config, principal.clone(), session.peer().ip());
        Self::new(
            shard,
            caller,
            api,
            Origin::Listener(session.endpoint().index),
        )
    }

    /// Returns the access of a request that another node or the console has forwarded.
    pub(crate) fn of_caller(shard: &Rc<Shard>, caller: Caller, api: ApiKey) -> Self {
        Self::new(shard, caller, api, Origin::Forwarded)
    }

    /// Returns the access of a client of the admin port.
    pub(crate) fn of_visitor(shard: &Rc<Shard>, caller: Caller, api: ApiKey) -> Self {
        Self::new(shard, caller, api, Origin::AdminPort)
    }

    fn new(shard: &Rc<Shard>, caller: Caller, api: ApiKey, origin: Origin) -> Self {
        let is_open = caller.is_trusted() && !shard.config.has_authorizer();
        if caller == Caller::NODE || (is_open && caller.principal == Principal::ANONYMOUS) {
            return Self(None);
        }
        let (shard, refused) = (Rc::clone(shard), RefCell::default());
        Self(Some(Rc::new(Client {
            shard,
            caller,
            api,
            origin,
            refused,
        })))
    }

    /// Returns whether every check succeeds.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.checked().is_none()
    }

    fn checked(&self) -> Option<&Client> {
        self.0
            .as_deref()
            .filter(|client| !client.caller.is_trusted())
    }

    /// Checks an operation. A refusal is audited, and has the error code of the resource's type.
    pub(crate) fn authorize<O: Op, R: Resource>(
        &self,
        _: O,
        resource: R,
    ) -> Result<Allowed<O, R>, ErrorCode> {
        match self.checked() {
            Some(client) if !client.check(O::OPERATION, resource) => Err(R::REFUSAL),
            _ => Ok(Allowed::new(resource)),
        }
    }

    /// Returns whether an operation is allowed. It is for filtering lists, so nothing is audited.
    pub(crate) fn permits(&self, operation: impl Op, resource: impl Resource) -> bool {
        let permits = |it: &Client| it.caller.permits(&it.shard.image(), operation, resource);
        self.checked().is_none_or(permits)
    }

    /// Checks an operation on a topic, for which the same operation on the cluster also suffices.
    pub(crate) fn authorize_either<'a, O: Op>(
        &self,
        operation: O,
        topic: on::Topic<'a>,
    ) -> Result<Allowed<O, on::Topic<'a>>, ErrorCode> {
        if self.permits(operation, on::Cluster) {
            return Ok(Allowed::new(topic));
        }
        self.authorize(operation, topic)
    }

    /// Checks that the client may get a producer ID without a transactional ID, which it may if it
    /// can write to any topic (KIP-679).
    pub(crate) fn authorize_idempotence(&self) -> Result<(), ErrorCode> {
        let writes = |Client { shard, caller, .. }: &Client| {
            let image = shard.image();
            caller.accepts(image.acls().decide_any(
                caller.subject(),
                Operation::Write,
                ResourceType::Topic,
            ))
        };
        if self.permits(op::IdempotentWrite, on::Cluster) || self.checked().is_none_or(writes) {
            return Ok(());
        }
        self.authorize(op::IdempotentWrite, on::Cluster).map(|_| ())
    }

    /// Checks an operation on a topic, and then looks the topic up.
    ///
    /// An unknown ID has no name to check, so it fails with `UNKNOWN_TOPIC_ID` for any client.
    pub(crate) fn topic<'a, O: Op>(
        &self,
        operation: O,
        image: &'a Image,
        topic: &TopicRef<'_>,
    ) -> Result<Allowed<O, &'a Topic>, ErrorCode> {
        match topic {
            TopicRef::Name(name) => self.topic_named(operation, image, name),
            TopicRef::Id(id) => {
                let topic = image.topic(*id).ok_or(ErrorCode::UnknownTopicId)?;
                self.authorize(operation, on::Topic(topic.name.as_str()))?;
                Ok(Allowed::new(topic))
            }
        }
    }

    /// Like [`Self::topic`], for a name.
    pub(crate) fn topic_named<'a, O: Op>(
        &self,
        operation: O,
        image: &'a Image,
        name: &str,
    ) -> Result<Allowed<O, &'a Topic>, ErrorCode> {
        self.authorize(operation, on::Topic(name))?;
        let topic = image.topic_named(name).map(Allowed::new);
        topic.ok_or(ErrorCode::UnknownTopicOrPartition)
    }

    /// Returns the topics on which an operation is allowed, in name order.
    pub(crate) fn topics<'a, O: Op>(
        &self,
        operation: O,
        image: &'a Image,
    ) -> impl Iterator<Item = Allowed<O, &'a Topic>> {
        self.topics_from(operation, image, "")
    }

    /// Like [`Self::topics`], starting at the name `first`.
    pub(crate) fn topics_from<'a, O: Op>(
        &self,
        operation: O,
        image: &'a Image,
        first: &str,
    ) -> impl Iterator<Item = Allowed<O, &'a Topic>> {
        let topics = image.topics_from(first);
        topics
            .filter(move |topic| self.permits(operation, on::Topic(topic.name.as_str())))
            .map(Allowed::new)
    }

    /// Returns the value of an authorized-operations field, which has one bit for each operation.
    pub(crate) fn operations<R: Resource>(&self, resource: R) -> i32 {
        let is_allowed = |&&operation: &&Operation| {
            self.checked().is_none_or(|Client { shard, caller, .. }| {
                caller.accepts(caller.ruling(&shard.image(), operation, resource))
            })
        };
        let allowed = R::TYPE.operations().iter().filter(is_allowed);
        allowed.fold(0, |bits, operation| bits | 1 << operation.wire())
    }

    /// Returns false if this client's changes have audit lines, and the log has no room for them.
    pub(crate) fn can_audit(&self) -> bool {
        (self.0.as_ref()).is_none_or(|client| !audit::is_stalled(&client.shard))
    }

    /// Waits until the audit log has room for a change that has been authorized. `describe` must
    /// not return a secret.
    pub(crate) async fn begin_change(
        &self,
        deadline: Monotonic,
        describe: impl FnOnce() -> String,
    ) -> Result<PendingChange, Stalled> {
        while !self.can_audit() {
            // The log's thread cannot wake a shard.
            runtime::sleep(AUDIT_POLL_INTERVAL).await;
            if runtime::now() >= deadline {
                return Err(Stalled);
            }
        }
        Ok(PendingChange(self.0.clone().map(|it| (it, describe()))))
    }

    /// Like [`Self::audit_change`], for a change that [`Self::authorize_either`] has allowed.
    pub(crate) fn audit_either(
        &self,
        operation: impl Op,
        topic: on::Topic<'_>,
        change: fmt::Arguments<'_>,
    ) {
        if self.permits(operation, topic) {
            self.audit_change(operation, topic, change);
        } else {
            self.audit_change(operation, on::Cluster, change);
        }
    }

    /// Writes an audit line for a change that has been made, unless the client is anonymous and the
    /// node has no authorizer. `change` must not contain a secret.
    pub(crate) fn audit_change<O: Op, R: Resource>(
        &self,
        _: O,
        resource: R,
        change: fmt::Arguments<'_>,
    ) {
        if let Some(client) = &self.0 {
            let image = client.shard.image();
            let is_checked = !client.caller.is_trusted();
            let ruling = is_checked.then(|| client.caller.ruling(&image, O::OPERATION, resource));
            audit::change(&client.event(O::OPERATION, &resource, ruling), change);
        }
    }
}

impl Client {
    fn check<R: Resource>(&self, operation: Operation, resource: R) -> bool {
        let image = self.shard.image();
        let ruling = self.caller.ruling(&image, operation, resource);
        if self.caller.accepts(ruling) {
            return true;
        }
        let mut last = self.refused.borrow_mut();
        let refused = (operation, R::TYPE, resource.name());
        if last
            .as_ref()
            .is_none_or(|it| (it.0, it.1, it.2.as_str()) != refused)
        {
            *last = Some((operation, R::TYPE, resource.name().to_owned()));
            audit::refusal(&self.shard, &self.event(operation, &resource, Some(ruling)));
        }
        false
    }

    fn listener(&self) -> &str {
        match self.origin {
            Origin::Listener(index) => &self.shard.config.listen[index].name,
            Origin::AdminPort => audit::ADMIN_LISTENER,
            Origin::Forwarded => "forwarded",
        }
    }

    fn event<'a, R: Resource>(
        &'a self,
        operation: Operation,
        resource: &'a R,
        ruling: Option<Ruling<'a>>,
    ) -> Event<'a> {
        Event {
            caller: &self.caller,
            listener: self.listener(),
            api: self.api,
            operation,
            resource: (R::TYPE, resource.name()),
            ruling,
        }
    }
}

/// Returns the error message for a refusal. It is Kafka's, which scripts look for.
pub(crate) fn refusal_text(code: ErrorCode) -> String {
    let resource = match code {
        ErrorCode::TopicAuthorizationFailed => "Topic",
        ErrorCode::GroupAuthorizationFailed => "Group",
        ErrorCode::TransactionalIdAuthorizationFailed => "Transactional Id",
        _ => "Cluster",
    };
    format!("{resource} authorization failed.")
}
