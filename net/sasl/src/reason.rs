//! The reasons for which a server rejects a client.

/// Why authentication failed. This is for the server's log, and is never sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("the message is malformed")]
    Malformed,
    #[error("the user does not exist")]
    UnknownUser,
    #[error("the password is wrong")]
    WrongPassword,
    #[error("the authorization ID is not the user's own")]
    OtherUser,
    #[error("the nonce is not the one that the server sent")]
    WrongNonce,
    #[error("channel binding is not supported")]
    ChannelBinding,
    #[error("delegation tokens are not supported")]
    DelegationToken,
    #[error("the token is not a signed JWT")]
    MalformedToken,
    #[error("the token's algorithm is not one of RS256-RS512, PS256-PS512, ES256 and ES384")]
    Algorithm,
    #[error("the node has not loaded a key set yet")]
    NoKeySet,
    #[error("the key set has no key for the token")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token's {0} claim is missing or invalid")]
    Claim(&'static str),
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token's issuer is not the expected one")]
    Issuer,
    #[error("the token's audience is not an expected one")]
    Audience,
}
