//! The keys of the configuration and the words that they take, as the parser lists them when it meets another.

use serde::de::DeserializeOwned;
use synapse_engine_node::{Config, Standalone};
use synapse_wal_testing::Surface;

use super::snapshot;

#[test]
fn no_released_key_goes_or_changes() {
    let mut surface = Surface::default();
    add::<Config>(&mut surface, "node", &[]);
    add::<Standalone>(&mut surface, "endpoint", &[]);
    surface.assert_keeps(&snapshot("keys"));
}

fn add<T: DeserializeOwned>(surface: &mut Surface, file: &str, path: &[&str]) {
    let subject = format!("{file} /{}", path.join("/"));
    let unknown_key = format!("{} = 1", [path, &["unknown"]].concat().join("."));
    for key in expected::<T>(&unknown_key, "unknown field") {
        add::<T>(surface, file, &[path, &[&key]].concat());
        surface.add(&subject, key);
    }
    for word in expected::<T>(&format!("{} = 'unknown'", path.join(".")), "unknown variant") {
        surface.add(&subject, format!("'{word}'"));
    }
}

/// The names that the parser offers in its error of this kind; none if it has another error.
fn expected<T: DeserializeOwned>(text: &str, kind: &str) -> Vec<String> {
    let error = toml::from_str::<T>(text).err().expect("no configuration is that short");
    let offer = error.message().strip_prefix(&format!("{kind} `unknown`"));
    let names = offer.unwrap_or_default().split('`').skip(1).step_by(2);
    names.map(str::to_owned).collect()
}
