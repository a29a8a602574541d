//! Messages of the election port, with their trailers: what is decoded survives being encoded.

use bytes::BytesMut;
use proto::additions::trailer::{NotificationTrailer, Trailer};
use proto::election::{Greeting, Notification};

use crate::seeds::golden;

pub(crate) fn run(input: &[u8]) {
    let _ = Greeting::decode(&mut BytesMut::from(input));
    // Older versions are read, but never written.
    if let Ok(notification) = Notification::decode(input)
        && notification.config.is_some()
    {
        let mut encoded = BytesMut::new();
        notification.encode(&mut encoded);
        assert_eq!(Notification::decode(&encoded), Ok(notification));
    }
}

pub(crate) fn trailer() -> NotificationTrailer {
    let text = "identity=1f\nconfirmed=true\npredecessor=2e\nreached=1:7\nstandalone=4c,5\nhad-data=1,2\n\
                lost-data=true\nimported=true\nrecovering=true\nempty=true\ncounts-lost=true\nrefusal=true\n\
                copy-of=3d\ncopy-end=8\nfenced-since=6\nclient=a:2181\nsecure-client=[::1]:2281\n";
    NotificationTrailer::decode(text).expect("a valid trailer")
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = golden("notification");
    let mut notification = Notification::decode(&seeds[1]).expect("Java's notification");
    assert!(
        notification.config.is_some(),
        "a trailer needs a configuration"
    );
    notification.trailer = Some(Box::new(trailer()));
    let mut encoded = BytesMut::new();
    notification.encode(&mut encoded);
    seeds.push(encoded.to_vec());
    seeds.extend(golden("greeting"));
    seeds
}
