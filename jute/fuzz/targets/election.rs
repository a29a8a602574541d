//! No message of the election port, and no text that members exchange, makes its decoder panic.

#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use proto::election::{Greeting, Notification};
use proto::identity::Trailer;
use proto::membership::Membership;

fuzz_target!(|input: &[u8]| {
    let _ = Greeting::decode(&mut BytesMut::from(input));
    let _ = Notification::decode(input);
    let text = String::from_utf8_lossy(input);
    if let Some(trailer) = Trailer::decode(&text) {
        let _ = trailer.encode();
    }
    if let Ok(membership) = text.parse::<Membership>() {
        let _ = membership.to_string();
        let _ = membership.effective_weights();
    }
});
