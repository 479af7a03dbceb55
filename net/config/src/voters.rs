//! Parses the voters of the controller quorum, a comma-separated list of `id@host:port`.

use std::fmt;

use types::NodeId;
use types::limits::QUORUM_MEMBERS_MAX;

use super::address::{Address, AddressUse, InvalidAddress};

/// A voter of the controller quorum, and the address at which other nodes reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub node: NodeId,
    pub address: Address,
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.address)
    }
}

/// An error from parsing a list of voters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidVoters {
    #[error("expected id@host:port, separated by commas, not {text:?}")]
    Malformed { text: String },
    #[error("the address of node {node}: {error}")]
    Address { node: NodeId, error: InvalidAddress },
    #[error("node {node} is listed twice")]
    Repeated { node: NodeId },
    #[error("there are {count} voters; the maximum is {max}")]
    TooMany { count: usize, max: usize },
}

/// Parses a non-empty list of distinct voters.
pub(super) fn parse(text: &str) -> Result<Vec<Voter>, InvalidVoters> {
    let mut voters: Vec<Voter> = Vec::new();
    for item in text.split(',').map(str::trim) {
        let malformed = || InvalidVoters::Malformed {
            text: item.to_owned(),
        };
        let (id, address) = item.split_once('@').ok_or_else(malformed)?;
        let id: i32 = id.trim().parse().map_err(|_| malformed())?;
        let node = NodeId(id);
        if id < 0 {
            return Err(malformed());
        }
        let address = Address::parse(address, AddressUse::Advertise)
            .map_err(|error| InvalidVoters::Address { node, error })?;
        if voters.iter().any(|voter| voter.node == node) {
            return Err(InvalidVoters::Repeated { node });
        }
        voters.push(Voter { node, address });
    }
    let (count, max) = (voters.len(), QUORUM_MEMBERS_MAX);
    if count > max {
        return Err(InvalidVoters::TooMany { count, max });
    }
    Ok(voters)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn voters_round_trip() {
        let text = "1@a.example:9093,2@10.0.0.2:9093,30@[::1]:7";
        let voters = parse(text).unwrap();
        let nodes: Vec<i32> = voters.iter().map(|voter| voter.node.0).collect();
        assert_eq!(nodes, [1, 2, 30]);
        let written: Vec<String> = voters.iter().map(Voter::to_string).collect();
        assert_eq!(written.join(","), text);
        assert_eq!(parse(" 1@a:1 , 2@b:2 ").unwrap().len(), 2);
    }

    #[test]
    fn invalid_voters_are_rejected() {
        for text in ["", "a:1", "x@a:1", "-1@a:1", "1@a:1,", "1@a:1 2@b:2"] {
            let refused = parse(text).unwrap_err();
            let is_malformed = matches!(refused, InvalidVoters::Malformed { .. });
            let is_address = matches!(refused, InvalidVoters::Address { .. });
            assert!(is_malformed || is_address, "{text}: {refused}");
        }
        // Other nodes could not connect to these addresses.
        for text in ["1@0.0.0.0:1", "1@a:0", "1@a"] {
            let refused = parse(text).unwrap_err();
            assert!(matches!(refused, InvalidVoters::Address { .. }), "{text}");
        }
        let node = NodeId(1);
        assert_eq!(parse("1@a:1,1@b:1"), Err(InvalidVoters::Repeated { node }));
    }
}
