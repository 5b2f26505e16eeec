//! Tests that stored bytes of earlier versions stay readable: clients' tokens, and accounts in the control plane.

use super::{SeededEntropy, session_keys, test_account};
use identity::totp::TotpSecret;
use identity::{Account, ConsistencyToken, Grant, Role};
use model::{FieldId, Origin, RegionId, TableId, TenantId};
use std::collections::BTreeMap;

fn carol() -> Account {
    let tables = BTreeMap::from([(TableId::new(1), Some([FieldId::new(2)].into())), (TableId::new(3), None)]);
    let totp = TotpSecret::generate(&SeededEntropy(4));
    let step = totp.check(&totp.code(1_800_000_000_000), 1_800_000_000_000, None).unwrap();
    let grants =
        vec![Grant::unrestricted(Role::Agent), Grant { tables: Some(tables), ..Grant::unrestricted(Role::Reader) }];
    Account { totp: Some(totp), totp_last: Some(step), ..test_account(5, grants) }
}

#[test]
fn session_token_matches_version_1_bytes() {
    let keys = session_keys(&[1]);
    let issued = keys.issue(&carol(), "192.0.2.1".parse().unwrap(), true, 1_800_000_000_000, 1000, crate::SESSION_ID);
    assert_eq!(issued.token, SESSION_TOKEN_V1);
    let peer = "192.0.2.1".parse().unwrap();
    assert!(keys.verify(SESSION_TOKEN_V1, peer, 1_800_000_000_000, |_| false, |_| Some(carol().into())).is_ok());
}

#[test]
fn consistency_token_matches_version_1_bytes() {
    let vector = [(Origin::new(RegionId::new(1), 0), 9), (Origin::new(RegionId::new(2), 1), 300)].into_iter().collect();
    let token = ConsistencyToken { cluster: "demo".into(), tenant: TenantId::new(5), vector };
    assert_eq!(token.sign(&session_keys(&[1])).unwrap(), CONSISTENCY_TOKEN_V1);
    assert_eq!(
        ConsistencyToken::verify(CONSISTENCY_TOKEN_V1, &session_keys(&[1]), "demo", token.tenant),
        Ok(token.vector)
    );
}

#[test]
fn account_encoding_matches_version_1_bytes() {
    use base64::Engine as _;
    let bytes = model::codec::encode(&carol());
    assert_eq!(base64::engine::general_purpose::STANDARD.encode(&bytes), ACCOUNT_V1);
    assert_eq!(model::codec::decode::<Account>(&bytes), Ok(carol()));
}

#[test]
fn role_encoding_is_stable() {
    let roles = (Role::PlatformAdmin, Role::TenantAdmin, Role::Agent, Role::Reader, Role::Soc, Role::Auditor);
    assert_eq!(model::codec::encode(&roles), [1, 0, 1, 2, 3, 4, 5]);
}

const SESSION_TOKEN_V1: &str =
    "AQAAAAEJCgsMDQ4PEBESExQVFhcYBwUDAMAAAgGAoPHCsTTop_HCsTQBarJkXHnte_JzHTF5lPLwFGmrdX_R_c_157RMM8VvWVY";
const CONSISTENCY_TOKEN_V1: &str = "AQAAAAEEZGVtbwUCAQAJAgGsAibtJTnmd6mLhnHcvqOmM0aOoDPC-My2Ymu3fFTZAdOi";
const ACCOUNT_V1: &str = "AQcFY2Fyb2wIQ2Fyb2wgTmcFAgIAAwECAQEBAgMAXiRhcmdvbjJpZCR2PTE5JG09NjQsdD0xLHA9MSRBUUlEQkFVR0J3Z0pDZ3NNRFE0UEVBJHh5K29SL3dFQXBDbVB5MjZBYm9yRktUemZBZ09ZZTh1L3VFZE1iZFhsaVEBBAUGBwgJCgsMDQ4PEBESExQVFhcBgI7OHAAAAw==";
