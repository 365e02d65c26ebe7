//! Carries out the steps of the [planner](ringlog_transfer::access) for ACLs and roles.

use super::error::Result;
use super::{Client, acls, caps, check};
use ringlog_api::roles::{AlterAccessRequest, AlterRolesRequest};
use ringlog_transfer::access::{Step, Support};

impl Client {
    /// How the cluster can change its ACLs and roles, in one attempt.
    pub fn access_support(&mut self) -> Result<Support> {
        self.metadata_level().map(Support::at_level)
    }

    /// Sends one step, in one attempt. It fails if any item is refused, and no later step may then be sent.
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
}
