//! Requests that reach another subject than they name: aliases, and subjects of other contexts.

use super::api::with_registry;
use super::{expect, script, start, words};
use ringlog_tests::broker::folder;
use ringlog_tests::cli::run;
use ringlog_tests::registry::Registry;
use std::cell::Cell;
use std::fs;

#[test]
fn an_alias_applies_at_once_through_another_instance() {
    let (dir, turn) = (folder(), Cell::new(0));
    let broker = start(dir.path()).ready();
    let registries = [(); 2].map(|()| Registry::start(&broker.address, &[]));
    expect(
        &|request, body| registries[turn.replace(1 - turn.get())].call(request, body),
        r#"POST /subjects/a/versions 1 => {"id":1}
        PUT /config/b {"alias":"a"} => {"alias":"a"}
        POST /subjects/b/versions 2 => {"subject":"a","version":2}
        GET /subjects/b/versions => [1,2]
        POST /subjects/b 1 => {"subject":"a","version":1}
        POST /compatibility/subjects/b/versions/latest {"schema":"\"int\""} => {"is_compatible":false}
        GET /subjects => ["a"]
        GET /config/b => {"alias":"a"}
        PUT /config/c {"alias":"b"} => {}
        GET /subjects/c/versions => !40401
        DELETE /subjects/b/versions/2 => 2
        GET /subjects/a/versions => [1]
        POST /subjects/:.eu:d/versions {"schema":"\"bytes\""} => {"id":1}
        PUT /config/:.eu:e {"alias":"d"} => {}
        GET /contexts/.eu/subjects/e/versions/1 => {"subject":":.eu:d"}
        PUT /config/b {"alias":":.eu:d"} => {}
        GET /subjects/b/versions/latest => {"subject":":.eu:d"}
        GET /schemas/ids/1/schema?subject=b => "bytes"
        PUT /config/b {"alias":null} => {}
        POST /subjects/b/versions 3 => {"subject":"b","version":1}"#,
    );
}

#[test]
fn a_plain_name_finds_a_subject_of_another_context() {
    with_registry(|registry| {
        script(
            registry,
            r#"POST /subjects/:.eu:a/versions {"schema":"\"int\""} => {"id":1}
            POST /subjects/:.eu:a/versions {"schema":"\"long\""} => {"id":2}
            GET /subjects/a/versions/latest => {"subject":":.eu:a","version":2}
            GET /subjects/a/versions/1/schema => "int"
            POST /subjects/a {"schema":"\"int\""} => {"subject":":.eu:a","id":1}
            POST /subjects/a 1 => !40401
            GET /subjects/:.us:a/versions/1 => !40401
            GET /subjects/a/versions => !40401
            DELETE /subjects/a => !40401"#,
        );
        // The command looks a schema up before it registers it.
        let dir = folder();
        let file = dir.path().join("a.avsc");
        fs::write(&file, "\"long\"").unwrap();
        let line = format!("schema register a {} --json --schema-registry {}", file.display(), registry.url);
        assert_eq!(run(&words(&line)).done().json()["unchanged"], false);
        // A consumer would resolve the id 1 of `a` in the default context, where it is another schema.
        script(
            registry,
            r#"GET /subjects/a/versions/latest => {"subject":"a","id":1}
            POST /subjects/a {"schema":"\"int\""} => !40403
            GET /subjects/a/versions/2 => {"subject":":.eu:a","id":2}"#,
        );
    });
}
