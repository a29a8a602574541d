//! The request that raises a znode's sequence counter or one of its versions. A Ferrokeeper
//! extension: Java responds with UNIMPLEMENTED, and closes the connection. `datatree::ops::raise`
//! has the rules.

use std::fmt;

use base::ids::Zxid;
use serde::{Deserialize, Serialize};

use crate::{Stat, Text};

/// The name of the child that is created and deleted to raise a counter.
pub const TRANSIENT_CHILD: &str = "ferrokeeper-load";

/// The highest value of a [`Number`].
pub const NUMBER_MAX: i64 = i32::MAX as i64;

/// Asks to raise `number` of the znode at `path` to `target`, if the znode still has the `expected`
/// versions. Only the error code of the response has a meaning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseRequest<'a> {
    #[serde(borrow)]
    pub path: Text<'a>,
    pub expected: Versions,
    pub number: Number,
    pub target: i64,
}

/// Identifies a znode with its data and its ACL. The czxid tells it from a later znode at the same
/// path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    pub czxid: Zxid,
    pub version: i32,
    pub aversion: i32,
}

impl Versions {
    pub fn of(stat: &Stat) -> Versions {
        Versions {
            czxid: stat.czxid,
            version: stat.version,
            aversion: stat.aversion,
        }
    }
}

/// A number in a znode's stat that only grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "i32", try_from = "i32")]
pub enum Number {
    Counter = 0,
    DataVersion = 1,
    AclVersion = 2,
}

impl Number {
    pub const ALL: [Number; 3] = [Number::Counter, Number::DataVersion, Number::AclVersion];

    /// The value in a stat. A version that has wrapped around is above [`NUMBER_MAX`].
    pub fn of(self, stat: &Stat) -> i64 {
        match self {
            Number::Counter => counter(stat.cversion, stat.num_children),
            Number::DataVersion => stat.version.cast_unsigned().into(),
            Number::AclVersion => stat.aversion.cast_unsigned().into(),
        }
    }
}

/// The number of the next sequential child. A stat's cversion counts creations and deletions.
pub fn counter(cversion: i32, children: i32) -> i64 {
    i64::from(cversion.wrapping_add(children).cast_unsigned() / 2)
}

impl From<Number> for i32 {
    fn from(number: Number) -> i32 {
        number as i32
    }
}

impl TryFrom<i32> for Number {
    type Error = &'static str;

    fn try_from(code: i32) -> Result<Number, Self::Error> {
        let known = Number::ALL.into_iter().find(|it| i32::from(*it) == code);
        known.ok_or("unknown kind of number")
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Number::Counter => "sequence counter",
            Number::DataVersion => "data version",
            Number::AclVersion => "ACL version",
        })
    }
}
