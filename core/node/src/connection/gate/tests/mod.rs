//! Tests of logins on one connection: the order of frames, the mechanisms, and sessions.

mod client;
mod frames;
mod mechanisms;
mod sessions;
mod walk;

use crate::mutation::{Mutation, assert_noticed};

/// The result of a login that ends with `SASL_AUTHENTICATION_FAILED`.
const FAILED: Result<(), Option<i16>> = Err(Some(58));

#[test]
fn each_broken_rule_of_logins_is_noticed() {
    assert_noticed(
        "each_broken_rule_of_logins_is_noticed",
        &[
            (Mutation::ServeWithoutLogin, frames::no_other_request_is_answered_before_the_login),
            (Mutation::RefuseBeforeReady, frames::a_broker_that_cannot_decide_closes_without_an_answer),
            (Mutation::AnyAuthorizationId, mechanisms::nobody_acts_as_another_user),
            (Mutation::AnyScramHeader, mechanisms::all_of_the_last_scram_message_is_checked),
            (Mutation::AnyScramNonce, mechanisms::all_of_the_last_scram_message_is_checked),
            (Mutation::AnyScramProof, mechanisms::every_failure_has_the_same_answer),
            (Mutation::RefuseUnknownUserEarly, mechanisms::an_unknown_user_looks_like_a_known_one),
            (Mutation::OneDecoyForAll, mechanisms::an_unknown_user_looks_like_a_known_one),
            (Mutation::LogInAsAnonymous, mechanisms::nobody_logs_in_as_anonymous),
            (Mutation::AnyTokenIssuer, mechanisms::every_claim_of_a_token_is_checked),
            (Mutation::AnyTokenAudience, mechanisms::every_claim_of_a_token_is_checked),
            (Mutation::AcceptExpiredToken, mechanisms::every_claim_of_a_token_is_checked),
            (Mutation::AcceptEarlyToken, mechanisms::every_claim_of_a_token_is_checked),
            (Mutation::RepeatScramNonce, sessions::a_recorded_login_does_not_extend_a_session),
            (Mutation::OutliveToken, sessions::the_lifetime_is_the_shorter_of_token_and_limit),
            (Mutation::KeepExpiredSession, sessions::an_expired_session_serves_only_a_new_login),
            (Mutation::KeepSessionOfOldCredential, sessions::a_session_ends_with_its_credential),
            (Mutation::RenewAsOtherUser, sessions::user_and_mechanism_stay_the_same),
        ],
    );
}
