//! Finds the user's name and groups in the claims of an authentic token.

use millrace_metadata::config::{
    BrokerConfig, SASL_OAUTHBEARER_GROUPS_CLAIM_NAME, SASL_OAUTHBEARER_ID_TOKENS_ENABLE,
    SASL_OAUTHBEARER_SUB_FALLBACK_CLAIM_NAME, SASL_OAUTHBEARER_SUB_PREFIX,
};
use millrace_node::login::{Claims, TokenError};
use serde_json::Value;

/// The name in [`millrace_types::Principal::UNKNOWN_GROUPS`].
const UNKNOWN: &str = "*";

/// The settings of one listener.
#[derive(Debug)]
pub(super) struct Naming {
    fallback_claim: Option<String>,
    prefix: String,
    groups_claim: String,
    takes_id_tokens: bool,
}

impl Naming {
    pub(super) fn of(config: &BrokerConfig) -> Self {
        Self {
            fallback_claim: config.get(SASL_OAUTHBEARER_SUB_FALLBACK_CLAIM_NAME),
            prefix: config.get(SASL_OAUTHBEARER_SUB_PREFIX).unwrap_or_default(),
            groups_claim: config.get(SASL_OAUTHBEARER_GROUPS_CLAIM_NAME),
            takes_id_tokens: config.get(SASL_OAUTHBEARER_ID_TOKENS_ENABLE),
        }
    }

    /// Gives `claims` their final user and their groups, from the token's whole `payload`.
    pub(super) fn complete(&self, claims: Claims, payload: &Value) -> Result<Claims, TokenError> {
        if !self.takes_id_tokens && (payload["typ"] == "ID" || payload["token_use"] == "id") {
            return Err(TokenError::Invalid(
                "the token is an ID token, and sasl.oauthbearer.id.tokens.enable is false",
            ));
        }
        let fallback = self.fallback_claim.as_deref().and_then(|claim| payload[claim].as_str());
        let name = claims.subject.as_deref().into_iter().chain(fallback).find(|name| !name.is_empty());
        let subject = name.map(|name| format!("{}{name}", self.prefix));
        Ok(Claims { subject, groups: self.groups(payload), ..claims })
    }

    /// A claim that cannot be read with certainty gives unknown groups, so that no denial is lost.
    fn groups(&self, payload: &Value) -> Vec<String> {
        let claim = self.groups_claim.as_str();
        let name = |value: &Value| value.as_str().unwrap_or(UNKNOWN).to_owned();
        match payload.get(claim).unwrap_or_else(|| claim.split('.').fold(payload, |outer, key| &outer[key])) {
            Value::Array(groups) => groups.iter().map(name).collect(),
            // This is a list, or one name from LDAP.
            Value::String(text) if text.contains([',', ' ']) => vec![text.clone(), UNKNOWN.to_owned()],
            // Entra ID replaces a long list with one of these two hints.
            Value::Null if payload["_claim_names"][claim].is_null() && payload["hasgroups"].is_null() => Vec::new(),
            one => vec![name(one)],
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_and_groups_follow_the_settings() {
        let fallback_claim = Some("azp".into());
        let prefix = "sso-".into();
        let groups_claim = "a.b".into();
        let naming = Naming { fallback_claim, prefix, groups_claim, takes_id_tokens: false };
        let user = |payload: Value| naming.complete(Claims::default(), &payload).map(|claims| claims.subject);
        assert_eq!(user(json!({"azp": "app"})), Ok(Some("sso-app".to_owned())));
        assert_eq!(user(json!({"azp": ""})), Ok(None));
        assert!(user(json!({"azp": "app", "typ": "ID"})).is_err());
        for (payload, groups) in [
            (json!({"a": {"b": ["x", {}]}}), "x *"),
            (json!({"a.b": "x"}), "x"),
            (json!({"_claim_names": {"a.b": "src1"}}), "*"),
            (json!({}), ""),
        ] {
            assert_eq!(naming.groups(&payload).join(" "), groups);
        }
    }
}
