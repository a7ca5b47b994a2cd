//! The cluster's advisory locks, by name.
//!
//! Each has PostgreSQL's form with two integers: a class and a key. The numbers never change, because a daemon, its
//! endpoints and the installed functions may be of different versions. `engine/setup/sql/locks.sql` ends applications
//! that hold these locks. It names ranges of classes and keys, which a new lock has to be in.

/// Defines the macro for Rust and the table for SQL from one list.
macro_rules! locks {
    ($($class:ident = $number:literal { $($lock:ident = $key:literal,)* })*) => {
        /// The numbers of an advisory lock of the cluster, as a string literal for `concat!`.
        ///
        /// `advisory!(lock NAME)` is both arguments of PostgreSQL's functions, `advisory!(key NAME)` the second, and
        /// `advisory!(class NAME)` the first. `engine/identity/src/advisory.rs` has the names.
        #[macro_export]
        macro_rules! advisory {
            $(
                (class $class) => { concat!($number) };
                $(
                    (lock $lock) => { concat!($number, ", ", $key) };
                    (key $lock) => { concat!($key) };
                )*
            )*
        }

        const CLASSES: &[Class] = &[$(Class {
            name: stringify!($class),
            number: $number,
            keys: &[$((stringify!($lock), $key)),*],
        }),*];
    };
}

locks! {
    cluster = 1_400_456_200 {
        // Shared by the daemon while it serves requests for the DDL lock (`ddl/turn.sql`).
        ddl_listener = 1,
        // Shared by each session that may pass a gate (`ddl/fence.sql`).
        gate_pass = 2,
        // Held by a transaction that sends changes of roles (`ddl/roles.sql`).
        roles = 3,
        // Held by the daemon of the writer (`sequence/writer.sql`).
        writer = 4,
        // Shared by transactions that are about to commit code (`code.sql`).
        new_code = 5,
        // Held by the daemon while endpoints trust their copy of the catalogue (`code.sql`).
        cached_catalog = 6,
        // Held while a peer's REFRESH runs or begins (`ddl/refresh.sql`).
        refresh = 7,
        // Held by a transaction that changes all cells (`shard/broadcast.sql`).
        broadcast = 8,
        // Shared by the deciding cell's branch of a distributed transaction (`shard/parts.sql`). A restore point and a
        // pause of commits take it exclusively.
        decision = 9,
        // Shared by any other commit of a cluster with several cells. A pause of commits takes it exclusively.
        commit = 10,
        // Held by a transaction that waits for a loan, and whose snapshot cannot show that (`shard/borrow.sql`).
        loan_answer = 11,
        // Held by the daemon's session while it waits for such requests.
        borrower = 12,
        // Shared by a transaction that writes on the writer's own port. A switchover takes it exclusively (`one_writer.sql`).
        own_write = 13,
        // Held by the daemon while the server's own port takes writes.
        takes_writes = 14,
    }

    // A transaction spells its request to the daemon in these classes (`ddl/turn.sql`).
    // The key is a random number for the request. The first class asks for the DDL lock, and the second has it already.
    wants_ddl_lock = 1_400_456_201 {}
    has_ddl_lock = 1_400_456_202 {}
    // The key is a table that the peers fence against writers, or against readers too.
    fence_writers = 1_400_456_203 {}
    fence_readers = 1_400_456_204 {}
    // The key is the digest of a role that the peers need.
    needed_role = 1_400_456_205 {}

    // A session asks the writer's daemon to reserve numbers (`sequence/writer.sql`). The key is the sequence.
    reservation = 1_400_456_210 {}
    // The keys are the upper and the lower half of the last number that the session wants.
    reservation_high = 1_400_456_211 {}
    reservation_low = 1_400_456_212 {}
    // The key is a sequence that the session has set (`shard/lend.sql`).
    sequence_set = 1_400_456_213 {}
    // A session asks for a loan (`shard/borrow.sql`). The keys are the sequence, how many numbers, and a digest of both.
    loan = 1_400_456_214 {}
    loan_count = 1_400_456_215 {}
    loan_proof = 1_400_456_216 {}
    // A session asks that a sequence skip some ids (`shard/skips.sql`). The keys are the sequence, and the halves of the last
    // id. It has a count and a digest as for a loan.
    skip = 1_400_456_217 {}
    skip_high = 1_400_456_218 {}
    skip_low = 1_400_456_219 {}

    // The key is a shard that the transaction writes (`shard/placement.sql`).
    shard = 1_400_456_220 {
        // Stands for all shards.
        all_shards = 256,
    }
    // The key has some bits of a unique value that the transaction has claimed (`shard/claims.sql`).
    claim = 1_400_456_221 {}
    // Shared by a transaction that writes rows which it has looked up, and held by one whose rows leave the cell
    // (`shard/departures.sql`). The key has five bits of their shard.
    departure = 1_400_456_222 {
        // Shared by a write of all cells.
        any_departure = 32,
    }
    // Shared by a transaction that draws ids, for its own cell or for all (`shard/drawers.sql`). Each is the first of 65,536
    // classes, which stand for sequences. The key is the lower half of the sequence's position.
    drawer = 1_400_500_000 {}
    drawer_for_all = 1_400_600_000 {}

    provisional = 1_937_337_968 {
        // Shared by a provisional transaction for as long as it can still commit (`endpoint.sql`).
        provisional_commit = 1_886_547_830,
    }
}

struct Class {
    name: &'static str,
    number: i32,
    /// The keys that have a name.
    keys: &'static [(&'static str, i32)],
}

/// Replaces `{lock NAME}`, `{key NAME}` and `{class NAME}` in a text of SQL by what `advisory!` gives for them.
///
/// `{offset NAME}` becomes the distance of that class from the class `cluster`.
#[must_use]
pub fn fill_in_locks(sql: &str) -> String {
    let cluster = CLASSES[0].number;
    let mut sql = sql.to_owned();
    let mut fill = |form: &str, name: &str, value: String| sql = sql.replace(&format!("{{{form} {name}}}"), &value);
    for &Class { name, number, keys } in CLASSES {
        fill("class", name, number.to_string());
        fill("offset", name, (number - cluster).to_string());
        for (lock, key) in keys {
            fill("lock", lock, format!("{number}, {key}"));
            fill("key", lock, key.to_string());
        }
    }
    sql
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{CLASSES, fill_in_locks};

    #[test]
    fn sql_and_rust_get_the_same_numbers() {
        let filled = fill_in_locks("({lock broadcast}) {class shard} {key writer} {offset needed_role} '{}'");
        assert_eq!(filled, "(1400456200, 8) 1400456220 4 5 '{}'");
        let literals = [advisory!(lock broadcast), advisory!(class shard), advisory!(key writer)];
        assert_eq!(literals, ["1400456200, 8", "1400456220", "4"]);
    }

    #[test]
    fn no_number_has_two_names() {
        let mut classes = BTreeSet::new();
        for class in CLASSES {
            assert!(classes.insert(class.number), "{}", class.name);
            let keys = BTreeSet::from_iter(class.keys.iter().map(|(_, key)| key));
            assert_eq!(keys.len(), class.keys.len(), "{}", class.name);
        }
    }
}
