//! Tiered storage in `cluster status`.

use ringlog_api::describe_archive::{DescribeArchiveRequest, DescribeArchiveResponse, Described};
use ringlog_client::kafka::{Client, caps};
use ringlog_client::output::counted;
use ringlog_machine::tiered::archive::status::Summary;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// The totals of the brokers that respond.
#[derive(Default, Serialize)]
pub(super) struct Tiers {
    /// Brokers may mount one directory at different paths.
    urls: BTreeSet<String>,
    deleted_archives: usize,
    #[serde(flatten)]
    summary: Summary,
    /// Each with the name of its alert.
    #[serde(skip)]
    pub problems: Vec<(&'static str, String)>,
}

impl Tiers {
    /// `None` if the cluster does not use tiered storage. Then only one broker is queried.
    pub fn fetch(client: &mut Client, brokers: &[i32], warnings: &mut Vec<String>) -> Option<Tiers> {
        let request = DescribeArchiveRequest::default();
        let first = client.call_any(&request, caps::ANY).ok()?.0.ok().filter(|it| it.is_in_use)?;
        let mut tiers = Tiers { deleted_archives: first.deleted_archives, ..Tiers::default() };
        for (broker, response) in
            client.on_each(brokers, |client, node| client.call_node(node, &request, caps::ANY))
        {
            let Ok(DescribeArchiveResponse(Ok(described))) = response else {
                warnings.push(format!("broker {broker} has not reported the state of tiered storage"));
                continue;
            };
            if let Some((alert, problem)) = tiers.add(*described) {
                let text = format!("broker {broker} {problem}");
                warnings.push(text.clone());
                tiers.problems.push((alert, text));
            }
        }
        Some(tiers)
    }

    /// Returns the broker's problem, if it has one.
    fn add(
        &mut self,
        Described { store, store_error, summary, .. }: Described,
    ) -> Option<(&'static str, String)> {
        self.urls.extend(store.map(|store| store.url));
        self.summary.merge(&summary);
        let failing = counted(summary.failing_partitions, "partition");
        let upload_error = summary
            .upload_error
            .map(|error| ("RinglogUploadsFailing", format!("cannot upload {failing}; {error}")));
        store_error
            .map(|error| ("RinglogRemoteStoreFailing", format!("cannot use the object store: {error}")))
            .or(upload_error)
    }
}

impl fmt::Display for Tiers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { partitions, remote_bytes, lag_bytes, lag_ms, .. } = self.summary;
        f.write_str("tiered storage: ")?;
        self.urls.iter().try_for_each(|url| write!(f, "{url}, "))?;
        write!(
            f,
            "{}, {:.1} MB archived, {:.1} MB to upload, upload lag {} s",
            counted(partitions, "partition"),
            remote_bytes as f64 / 1e6,
            lag_bytes as f64 / 1e6,
            lag_ms / 1_000
        )?;
        if self.deleted_archives > 0 {
            write!(f, ", {} being deleted", counted(self.deleted_archives, "archive"))?;
        }
        Ok(())
    }
}
