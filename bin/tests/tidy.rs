//! Checks the shape of the project: which packages use which, how large files and types are, and what must not be
//! written.
//!
//! Every check is a function from text to complaints, so that tests can show that it complains about bad input.
#![cfg(test)]

#[path = "manual/commands_page.rs"]
mod commands_page;
#[path = "tidy/floors.rs"]
mod floors;
#[path = "tidy/layout.rs"]
mod layout;
#[path = "tidy/links.rs"]
mod links;
#[path = "tidy/manifests.rs"]
mod manifests;
#[path = "tidy/objects.rs"]
mod objects;
#[path = "tidy/prerequisites.rs"]
mod prerequisites;
#[path = "tidy/reference.rs"]
mod reference;
#[path = "tidy/sources.rs"]
mod sources;
#[path = "tidy/sql.rs"]
mod sql;

use std::path::{Path, PathBuf};
use std::process::Command;

/// A package of the workspace, as `cargo metadata` describes it.
#[derive(serde::Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(serde::Deserialize)]
struct Dependency {
    name: String,
    /// `None` for a normal dependency, else `dev` or `build`.
    kind: Option<String>,
}

impl Package {
    fn directory(&self) -> &Path {
        self.manifest_path.parent().expect("a manifest lies in a directory")
    }

    /// The package's own dependencies. Tests may use whatever they like.
    fn needs(&self) -> impl Iterator<Item = &str> {
        self.dependencies
            .iter()
            .filter(|d| d.kind.as_deref() != Some("dev"))
            .map(|d| d.name.as_str())
    }
}

fn packages() -> Vec<Package> {
    #[derive(serde::Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
    }
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice::<Metadata>(&output.stdout).unwrap().packages
}

#[track_caller]
fn assert_none(complaints: Vec<String>) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}
