//! Dispatches a request to the handler of its API.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::Queue;
use server::{
    Admitting, Arrival, Authenticator, LoginError, Pass, Refusal, Reply, Request, Service, Session,
};
use types::ShardId;
use wire::api::ApiKey;

use super::services::Services;
use crate::api::{
    Access, Admitted, Applicant, Caller, HandlerResult, Meter, RequestContext, admit, cost,
    is_fetch, is_read_only,
};
use crate::mutants::{self, Mutant};
use crate::shard::Shard;
use crate::{admin, controller, fetch, groups, metadata, produce, security, share, transactions};

/// A node that turns clients away leaves connections of this age open, so that the commands of an
/// operator can finish and a client with no other node does not reconnect in a loop.
const YOUNG_CONNECTION: Duration = Duration::from_millis(500);

/// The sender of a request that did not arrive on a client's connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Another node. The request is never forwarded again.
    Node,
    /// This node's console. The request goes to the controller if a client's would.
    Console,
}

/// The request handlers of one shard.
pub(super) struct Handlers {
    shard: Rc<Shard>,
    services: Rc<Services>,
    authenticator: security::SaslAuthenticator,
}

impl Service for Handlers {
    async fn call(&self, session: &Rc<Session>, request: Request) -> Reply {
        let is_early =
            mutants::is_on(Mutant::ServesBeforeMetadata) && request.key == ApiKey::Metadata;
        if request.key != ApiKey::ApiVersions && !is_early && !self.shard.is_ready() {
            // Until the metadata is loaded, every topic would appear to be missing.
            self.shard.ready().await;
            if session.has_expired() {
                return Reply::Close(Refusal::SessionExpired);
            }
        }
        if request.admitted.is_some() || self.has_quotas() {
            // Boxed, like the futures in `serve`.
            return Box::pin(self.metered(session, None, request)).await;
        }
        let (key, context) = (
            request.key,
            self.context(session, None, request.key, Meter::default()),
        );
        let payer = context.meter.payer(session);
        let reply = payer.scope(pin!(self.serve(&context, request))).await;
        // The deferred part of Produce and Fetch creates nothing that belongs to a user.
        match reply {
            Reply::Later(deferred)
                if !matches!(key, ApiKey::Produce | ApiKey::Fetch)
                    && !session.principal().is_anonymous() =>
            {
                Reply::later(context.meter.payer(session).scope(deferred))
            }
            reply => reply,
        }
    }

    fn has_quotas(&self) -> bool {
        !self.shard.image().quotas().is_empty()
    }

    fn admit<'a>(
        &'a self,
        session: &'a Rc<Session>,
        arrival: &'a Arrival<'a>,
    ) -> Option<Admitting<'a>> {
        Some(Box::pin(async move {
            let (usage, applicant) = (&self.services.usage, Applicant::Unread(arrival));
            let admitted = admit(&self.shard, session, usage, applicant).await?;
            Ok(Pass {
                payer: admitted.meter.payer(session),
                admitted: Box::new(admitted),
            })
        }))
    }

    async fn admit_user(&self, session: &Session) -> bool {
        let (peer, user) = (session.peer(), session.principal().clone());
        let admit = move |shard: Rc<Shard>, services: Rc<Services>| {
            let has_neighbours = || shard.image().acls().has_several_users();
            let acceptor = services.acceptor.get();
            std::future::ready(acceptor.is_none_or(|it| it.admit_user(peer, &user, has_neighbours)))
        };
        let admitted = self
            .services
            .sharded
            .run_on(ShardId(0), Queue::Latency, admit);
        admitted.await.await.unwrap_or(true)
    }

    fn connection_ended(&self, session: &Session) {
        self.services.shares.disconnect(session);
    }

    fn objection(&self, session: &Session) -> Option<LoginError> {
        security::objection(&self.shard, session.principal().name(), &session.basis())
    }

    fn authenticator(&self) -> Option<&dyn Authenticator> {
        Some(&self.authenticator)
    }
}

impl Handlers {
    pub(super) fn new(shard: Rc<Shard>, services: Rc<Services>) -> Self {
        let authenticator = security::SaslAuthenticator {
            shard: Rc::clone(&shard),
            logins: Rc::clone(&services.logins),
        };
        Self {
            shard,
            services,
            authenticator,
        }
    }

    fn context<'a>(
        &'a self,
        session: &'a Rc<Session>,
        forwarded: Option<Caller>,
        key: ApiKey,
        meter: Meter,
    ) -> RequestContext<'a> {
        let shard = &self.shard;
        let access = match forwarded {
            Some(caller) => Access::of_caller(shard, caller, key),
            None => Access::of(shard, session, key),
        };
        RequestContext {
            shard,
            session,
            meter,
            access,
        }
    }

    /// Serves a request under its client's quotas, whichever way it has arrived.
    async fn metered(
        &self,
        session: &Rc<Session>,
        forwarded: Option<(Caller, Origin)>,
        mut request: Request,
    ) -> Reply {
        let (caller, origin) = forwarded.unzip();
        let admitted = match request.admitted.take() {
            Some(admitted) => Ok(*admitted.downcast().expect("it comes from `admit`")),
            None if caller == Some(Caller::NODE) => Ok(Admitted::default()),
            None => {
                let (usage, applicant) = (&self.services.usage, Applicant::Read(&request));
                let admitted = admit(&self.shard, session, usage, applicant).await;
                if session.is_forwarded() {
                    // The wait must not use up the request's own timeout.
                    request.received = runtime::now();
                }
                admitted
            }
        };
        let Admitted {
            meter,
            turn,
            is_in_debt,
        } = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => return Reply::Close(refusal),
        };
        let key = request.key;
        let context = self.context(session, caller, key, meter);
        let payer = context.meter.payer(session);
        let serving = pin!(async {
            if is_in_debt {
                let controller = &self.services.controller;
                let reply = produce::forward_to_new_leader(&context, controller, &request).await;
                return reply.unwrap_or(Reply::Close(Refusal::OverQuota));
            }
            match origin {
                Some(origin) => Box::pin(self.serve_forwarded(&context, request, origin)).await,
                None => self.serve(&context, request).await,
            }
        });
        let reply = payer.clone().scope(serving).await;
        let turn = turn.filter(|_| is_fetch(key));
        if context.meter.is_off() && payer.is_nobody() {
            return reply;
        }
        context.meter.finish(payer, reply, turn).await
    }

    /// This future is part of its connection's task. Handlers are boxed so that an idle connection
    /// stays small.
    async fn serve(&self, context: &RequestContext<'_>, request: Request) -> Reply {
        match request.key {
            ApiKey::Fetch => {
                let connection = Some(context.session.peer());
                fetch::fetch(context, &self.services.fetches, connection, request)
                    .unwrap_or_else(Reply::Close)
            }
            ApiKey::Produce => {
                let produced = Box::pin(async {
                    match produce::forward_to_new_leader(
                        context,
                        &self.services.controller,
                        &request,
                    )
                    .await
                    {
                        Some(reply) => reply,
                        None => produce::produce(context, &self.services.transactions, request)
                            .await
                            .unwrap_or_else(Reply::Close),
                    }
                });
                produced.await
            }
            ApiKey::MirrorAppend => {
                let appended = Box::pin(produce::mirror_append(context, request));
                appended.await.unwrap_or_else(Reply::Close)
            }
            _ => Box::pin(self.control_plane(context, request)).await,
        }
    }

    /// Serves any API without records, here or at the controller.
    async fn control_plane(&self, context: &RequestContext<'_>, request: Request) -> Reply {
        turn_away_if_cut_off(context, request.key);
        let _memory = cost::reserve(context.shard, &request).await;
        let certificates = &self.services.sharded_certificates;
        if let Some(result) = security::reload_stores(context, certificates, &request).await {
            return result.unwrap_or_else(Reply::Close);
        }
        if let Some(result) = admin::alter_loggers(context, &request) {
            return result.unwrap_or_else(Reply::Close);
        }
        let result = match controller::forward(context, &self.services.controller, &request).await {
            Some(result) => result,
            None => execute(context, &self.services, &request).await,
        };
        result.unwrap_or_else(Reply::Close)
    }

    /// Executes a request that did not arrive on a client's connection.
    pub(super) async fn execute_forwarded(
        &self,
        session: &Rc<Session>,
        caller: Caller,
        request: Request,
        origin: Origin,
    ) -> Reply {
        // Like a client, the user of a console waits for the metadata and ACLs of a starting node.
        // The controller describes the quorum before its node is ready.
        let is_user = origin == Origin::Console || !caller.is_trusted();
        let is_early = matches!(request.key, ApiKey::ApiVersions | ApiKey::DescribeQuorum);
        if is_user && is_read_only(request.key) && !is_early {
            self.shard.ready().await;
        }
        Box::pin(self.metered(session, Some((caller, origin)), request)).await
    }

    async fn serve_forwarded(
        &self,
        context: &RequestContext<'_>,
        request: Request,
        origin: Origin,
    ) -> Reply {
        let (controller, transactions) = (&self.services.controller, &self.services.transactions);
        if origin == Origin::Console
            && let Some(result) = Box::pin(controller::forward(context, controller, &request)).await
        {
            return result.unwrap_or_else(Reply::Close);
        }
        let result = match request.key {
            ApiKey::Produce => Box::pin(produce::produce(context, transactions, request)).await,
            ApiKey::Fetch => fetch::fetch(context, &self.services.fetches, None, request),
            _ => Box::pin(execute(context, &self.services, &request)).await,
        };
        result.unwrap_or_else(Reply::Close)
    }
}

/// Closes the connection of a client that looks for a leader or coordinator which this node may not
/// know. Clients prefer a connection that they have, and would keep asking on it.
fn turn_away_if_cut_off(context: &RequestContext<'_>, key: ApiKey) {
    if matches!(key, ApiKey::Metadata | ApiKey::FindCoordinator)
        && context.shard.health().turns_clients_away()
        && runtime::now().since(context.session.opened()) >= YOUNG_CONNECTION
        && !mutants::is_on(Mutant::StaleMetadataKeepsClients)
    {
        context.session.close_after_response();
    }
}

/// Calls the handler of any API but Produce and Fetch.
#[expect(clippy::too_many_lines, reason = "one arm for each API")]
async fn execute(
    context: &RequestContext<'_>,
    services: &Services,
    request: &Request,
) -> HandlerResult {
    let (coordinators, transactions) = (&services.coordinators, &services.transactions);
    let (controller, fenced) = (&*services.controller, &services.fenced_brokers);
    let (shares, deleted) = (&services.shares, &services.deleted_topics);
    match request.key {
        ApiKey::ApiVersions => metadata::api_versions(context, request).await,
        ApiKey::Metadata => metadata::metadata(context, controller, fenced, deleted, request).await,
        ApiKey::DescribeCluster => metadata::describe_cluster(context, request),
        ApiKey::DescribeTopicPartitions => metadata::describe_topic_partitions(context, request),
        ApiKey::DescribeQuorum => metadata::describe_quorum(context, controller, request).await,
        ApiKey::ListOffsets => fetch::list_offsets(context, request).await,
        ApiKey::OffsetForLeaderEpoch => fetch::offset_for_leader_epoch(context, request).await,
        ApiKey::DeleteRecords => fetch::delete_records(context, request).await,
        ApiKey::InitProducerId => produce::init_producer_id(context, transactions, request).await,
        ApiKey::DescribeProducers => produce::describe_producers(context, request).await,
        ApiKey::CreateTopics => admin::create_topics(context, controller, request).await,
        ApiKey::DeleteTopics => share::delete_topics(context, &services.shares, request).await,
        ApiKey::CreatePartitions => admin::create_partitions(context, controller, request).await,
        ApiKey::DescribeConfigs => {
            admin::describe_configs(context, &services.sharded_clients, request).await
        }
        ApiKey::AlterConfigs => admin::alter_configs(context, controller, request).await,
        ApiKey::IncrementalAlterConfigs => {
            admin::incremental_alter_configs(context, controller, request).await
        }
        ApiKey::ListConfigResources => admin::list_config_resources(context, request),
        ApiKey::DescribeClientQuotas => admin::describe_client_quotas(context, request),
        ApiKey::AlterClientQuotas => admin::alter_client_quotas(context, controller, request).await,
        ApiKey::DescribeLogDirs => admin::describe_log_dirs(context, request).await,
        ApiKey::AlterReplicaLogDirs => admin::alter_replica_log_dirs(context, request).await,
        ApiKey::VerifyReplica => admin::verify_replica(context, request).await,
        ApiKey::ElectLeaders => admin::elect_leaders(context, controller, request).await,
        ApiKey::AlterPartitionReassignments => {
            admin::alter_partition_reassignments(context, controller, request).await
        }
        ApiKey::ListPartitionReassignments => admin::list_partition_reassignments(context, request),
        ApiKey::UpdateFeatures => controller::update_features(context, controller, request).await,
        ApiKey::UnregisterBroker => {
            controller::unregister_broker(context, controller, request).await
        }
        ApiKey::AddRaftVoter => controller::add_raft_voter(context, controller, request).await,
        ApiKey::RemoveRaftVoter => {
            controller::remove_raft_voter(context, controller, request).await
        }
        ApiKey::DescribeAcls => security::describe_acls(context, request),
        ApiKey::CreateAcls => security::create_acls(context, controller, request).await,
        ApiKey::DeleteAcls => security::delete_acls(context, controller, request).await,
        ApiKey::DescribeUserScramCredentials => {
            security::describe_user_scram_credentials(context, request)
        }
        ApiKey::AlterUserScramCredentials => {
            security::alter_user_scram_credentials(context, controller, request).await
        }
        ApiKey::AddPartitionsToTxn => {
            transactions::add_partitions_to_txn(context, transactions, request).await
        }
        ApiKey::AddOffsetsToTxn => {
            transactions::add_offsets_to_txn(context, transactions, request).await
        }
        ApiKey::EndTxn => transactions::end_txn(context, transactions, request).await,
        ApiKey::WriteTxnMarkers => {
            transactions::write_txn_markers(context, transactions, request).await
        }
        ApiKey::DescribeTransactions => {
            transactions::describe_transactions(context, transactions, request).await
        }
        ApiKey::ListTransactions => {
            transactions::list_transactions(context, transactions, request).await
        }
        // Only a forwarded request could get here with one of these.
        ApiKey::MirrorAppend | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {
            Err(Refusal::NoResponse(types::ErrorCode::UnsupportedVersion))
        }
        ApiKey::FindCoordinator => groups::find_coordinator(context, coordinators, request).await,
        ApiKey::JoinGroup => groups::join_group(context, coordinators, request).await,
        ApiKey::SyncGroup => groups::sync_group(context, coordinators, request).await,
        ApiKey::Heartbeat => groups::heartbeat(context, coordinators, request).await,
        ApiKey::ConsumerGroupHeartbeat => {
            groups::consumer_group_heartbeat(context, coordinators, request).await
        }
        ApiKey::ConsumerGroupDescribe => {
            groups::consumer_group_describe(context, coordinators, request).await
        }
        ApiKey::LeaveGroup => groups::leave_group(context, coordinators, request).await,
        ApiKey::OffsetCommit => groups::offset_commit(context, coordinators, request).await,
        ApiKey::TxnOffsetCommit => groups::txn_offset_commit(context, coordinators, request).await,
        ApiKey::OffsetFetch => groups::offset_fetch(context, coordinators, request).await,
        ApiKey::OffsetDelete => groups::offset_delete(context, coordinators, request).await,
        ApiKey::DescribeGroups => groups::describe_groups(context, coordinators, request).await,
        ApiKey::ListGroups => groups::list_groups(context, coordinators, request).await,
        ApiKey::DeleteGroups => groups::delete_groups(context, coordinators, request).await,
        ApiKey::ShareGroupDescribe => {
            groups::share_group_describe(context, coordinators, request).await
        }
        ApiKey::ShareGroupHeartbeat => share::share_group_heartbeat(context, shares, request).await,
        ApiKey::ShareFetch => share::share_fetch(context, shares, request).await,
        ApiKey::ShareAcknowledge => share::share_acknowledge(context, shares, request).await,
        ApiKey::DescribeShareGroupOffsets => {
            share::describe_share_group_offsets(context, shares, request).await
        }
        ApiKey::AlterShareGroupOffsets => {
            share::alter_share_group_offsets(context, shares, request).await
        }
        ApiKey::DeleteShareGroupOffsets => {
            share::delete_share_group_offsets(context, shares, request).await
        }
        ApiKey::Produce | ApiKey::Fetch => unreachable!("served by the data plane"),
    }
}
