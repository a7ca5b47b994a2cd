//! What the status shows of this node's endpoint. It names no role, because it may be read without a password.

use schemars::JsonSchema;
use serde::Serialize;

/// The state of an endpoint.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct EndpointStatus {
    /// Whether its console has paused it.
    pub paused: bool,
    /// The ports that it has.
    pub ports: Vec<PortStatus>,
}

/// The clients of one port, and its pools of all roles and nodes together.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct PortStatus {
    /// `writer` or `reader`.
    pub port: &'static str,
    /// The answer of its check for load balancers.
    pub serves: bool,
    /// Clients that are connected.
    pub clients: usize,
    /// Those that hold a server connection.
    pub active: usize,
    /// Those that wait for one.
    pub waiting: usize,
    /// For how long the first of them has waited; 0 if none waits.
    pub longest_wait_seconds: f64,
    /// Server connections, in use or idle.
    pub servers: usize,
}
