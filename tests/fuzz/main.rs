//! One libFuzzer binary for all fuzz targets. `RINGLOG_FUZZ_TARGET` selects one; without it the binary lists them. If
//! `RINGLOG_FUZZ_CORPUS` names a directory, the target's seeds are written there first.

#![no_main]

use ringlog_tests::fuzz::{TARGETS, Target};
use std::path::Path;
use std::sync::LazyLock;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let Ok(name) = std::env::var("RINGLOG_FUZZ_TARGET") else {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        std::process::exit(0);
    };
    TARGETS.iter().find(|target| target.name == name).expect("RINGLOG_FUZZ_TARGET names a target")
});

fn write_seeds(target: &Target) {
    let Some(corpus) = std::env::var_os("RINGLOG_FUZZ_CORPUS") else { return };
    for (number, seed) in (target.seeds)().iter().enumerate() {
        std::fs::write(Path::new(&corpus).join(format!("seed-{number}")), seed)
            .expect("the corpus is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(&TARGET), |input: &[u8]| {
    (TARGET.run)(input);
});
