//! The step of `--registry`: how lookups and the start of the schema registry depend on the number of schemas.

use ringlog_platform::clock::{monotonic_ns, wall_ms};
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::use_binary;
use ringlog_tests::registry::{Registry, connect, exchange};
use ringlog_tests::rng::Rng;
use serde_json::{Value, json};

use crate::Outcome;
use crate::feature_page::{pair, sections};
use crate::generator::Topic;
use crate::process::seconds_since;
use crate::results::{Results, median};
use crate::run::Turn;
use crate::server::{Layout, Server, ringlog};

/// The most that a lookup, or loading one schema, may cost in the large registry relative to a smaller one.
const RATIO_MAX: f64 = 1.5;
const VERSIONS: usize = 5;
const LOOKUPS: [&str; 3] = ["id", "version", "schema"];

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let is_quick = turn.setup.args.quick;
    let (sizes, lookups) = if is_quick { ([10, 50, 200], 10) } else { ([100, 25_000, 100_000], 2_000) };
    let server = Server::start(turn.setup, turn.peer, Layout::Shards(1))?;
    use_binary(&ringlog().to_string_lossy());
    let mut topics = Vec::new();
    for size in sizes {
        topics.push(fill(&server, size)?);
    }
    let mut ratios: [Vec<f64>; 4] = Default::default();
    for round in 1..=turn.setup.args.rounds {
        turn.round = round;
        let [small, medium, large] = [0, 1, 2].map(|index| {
            let began_ns = monotonic_ns();
            let registry = Registry::start(&server.bootstrap, &["--topic", &topics[index]]);
            (registry, seconds_since(began_ns) * 1e6 / sizes[index] as f64)
        });
        let mut pairs = vec![("start", [medium.1, large.1])];
        for kind in LOOKUPS {
            pairs.push((kind, lookup_us(kind, [(&small.0, sizes[0]), (&large.0, sizes[2])], lookups)?));
        }
        for ((row, [reference, value]), ratios) in pairs.into_iter().zip(&mut ratios) {
            turn.record_pair_in(row, reference, value);
            ratios.push(value / reference);
        }
    }
    match ratios.map(median) {
        ratios if is_quick || ratios.iter().all(|ratio| *ratio <= RATIO_MAX) => Ok(()),
        ratios => {
            Err(format!("the ratios of the start and {LOOKUPS:?} are {ratios:.2?}; the limit is {RATIO_MAX}")
                .into())
        }
    }
}

/// The stored value of an Avro schema with ten fields.
fn version(index: usize) -> Value {
    let fields: Vec<_> =
        (0..10).map(|it| format!(r#"{{"name":"field_{it}","type":"long","default":0}}"#)).collect();
    let schema =
        format!(r#"{{"type":"record","name":"Order","doc":"{index:06}","fields":[{}]}}"#, fields.join(","));
    let subject = format!("topic-{:06}-value", index / VERSIONS);
    json!({"subject": subject, "version": index % VERSIONS + 1, "id": index + 1, "schema": schema})
}

/// Writes one batch for each schema, as registrations do.
fn fill(server: &Server, size: usize) -> Outcome<String> {
    let topic = Topic::new(server, &format!("schemas-{size}"));
    topic.create_on_first_broker(1, &[("cleanup.policy", "compact")])?;
    let batches = (0..size).map(version).map(|value| {
        let (subject, number, mut batch) =
            (&value["subject"], &value["version"], BatchBuilder::new(Codec::None));
        let key = format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{number},"magic":1}}"#);
        batch.push(wall_ms(), Some(key.as_bytes()), Some(value.to_string().as_bytes()), &[]);
        batch.build(0, -1).into()
    });
    topic.send(1, batches)?;
    Ok(topic.name.clone())
}

/// The median time of a random lookup in each registry. They take turns, so that noise affects both alike.
fn lookup_us(kind: &str, registries: [(&Registry, usize); 2], count: usize) -> Outcome<[f64; 2]> {
    let streams = [connect(registries[0].0.address())?, connect(registries[1].0.address())?];
    let (mut rng, mut times) = (Rng::new(1), [Vec::new(), Vec::new()]);
    for side in [0, 1].repeat(count) {
        let wanted = version(rng.below(registries[side].1));
        let subject = wanted["subject"].as_str().unwrap_or_default();
        let (request, body) = match kind {
            "id" => (format!("GET /schemas/ids/{}", wanted["id"]), Value::Null),
            "version" => (format!("GET /subjects/{subject}/versions/{}", wanted["version"]), Value::Null),
            _ => (format!("POST /subjects/{subject}"), json!({"schema": wanted["schema"]})),
        };
        let began_ns = monotonic_ns();
        let reply = exchange(&streams[side], &request, &[], &body)?;
        times[side].push(seconds_since(began_ns) * 1e6);
        if reply["schema"] != wanted["schema"] {
            return Err(format!("{request} returned {reply}").into());
        }
    }
    Ok(times.map(median))
}

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let lookup = pair("100 schemas", "100,000 schemas");
    sections(
        results,
        &[
            ("A lookup by id, µs", "id", &lookup),
            ("A lookup by subject and version, µs", "version", &lookup),
            ("A lookup by schema, µs", "schema", &lookup),
            ("Start time, µs per schema", "start", &pair("25,000 schemas", "100,000 schemas")),
        ],
    )
}
