//! The controller's state machine, which dispatches requests to the rules in `decide`.

use types::TimestampMs;

use crate::apply::ApplyError;
use crate::decide::{self, Context, security, tiers};
use crate::error::DecideError;
use crate::image::{Image, LEVEL_CLUSTER, LEVEL_SECURITY, LEVEL_TIERS};
use crate::record::Record;
use crate::request::{Decision, Request};
use crate::schema::ConfigSchema;
use crate::settings::Settings;

/// An image of the cluster's metadata, together with the rules for changing it.
pub struct Controller {
    settings: Settings,
    schema: Box<dyn ConfigSchema>,
    image: Image,
}

impl Controller {
    /// Creates a controller. The caller may continue to replay records into it.
    pub fn new(settings: Settings, schema: Box<dyn ConfigSchema>, image: Image) -> Self {
        Self {
            settings,
            schema,
            image,
        }
    }

    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Replaces the image with one loaded from a snapshot.
    pub fn restore(&mut self, image: Image) {
        self.image = image;
    }

    /// Validates a request against the current image and returns the records to commit, without
    /// changing any state.
    ///
    /// The caller must commit and apply the records before it responds or decides the next request.
    /// An error rejects the whole request and leaves nothing to write. Errors for individual items
    /// are in the reply.
    #[expect(clippy::too_many_lines, reason = "one table")]
    pub fn decide(&self, now: TimestampMs, request: &Request) -> Result<Decision, DecideError> {
        self.check_level(request)?;
        let context = self.context(now);
        match request {
            Request::CreateTopics { topics, mode } => {
                decide::topics::create(&context, topics, *mode)
            }
            Request::DeleteTopics(topics) => Ok(decide::topics::delete(&context, topics)),
            Request::CreatePartitions { topics, mode } => {
                decide::topics::create_partitions(&context, topics, *mode)
            }
            Request::AlterConfigs { resources, mode } => {
                Ok(decide::configs::alter(&context, resources, *mode))
            }
            Request::AlterQuotas { alterations, mode } => {
                Ok(decide::quotas::alter(&context, alterations, *mode))
            }
            Request::AllocateProducerIds(node) => {
                decide::brokers::allocate_producer_ids(&context, *node)
            }
            Request::SkipProducerIds { node, random } => Ok(decide::rollback::skip_producer_ids(
                &context, *node, *random,
            )),
            Request::RegisterBroker(registration) => {
                decide::brokers::register(&context, registration)
            }
            Request::ChangeBroker { node, epoch, step } => {
                decide::brokers::change(&context, (*node, *epoch), *step)
            }
            Request::ReportDefaults {
                node,
                epoch,
                defaults,
            } => decide::defaults::report(&context, (*node, *epoch), defaults),
            Request::TakeOffline { node, epoch, logs } => {
                decide::brokers::take_offline(&context, (*node, *epoch), logs)
            }
            Request::UnregisterBroker(node) => decide::brokers::unregister(&context, *node),
            Request::AlterPartitions {
                node,
                epoch,
                proposals,
            } => decide::isr::alter(&context, (*node, *epoch), proposals),
            Request::Resign {
                node,
                epoch,
                partitions,
            } => decide::elections::resign(&context, (*node, *epoch), partitions),
            Request::ElectLeaders {
                election,
                partitions,
            } => Ok(decide::elections::elect(
                &context,
                election,
                partitions.as_deref(),
            )),
            Request::BalanceLeaders { except } => Ok(decide::elections::balance(&context, except)),
            Request::RecoverPartitions(ends) => Ok(decide::elections::recover(&context, ends)),
            Request::SkipCounters => Ok(decide::rollback::skip_counters(&context)),
            Request::SkipAfterRestore => Ok(decide::rollback::skip_after_restore(&context)),
            Request::AlterPartitionReassignments {
                assignments,
                allow_replication_factor_change,
            } => decide::reassignments::alter(
                &context,
                assignments,
                *allow_replication_factor_change,
            ),
            Request::UpdateFeatures { level, mode } => {
                decide::brokers::update_level(&context, *level, *mode)
            }
            Request::CreateAcls(acls) => security::create_acls(&context, acls),
            Request::DeleteAcls(filters) => security::delete_acls(&context, filters),
            Request::AlterCredentials(all) => security::alter_credentials(&context, all),
            Request::BootstrapCredentials(all) => security::bootstrap_credentials(&context, all),
            Request::AdvanceTiers {
                node,
                epoch,
                commits,
            } => tiers::advance(&context, (*node, *epoch), commits),
            Request::ChangeClaim { previous, name } => {
                Ok(tiers::change_claim(&context, *previous, *name))
            }
        }
    }

    fn context(&self, now: TimestampMs) -> Context<'_> {
        Context {
            now,
            image: &self.image,
            settings: &self.settings,
            schema: self.schema.as_ref(),
        }
    }

    /// Checks that the current metadata level supports the request.
    fn check_level(&self, request: &Request) -> Result<(), DecideError> {
        let level = self.image.level();
        if level == 0 && !matches!(request, Request::RegisterBroker(_)) {
            return Err(DecideError::NoBroker);
        }
        let want = level_of(request);
        if level != 0 && level < want {
            return Err(DecideError::LevelTooLow { have: level, want });
        }
        Ok(())
    }

    /// Applies a committed record.
    ///
    /// Fails if the record is inconsistent with the image. The image is then unchanged, and the
    /// node cannot continue with this log.
    pub fn apply(&mut self, record: &Record) -> Result<(), ApplyError> {
        self.image.apply(record)
    }
}

/// Returns the metadata level that a request requires. Level 1 supports only a single broker, which
/// hosts and leads every partition.
fn level_of(request: &Request) -> u16 {
    match request {
        Request::ChangeBroker { .. }
        | Request::ReportDefaults { .. }
        | Request::TakeOffline { .. }
        | Request::UnregisterBroker(_)
        | Request::AlterPartitions { .. }
        | Request::Resign { .. } => LEVEL_CLUSTER,
        Request::CreateAcls(_) | Request::AlterCredentials(_) | Request::BootstrapCredentials(_) => LEVEL_SECURITY,
        Request::AdvanceTiers { .. } | Request::ChangeClaim { .. } => LEVEL_TIERS,
        Request::CreateTopics { .. }
        | Request::DeleteTopics(_)
        | Request::CreatePartitions { .. }
        | Request::AlterConfigs { .. }
        | Request::AlterQuotas { .. }
        | Request::AllocateProducerIds(_)
        | Request::RegisterBroker(_)
        | Request::ElectLeaders { .. }
        | Request::BalanceLeaders { .. }
        | Request::SkipCounters
        | Request::SkipAfterRestore
        | Request::SkipProducerIds { .. }
        // Below the level that stores ACLs, there are none to delete.
        | Request::DeleteAcls(_)
        | Request::RecoverPartitions(_)
        | Request::AlterPartitionReassignments { .. }
        | Request::UpdateFeatures { .. } => 1,
    }
}
