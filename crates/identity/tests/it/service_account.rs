//! Tests of service accounts: their secrets, networks and expiry.

use super::{Seed, account};
use identity::service_account::{self, LIFETIME_MS_MAX, Network, OVERLAP_MS, SECRET_MS, ServiceAccount};
use identity::{Account, Grant, Profile, Role, SessionError};
use model::{SessionId, TenantId, UserId};
use std::net::IpAddr;
use std::sync::Arc;

const NOW_MS: u64 = 1_800_000_000_000;

fn billing(networks: &[&str]) -> ServiceAccount {
    let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
    ServiceAccount { owner: UserId::new(3), expires_ms: NOW_MS + LIFETIME_MS_MAX, networks, secrets: Vec::new() }
}

/// Returns the error code for a token, or `None` if it is accepted.
fn refusal(program: &ServiceAccount, account: &Account, token: &str, peer: &str, now_ms: u64) -> Option<&'static str> {
    let profile = Profile { program: Some(program.clone()), ..Profile::default() };
    let find = |name: &str| (name == account.login.as_str()).then(|| (Arc::new(account.clone()), Arc::new(profile)));
    let peer: IpAddr = peer.parse().unwrap();
    let verified = service_account::verify(token, peer, now_ms, |_: SessionId| false, find);
    let session = match verified {
        Ok(session) => session,
        Err(error) => return Some(error.code()),
    };
    assert_eq!((session.user(), session.tenant(), session.second_factor()), (account.id, account.tenant, false));
    assert!(session.scope(TenantId::new(5)).is_ok() && session.scope(TenantId::new(6)).is_err());
    None
}

#[test]
fn a_secret_works_until_a_while_after_the_next_one() {
    let carol = account(5, vec![Grant::whole(Role::Agent)]);
    let mut program = billing(&[]);
    let first = program.rotate(&carol.login, NOW_MS, &Seed(1));
    let check = |program: &ServiceAccount, token: &str, now_ms| refusal(program, &carol, token, "192.0.2.1", now_ms);
    assert_eq!(check(&program, &first, NOW_MS), None);
    assert_eq!(check(&program, &first, NOW_MS + SECRET_MS), Some("session-expired"));
    let second = program.rotate(&carol.login, NOW_MS, &Seed(2));
    assert_eq!((check(&program, &first, NOW_MS), check(&program, &second, NOW_MS)), (None, None));
    assert_eq!(check(&program, &first, NOW_MS + OVERLAP_MS), Some("session-expired"));
    program.rotate(&carol.login, NOW_MS, &Seed(3));
    assert_eq!(check(&program, &first, NOW_MS), Some("session-malformed"), "only the previous secret is retained");
    for wrong in ["hfp_", "hfp_carol_", "hfp_carol_AAAA", &second[..second.len() - 1], &second.replace("carol", "dora")]
    {
        assert_eq!(check(&program, wrong, NOW_MS), Some("session-malformed"), "{wrong}");
    }
}

#[test]
fn a_program_ends_with_its_account_and_comes_from_its_networks() {
    let carol = account(5, vec![Grant::whole(Role::Agent)]);
    let mut program = billing(&["10.1.0.0/16", "2001:db8::/32"]);
    let token = program.rotate(&carol.login, NOW_MS, &Seed(1));
    for (peer, refused) in [
        ("10.1.255.1", None),
        ("::ffff:10.1.2.3", None),
        ("2001:db8:1::1", None),
        ("10.2.0.1", Some("session-ip-mismatch")),
        ("2001:db9::1", Some("session-ip-mismatch")),
    ] {
        assert_eq!(refusal(&program, &carol, &token, peer, NOW_MS), refused, "{peer}");
    }
    let disabled = Account { disabled: true, ..carol.clone() };
    assert_eq!(refusal(&program, &disabled, &token, "10.1.0.1", NOW_MS), Some("account-disabled"));
    let over = ServiceAccount { expires_ms: NOW_MS, ..program };
    assert_eq!(refusal(&over, &carol, &token, "10.1.0.1", NOW_MS), Some("session-expired"));
    let revoked = service_account::verify(
        &token,
        "10.1.0.1".parse().unwrap(),
        NOW_MS,
        |_| true,
        |_| {
            Some((
                Arc::new(carol),
                Arc::new(Profile {
                    program: Some(ServiceAccount { expires_ms: u64::MAX, ..over }),
                    ..Profile::default()
                }),
            ))
        },
    );
    assert!(matches!(revoked, Err(SessionError::Revoked(_))));
}

#[test]
fn a_network_is_an_address_with_or_without_a_prefix() {
    for (text, shown) in [("10.1.0.0/16", "10.1.0.0/16"), ("10.1.2.3", "10.1.2.3/32"), ("::/0", "::/0")] {
        assert_eq!(text.parse::<Network>().unwrap().to_string(), shown);
    }
    for wrong in ["", "10.1", "10.1.0.0/33", "10.1.0.0/", "example.com"] {
        assert!(wrong.parse::<Network>().is_err(), "{wrong}");
    }
    assert!("0.0.0.0/0".parse::<Network>().unwrap().contains("192.0.2.1".parse().unwrap()));
}
