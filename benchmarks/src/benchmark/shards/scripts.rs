//! What pgbench's clients do.
//!
//! A wrong answer ends pgbench with an error: `\gset` wants exactly one row, and [`require`] tests its values.

use super::system::System;
use super::tables::{TENANTS, TICKET_COUNT};

/// So many keys of a cell are enough that its clients seldom wait for each other.
const KEYS_OF_CELL: u32 = 2_048;

/// One operation, as a script of pgbench.
#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) text: String,
    /// The table that gets one row from each operation.
    pub(super) grows: Option<&'static str>,
}

/// The accounts from which a client draws.
#[derive(Clone, Debug)]
pub(super) enum Keys {
    /// From 1 to this.
    UpTo(u32),
    /// At least one.
    Listed(Vec<i32>),
}

pub(super) fn read(keys: &Keys) -> Script {
    Script::new(keys.draw("id") + "SELECT balance FROM accounts WHERE id = :id \\gset\n")
}

/// Updates an account, reads it, and inserts a row with the same key.
pub(super) fn write(keys: &Keys) -> Script {
    let text = keys.draw("id")
        + "\\set delta random(-5000, 5000)
BEGIN;
UPDATE accounts SET balance = balance + :delta WHERE id = :id;
SELECT balance FROM accounts WHERE id = :id \\gset
INSERT INTO history (account, delta) VALUES (:id, :delta);
END;
";
    let grows = Some("history");
    Script { text, grows }
}

/// No key may be in both. Transfers cannot deadlock if all take their sets of keys in one order.
pub(super) fn transfer(payers: &Keys, payees: &Keys) -> Script {
    let statements = "\\set delta random(-5000, 5000)
BEGIN;
UPDATE accounts SET balance = balance - :delta WHERE id = :payer;
UPDATE accounts SET balance = balance + :delta WHERE id = :payee;
END;
";
    Script::new(payers.draw("payer") + &payees.draw("payee") + statements)
}

pub(super) fn insert_with_drawn_key() -> Script {
    let text = "\\set amount random(1, 5000)\nINSERT INTO orders (amount) VALUES (:amount);\n".to_owned();
    let grows = Some("orders");
    Script { text, grows }
}

pub(super) fn insert_with_name(table: &'static str) -> Script {
    let text = Keys::UpTo(TENANTS).draw("tenant")
        + &format!("\\set name random(1, 1000000000000000000)\nINSERT INTO {table} VALUES (:tenant, :name);\n");
    let grows = Some(table);
    Script { text, grows }
}

/// Reads one of so few tickets that each endpoint has seen them all. `more` is a further condition.
pub(super) fn frequent_lookup(more: &str) -> Script {
    let query = format!("\\set own :id % {TENANTS}\nSELECT tenant, title FROM tickets WHERE id = :id{more} \\gset\n");
    Script::new(Keys::UpTo(200).draw("id") + &query + &require(":tenant = :own"))
}

pub(super) fn lookup() -> Script {
    let query = "SELECT tenant, title FROM tickets WHERE id = :id \\gset\n";
    Script::new(Keys::UpTo(TICKET_COUNT).draw("id") + query + &require(&format!(":tenant = :id % {TENANTS}")))
}

pub(super) fn count() -> Script {
    let query = "SELECT count(*) AS total FROM tickets \\gset\n";
    Script::new(query.to_owned() + &require(&format!(":total = {TICKET_COUNT}")))
}

/// `\aset` keeps the last row, and the old values if there is none.
pub(super) fn first_ten() -> Script {
    let query = "\\set id 0\nSELECT id, tenant, title FROM tickets ORDER BY id LIMIT 10 \\aset\n";
    Script::new(query.to_owned() + &require(":id = 10"))
}

/// pgbench has no assertion, but it stops at a variable that is not defined, and names it.
fn require(condition: &str) -> String {
    format!("\\if not ({condition})\n\\set stop :the_answer_is_wrong\n\\endif\n")
}

impl Script {
    fn new(text: String) -> Script {
        Script { text, grows: None }
    }
}

impl Keys {
    pub(super) fn all(system: &System<'_>) -> Keys {
        Keys::UpTo(system.layout.accounts)
    }

    /// Some accounts of each cell, from all over its table.
    pub(super) async fn of_cells(system: &System<'_>) -> anyhow::Result<Vec<Keys>> {
        let query = format!("SELECT id FROM accounts ORDER BY md5(id::text) LIMIT {KEYS_OF_CELL}");
        let mut cells = Vec::new();
        for cell in 0..system.cells.len() {
            let rows = system.server(cell).await?.query(&query, &[]).await?;
            anyhow::ensure!(!rows.is_empty(), "cell {cell} of {} has no accounts", system.label);
            let keys: Result<_, _> = rows.iter().map(|row| row.try_get(0)).collect();
            cells.push(Keys::Listed(keys?));
        }
        Ok(cells)
    }

    /// The lines that set a variable to a random key.
    fn draw(&self, variable: &str) -> String {
        match self {
            Keys::UpTo(last) => format!("\\set {variable} random(1, {last})\n"),
            Keys::Listed(keys) => {
                let (last, key) = (keys.len() - 1, choice(keys, 0));
                format!("\\set place random(0, {last})\n\\set {variable} {key}\n")
            }
        }
    }
}

/// An expression for the key at `:place`, if the first has the place `first`. pgbench has no arrays, and cannot compute
/// a key's shard. So this is a binary search.
fn choice(keys: &[i32], first: usize) -> String {
    let (lower, upper) = keys.split_at(keys.len() / 2);
    if lower.is_empty() {
        return upper.iter().map(i32::to_string).collect();
    }
    let middle = first + lower.len();
    let (lower, upper) = (choice(lower, first), choice(upper, middle));
    format!("CASE WHEN :place < {middle} THEN {lower} ELSE {upper} END")
}

#[cfg(test)]
mod tests;
