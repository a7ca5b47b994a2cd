use synapse_engine_identity::{RowId, Stamp, TxnId};
use synapse_engine_replication::{Overflow, Registers};

use crate::Table;

/// Why a change cannot be planned here. Each is definite until the local catalogue changes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The table does not exist here, or is not replicated here.
    #[error(
        "table {schema}.{table} does not exist here, or is not replicated here; hint: create it as it is on {on}, or look at exclude in [replication]; the row is retried automatically"
    )]
    MissingTable {
        /// Schema at the origin.
        schema: String,
        /// Name at the origin.
        table: String,
        /// The origin's node.
        on: String,
    },
    /// The table was dropped and created again here, and the incoming row may belong to the table that was dropped.
    #[error(
        "table {schema}.{table} was dropped and created again here, and only {on} knows whether this row belongs to the old table; hint: this is retried automatically once {on} can be reached"
    )]
    MadeAnew {
        /// Schema of the table.
        schema: String,
        /// Name of the table.
        table: String,
        /// The origin's node.
        on: String,
    },
    /// The table has no such column here.
    #[error(
        "table {schema}.{table} has no column {column:?} here; hint: add it, or make the rename on both nodes; it is then retried automatically"
    )]
    MissingColumn {
        /// Schema of the table.
        schema: String,
        /// Name of the table.
        table: String,
        /// The column the origin has.
        column: String,
    },
    /// The replica identity has other columns here than at the origin.
    #[error(
        "table {schema}.{table} is identified by ({theirs}) at the origin and by ({ours}) here; hint: give it the same primary key or replica identity on every node"
    )]
    IdentityDiffers {
        /// Schema of the table.
        schema: String,
        /// Name of the table.
        table: String,
        /// Key columns at the origin.
        theirs: String,
        /// Key columns here.
        ours: String,
    },
    /// The policy needs whole old rows, and the stream does not carry them.
    #[error(
        "the policy {policy:?} of table {schema}.{table} needs whole old rows, and {on} sends keys only; hint: there, ALTER TABLE {schema}.{table} REPLICA IDENTITY FULL; then skip the transaction and repair its rows, or set another policy and retry"
    )]
    OldRowNeeded {
        /// Schema of the table.
        schema: String,
        /// Name of the table.
        table: String,
        /// The policy.
        policy: String,
        /// The origin's node.
        on: String,
    },
    /// A counter's value is not a number that can be added to.
    #[error("the counter's value {value:?} is not a finite number; hint: set it to a finite number")]
    NoNumber {
        /// The value, cut off.
        value: String,
    },
    /// A conflict that an operator has to decide.
    #[error(transparent)]
    Undecided(Box<Undecided>),
}

/// A conflict that an operator has to decide.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} table {schema}.{table}, and its policy is error; hint: synapsectl table set --table {schema}.{table} --policy …, then synapsectl apply retry; or synapsectl apply skip"
)]
pub struct Undecided {
    /// Schema of the table.
    pub schema: String,
    /// Name of the table.
    pub table: String,
    /// The row.
    pub row: RowId,
    /// What was done to the table, and by which transactions.
    pub what: String,
}

impl Undecided {
    /// Checks that no person has to decide a conflict over `row`.
    ///
    /// # Errors
    /// [`Error::Undecided`].
    pub(crate) fn check<O: Overflow>(registers: &mut Registers<O>, table: &Table, row: RowId) -> Result<(), Error> {
        match registers.undecided(row) {
            Some((incoming, earlier)) => Err(Self::over(table, row, one_row(incoming, earlier))),
            None => Ok(()),
        }
    }

    /// Checks that no person has to decide a conflict of an incoming TRUNCATE.
    ///
    /// # Errors
    /// [`Error::Undecided`].
    pub(crate) fn check_truncate<O: Overflow>(
        registers: &mut Registers<O>,
        table: &Table,
        stamp: &Stamp,
    ) -> Result<(), Error> {
        match registers.undecided_truncate(stamp, table.id) {
            Some((row, earlier)) => Err(Self::over(table, row, one_row(stamp.txn, earlier))),
            None => Ok(()),
        }
    }

    /// The error for two rows that exclude each other. `writers` wrote them last, as far as that is known.
    pub(crate) fn excluded(table: &Table, row: RowId, writers: [Option<TxnId>; 2]) -> Error {
        let writers: Vec<String> = writers.into_iter().flatten().map(|txn| txn.to_string()).collect();
        let what = format!(
            "transactions {} wrote rows that exclude each other in",
            writers.join(" and ")
        );
        Self::over(table, row, what)
    }

    fn over(table: &Table, row: RowId, what: String) -> Error {
        Error::Undecided(Box::new(Undecided {
            schema: table.schema.clone(),
            table: table.name.clone(),
            row,
            what,
        }))
    }
}

fn one_row(incoming: TxnId, earlier: TxnId) -> String {
    format!("transactions {incoming} and {earlier} wrote the same row of")
}
