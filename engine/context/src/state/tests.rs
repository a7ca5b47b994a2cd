use super::*;

/// As f56b5d0 wrote it.
const GOLDEN: &str = include_str!("golden-v1.json");

#[test]
fn what_version_1_wrote_is_read_and_written_the_same() {
    let state: State = serde_json::from_str(GOLDEN).unwrap();
    assert_eq!((state.node.as_str(), state.ordinal), ("n2", 1));
    assert!(matches!(state.join, Join::Joined { whole_for: Some(3) }));
    assert_eq!(serde_json::to_string_pretty(&state).unwrap(), GOLDEN.trim_end());
}
