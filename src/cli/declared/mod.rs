//! `ringlog export` and `ringlog apply`: topics, ACLs, roles, quotas and cluster settings in files.
//!
//! | file | what it does |
//! |---|---|
//! | `export`, `apply` | the commands |
//! | `model` | the resources, and the scopes that select them |
//! | `files` | finds and reads the input |
//! | `yaml` | parses documents, with the line of every node |
//! | `read`, `strimzi` | turn documents into resources |
//! | `numbers` | whole numbers as Helm writes them |
//! | `verbatim` | likely mistakes, which only an export may have |
//! | `write` | turns resources into a document |
//! | `plan` | orders the changes, without I/O |
//! | `change` | one change of a plan |
//! | `survey` | reads the cluster |
//! | `requests` | validates and carries out changes |
//! | `tests` | the formats and their errors |

mod apply;
mod change;
mod export;
mod files;
mod model;
mod numbers;
mod plan;
mod read;
mod requests;
mod strimzi;
mod survey;
#[cfg(test)]
mod tests;
mod verbatim;
mod write;
mod yaml;

pub(super) use apply::{ApplyArgs, apply};
pub(super) use export::{ExportArgs, export};

/// Reads one file of `ringlog apply`, for fuzzing, and returns whether it is valid. Panics unless its export reads back
/// as the same state.
pub fn parse_declared(text: &str) -> bool {
    let read = |text: &str| {
        let mut reader = read::Reader::default();
        reader.file("file", text);
        reader.finish(&[]);
        if reader.errors.is_empty() { Ok(reader.declared.state) } else { Err(reader.errors) }
    };
    let Ok(state) = read(text) else { return false };
    assert_eq!(read(&write::yaml(&state, &model::Kind::SECTIONS)), Ok(state));
    true
}
