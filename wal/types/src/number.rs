use derive_more::Display;
use serde::{Deserialize, Serialize};

/// A transaction identifier as a tuple header has it: 32 bits that wrap around. Two of them are compared by age on
/// the server, never as integers here.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Xid(pub u32);

/// The identity of an object in one database's catalogue. It means nothing on another server.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Oid(pub u32);

/// A timeline: it grows by one at each promotion and each point-in-time recovery.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct TimelineId(pub u32);

/// `IDENTIFY_SYSTEM`'s system identifier: made by initdb, shared by a server and its physical copies.
#[derive(Clone, Copy, Debug, Display, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct SystemId(pub u64);
