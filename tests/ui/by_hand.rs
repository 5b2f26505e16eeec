//! A session can only be created by verifying a token, and a scope only from a session.
#![allow(unreachable_code)]

fn session() {
    let _ = identity::Session { claims: panic!(), key: panic!(), account: panic!() }; //~ are private
}

fn scope() {
    let _ = identity::TenantScope { tenant: panic!(), user: panic!(), session: panic!() }; //~ are private
}
