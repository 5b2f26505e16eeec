//! Data from other nodes: frames, identities, requests, responses and changes. Everything decoded can be encoded and
//! decoded again.
#![no_main]

use incidents::escalation::ticket::TicketChange;
use libfuzzer_sys::fuzz_target;
use model::codec;
use replication::wire::{ReceiverMessage, SourceMessage};
use replication::{Change, Conflict};
use serde_json::from_slice;
use transport::NodeIdentity;

/// Checks that a decoded value survives another round of encoding and decoding. It compares the encoded forms, because
/// NaN does not equal itself.
macro_rules! round_trip {
    ($bytes:expr, $decode:expr, $encode:expr) => {
        if let Ok(value) = $decode($bytes) {
            let written = $encode(&value);
            let read = $decode(&written[..]).expect("an encoded value can be decoded");
            assert_eq!(written, $encode(&read));
        }
    };
}

fuzz_target!(|input: (u8, &[u8])| {
    let (piece, bytes) = input;
    transport::fuzz::frames(bytes, piece.into());
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(identity) = text.parse::<NodeIdentity>()
    {
        assert_eq!(identity.to_string(), text);
    }
    let _ = NodeIdentity::from_certificate(bytes);
    let _ = transport::earliest_expiry_ms(bytes);
    if let Ok(change) = Change::decode(bytes) {
        let _ = (change.weight(), change.clone().without_content());
    }
    round_trip!(bytes, Change::decode, Change::encode);
    round_trip!(bytes, ReceiverMessage::decode, ReceiverMessage::encode);
    round_trip!(bytes, SourceMessage::decode, SourceMessage::encode);
    round_trip!(bytes, codec::decode::<Conflict>, codec::encode);
    round_trip!(bytes, codec::decode::<model::Record>, codec::encode);
    round_trip!(bytes, codec::decode::<model::Table>, codec::encode);
    round_trip!(bytes, codec::decode::<model::Tenant>, codec::encode);
    if let Ok(change) = incidents::Change::decode(bytes)
        && let Ok(written) = change.encode()
    {
        assert_eq!(incidents::Change::decode(written.as_bytes()), Ok(change));
    }
    if let Ok(change) = from_slice::<TicketChange>(bytes) {
        let _ = change.kind.validate();
        let _ = incidents::escalation::Ticket::fold([change]);
    }
});
