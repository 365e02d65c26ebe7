//! Requests to the cluster's balancer.

use super::error::{ClientError, Result};
use super::{Client, caps, topic_name};
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::Request;
use ringlog_api::balance::{AlterBalanceRequest, BalanceResponse, DescribeBalanceRequest};
use ringlog_machine::balance::{Change, PlanSummary, Response, Status};
use ringlog_machine::error::ErrorCode;
use std::collections::BTreeMap;

impl Client {
    /// The balancer's state, in one attempt.
    pub fn balance_status(&mut self) -> Result<Status> {
        match self.call_balancer(&DescribeBalanceRequest::default(), "describing the balancer")? {
            Response::Status(status) => Ok(status),
            other => Err(unexpected(&other)),
        }
    }

    /// What a rebalance would do.
    pub fn plan_rebalance(&mut self, include_manual: bool) -> Result<PlanSummary> {
        let request = DescribeBalanceRequest { dry_run: true, include_manual };
        match self.retry(|client| client.call_balancer(&request, "planning a rebalance"))? {
            Response::Plan(plan) => Ok(plan),
            other => Err(unexpected(&other)),
        }
    }

    /// Requests a change, and returns once it is committed. `what` names it in an error.
    pub fn change_balance(&mut self, change: Change, what: &str) -> Result<()> {
        let request = AlterBalanceRequest(change);
        self.retry(|client| client.call_balancer(&request, what)).map(drop)
    }

    /// The replicas of a topic's partitions, by index. Other brokers may not know yet that a move has ended.
    pub fn replicas_at_controller(&mut self, topic: &str) -> Result<BTreeMap<i32, Vec<i32>>> {
        let wanted = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request =
            MetadataRequest::default().with_topics(Some(vec![wanted])).with_allow_auto_topic_creation(false);
        let partitions =
            self.call_controller(&request, caps::ANY)?.topics.into_iter().flat_map(|it| it.partitions);
        Ok(partitions
            .map(|it| (it.partition_index, it.replica_nodes.iter().map(|id| id.0).collect()))
            .collect())
    }

    fn call_balancer(
        &mut self,
        request: &impl Request<Response = BalanceResponse>,
        what: &str,
    ) -> Result<Response> {
        let refused =
            |code, message| ClientError::Kafka { code, what: what.to_owned(), message: Some(message) };
        match self.call_controller(request, caps::ANY) {
            Ok(BalanceResponse(result)) => result.map_err(|error| refused(error.code, error.message)),
            Err(ClientError::Unsupported { peer, .. }) => Err(refused(
                ErrorCode::UNSUPPORTED_VERSION,
                format!("{peer} has no balancer: it is not Ringlog, or must be upgraded"),
            )),
            Err(error) => Err(error),
        }
    }
}

fn unexpected(response: &Response) -> ClientError {
    ClientError::Malformed {
        peer: "the controller".into(),
        what: format!("unexpected response {response:?}"),
    }
}
