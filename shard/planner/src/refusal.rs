//! Why a statement has no plan, or a piece of it is not pushed down.

use synapse_shard_sql::Obstacle;

/// What is in the way. Within a plan it is also why a piece stays in the final query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// What is in the way.
    pub what: String,
    /// The way out.
    pub hint: String,
}

pub(crate) type Result<T> = std::result::Result<T, Refusal>;

impl Refusal {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Refusal {
            what: what.into(),
            hint: "Give each sharded table its shard key, so that one cell can answer.".to_owned(),
        }
    }

    pub(crate) fn hint(self, hint: &str) -> Self {
        let hint = hint.to_owned();
        Refusal { hint, ..self }
    }

    pub(crate) fn spelling() -> Self {
        Refusal::new("the endpoint cannot take this spelling of the statement apart")
    }
}

impl From<Obstacle> for Refusal {
    fn from(obstacle: Obstacle) -> Self {
        Refusal::new(obstacle.what()).hint(&obstacle.hint())
    }
}

pub(crate) fn require(holds: bool, otherwise: &str) -> Result<()> {
    holds.then_some(()).ok_or_else(|| Refusal::new(otherwise))
}
