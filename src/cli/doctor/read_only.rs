//! The checks that write nothing, for the debug bundle.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{Finding, directories, file_system, free_space, host_findings};

pub(crate) fn read_only_document(dirs: &[PathBuf]) -> Value {
    let mut findings = host_findings(None);
    for dir in dirs.iter().filter(|dir| dir.is_dir()) {
        let named = |finding| Finding { data_dir: Some(dir.display().to_string()), ..finding };
        findings.extend([file_system(dir), free_space(dir)].map(named));
    }
    if dirs.len() > 1 {
        findings.extend(directories::findings(dirs));
    }
    json!({ "findings": findings.iter().map(Finding::json).collect::<Value>() })
}
