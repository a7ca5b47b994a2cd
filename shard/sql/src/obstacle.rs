//! Why a text needs all shards, in words for its client.

/// The name of code that a statement runs without naming it.
pub const IMPLICIT: &str = "an operator or a cast";
/// How the cause of an [`Obstacle::Body`] begins that is no function.
pub const POLICY: &str = "a policy of";
/// How it ends if the code is not known to the catalogue as it is now.
pub const CHANGED: &str = "has a query, and the transaction has changed the schema";

/// Why a text needs all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// No condition restricts this table to values of this key.
    Unrestricted(String, String),
    /// An `INSERT` into this table has no plain value for this key.
    Computed(String, String),
    /// The value of a key has a type or a spelling that only a server can read.
    Unreadable,
    /// No condition proves anything, because the application has its own `=` for a type of shard keys.
    OwnEquality,
    /// This name may mean a sharded table, or another relation.
    Ambiguous(String),
    /// The code behind this name may use any shard.
    Code(String),
    /// The same, because of this function and statement.
    Body(String, String),
    /// A write of this table runs this function, which needs `main` and cannot be forwarded.
    Main(String, String),
    /// This function keeps to its shard keys, and needs `main` too.
    Mixed(String),
    /// The text copies this table.
    Copy(String),
    /// An `ON CONFLICT` is about this unique key, which lacks this shard key.
    Upsert(String, String),
    /// A write of this table fires a trigger that is to see all changed rows at once.
    TransitionTable(String),
    /// The text locks a sharded table, or runs a statement that `PREPARE` has made.
    Utility,
    /// The text changes all cells, and has a shard key.
    KeyedBroadcast,
    /// The grammar has not read it.
    Unparsed,
}

impl Obstacle {
    /// What is in the way.
    #[must_use]
    pub fn what(&self) -> String {
        match self {
            Obstacle::Unrestricted(table, key) => format!("no condition gives the shard key {table}.{key} a value"),
            Obstacle::Computed(table, key) => format!("the INSERT has no plain value for the shard key {table}.{key}"),
            Obstacle::Unreadable => "the endpoint cannot read the value of a shard key".to_owned(),
            Obstacle::OwnEquality => "the database has its own operator = for a type of shard keys".to_owned(),
            Obstacle::Ambiguous(name) => format!("{name} is the name of a sharded table, and of another relation"),
            Obstacle::Code(name) => format!("the code behind {name} may use any shard"),
            Obstacle::Body(name, cause) => format!("the code behind {name} may use any shard: {cause}"),
            Obstacle::Main(table, function) => format!(
                "a write of {table} runs function {function}, which notifies, or uses an unsharded table or a sequence"
            ),
            Obstacle::Mixed(function) => format!(
                "function {function} uses sharded rows, and also notifies, or uses an unsharded table or a sequence"
            ),
            Obstacle::Copy(table) => format!("COPY of {table} would use all shards"),
            Obstacle::Upsert(index, key) => {
                format!("ON CONFLICT would miss a row of {index} that has another {key}, and lies in another cell")
            }
            Obstacle::TransitionTable(table) => {
                format!(
                    "a write of {table} fires a trigger whose transition table would have the rows of one cell only"
                )
            }
            Obstacle::Utility => "this statement would have to run in every cell".to_owned(),
            Obstacle::KeyedBroadcast => "the text changes all cells, and uses sharded rows too".to_owned(),
            Obstacle::Unparsed => "the endpoint cannot parse this statement".to_owned(),
        }
    }

    /// The way out.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Obstacle::Unrestricted(table, key) => {
                format!("Add {table}.{key} = value, or join {table} to such a table by shard keys or a foreign key.")
            }
            Obstacle::Computed(_, key) => {
                format!("Give {key} a constant or a parameter, or send a lone INSERT ... VALUES without subqueries.")
            }
            Obstacle::Unreadable => "Send a plain value of the key's own type, and a text in UTF8.".to_owned(),
            Obstacle::OwnEquality => "Drop that operator, or give it another name.".to_owned(),
            Obstacle::Ambiguous(_) => "Name its schema.".to_owned(),
            Obstacle::Code(name) if name == IMPLICIT => "Any statement may use these. Find the one whose function names a sharded \
                table or has dynamic SQL, and drop it or say in that source: -- synapse: one shard"
                .to_owned(),
            Obstacle::Code(_) => "Write its query into the statement: one call cannot use the rows of several cells. \
                If a function needs only one shard key, say so in its source: -- synapse: one shard [by ARGUMENT of the \
                key's type]. Only a trigger of a sharded table can use sharded rows."
                .to_owned(),
            Obstacle::Body(_, cause) if cause.starts_with(POLICY) => "Join each of its sharded tables with the row, as in USING \
                (org IN (SELECT org FROM member WHERE ...)), also in their own policies. Or make them reference tables."
                .to_owned(),
            Obstacle::Body(_, cause) if cause.ends_with(CHANGED) => "Commit the schema change first.".to_owned(),
            Obstacle::Body(..) => "Compare the shard key there with an argument, or with that of NEW. If the function keeps to one \
                key in another way, say so in its source: -- synapse: one shard [by ARGUMENT]. Only a trigger of a \
                sharded table can use sharded rows."
                .to_owned(),
            Obstacle::Main(..) => "Only cell main can do that. A trigger fires there if it is AFTER ... FOR EACH ROW, in PL/pgSQL \
                and not deferrable, and has no sharded table, dynamic SQL or SET. Give that work such a trigger."
                .to_owned(),
            Obstacle::Mixed(_) => "One call runs in one cell, and only main can do the second. Give that work to an AFTER trigger \
                of the sharded table, or to another statement of the same transaction."
                .to_owned(),
            Obstacle::Copy(_) => "Use a lone COPY FROM STDIN without the option DEFAULT, or COPY (SELECT ... WHERE key = value) TO. \
                If each cell has its own range of ids, the data needs the shard key."
                .to_owned(),
            Obstacle::Upsert(_, key) => format!(
                "Name a unique key with {key} after ON CONFLICT. If equal values always come with the same {key}, \
                 say so: shard the table again with --per-cell, or per_cell => true in SQL."
            ),
            Obstacle::TransitionTable(_) => "Send a statement for each shard key. If the trigger can take the rows cell by cell, \
                say so in its function's source: -- synapse: one shard"
                .to_owned(),
            Obstacle::Utility => {
                "In the place of LOCK, lock rows or take an advisory lock. Send EXECUTE by itself.".to_owned()
            }
            Obstacle::KeyedBroadcast => {
                "Send a statement for each of the two. They can share a transaction.".to_owned()
            }
            Obstacle::Unparsed => "Check its syntax. It must be shorter than 512 kB, and have backslashes only with standard_conforming_strings.".to_owned(),
        }
    }
}
