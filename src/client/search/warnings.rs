//! Why a search that has examined every offset may still have missed what the user wanted.

use super::{ConditionArgs, End, Summary, field};
use crate::kafka::Client;
use crate::produce::encoded_parts;
use crate::schema::Part;

pub struct Warnings {
    /// The parts whose stored bytes are matched, although the user has not asked for that.
    undecoded: Vec<Part>,
    without_match: Vec<String>,
}

impl Warnings {
    pub fn new(args: &ConditionArgs, has_registry: bool) -> Warnings {
        let has_text = !args.contains.is_empty() || !args.regexes.is_empty();
        let is_examined = |part: &Part| has_text || (*part == Part::Key && args.key.is_some());
        Warnings {
            undecoded: Part::BOTH
                .into_iter()
                .filter(|it| !has_registry && !args.raw && is_examined(it))
                .collect(),
            without_match: args
                .fields
                .iter()
                .filter_map(|text| field::doubt(&field::parse(text).ok()?))
                .collect(),
        }
    }

    /// For a search that continues one with matches.
    pub fn after_match(self) -> Warnings {
        Warnings { without_match: Vec::new(), ..self }
    }

    /// May fetch one record of each topic.
    pub fn list(self, client: &Client, topics: &[String], summary: &Summary) -> Vec<String> {
        let mut all = if summary.totals.matches == 0 { self.without_match } else { Vec::new() };
        for topic in topics.iter().filter(|_| !self.undecoded.is_empty() && summary.end != End::Cancelled) {
            if encoded_parts(client, topic).iter().any(|part| self.undecoded.contains(part)) {
                all.push(format!("records of {topic} have schema ids, and only their bytes were searched; use --schema-registry"));
            }
        }
        all
    }
}
