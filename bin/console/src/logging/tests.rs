use super::with_parts;

#[test]
fn a_filter_of_version_0_1_0_shows_what_it_did() {
    assert_eq!(with_parts("info"), "openraft=off,foca=off,rmcp=off,info");
    assert_eq!(with_parts("openraft=debug"), "foca=off,rmcp=off,openraft=debug");
    let filter = with_parts("warn,synapse_engine_node=debug");
    for part in [
        "synapse_engine_capture=debug",
        "synapse_engine_apply=debug",
        "synapse_engine_node=debug",
    ] {
        assert!(filter.split(',').any(|directive| directive == part), "{filter}");
    }
    assert!(filter.ends_with("warn,synapse_engine_node=debug"));
    let filter = with_parts("synapse_engine_node::capture=trace");
    assert!(filter.contains("synapse_engine_capture::capture=trace"), "{filter}");
    assert_eq!(
        with_parts("synapse_engine_apply=off"),
        "openraft=off,foca=off,rmcp=off,synapse_engine_statements=off,synapse_engine_apply=off"
    );
}

#[test]
fn a_filter_shows_a_crate_under_its_new_name() {
    assert!(with_parts("synapse_shard_mover=debug").contains("synapse_shard_cells=debug"));
}

#[test]
fn a_filter_that_shows_a_crate_shows_its_retries_and_one_that_hides_a_crate_hides_no_others() {
    assert!(with_parts("synapse_engine_writer=debug").contains("synapse_wal_retry=debug"));
    assert!(with_parts("synapse_engine_writer").contains("synapse_wal_retry=trace"));
    assert!(!with_parts("info,synapse_engine_writer=off").contains("synapse_wal_retry"));
}

/// The test runs itself once more, with such a disk.
#[test]
fn a_log_on_a_full_disk_ends_no_task() {
    if std::env::var_os("SYNAPSE_TEST_FULL_LOG").is_some() {
        super::start(super::Format::Text);
        return tracing::error!("no room for this");
    }
    let again = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--nocapture", "a_log_on_a_full_disk"])
        .env("SYNAPSE_TEST_FULL_LOG", "1")
        .stderr(std::fs::File::options().write(true).open("/dev/full").unwrap())
        .output();
    assert!(String::from_utf8_lossy(&again.unwrap().stdout).contains("1 passed"));
}
