//! Converts the values of node keys to the types of their fields.

use std::path::PathBuf;
use std::time::Duration;

use types::{ByteCount, NodeId};

use super::address::Address;
use super::kind::Value;
use super::listeners::ListenerAddress;
use super::proxies::ProxySource;
use super::voters::Voter;

/// Converts a key's value to the type of its field.
pub(super) trait Setting {
    /// Panics if the key's kind does not match the field's type, or if a required field has no
    /// default. A test constructs every field to rule this out.
    fn from_value(value: Option<Value>) -> Self;
}

fn number<T: TryFrom<i64>>(value: Option<&Value>) -> Option<T> {
    match value {
        Some(&Value::Integer(number)) => T::try_from(number).ok(),
        _ => None,
    }
}

macro_rules! number_setting {
    ($($type:ty),+) => {$(
        impl Setting for $type {
            fn from_value(value: Option<Value>) -> Self {
                number(value.as_ref()).expect("the key is a number in the field's range")
            }
        }

        impl Setting for Option<$type> {
            fn from_value(value: Option<Value>) -> Self {
                number(value.as_ref())
            }
        }
    )+};
}

number_setting!(u16, u32, usize);

impl Setting for NodeId {
    fn from_value(value: Option<Value>) -> Self {
        Self(number(value.as_ref()).expect("the key is a 32-bit number"))
    }
}

impl Setting for ByteCount {
    fn from_value(value: Option<Value>) -> Self {
        Self(number(value.as_ref()).expect("the key is a number that is not negative"))
    }
}

impl Setting for Option<ByteCount> {
    fn from_value(value: Option<Value>) -> Self {
        number(value.as_ref()).map(ByteCount)
    }
}

impl Setting for Duration {
    fn from_value(value: Option<Value>) -> Self {
        Self::from_millis(number(value.as_ref()).expect("the key is a number that is not negative"))
    }
}

impl Setting for bool {
    fn from_value(value: Option<Value>) -> Self {
        value == Some(Value::Boolean(true))
    }
}

impl Setting for Option<bool> {
    fn from_value(value: Option<Value>) -> Self {
        value.map(|value| value == Value::Boolean(true))
    }
}

impl Setting for Option<String> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }
}

impl Setting for Vec<PathBuf> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Paths(paths)) => Some(paths),
            _ => None,
        }
        .expect("the key is a list of paths with a default")
    }
}

impl Setting for Option<PathBuf> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Paths(paths)) => paths.into_iter().next(),
            _ => None,
        }
    }
}

impl Setting for Vec<&'static str> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::List(words)) => words,
            _ => Self::new(),
        }
    }
}

impl Setting for Vec<Voter> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Voters(voters)) => voters,
            _ => Self::new(),
        }
    }
}

impl Setting for Vec<ProxySource> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Proxies(sources)) => sources,
            _ => Self::new(),
        }
    }
}

impl Setting for Vec<ListenerAddress> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Listeners(listeners)) => listeners,
            _ => Self::new(),
        }
    }
}

impl Setting for Option<Address> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Address(address)) => Some(address),
            _ => None,
        }
    }
}

impl Setting for &'static str {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Choice(word)) => Some(word),
            _ => None,
        }
        .expect("the key is a choice with a default")
    }
}
