//! Cargo's build script. It lists the files of the console's front end, which the binary embeds.

use std::path::Path;

const WEB: &str = "console/web";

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

fn main() {
    println!("cargo::rerun-if-changed={WEB}");
    let mut rows = Vec::new();
    list_assets("", &mut rows);
    rows.sort();
    let out = std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR");
    std::fs::write(Path::new(&out).join("console_assets.rs"), format!("&[{}]", rows.join(",\n")))
        .expect("OUT_DIR is writable");
}
