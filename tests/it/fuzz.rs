//! Replays the fuzz targets without a fuzzer: their seeds, a fixed series of mutations of them, and the stored corpus.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ringlog_tests::fuzz::{TARGETS, Target};
use ringlog_tests::rng::Rng;
use std::panic::catch_unwind;

/// Properties get fewer: suggesting a name for a misspelled setting takes tens of milliseconds in a debug build.
fn mutations(target: &Target) -> usize {
    if target.name == "properties" { 50 } else { 1_000 }
}

/// Changes, inserts or removes a few bytes.
fn mutate(input: &mut Vec<u8>, rng: &mut Rng) {
    for _ in 0..=rng.below(3) {
        let at = rng.below(input.len() + 1);
        match (rng.below(8), input.get_mut(at)) {
            (0, _) => input.truncate(at),
            (1, _) | (_, None) => input.insert(at, rng.next_u64() as u8),
            (2, _) => drop(input.remove(at)),
            (3 | 4, Some(byte)) => *byte = [0, 1, 0x7f, 0x80, 0xff][rng.below(5)],
            (_, Some(byte)) => *byte ^= 1 << rng.below(8),
        }
    }
}

fn run(target: &Target, input: &[u8]) -> bool {
    let run = target.run;
    catch_unwind(|| run(input)).unwrap_or_else(|_| panic!("{}: b\"{}\"", target.name, input.escape_ascii()))
}

#[test]
fn every_seed_is_accepted() {
    for target in &TARGETS {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "{}", target.name);
        for seed in seeds {
            assert!(run(target, &seed), "{} refuses b\"{}\"", target.name, seed.escape_ascii());
        }
    }
}

/// A target that accepted no mutation would be stuck at a checksum.
#[test]
fn mutations_reach_the_parsers_and_break_no_invariant() {
    for target in &TARGETS {
        let (seeds, mut rng, mut accepted) = ((target.seeds)(), Rng::new(1), 0);
        let count = mutations(target);
        for seed in seeds.iter().cycle().take(count) {
            let mut input = seed.clone();
            mutate(&mut input, &mut rng);
            accepted += usize::from(input != *seed && run(target, &input));
        }
        assert!((count / 50..count).contains(&accepted), "{}: {accepted} accepted", target.name);
    }
}

/// `tests/fuzz/keep` writes the corpus. Most of its inputs are invalid; the targets assert the invariants.
#[test]
fn the_corpus_breaks_no_invariant() {
    for target in &TARGETS {
        let path = format!("{}/fuzz/corpus/{}.txt", env!("CARGO_MANIFEST_DIR"), target.name);
        let corpus = std::fs::read_to_string(&path).expect(&path);
        assert!(!corpus.is_empty(), "{path} is empty");
        for line in corpus.lines() {
            run(target, &BASE64.decode(line).unwrap());
        }
    }
}
