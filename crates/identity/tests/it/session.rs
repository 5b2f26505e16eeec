//! Tests of sessions and tokens with valid and invalid input.

use super::{SeededEntropy, session_keys, test_account};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use identity::session::LIFETIME_MS_MAX;
use identity::token::TOKEN_CHARACTERS_MAX;
use identity::{
    Account, ConsistencyToken, ConsistencyTokenError, Grant, Role, ScopeError, Session, SessionError, SessionKeys,
};
use model::duration::HOUR_MS;
use model::{Origin, RegionId, TenantId, VersionVector};
use proptest::prelude::*;
use std::net::IpAddr;
use std::sync::Arc;

const NOW_MS: u64 = 1_800_000_000_000;

fn client_address() -> IpAddr {
    "192.0.2.1".parse().unwrap()
}

fn agent() -> Account {
    test_account(5, vec![Grant::unrestricted(Role::Agent)])
}

fn issue(keys: &SessionKeys, account: &Account, second_factor: bool) -> String {
    keys.issue(account, client_address(), second_factor, NOW_MS, HOUR_MS, crate::SESSION_ID).token
}

fn verify(keys: &SessionKeys, token: &str, account: &Account) -> Result<Session, SessionError> {
    keys.verify(token, client_address(), NOW_MS, |_| false, |_| Some(Arc::new(account.clone())))
}

// Invariant (sessions): A session works from its address only, until it expires.
#[test]
fn session_token_is_bound_to_client_address_and_expires() {
    let keys = session_keys(&[1]);
    let carol = agent();
    let issued = keys.issue(&carol, client_address(), true, NOW_MS, HOUR_MS, crate::SESSION_ID);
    let verify_from = |address: &str, now_ms| {
        keys.verify(&issued.token, address.parse().unwrap(), now_ms, |_| false, |_| Some(Arc::new(carol.clone())))
    };
    let session = verify_from("192.0.2.1", NOW_MS).unwrap();
    assert_eq!((session.id(), session.user(), session.tenant()), (issued.session, carol.id, carol.tenant));
    assert_eq!((session.address(), session.has_second_factor()), (client_address(), true));
    assert_eq!((session.issued_ms(), session.expires_ms()), (NOW_MS, issued.expires_ms));
    assert!(verify_from("::ffff:192.0.2.1", NOW_MS).is_ok(), "the same address on a dual-stack socket");
    assert!(verify_from("192.0.2.1", NOW_MS + HOUR_MS - 1).is_ok());
    assert!(matches!(verify_from("192.0.2.1", NOW_MS + HOUR_MS), Err(SessionError::Expired(_))));
    for other in ["192.0.2.2", "127.0.0.1", "2001:db8::1", "::192.0.2.1"] {
        let error = verify_from(other, NOW_MS).unwrap_err();
        assert!(matches!(error, SessionError::AddressMismatch(_)), "{other}");
        assert_eq!(error.token_owner().unwrap().user, carol.id, "the error names the token's owner");
    }
    assert!(!format!("{issued:?}").contains(&issued.token));
}

#[test]
fn session_lifetime_is_capped() {
    let issued = session_keys(&[1]).issue(&agent(), client_address(), true, NOW_MS, u64::MAX, crate::SESSION_ID);
    assert_eq!(issued.expires_ms, NOW_MS + LIFETIME_MS_MAX);
}

// Invariant (sessions): Logout, disabling and changed credentials end a session.
#[test]
fn logout_or_account_change_ends_session() {
    let keys = session_keys(&[1]);
    let carol = agent();
    let token = issue(&keys, &carol, false);
    let revoked = keys.verify(&token, client_address(), NOW_MS, |_| true, |_| Some(Arc::new(carol.clone())));
    assert!(matches!(revoked, Err(SessionError::Revoked(_))));
    let missing_account = keys.verify(&token, client_address(), NOW_MS, |_| false, |_| None);
    assert!(matches!(missing_account, Err(SessionError::AccountDisabled(_))));
    let error_after = |change: fn(&mut Account)| {
        let mut changed = carol.clone();
        change(&mut changed);
        verify(&keys, &token, &changed).map(|_| ()).unwrap_err()
    };
    assert!(matches!(error_after(|account| account.disabled = true), SessionError::AccountDisabled(_)));
    assert!(matches!(error_after(|account| account.epoch += 1), SessionError::Revoked(_)));
    assert!(matches!(error_after(|account| account.tenant = TenantId::new(6)), SessionError::Revoked(_)));
    assert!(matches!(error_after(|account| account.id = model::UserId::new(8)), SessionError::AccountDisabled(_)));
}

#[test]
fn newest_session_key_signs_and_all_keys_verify() {
    let carol = agent();
    let token = issue(&session_keys(&[1]), &carol, false);
    assert!(verify(&session_keys(&[1, 2]), &token, &carol).is_ok());
    assert_eq!(verify(&session_keys(&[2]), &token, &carol).unwrap_err(), SessionError::UnknownKey);
    let newer = issue(&session_keys(&[1, 2]), &carol, false);
    assert_eq!(verify(&session_keys(&[1]), &newer, &carol).unwrap_err(), SessionError::UnknownKey);
    assert!(SessionKeys::new(&[]).is_err());
}

#[test]
fn session_token_of_other_cluster_is_rejected() {
    let other = identity::SessionKey::generate(identity::KeyId::FIRST, &SeededEntropy(200));
    let token = issue(&SessionKeys::new(&[other]).unwrap(), &agent(), false);
    assert_eq!(verify(&session_keys(&[1]), &token, &agent()).unwrap_err(), SessionError::Malformed);
}

#[test]
fn consistency_token_is_bound_to_cluster_and_tenant() {
    let keys = session_keys(&[1]);
    let vector: VersionVector = [(Origin::new(RegionId::new(1), 0), 9)].into_iter().collect();
    let token = ConsistencyToken { cluster: "demo".into(), tenant: TenantId::new(5), vector: vector.clone() };
    let signed = token.sign(&keys).unwrap();
    let read = |text: &str, cluster, tenant| ConsistencyToken::verify(text, &keys, cluster, TenantId::new(tenant));
    assert_eq!(read(&signed, "demo", 5), Ok(vector));
    assert_eq!(read(&signed, "other", 5), Err(ConsistencyTokenError::OtherCluster));
    assert_eq!(read(&signed, "demo", 6), Err(ConsistencyTokenError::OtherTenant));
    assert_eq!(verify(&keys, &signed, &agent()).unwrap_err(), SessionError::Malformed);
    assert_eq!(read(&issue(&keys, &agent(), false), "demo", 5), Err(ConsistencyTokenError::Malformed));

    let origins = (0..128).map(|n| (Origin::new(RegionId::new(u16::MAX - n), u16::MAX), u64::MAX));
    let largest = ConsistencyToken { cluster: "c".repeat(64), vector: origins.clone().collect(), ..token.clone() };
    let signed = largest.sign(&keys).unwrap();
    assert!(signed.len() <= TOKEN_CHARACTERS_MAX, "{}", signed.len());
    assert_eq!(read(&signed, &largest.cluster, 5), Ok(largest.vector.clone()));
    let too_many_origins = origins.chain([(Origin::new(RegionId::new(1), 0), 1)]).collect();
    assert_eq!(
        ConsistencyToken { vector: too_many_origins, ..token }.sign(&keys),
        Err(ConsistencyTokenError::TooLarge)
    );
}

#[test]
fn admin_needs_second_factor_to_access_tenant() {
    let keys = session_keys(&[1]);
    let scope = |account: &Account, second_factor, tenant| {
        verify(&keys, &issue(&keys, account, second_factor), account).unwrap().scope(TenantId::new(tenant))
    };
    let admin = test_account(5, vec![Grant::unrestricted(Role::TenantAdmin)]);
    assert_eq!(scope(&admin, false, 5), Err(ScopeError::SecondFactorNeeded));
    assert_eq!(scope(&admin, true, 5).unwrap().tenant(), TenantId::new(5));
    let must_change_password = Account { must_change: true, ..agent() };
    assert_eq!(scope(&must_change_password, true, 5), Err(ScopeError::PasswordChangeNeeded));
    let platform = test_account(0, vec![Grant::unrestricted(Role::PlatformAdmin)]);
    assert_eq!(scope(&platform, true, 5), Err(ScopeError::OtherTenant), "platform staff get no tenant's scope");
}

proptest! {
    // Invariant (tenants): No session gets the scope of another tenant.
    #[test]
    fn session_cannot_access_other_tenant(own_tenant in any::<u64>(), other in any::<u64>(), role in 0..Role::ALL.len()) {
        let keys = session_keys(&[1]);
        let account = test_account(own_tenant, vec![Grant::unrestricted(Role::ALL[role])]);
        let session = verify(&keys, &issue(&keys, &account, true), &account).unwrap();
        prop_assert_eq!(session.scope(TenantId::new(own_tenant)).unwrap().tenant(), TenantId::new(own_tenant));
        if own_tenant != other {
            prop_assert_eq!(session.scope(TenantId::new(other)), Err(ScopeError::OtherTenant));
        }
    }

    #[test]
    fn arbitrary_token_is_rejected_without_panic(text in "\\PC{0,300}", bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let keys = session_keys(&[1]);
        // Bytes with a valid beginning, so that the key is found.
        let with_valid_header = [&[1, 0, 0, 0, 1][..], &bytes].concat();
        for token in [text, URL_SAFE_NO_PAD.encode(bytes), URL_SAFE_NO_PAD.encode(with_valid_header)] {
            let error = verify(&keys, &token, &agent()).unwrap_err();
            prop_assert!(matches!(error, SessionError::Malformed | SessionError::UnknownKey));
            prop_assert!(ConsistencyToken::verify(&token, &keys, "demo", TenantId::new(5)).is_err());
        }
    }

    #[test]
    fn token_with_flipped_bit_is_rejected(position in any::<usize>()) {
        let keys = session_keys(&[1]);
        let token = issue(&keys, &agent(), false);
        let mut bytes = URL_SAFE_NO_PAD.decode(&token).unwrap();
        let bit = position % (bytes.len() * 8);
        bytes[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(verify(&keys, &URL_SAFE_NO_PAD.encode(&bytes), &agent()).is_err());
        let mut text = token.clone().into_bytes();
        let bit = position % (text.len() * 8);
        text[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(verify(&keys, &String::from_utf8_lossy(&text), &agent()).is_err());
        prop_assert!(verify(&keys, &token[..position % token.len()], &agent()).is_err());
    }
}

/// Fails to compile if a type can be deserialised, because the compiler then cannot choose between two `assert_unambiguous`.
trait AmbiguousIfDeserializable<Way> {
    fn assert_unambiguous() {}
}
impl<T: ?Sized> AmbiguousIfDeserializable<()> for T {}
struct DeserializableMarker;
impl<T: serde::de::DeserializeOwned> AmbiguousIfDeserializable<DeserializableMarker> for T {}

#[test]
fn verified_session_cannot_be_created_by_deserialisation() {
    <identity::Session as AmbiguousIfDeserializable<_>>::assert_unambiguous();
    <identity::TenantScope as AmbiguousIfDeserializable<_>>::assert_unambiguous();
}
