//! Tests of service accounts: their secrets, networks and expiry.

use super::{SeededEntropy, test_account};
use identity::service_account::{self, LIFETIME_MS_MAX, Network, OVERLAP_MS, SECRET_LIFETIME_MS, ServiceAccount};
use identity::{Account, Grant, Profile, Role, SessionError};
use model::{SessionId, TenantId, UserId};
use std::net::IpAddr;
use std::sync::Arc;

const NOW_MS: u64 = 1_800_000_000_000;

fn new_service_account(networks: &[&str]) -> ServiceAccount {
    let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
    ServiceAccount { owner: UserId::new(3), expires_ms: NOW_MS + LIFETIME_MS_MAX, networks, secrets: Vec::new() }
}

/// Returns the error code for a token, or `None` if it is accepted.
fn error_code(
    service_account: &ServiceAccount,
    account: &Account,
    token: &str,
    peer: &str,
    now_ms: u64,
) -> Option<&'static str> {
    let profile = Profile { service_account: Some(service_account.clone()), ..Profile::default() };
    let find = |name: &str| (name == account.login.as_str()).then(|| (Arc::new(account.clone()), Arc::new(profile)));
    let peer: IpAddr = peer.parse().unwrap();
    let verified = service_account::verify(token, peer, now_ms, |_: SessionId| false, find);
    let session = match verified {
        Ok(session) => session,
        Err(error) => return Some(error.code()),
    };
    assert_eq!((session.user(), session.tenant(), session.has_second_factor()), (account.id, account.tenant, false));
    assert!(session.scope(TenantId::new(5)).is_ok() && session.scope(TenantId::new(6)).is_err());
    None
}

#[test]
fn previous_service_account_secret_works_briefly_after_rotation() {
    let carol = test_account(5, vec![Grant::unrestricted(Role::Agent)]);
    let mut service_account = new_service_account(&[]);
    let first = service_account.rotate(&carol.login, NOW_MS, &SeededEntropy(1));
    let check = |service_account: &ServiceAccount, token: &str, now_ms| {
        error_code(service_account, &carol, token, "192.0.2.1", now_ms)
    };
    assert_eq!(check(&service_account, &first, NOW_MS), None);
    assert_eq!(check(&service_account, &first, NOW_MS + SECRET_LIFETIME_MS), Some("session-expired"));
    let second = service_account.rotate(&carol.login, NOW_MS, &SeededEntropy(2));
    assert_eq!((check(&service_account, &first, NOW_MS), check(&service_account, &second, NOW_MS)), (None, None));
    assert_eq!(check(&service_account, &first, NOW_MS + OVERLAP_MS), Some("session-expired"));
    service_account.rotate(&carol.login, NOW_MS, &SeededEntropy(3));
    assert_eq!(
        check(&service_account, &first, NOW_MS),
        Some("session-malformed"),
        "only the previous secret is retained"
    );
    for invalid in
        ["hfp_", "hfp_carol_", "hfp_carol_AAAA", &second[..second.len() - 1], &second.replace("carol", "dora")]
    {
        assert_eq!(check(&service_account, invalid, NOW_MS), Some("session-malformed"), "{invalid}");
    }
}

#[test]
fn service_account_secret_needs_active_account_and_allowed_network() {
    let carol = test_account(5, vec![Grant::unrestricted(Role::Agent)]);
    let mut service_account = new_service_account(&["10.1.0.0/16", "2001:db8::/32"]);
    let token = service_account.rotate(&carol.login, NOW_MS, &SeededEntropy(1));
    for (peer, expected_code) in [
        ("10.1.255.1", None),
        ("::ffff:10.1.2.3", None),
        ("2001:db8:1::1", None),
        ("10.2.0.1", Some("session-ip-mismatch")),
        ("2001:db9::1", Some("session-ip-mismatch")),
    ] {
        assert_eq!(error_code(&service_account, &carol, &token, peer, NOW_MS), expected_code, "{peer}");
    }
    let disabled = Account { disabled: true, ..carol.clone() };
    assert_eq!(error_code(&service_account, &disabled, &token, "10.1.0.1", NOW_MS), Some("account-disabled"));
    let expired = ServiceAccount { expires_ms: NOW_MS, ..service_account };
    assert_eq!(error_code(&expired, &carol, &token, "10.1.0.1", NOW_MS), Some("session-expired"));
    let revoked = service_account::verify(
        &token,
        "10.1.0.1".parse().unwrap(),
        NOW_MS,
        |_| true,
        |_| {
            Some((
                Arc::new(carol),
                Arc::new(Profile {
                    service_account: Some(ServiceAccount { expires_ms: u64::MAX, ..expired }),
                    ..Profile::default()
                }),
            ))
        },
    );
    assert!(matches!(revoked, Err(SessionError::Revoked(_))));
}

#[test]
fn network_parser_accepts_optional_prefix_length() {
    for (text, expected) in [("10.1.0.0/16", "10.1.0.0/16"), ("10.1.2.3", "10.1.2.3/32"), ("::/0", "::/0")] {
        assert_eq!(text.parse::<Network>().unwrap().to_string(), expected);
    }
    for invalid in ["", "10.1", "10.1.0.0/33", "10.1.0.0/", "example.com"] {
        assert!(invalid.parse::<Network>().is_err(), "{invalid}");
    }
    assert!("0.0.0.0/0".parse::<Network>().unwrap().contains("192.0.2.1".parse().unwrap()));
}
