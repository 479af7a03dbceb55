//! Resolves the quota that applies to a client.
//!
//! | entity, in order of precedence | quota is shared by |
//! |---|---|
//! | user and client ID | clients with the same user and client ID |
//! | user and default client ID | clients with the same user and client ID |
//! | user | clients with the same user |
//! | default user and client ID | clients with the same user and client ID |
//! | default user and default client ID | clients with the same user and client ID |
//! | default user | clients with the same user |
//! | client ID | clients with the same client ID |
//! | default client ID | clients with the same client ID |
//!
//! The first entity with a quota of the requested kind wins, as in KIP-55 and Kafka's
//! `ClientQuotaManager.DefaultQuotaCallback`.

use std::net::IpAddr;

use crate::image::Image;
use crate::quota::{EffectiveQuota, EntityName, QuotaEntity, QuotaKind, QuotaValue};

impl Image {
    /// Returns a client's quota of one kind, or `None` if it is unlimited. This costs one
    /// comparison if no quotas are set.
    pub fn effective_quota(
        &self,
        user: &str,
        client_id: &str,
        kind: QuotaKind,
    ) -> Option<EffectiveQuota> {
        if self.quotas.is_empty() {
            return None;
        }
        let users = [named(user), EntityName::Default];
        let of_users = users
            .iter()
            .find_map(|of| self.of_user(of, user, client_id, kind));
        of_users.or_else(|| self.of_client_id(client_id, kind))
    }

    /// Looks up the quotas of the named or default user `of`, first with the client ID, then with
    /// the default client ID, and then alone.
    fn of_user(
        &self,
        of: &EntityName,
        user: &str,
        client_id: &str,
        kind: QuotaKind,
    ) -> Option<EffectiveQuota> {
        let value = [named(client_id), EntityName::Default]
            .into_iter()
            .find_map(|client_id| {
                let user = of.clone();
                self.quota(&QuotaEntity::UserClientId { user, client_id }, kind)
            });
        if let Some(value) = value {
            let (user, client_id) = (named(user), named(client_id));
            let entity = QuotaEntity::UserClientId { user, client_id };
            return Some(EffectiveQuota {
                kind,
                entity,
                value,
            });
        }
        let value = self.quota(&QuotaEntity::User(of.clone()), kind)?;
        let entity = QuotaEntity::User(named(user));
        Some(EffectiveQuota {
            kind,
            entity,
            value,
        })
    }

    fn of_client_id(&self, client_id: &str, kind: QuotaKind) -> Option<EffectiveQuota> {
        let names = [named(client_id), EntityName::Default];
        let mut entities = names.into_iter().map(QuotaEntity::ClientId);
        let value = entities.find_map(|key| self.quota(&key, kind))?;
        let entity = QuotaEntity::ClientId(named(client_id));
        Some(EffectiveQuota {
            kind,
            entity,
            value,
        })
    }

    /// Returns the `connection_creation_rate` of an address, or `None` if it is unlimited.
    pub fn address_quota(&self, address: IpAddr) -> Option<EffectiveQuota> {
        let (kind, default) = (
            QuotaKind::ConnectionCreationRate,
            QuotaEntity::Ip(EntityName::Default),
        );
        // Addresses sort last, and the default first among them.
        let mut all = self.quotas.range(&default..).peekable();
        all.peek()?;
        let address = address.to_canonical();
        let entity = QuotaEntity::Ip(EntityName::Named(address.to_string()));
        // An address has several spellings only in the notation of IPv6.
        let is_spelling = |entity: &QuotaEntity| {
            matches!(entity, QuotaEntity::Ip(EntityName::Named(name))
                if name.contains(':') && name.parse().is_ok_and(|it: IpAddr| it.to_canonical() == address))
        };
        let value = (self.quota(&entity, kind))
            .or_else(|| all.find(|it| is_spelling(it.0))?.1.get(&kind).copied())
            .or_else(|| self.quota(&default, kind))?;
        Some(EffectiveQuota {
            kind,
            entity,
            value,
        })
    }

    /// Returns the quota that is set for exactly this entity.
    pub fn quota(&self, entity: &QuotaEntity, kind: QuotaKind) -> Option<QuotaValue> {
        self.quotas.get(entity)?.get(&kind).copied()
    }
}

fn named(name: &str) -> EntityName {
    EntityName::Named(name.to_owned())
}
