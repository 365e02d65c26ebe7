//! Cargo's build script. It sets `BUILD_VERSION` to the package version and the commit: `0.4.0 (1a2b3c4)`.

use std::path::Path;
use std::process::Command;

/// What the binary is built from. A commit that changes none of it causes no rebuild.
const SOURCES: [&str; 5] = ["src", "storage/src", "net/src", "Cargo.toml", "Cargo.lock"];

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--no-optional-locks").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn checked_out_commit() -> Option<String> {
    // Otherwise an unpacked archive would report the repository around it.
    if !Path::new(".git").exists() {
        return None;
    }
    let commit = git(&["rev-parse", "--short=7", "HEAD"])?;
    let changes = git(&[&["status", "--porcelain", "--"], &SOURCES[..]].concat())?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-modified") })
}

fn main() {
    // Cargo treats a missing path as always changed, and a packaged crate lacks the libraries.
    for path in SOURCES.into_iter().filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    let given = std::env::var("BUILD_COMMIT").ok().filter(|commit| !commit.is_empty());
    let suffix = given.or_else(checked_out_commit).map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=BUILD_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
}
