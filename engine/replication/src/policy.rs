//! A table's conflict policy, in the form in which a user writes it.

use std::fmt;
use std::str::FromStr;

use synapse_engine_identity::{InvalidNodeId, NodeId};

/// A table's conflict policy. Text form: words in any order, as in `merge counter(stock) update-wins`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The origin's transactions wait until an operator decides.
    Error,
    /// A function of the database combines the conflicting rows into one.
    Custom {
        /// As SQL names it; schema-qualified.
        function: String,
        /// How a conflict between a delete and another write is decided.
        deletes: Deletes,
    },
    /// A fixed order of writes.
    Order {
        /// Which write outranks which.
        order: Order,
        /// Whether an UPDATE counts only for the columns that it changed.
        merge: bool,
        /// The names of the columns to which changes are added up, sorted.
        counters: Vec<String>,
        /// How a conflict between a delete and another write is decided.
        deletes: Deletes,
    },
}

/// Which of two writes wins that did not see each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// The later one.
    LastWriteWins,
    /// The earlier one.
    FirstWriteWins,
    /// The write of the node that is listed first. Nodes that are not listed come last. Of two writes with the same
    /// priority, the later one wins.
    Priority(Vec<NodeId>),
}

/// Who wins between a delete and an update or insert that did not see each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletes {
    /// The order of writes decides.
    InOrder,
    /// The delete wins: the row is gone.
    Win,
    /// The delete loses: the row exists.
    Lose,
}

/// The text is not a valid policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid conflict policy {text:?}: {wrong}; expected last-write-wins, first-write-wins or priority(node,…), with merge, \
     counter(column,…), delete-wins or update-wins beside it; or custom(schema.function), with delete-wins or update-wins; \
     or error"
)]
pub struct InvalidPolicy {
    text: String,
    wrong: Mistake,
}

/// What is wrong with the text of a policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Mistake {
    #[error("it is empty")]
    Empty,
    #[error("a closing parenthesis is missing")]
    Unclosed,
    #[error("({0}) names nothing between two commas")]
    EmptyArgument(String),
    #[error("it names two orders")]
    TwoOrders,
    #[error("it has two rules for deletes")]
    TwoRulesForDeletes,
    #[error(transparent)]
    Node(#[from] InvalidNodeId),
    #[error("it names {0} twice")]
    NodeTwice(NodeId),
    #[error("{0:?} is no schema.function in lower case")]
    Function(String),
    #[error("{0} wants names in parentheses")]
    NoArguments(String),
    #[error("{0:?} does not belong there")]
    Misplaced(String),
    #[error("error stands alone")]
    BesideError,
    #[error("custom goes with delete-wins or update-wins only")]
    BesideCustom,
}

impl Policy {
    /// Whether it decides by comparing with the old row that an UPDATE found.
    #[must_use]
    pub const fn compares_old_rows(&self) -> bool {
        match self {
            Policy::Error => false,
            Policy::Custom { .. } => true,
            Policy::Order { merge, counters, .. } => *merge || !counters.is_empty(),
        }
    }

    /// Whether it needs the whole old row in the stream (`REPLICA IDENTITY FULL`). It does if it compares with the old
    /// row. It also does if it may bring back a row that every node has deleted, with values that no UPDATE sent.
    #[must_use]
    pub fn needs_old_rows(&self) -> bool {
        let returns = match self {
            Policy::Error | Policy::Custom { .. } => false,
            Policy::Order { order, deletes, .. } => *order != Order::LastWriteWins || *deletes == Deletes::Lose,
        };
        returns || self.compares_old_rows()
    }

    /// How a conflict between a delete and another write is decided.
    #[must_use]
    pub const fn deletes(&self) -> Deletes {
        match self {
            Policy::Error => Deletes::InOrder,
            Policy::Custom { deletes, .. } | Policy::Order { deletes, .. } => *deletes,
        }
    }

    /// The columns to which changes are added up.
    #[must_use]
    pub fn counters(&self) -> &[String] {
        match self {
            Policy::Error | Policy::Custom { .. } => &[],
            Policy::Order { counters, .. } => counters,
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Policy::Order {
            order: Order::LastWriteWins,
            merge: false,
            counters: Vec::new(),
            deletes: Deletes::InOrder,
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let deletes = match self.deletes() {
            Deletes::InOrder => "",
            Deletes::Win => " delete-wins",
            Deletes::Lose => " update-wins",
        };
        match self {
            Policy::Error => f.write_str("error"),
            Policy::Custom { function, .. } => write!(f, "custom({function}){deletes}"),
            Policy::Order {
                order, merge, counters, ..
            } => {
                match order {
                    Order::LastWriteWins => f.write_str("last-write-wins")?,
                    Order::FirstWriteWins => f.write_str("first-write-wins")?,
                    Order::Priority(nodes) => {
                        let nodes: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
                        write!(f, "priority({})", nodes.join(","))?;
                    }
                }
                if *merge {
                    f.write_str(" merge")?;
                }
                if !counters.is_empty() {
                    write!(f, " counter({})", counters.join(","))?;
                }
                f.write_str(deletes)
            }
        }
    }
}

/// The parts of a policy's text that have been parsed.
#[derive(Default)]
struct Words {
    order: Option<Order>,
    merge: bool,
    counters: Vec<String>,
    deletes: Option<Deletes>,
    function: Option<String>,
    error: bool,
}

impl FromStr for Policy {
    type Err = InvalidPolicy;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = |wrong| InvalidPolicy {
            text: text.chars().take(200).collect(),
            wrong,
        };
        let mut words = Words::default();
        let mut rest = text.trim_start();
        if rest.is_empty() {
            return Err(wrong(Mistake::Empty));
        }
        while !rest.is_empty() {
            let end = rest.find(|c: char| c.is_whitespace() || c == '(').unwrap_or(rest.len());
            let (name, after) = rest.split_at(end);
            let (given, after) = arguments(after).map_err(wrong)?;
            words.take(name, given).map_err(wrong)?;
            rest = after.trim_start();
        }
        words.policy().map_err(wrong)
    }
}

/// The arguments in parentheses that `text` begins with, if it does, and what follows them.
fn arguments(text: &str) -> Result<(Option<Vec<&str>>, &str), Mistake> {
    let Some(inside) = text.trim_start().strip_prefix('(') else {
        return Ok((None, text));
    };
    let (inside, after) = inside.split_once(')').ok_or(Mistake::Unclosed)?;
    let given: Vec<&str> = inside.split(',').map(str::trim).collect();
    if given.iter().any(|argument| argument.is_empty()) {
        return Err(Mistake::EmptyArgument(inside.to_owned()));
    }
    Ok((Some(given), after))
}

/// Whether `function` is a schema and a name that need no quotes.
fn is_qualified(function: &str) -> bool {
    let plain = |name: &str| {
        let rest = name.strip_prefix(|c: char| c.is_ascii_lowercase() || c == '_');
        rest.is_some_and(|rest| {
            rest.bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
        })
    };
    function
        .split_once('.')
        .is_some_and(|(schema, name)| plain(schema) && plain(name))
}

impl Words {
    fn take(&mut self, name: &str, given: Option<Vec<&str>>) -> Result<(), Mistake> {
        let order = |this: &mut Self, order| match this.order.replace(order) {
            None => Ok(()),
            Some(_) => Err(Mistake::TwoOrders),
        };
        let deletes = |this: &mut Self, deletes| match this.deletes.replace(deletes) {
            None => Ok(()),
            Some(_) => Err(Mistake::TwoRulesForDeletes),
        };
        match (name, given) {
            ("last-write-wins", None) => order(self, Order::LastWriteWins),
            ("first-write-wins", None) => order(self, Order::FirstWriteWins),
            ("priority", Some(names)) => {
                let nodes: Vec<NodeId> = names.into_iter().map(str::parse).collect::<Result<_, _>>()?;
                match nodes.iter().enumerate().find(|(at, node)| nodes[..*at].contains(node)) {
                    Some((_, twice)) => Err(Mistake::NodeTwice(*twice)),
                    None => order(self, Order::Priority(nodes)),
                }
            }
            ("merge", None) if !self.merge => {
                self.merge = true;
                Ok(())
            }
            ("counter", Some(columns)) if self.counters.is_empty() => {
                self.counters = columns.into_iter().map(str::to_owned).collect();
                self.counters.sort_unstable();
                self.counters.dedup();
                Ok(())
            }
            ("delete-wins", None) => deletes(self, Deletes::Win),
            ("update-wins", None) => deletes(self, Deletes::Lose),
            ("custom", Some(function)) if self.function.is_none() && function.len() == 1 => {
                let name = function.first().copied().unwrap_or_default();
                self.function = is_qualified(name).then(|| name.to_owned());
                match self.function {
                    Some(_) => Ok(()),
                    None => Err(Mistake::Function(name.to_owned())),
                }
            }
            ("error", None) => {
                self.error = true;
                Ok(())
            }
            ("priority" | "counter" | "custom", None) => Err(Mistake::NoArguments(name.to_owned())),
            (_, _) => Err(Mistake::Misplaced(name.to_owned())),
        }
    }

    fn policy(self) -> Result<Policy, Mistake> {
        let deletes = self.deletes.unwrap_or(Deletes::InOrder);
        let ordered = self.order.is_some() || self.merge || !self.counters.is_empty();
        match (self.error, self.function) {
            (true, None) if !ordered && self.deletes.is_none() => Ok(Policy::Error),
            (true, _) => Err(Mistake::BesideError),
            (false, Some(function)) if !ordered => Ok(Policy::Custom { function, deletes }),
            (false, Some(_)) => Err(Mistake::BesideCustom),
            (false, None) => Ok(Policy::Order {
                order: self.order.unwrap_or(Order::LastWriteWins),
                merge: self.merge,
                counters: self.counters,
                deletes,
            }),
        }
    }
}

#[cfg(test)]
mod tests;
