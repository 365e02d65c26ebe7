//! Metadata and rules, and the settings that use them.

use super::api::with_registry;
use super::script;

#[test]
fn a_registration_can_change_only_the_metadata() {
    with_registry(|registry| {
        script(
            registry,
            r#"POST /subjects/a/versions {"metadata":{"properties":{"k":"v"}}} => !42201
            POST /subjects/a/versions {"schemaType":"JSON","schema":"{}","ruleSet":{"domainRules":[{"name":"r"}]}} => {"id":1}
            POST /subjects/a/versions {} => !42201
            POST /subjects/a/versions {"metadata":{"properties":{"k":"v"}}} => {"id":2,"schemaType":"JSON","schema":"{}"}
            POST /subjects/a/versions {"metadata":{"properties":{"k":"v"}}} => {"version":2,"ruleSet":{"domainRules":[{"name":"r"}]}}
            POST /subjects/a/versions {"ruleSet":{}} => {"version":3,"ruleSet":{},"metadata":{"properties":{"k":"v"}}}
            POST /subjects/b/versions {"schema":"\"int\""} => {"version":1}
            POST /subjects/b/versions {"schema":"[\"int\"]"} => {"version":2}
            POST /subjects/b/versions {"schema":"\"int\"","version":-1} => {"metadata":{"properties":{"confluent:version":"3"}}}
            POST /subjects/b/versions {"schema":"\"int\"","version":-1} => {"version":3}
            POST /subjects/b/versions {"schema":"\"long\""} => {"metadata":{"properties":{"confluent:version":"4"}}}"#,
        );
    });
}

#[test]
fn the_config_adds_default_and_overriding_metadata_and_rules() {
    with_registry(|registry| {
        script(
            registry,
            r#"POST /subjects/a/versions 1 => {"version":1}
            PUT /config {"defaultMetadata":{"properties":{"d":"1","o":"1"}},"defaultRuleSet":{"domainRules":[{"name":"x"},{"name":"y"}]}} => {}
            PUT /config/a {"overrideMetadata":{"properties":{"o":"3"}},"overrideRuleSet":{"domainRules":[{"name":"x","expr":"e"}]}} => {}
            POST /subjects/a 1 => {"version":1}
            POST /subjects/a/versions 1 => {"version":2,"metadata":{"properties":{"d":"1","o":"3"}}}
            POST /subjects/a/versions 1 => {"version":2,"ruleSet":{"domainRules":[{"name":"y"},{"name":"x","expr":"e"}]}}
            POST /subjects/a/versions {"metadata":{"properties":{"d":"2","o":"2"}}} => {"metadata":{"properties":{"d":"2","o":"3"}}}
            POST /subjects/b/versions {"schema":"\"int\"","metadata":{"sensitive":["o"]}} => {"id":4}
            POST /subjects/b {"schema":"\"int\"","metadata":{"sensitive":["o"]}} => {"id":4}
            PUT /mode/c {"mode":"IMPORT"} => {}
            POST /subjects/c/versions {"schema":"\"int\"","id":9,"version":2} => {"metadata":null,"ruleSet":null}
            PUT /config {"defaultMetadata":null} => {}
            POST /subjects/d/versions 1 => {"metadata":null}"#,
        );
    });
}

#[test]
fn only_versions_of_one_compatibility_group_are_compared() {
    with_registry(|registry| {
        script(
            registry,
            r#"PUT /config/a {"compatibilityGroup":"major"} => {"compatibilityGroup":"major"}
            POST /subjects/a/versions {"schema":"\"int\"","metadata":{"properties":{"major":"1"}}} => {"version":1}
            POST /compatibility/subjects/a/versions {"schema":"\"string\""} => {"is_compatible":false}
            POST /subjects/a/versions {"schema":"\"string\""} => !409
            POST /subjects/a/versions {"schema":"\"string\"","metadata":{"properties":{"major":"2"}}} => {"version":2}
            POST /subjects/a/versions {"schema":"\"bytes\"","metadata":{"properties":{"major":"1"}}} => !409
            POST /subjects/a/versions {"schema":"\"long\"","metadata":{"properties":{"major":"1"}}} => {"version":3}"#,
        );
    });
}
