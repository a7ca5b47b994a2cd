//! Which packages may use which.

use super::{Package, assert_none, packages};

/// The floor of every package. A package may use packages on lower floors, but none on its own.
const FLOORS: &[(&str, u8)] = &[
    ("synapse-wal-types", 0),
    ("synapse-wal-retry", 0),
    ("synapse-wal-crc", 0),
    ("synapse-engine-identity", 1),
    ("synapse-wal-pgoutput", 1),
    ("synapse-wal-xlog", 1),
    ("synapse-engine-change", 2),
    ("synapse-engine-replication", 2),
    ("synapse-wal-client", 2),
    ("synapse-engine-transport", 2),
    ("synapse-wal-testing", 2),
    ("synapse-backup-testing", 1),
    ("synapse-wal-sql", 3),
    ("synapse-backup-store", 2),
    ("synapse-backup-catalog", 2),
    ("synapse-backup-archive", 3),
    ("synapse-backup-base", 4),
    ("synapse-backup-restore", 4),
    ("synapse-engine-journal", 3),
    ("synapse-engine-plan", 3),
    ("synapse-engine-cluster", 3),
    ("synapse-engine-statements", 4),
    ("synapse-engine-setup", 4),
    ("synapse-engine-failover", 4),
    ("synapse-engine-sim", 5),
    ("synapse-engine-migrate", 4),
    ("synapse-engine-metadata", 4),
    ("synapse-engine-context", 5),
    ("synapse-engine-links", 6),
    ("synapse-engine-capture", 6),
    ("synapse-engine-apply", 7),
    ("synapse-engine-compare", 7),
    ("synapse-engine-membership", 7),
    ("synapse-engine-join", 8),
    ("synapse-engine-policies", 8),
    ("synapse-engine-schema", 8),
    ("synapse-engine-writer", 8),
    ("synapse-shard-buffers", 0),
    ("synapse-shard-oids", 0),
    ("synapse-shard-sql", 0),
    ("synapse-shard-planner", 1),
    ("synapse-shard-socket", 1),
    ("synapse-shard-classify", 1),
    ("synapse-shard-map", 2),
    ("synapse-shard-twophase", 2),
    ("synapse-shard-router", 3),
    ("synapse-shard-relay", 3),
    ("synapse-shard-coordinator", 4),
    ("synapse-shard-control", 3),
    ("synapse-shard-feed", 3),
    ("synapse-shard-endpoint", 6),
    ("synapse-shard-tables", 6),
    ("synapse-shard-cells", 9),
    ("synapse-engine-feed", 9),
    ("synapse-engine-node", 10),
    ("synapse-engine-admin", 11),
    ("synapse-engine-sandbox", 11),
    ("synapse-engine-audit", 0),
    ("synapse-bin-api", 0),
    ("synapse-bin-console", 0),
    ("synapse-bin-mcp", 3),
    ("synapse-bin-backup", 12),
    ("synapse-bin", 12),
    ("synapse-benchmarks", 12),
];

/// Packages without runtime, clock and randomness.
const PURE: &[&str] = &[
    "synapse-wal-types",
    "synapse-wal-pgoutput",
    "synapse-wal-xlog",
    "synapse-backup-catalog",
    "synapse-engine-identity",
    "synapse-engine-change",
    "synapse-engine-replication",
    "synapse-engine-plan",
    "synapse-engine-cluster",
    "synapse-engine-failover",
    "synapse-engine-sim",
    "synapse-shard-buffers",
    "synapse-shard-oids",
    "synapse-shard-sql",
    "synapse-shard-planner",
    "synapse-shard-classify",
    "synapse-shard-map",
    "synapse-shard-twophase",
    "synapse-shard-router",
    "synapse-shard-relay",
    "synapse-shard-coordinator",
];

/// Dependencies that a pure package must not have.
const IMPURE: &[&str] = &[
    "tokio",
    "tokio-util",
    "tokio-postgres",
    "tokio-rustls",
    "rustls",
    "rand",
    "rustix",
    "ureq",
    "synapse-bin-api",
    "synapse-wal-retry",
];

/// What a pure package's `clippy.toml` must ban. That file replaces the root's, so it must repeat the root's bans.
const BANS: &[&str] = &[
    "std::thread::sleep",
    "std::thread::spawn",
    "std::time::Instant::now",
    "std::time::SystemTime::now",
    "std::env::var",
];

fn floor(name: &str) -> Option<u8> {
    FLOORS.iter().find(|(known, _)| *known == name).map(|(_, floor)| *floor)
}

fn check_floors(name: &str, needs: &[&str]) -> Vec<String> {
    let Some(own) = floor(name) else {
        return vec![format!(
            "{name} has no floor: give it one, here and in docs/internals/architecture.md"
        )];
    };
    let ours = needs.iter().filter(|need| need.starts_with("synapse-"));
    ours.filter(|need| floor(need).is_none_or(|theirs| theirs >= own))
        .map(|need| format!("{name} (floor {own}) uses {need}, which does not stand below it"))
        .collect()
}

fn check_purity(name: &str, needs: &[&str], clippy: &str) -> Vec<String> {
    if !PURE.contains(&name) {
        return Vec::new();
    }
    let impure = needs
        .iter()
        .filter(|need| IMPURE.contains(need))
        .map(|need| format!("{name} is pure and uses {need}"));
    let lacking = BANS.iter().filter(|ban| !clippy.contains(&format!("\"{ban}\"")));
    impure
        .chain(lacking.map(|ban| format!("{name} is pure and its clippy.toml does not ban {ban}")))
        .collect()
}

fn clippy_of(package: &Package) -> String {
    std::fs::read_to_string(package.directory().join("clippy.toml")).unwrap_or_default()
}

#[test]
fn every_dependency_points_strictly_down() {
    let check = |package: &Package| check_floors(&package.name, &package.needs().collect::<Vec<_>>());
    assert_none(packages().iter().flat_map(check).collect());
}

#[test]
fn pure_packages_need_no_runtime_clock_or_randomness() {
    let check =
        |package: &Package| check_purity(&package.name, &package.needs().collect::<Vec<_>>(), &clippy_of(package));
    assert_none(packages().iter().flat_map(check).collect());
}

#[test]
fn every_package_of_the_table_is_there() {
    let packages = packages();
    let missing = FLOORS
        .iter()
        .filter(|(name, _)| !packages.iter().any(|package| package.name == *name));
    assert_none(
        missing
            .map(|(name, _)| format!("{name} has a floor and does not exist"))
            .collect(),
    );
}

#[test]
fn a_dependency_upwards_or_on_the_same_floor_is_found() {
    assert_eq!(
        check_floors(
            "synapse-engine-plan",
            &["synapse-engine-statements", "synapse-wal-types", "serde"]
        )
        .len(),
        1
    );
    assert_eq!(
        check_floors("synapse-engine-statements", &["synapse-engine-setup"]).len(),
        1
    );
    assert_eq!(check_floors("synapse-engine-plan", &["synapse-no-floor"]).len(), 1);
    assert_none(check_floors("synapse-engine-statements", &["synapse-engine-plan"]));
}

#[test]
fn a_package_without_a_floor_is_found() {
    assert_eq!(check_floors("synapse-new", &[]).len(), 1);
}

#[test]
fn a_pure_package_with_a_runtime_or_without_bans_is_found() {
    let bans: String = BANS.iter().map(|ban| format!("{{ path = \"{ban}\" }},")).collect();
    assert_none(check_purity("synapse-engine-plan", &["serde"], &bans));
    assert_eq!(check_purity("synapse-engine-plan", &["tokio"], &bans).len(), 1);
    assert_eq!(check_purity("synapse-engine-plan", &[], "").len(), BANS.len());
    assert_none(check_purity("synapse-engine-node", &["tokio"], ""));
}
