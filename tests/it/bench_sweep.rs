//! `ringlog bench sweep`.

use std::fs;
use std::path::Path;

use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::cli::{Running, measured};
use serde_json::Value;

/// Sweeps two directories, which are both `dir`, and writes the report to `dir/report`.
fn sweep(dir: &Path, options: &str) -> Running {
    let (dir, out) = (dir.to_str().unwrap(), format!("--out={}/report", dir.display()));
    let fixed = ["bench", "sweep", dir, dir, &out, "--shards=1", "--warmup=0s", "--rate=100", "--json"];
    Running::start(&fixed.into_iter().chain(options.split(' ')).collect::<Vec<_>>())
}

fn names(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn a_sweep_leaves_only_its_report() {
    let temporary = folder();
    let dir = temporary.path();
    assert!(sweep(dir, "--drives=3").end().misused().contains("needs 3 directories"));
    assert!(sweep(dir, "--set=metadata.log.dir=x").end().misused().contains("must start with"));
    assert!(sweep(dir, "--keep-free=1000000GiB").end().failed().contains("MiB free"));

    let running = sweep(dir, "--duration=1m");
    eventually("a load runs", || {
        names(dir).iter().any(|name| dir.join(name).join("small load.out").exists())
    });
    running.interrupt();
    let ran = running.end();
    assert_eq!((ran.status, ran.err.lines().last()), (Some(1), Some("ringlog: interrupted")));
    assert_eq!(names(dir), [""; 0]);

    let ran = measured(|factor| {
        let _ = fs::remove_dir_all(dir.join("report"));
        sweep(dir, &format!("--drives=2 --duration={}ms", 250 * factor)).end()
    });
    let printed = ran.done().json();
    let [result] = &printed["results"].as_array().unwrap()[..] else { panic!("{printed}") };
    assert!(result["shards"] == 1 && result["drives"] == 2, "{result}");
    let records = |load: &str| result["loads"][load]["records"].as_u64().unwrap();
    assert!(["small", "e2e", "produce"].into_iter().all(|load| records(load) > 0), "{result}");
    assert!(records("consume") >= records("produce"), "{result}");
    assert_eq!(names(dir), ["report"]);

    assert!(sweep(dir, "--drives=1").end().err.contains("name a new directory"));
    let read = |name: &str| fs::read_to_string(dir.join("report").join(name)).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&read("report.json")).unwrap(), printed);
    assert!(read("report.md").contains("PRODUCE MB/S"));
    assert_eq!(read("plot.svg").matches("<circle").count(), 6, "one point in each panel");
}
