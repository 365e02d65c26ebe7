//! ConsumerGroupDescribe (69): the state, members and assignments of consumer groups.
//!
//! Admin clients try it first, and fall back to DescribeGroups on GROUP_ID_NOT_FOUND or UNSUPPORTED_VERSION.

use crate::access::{self, Access, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{group_id, some_text, text, topic_name};
use crate::{Api, operations};
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::membership::{Description, GroupError, MemberDescription, Partitions};

/// Kafka's numbers for a member's protocol (KIP-1099).
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// One group of the response. Its members come from [`member`].
pub fn group(
    request: &ConsumerGroupDescribeRequest,
    id: &str,
    result: Result<(Description, Vec<Member>), GroupError>,
    access: Access<'_>,
) -> DescribedGroup {
    let group = DescribedGroup::default().with_group_id(group_id(id));
    let (description, members) = match result {
        Ok(described) => described,
        Err(error) => {
            return group
                .with_error_code(error.code.0)
                .with_error_message(some_text(error.message.as_deref()));
        }
    };
    let operations =
        operations::if_asked(request.include_authorized_operations, || operations::on_group(access, id));
    group
        .with_group_state(text(description.state))
        .with_group_epoch(description.group_epoch)
        .with_assignment_epoch(description.assignment_epoch)
        .with_assignor_name(text(description.assignor))
        .with_members(members)
        .with_authorized_operations(operations)
}

pub fn member(member: &MemberDescription, image: &Image) -> Member {
    Member::default()
        .with_member_id(text(&member.member_id))
        .with_member_epoch(member.member_epoch)
        .with_rack_id(some_text(member.rack_id.as_deref()))
        .with_client_id(text(&member.client_id))
        .with_client_host(text(&member.client_host))
        .with_subscribed_topic_names(member.topics.iter().map(|name| topic_name(name)).collect())
        .with_assignment(assignment(&member.assignment, image))
        .with_target_assignment(assignment(&member.target, image))
        .with_instance_id(some_text(member.instance_id.as_deref()))
        .with_subscribed_topic_regex(some_text(member.pattern.as_deref()))
        .with_member_type(if member.is_classic { CLASSIC_MEMBER } else { CONSUMER_MEMBER })
}

/// Leaves out deleted topics, which have no name.
fn assignment(partitions: &Partitions, image: &Image) -> Assignment {
    let topics = partitions.by_topic().filter_map(|(id, indexes)| {
        let name = topic_name(&image.topic(id)?.name);
        Some(TopicPartitions::default().with_topic_id(id).with_topic_name(name).with_partitions(indexes))
    });
    Assignment::default().with_topic_partitions(topics.collect())
}

impl Api for ConsumerGroupDescribeRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ConsumerGroupDescribeResponse> {
        // The handler checks the assigned topics.
        access::split(
            &mut self.group_ids,
            |group| scope.access.check_group(group),
            |group, error| DescribedGroup::default().with_group_id(group.clone()).with_error_code(error.0),
            |groups| ConsumerGroupDescribeResponse::default().with_groups(groups),
        )
    }

    fn merge(response: &mut ConsumerGroupDescribeResponse, denied: ConsumerGroupDescribeResponse) {
        response.groups.extend(denied.groups);
    }

    fn set_throttle_ms(response: &mut ConsumerGroupDescribeResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ConsumerGroupDescribeResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: groups [code]);
    }
}
