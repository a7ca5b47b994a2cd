//! Prints the SQL that a node installs. It has no dependencies, so `rustc` builds it in a second, without cargo's lock.
#![expect(dead_code, reason = "these modules have more than the script")]

extern crate self as synapse_engine_identity;

#[path = "../../engine/identity/src/advisory.rs"]
mod advisory;
#[path = "../../engine/setup/src/sql.rs"]
mod sql;

use advisory::fill_in_locks;

fn main() {
    println!("{}\n{}", sql::objects(), sql::PUBLICATION);
    // This creates the table that `synapse.take_restored` reads.
    println!("SET synapse.point = 'lint';\n{}", sql::RESTORED);
}
