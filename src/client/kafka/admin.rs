//! Admin APIs: the brokers, the balancer, roles, and planned changes of roles and ACLs.
//!
//! A role is named without its prefix, and a member with it: `User:alice` or `Group:eng`. Every change to a role may be
//! repeated. Where the cluster has no roles, the error [is unsupported](ClientError::is_unsupported).

use super::error::{ClientError, Result};
use super::{Client, acls, caps, check, topic_name, wire_text};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeClusterRequest, DescribeClusterResponse, MetadataRequest,
};
use kafka_protocol::protocol::Request;
use ringlog_api::balance::{AlterBalanceRequest, BalanceResponse, DescribeBalanceRequest};
use ringlog_api::roles::{AlterAccessRequest, AlterRolesRequest, DescribeRolesRequest, DescribedRoles};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::levels::METADATA_LEVEL;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::role::RoleChange;
use ringlog_machine::control_plane::balance::{Change, PlanSummary, Response, Status};
use ringlog_transfer::access::Step;
use std::collections::{BTreeMap, BTreeSet};

/// The most members in one request.
const BATCH_MEMBERS: usize = 1_000;
/// The first version of DescribeCluster that can list fenced brokers (KIP-1073).
const WITH_FENCED: i16 = 2;

impl Client {
    /// The cluster's metadata level, or 0 for Kafka, in one attempt.
    pub fn metadata_level(&mut self) -> Result<i16> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(wire_text("ringlog"))
            .with_client_software_version(wire_text(env!("CARGO_PKG_VERSION")));
        let response = self.call_any(&request, caps::ANY)?;
        check(response.error_code, || "describing features".to_owned(), None)?;
        let level = response.finalized_features.iter().find(|it| it.name.as_str() == METADATA_LEVEL);
        Ok(level.map_or(0, |it| it.max_version_level))
    }

    /// All brokers, in one attempt. Kafka before 4.0 leaves out the fenced ones.
    pub fn registered_brokers(&mut self) -> Result<DescribeClusterResponse> {
        let highest = self.highest::<DescribeClusterRequest>()?;
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(highest >= WITH_FENCED);
        let response = self.call_any(&request, caps::ANY)?;
        check(response.error_code, || "describing the cluster".to_owned(), response.error_message.as_ref())?;
        Ok(response)
    }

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

    /// The members of every role.
    pub fn describe_roles(&mut self) -> Result<BTreeMap<String, BTreeSet<String>>> {
        Ok(self.describe_roles_and_claim()?.roles)
    }

    /// The same, and whether the broker reads groups from tokens.
    pub fn describe_roles_and_claim(&mut self) -> Result<DescribedRoles> {
        self.retry(|client| client.call_roles(&DescribeRolesRequest {}, "roles and groups", |it| it.0))
    }

    /// Creates a role without members, unless it exists.
    pub fn create_role(&mut self, role: &str) -> Result<()> {
        self.alter_role(RoleChange::Create { role: role.to_owned(), members: Vec::new() })
    }

    /// The role must exist.
    pub fn add_role_members(&mut self, role: &str, members: &[String]) -> Result<()> {
        let add = |batch: &[String]| RoleChange::Add { role: role.to_owned(), members: batch.to_vec() };
        members.chunks(BATCH_MEMBERS).try_for_each(|batch| self.alter_role(add(batch)))
    }

    /// The role must exist.
    pub fn remove_role_members(&mut self, role: &str, members: &[String]) -> Result<()> {
        let remove = |batch: &[String]| RoleChange::Remove { role: role.to_owned(), members: batch.to_vec() };
        members.chunks(BATCH_MEMBERS).try_for_each(|batch| self.alter_role(remove(batch)))
    }

    /// Deletes a role, if it exists. It fails while an ACL names the role.
    pub fn delete_role(&mut self, role: &str) -> Result<()> {
        self.alter_role(RoleChange::Delete { role: role.to_owned() })
    }

    /// Sends one step of the [planner](ringlog_transfer::access), in one attempt. It fails if any item is refused, and no later step may then be sent.
    pub fn run_access_step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::AlterAccess(change) => {
                self.call_roles(&AlterAccessRequest(change.clone()), "changing ACLs and roles", |it| it.0)
            }
            Step::AlterRoles(changes) => {
                self.call_roles(&AlterRolesRequest(changes.clone()), "changing roles", |it| it.0)
            }
            Step::CreateAcls(new) => {
                let results = self.call_any(&acls::create_request(new.iter().cloned()), caps::ANY)?.results;
                let what = || "adding ACLs".to_owned();
                results.iter().try_for_each(|it| check(it.error_code, what, it.error_message.as_ref()))
            }
            Step::DeleteAcls(old) => {
                let response = self.call_any(&acls::delete_request(old.iter().cloned()), caps::ANY)?;
                let what = || "removing ACLs".to_owned();
                response.filter_results.iter().try_for_each(|result| {
                    check(result.error_code, what, result.error_message.as_ref())?;
                    let mut matching = result.matching_acls.iter();
                    matching.try_for_each(|it| check(it.error_code, what, it.error_message.as_ref()))
                })
            }
        }
    }

    fn alter_role(&mut self, change: RoleChange) -> Result<()> {
        let (what, request) = (format!("role `{}`", change.parts().1), AlterRolesRequest(vec![change]));
        self.retry(|client| client.call_roles(&request, &what, |it| it.0))
    }

    pub(crate) fn call_roles<R: Request, T>(
        &mut self,
        request: &R,
        what: &str,
        result: fn(R::Response) -> std::result::Result<T, ApiError>,
    ) -> Result<T> {
        let result = match self.call_any(request, caps::ANY) {
            Err(ClientError::Unsupported { peer, .. }) => Err(ApiError::new(
                ErrorCode::UNSUPPORTED_VERSION,
                format!("{peer} has no roles or groups: they need Ringlog 0.5.0 or later"),
            )),
            response => result(response?),
        };
        result.map_err(|it| ClientError::Kafka {
            code: it.code,
            what: what.to_owned(),
            message: Some(it.message),
        })
    }
}

fn unexpected(response: &Response) -> ClientError {
    ClientError::Malformed {
        peer: "the controller".into(),
        what: format!("unexpected response {response:?}"),
    }
}
