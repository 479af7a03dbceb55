//! The cluster settings in a node's configuration.

use std::num::NonZeroU32;
use std::path::PathBuf;

use config::{Address, AddressUse, NodeConfig, SaslConfig, Voter};
use peer::Secret;
use sasl::providers;
use types::{NodeId, VoterId};
use wire::cluster::calls::Introduction;

/// Stands in for the secret of a cluster that has none. It protects nothing.
const PUBLIC_SECRET: &str = "this cluster does not authenticate its nodes";

/// The cluster settings of a node, shared by its shards.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// The address on which this node listens for other nodes.
    pub listen: Address,
    /// The address at which other nodes reach it.
    pub(crate) advertised: Address,
    pub voters: Vec<Voter>,
    pub secret: Secret,
    /// The newest protocol version that this node speaks. Only the simulator lowers it.
    pub version_max: i16,
    /// Whether this node asks for replicated records to be encrypted.
    pub(crate) encrypts_records: bool,
    /// Whether this node has TLS, SASL or ACLs, which no release without encryption supports.
    pub(crate) is_secured: bool,
    /// The number of failed handshakes in a minute after which an address is slowed down.
    pub(crate) failures_max: Option<NonZeroU32>,
    /// The protections that every node needs, as nodes exchange them.
    pub(crate) safeguards: i32,
    /// A fault in the node's secrets, which keeps the node from founding a cluster.
    pub weakness: Option<String>,
}

/// The reason why the cluster settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("quorum.voters is set, but cluster.secret.file is not")]
    NoSecret,
    #[error("process.roles has no broker, so quorum.voters must be set")]
    NoVoters,
    #[error("cannot read cluster.secret.file {path}")]
    Secret {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("cluster.secret.file {path} is empty")]
    SecretEmpty { path: PathBuf },
    #[error("cluster.secret.file {path} has a placeholder, whose text would become the secret")]
    SecretPlaceholder { path: PathBuf },
    #[error(
        "node {node} is not in quorum.voters: set cluster.listen to the address on which other nodes reach it"
    )]
    NoAddress { node: NodeId },
}

impl ClusterSettings {
    /// Reads the settings and the secret file. Returns `None` for a standalone node.
    pub fn read(config: &NodeConfig) -> Result<Option<Self>, SettingsError> {
        if config.quorum_voters.is_empty() {
            if !config.is_broker() {
                return Err(SettingsError::NoVoters);
            }
            return Ok(None);
        }
        let Some(path) = config.cluster_secret_file.clone() else {
            if config.cluster_secret_required {
                return Err(SettingsError::NoSecret);
            }
            return Self::with_secret(config, PUBLIC_SECRET).map(Some);
        };
        let secret = providers::read_bytes(&path)
            .and_then(|it| std::io::read_to_string(&it[..]))
            .map_err(|source| {
                let path = path.clone();
                SettingsError::Secret { path, source }
            })?;
        let secret = secret.trim();
        if secret.is_empty() {
            return Err(SettingsError::SecretEmpty { path });
        }
        if is_placeholder(secret) {
            return Err(SettingsError::SecretPlaceholder { path });
        }
        Self::with_secret(config, secret).map(Some)
    }

    /// Builds the settings from a configuration that has `quorum.voters`, and a secret.
    ///
    /// Fails with [`SettingsError::NoAddress`] if the node has no address to advertise.
    pub fn with_secret(config: &NodeConfig, secret: &str) -> Result<Self, SettingsError> {
        let voters = config.quorum_voters.clone();
        let node = config.node_id;
        let listed = voters.iter().find(|voter| voter.node == node);
        let listed = listed.map(|voter| voter.address.clone());
        // A wildcard address cannot be advertised.
        let advertisable = config.cluster_listen.clone().filter(|address| {
            let text = address.to_string();
            Address::parse(&text, AddressUse::Advertise).is_ok()
        });
        let advertised = listed
            .or_else(|| config.cluster_advertised.clone())
            .or(advertisable)
            .ok_or(SettingsError::NoAddress { node })?;
        let listen = config.cluster_listen.clone();
        Ok(Self {
            listen: listen.unwrap_or_else(|| advertised.clone()),
            advertised,
            voters,
            secret: Secret::new(secret),
            version_max: wire::cluster::VERSION_MAX,
            safeguards: config.safeguards(),
            weakness: None,
            encrypts_records: (config.cluster_encrypts_records)
                .unwrap_or_else(|| config.security.has_tls_listener()),
            is_secured: config.has_authorizer()
                || config.security.authenticates()
                || config.security.has_tls_listener(),
            failures_max: SaslConfig::failures_max(&config.security.node()),
        })
    }

    /// Returns the request that announces this node's address to another node.
    pub(crate) fn introduction(&self, member: VoterId) -> Introduction {
        Introduction {
            member: member.get().cast_signed(),
            host: self.advertised.host().to_owned(),
            port: self.advertised.port(),
            voters: self.voter_ids().iter().map(|node| node.0).collect(),
            safeguards: self.safeguards,
        }
    }

    /// Returns the IDs of the configured voters, in ascending order.
    pub(crate) fn voter_ids(&self) -> Vec<NodeId> {
        let mut ids: Vec<NodeId> = self.voters.iter().map(|voter| voter.node).collect();
        ids.sort_unstable();
        ids
    }
}

/// Returns whether a whole secret is a placeholder. A random one may contain `${` by chance, and a
/// file with two lines must stay valid, so that a cluster can replace such a secret.
fn is_placeholder(secret: &str) -> bool {
    let secret = secret.trim_matches(['"', '\'']);
    let is_enclosed = |(start, end)| secret.starts_with(start) && secret.ends_with(end);
    !secret.contains('\n')
        && ([("${", '}'), ("$(", ')')].into_iter().any(is_enclosed)
            || providers::is_bare_variable(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_never_becomes_the_cluster_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let setting = format!("cluster.secret.file={}", file.path().display());
        let config = NodeConfig::parse("", &["node.id=1", "quorum.voters=1@h:1", &setting]);
        let config = config.unwrap();
        for (secret, is_refused) in [
            ("${file:/run/secrets/kafka.properties:cluster}\n", true),
            ("$(openssl rand -hex 32)", true),
            ("\"$CLUSTER_SECRET\"", true),
            ("a$(b)c${d}", false),
            ("${CLUSTER_SECRET}\n0123456789abcdef0123456789abcdef", false),
        ] {
            std::fs::write(&file, secret).unwrap();
            match ClusterSettings::read(&config) {
                Err(SettingsError::SecretPlaceholder { .. }) => assert!(is_refused, "{secret}"),
                other => assert!(other.is_ok() && !is_refused, "{secret}"),
            }
        }
    }
}
