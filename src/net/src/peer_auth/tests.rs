#![allow(clippy::unwrap_used)]

use security::sasl::Password;
use tokio::io::DuplexStream;

use super::*;

const REMOTE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

fn member(user: &str, password: &str, is_required: bool) -> PeerAuth {
    let password = || Password::new(password.to_owned());
    PeerAuth {
        learner: Some(LearnerMechanism::DigestMd5(Login {
            user: user.to_owned(),
            password: password(),
        })),
        server: ServerMechanism::DigestMd5([(user.to_owned(), password())].into_iter().collect()),
        is_required,
        hosts: Arc::default(),
    }
}

/// The dialler authenticates and sends `HELLO`. Returns the results of both sides.
async fn meet(dialler: &PeerAuth, listener: &PeerAuth) -> (io::Result<()>, io::Result<Vec<u8>>) {
    let (mut near, mut far) = tokio::io::duplex(1 << 16);
    let dial = async move {
        dialler.prove(&mut near, "host", REMOTE).await?;
        near.write_all(HELLO).await
    };
    let accept = async move {
        let mut read = listener
            .authenticate_peer(&mut far, BytesMut::new(), REMOTE)
            .await?;
        while far.read_buf(&mut read).await? > 0 {}
        io::Result::Ok(read.to_vec())
    };
    tokio::join!(dial, accept)
}

const HELLO: &[u8] = b"hello, listener";

#[tokio::test]
async fn matching_credentials_authenticate() {
    let one = member("test", "secret", true);
    let (dialled, accepted) = meet(&one, &one).await;
    dialled.unwrap();
    assert_eq!(accepted.unwrap(), HELLO);
}

#[tokio::test]
async fn wrong_password_fails_both_sides_without_leaking_it() {
    let listener = member("test", "secret", true);
    let refused = |dialler: PeerAuth| {
        let listener = listener.clone();
        async move {
            let (dialled, accepted) = meet(&dialler, &listener).await;
            (
                dialled.unwrap_err().to_string(),
                accepted.unwrap_err().to_string(),
            )
        }
    };
    let (dialled, accepted) = refused(member("test", "typo", true)).await;
    assert!(
        accepted.contains("user \"test\" gave a wrong password"),
        "{accepted}"
    );
    assert!(dialled.contains("the server rejected"), "{dialled}");
    let (_, unknown) = refused(member("guest", "secret", true)).await;
    assert!(unknown.contains("unknown user \"guest\""), "{unknown}");
    for text in [dialled, accepted, unknown, format!("{listener:?}")] {
        assert!(!text.contains("secret") && !text.contains("typo"), "{text}");
    }
}

#[tokio::test]
async fn unauthenticated_peer_is_accepted_only_if_auth_is_optional() {
    let silent = PeerAuth {
        learner: None,
        ..member("test", "secret", false)
    };
    let (dialled, accepted) = meet(&silent, &member("test", "secret", false)).await;
    dialled.unwrap();
    assert_eq!(accepted.unwrap(), HELLO);
    let (_, accepted) = meet(&silent, &member("test", "secret", true)).await;
    let error = accepted.unwrap_err().to_string();
    assert!(error.contains("authentication is required"), "{error}");
}

#[tokio::test]
async fn optional_auth_failure_fails_only_the_dialler() {
    let listener = member("test", "secret", false);
    let (dialled, accepted) = meet(&member("test", "typo", true), &listener).await;
    dialled.unwrap_err();
    assert_eq!(accepted.unwrap(), b"");
}

#[tokio::test]
async fn early_eof_counts_as_unauthenticated() {
    async fn ask(listener: &PeerAuth, sent: &[u8]) -> io::Result<BytesMut> {
        let (mut near, mut far): (DuplexStream, DuplexStream) = tokio::io::duplex(64);
        near.write_all(sent).await.unwrap();
        drop(near);
        listener
            .authenticate_peer(&mut far, BytesMut::new(), REMOTE)
            .await
    }
    let magic = QuorumAuthPacket::MAGIC.to_be_bytes();
    assert_eq!(ask(&member("a", "b", false), b"").await.unwrap(), b""[..]);
    assert_eq!(
        ask(&member("a", "b", false), &magic[..5]).await.unwrap(),
        magic[..5]
    );
    assert!(ask(&member("a", "b", true), b"").await.is_err());
    assert!(ask(&member("a", "b", true), &magic).await.is_err());
}

/// Bytes read along with the greeting belong to the exchange, or to what follows it.
#[tokio::test]
async fn read_ahead_bytes_are_preserved() {
    let listener = member("test", "secret", false);
    let (_near, mut far) = tokio::io::duplex(64);
    let read = BytesMut::from(&b"frames of the dialler"[..]);
    assert_eq!(
        listener
            .authenticate_peer(&mut far, read.clone(), REMOTE)
            .await
            .unwrap(),
        read
    );
}

#[tokio::test]
async fn server_with_wrong_rspauth_is_rejected() {
    let learner = member("test", "secret", true);
    let (mut near, mut far) = tokio::io::duplex(1 << 16);
    let impostor = async move {
        let mut read = BytesMut::new();
        receive(&mut far, &mut read).await.unwrap();
        let challenge = Server::new(Service::MEMBERS, "n".to_owned()).challenge();
        send(&mut far, QuorumAuthPacket::IN_PROGRESS, Some(&challenge))
            .await
            .unwrap();
        receive(&mut far, &mut read).await.unwrap();
        let answer = format!("rspauth={}", "0".repeat(32));
        send(&mut far, QuorumAuthPacket::SUCCESS, Some(answer.as_bytes()))
            .await
            .unwrap();
    };
    let (dialled, ()) = tokio::join!(learner.prove(&mut near, "host", REMOTE), impostor);
    let error = dialled.unwrap_err().to_string();
    assert!(error.contains("does not know the password"), "{error}");
}

#[tokio::test]
async fn oversized_token_is_rejected_before_reading_it() {
    let mut bytes = BytesMut::new();
    bytes.extend_from_slice(&QuorumAuthPacket::MAGIC.to_be_bytes());
    bytes.extend_from_slice(&[0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff]);
    let received = receive(&mut tokio::io::empty(), &mut bytes).await;
    assert!(matches!(received, Err(AuthError::Protocol(_))));
}

#[tokio::test]
async fn bytes_right_after_the_exchange_reach_the_dialler() {
    let one = member("test", "secret", true);
    let (mut near, mut far) = tokio::io::duplex(1 << 16);
    let accept = async {
        one.authenticate_peer(&mut far, BytesMut::new(), REMOTE)
            .await
            .unwrap();
        far.write_all(HELLO).await.unwrap();
        drop(far);
    };
    let dial = async {
        // The end of the exchange and what follows it arrive together.
        one.prove(&mut near, "host", REMOTE).await.unwrap();
        let mut heard = Vec::new();
        near.read_to_end(&mut heard).await.unwrap();
        assert_eq!(heard, HELLO);
    };
    tokio::join!(dial, accept);
}
