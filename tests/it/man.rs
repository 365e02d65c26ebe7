//! `ringlog man`.

use ringlog_tests::cli::run;

#[test]
fn every_page_that_a_page_refers_to_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    let _ = run(&["man", "--out-dir", pages.to_str().unwrap()]).done();
    let read =
        |name: &str| std::fs::read_to_string(pages.join(format!("{name}.1"))).unwrap().replace("\\-", "-");
    assert_eq!(run(&["man"]).done().out.replace("\\-", "-"), read("ringlog"));

    let mut names = vec!["ringlog".to_owned()];
    let mut found = 0;
    while let Some(name) = names.pop() {
        found += 1;
        names.extend(
            read(&name)
                .lines()
                .filter_map(|line| line.strip_suffix("(1)"))
                .filter(|name| !name.contains(' '))
                .map(str::to_owned),
        );
    }
    assert_eq!(found, std::fs::read_dir(&pages).unwrap().count());
    assert!(read("ringlog-topic-create").contains("--partitions"));
}
