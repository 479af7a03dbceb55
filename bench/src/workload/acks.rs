//! The acknowledgement that producers wait for.

/// The `acks` setting of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Acks {
    /// The broker does not respond.
    #[value(name = "0")]
    None,
    /// Wait for the leader.
    #[value(name = "1")]
    Leader,
    /// Wait for all in-sync replicas.
    All,
}

impl Acks {
    /// Returns the value used in the protocol.
    pub(crate) fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

impl std::str::FromStr for Acks {
    type Err = &'static str;

    /// Accepts the same values as the `acks` setting of Kafka's clients.
    fn from_str(text: &str) -> Result<Self, &'static str> {
        match text {
            "0" => Ok(Self::None),
            "1" => Ok(Self::Leader),
            "all" | "-1" => Ok(Self::All),
            _ => Err("acks must be 0, 1 or all"),
        }
    }
}
