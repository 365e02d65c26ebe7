//! Cargo's build script. It sets `BUILD_VERSION` to the package version and the commit: `0.4.0 (1a2b3c4)`.
//! It also lists the files of the console's front end, which the binary embeds.

use std::path::Path;
use std::process::Command;

/// What the binary is built from. A commit that changes none of it causes no rebuild.
const SOURCES: [&str; 5] = ["src", "storage/src", "net/src", "Cargo.toml", "Cargo.lock"];

const WEB: &str = "src/cli/console/web";

/// Appends a Rust tuple for each asset under the URL path `prefix`: its path, media type and content.
fn list_assets(prefix: &str, rows: &mut Vec<String>) {
    for entry in std::fs::read_dir(format!("{WEB}{prefix}")).expect("the front end is readable").flatten() {
        let path = format!("{prefix}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            list_assets(&path, rows);
        }
        let media_type = match path.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => continue,
        };
        let file = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/{WEB}", {path:?})"#);
        rows.push(format!("({path:?}, {media_type:?}, include_bytes!({file}))"));
    }
}

fn write_assets() {
    let mut rows = Vec::new();
    list_assets("", &mut rows);
    rows.sort();
    let out = std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR");
    std::fs::write(Path::new(&out).join("console_assets.rs"), format!("&[{}]", rows.join(",\n")))
        .expect("OUT_DIR is writable");
}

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
    write_assets();
    // Cargo treats a missing path as always changed, and a packaged crate lacks the libraries.
    for path in SOURCES.into_iter().filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    let given = std::env::var("BUILD_COMMIT").ok().filter(|commit| !commit.is_empty());
    let suffix = given.or_else(checked_out_commit).map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=BUILD_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
}
