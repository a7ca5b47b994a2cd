//! Clusters under faults: kills, partitions, links that are cut or paused, full and damaged journals, transactions
//! larger than memory, servers of different majors, other users, and servers that accept only encrypted sessions.
#![cfg(test)]

mod applications;
mod bank;
mod clocks;
#[path = "../cluster/mod.rs"]
#[expect(dead_code, reason = "other tests use the rest of it")]
mod cluster;
mod cuts;
mod damage;
mod distance;
mod drain;
mod dropped_tables;
mod encrypted;
mod full_disk;
mod full_journal;
mod journal_limit;
mod kills;
mod large;
mod left_behind;
mod links;
mod lost_end;
mod majors;
mod network;
mod older_copy;
mod ordinary_user;
mod outages;
mod timeouts;
