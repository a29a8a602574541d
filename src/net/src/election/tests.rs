#![allow(clippy::unwrap_used)]

use std::assert_matches;

use base::ids::{Epoch, Zxid};
use proto::election::{Greeting, GreetingVersion, PeerState};
use security::sasl::{Login, Password};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::peer_auth::{LearnerMechanism, ServerMechanism};

fn notification(round: i64) -> Notification {
    Notification {
        state: PeerState::Looking,
        leader: ServerId(1),
        zxid: Zxid(2),
        election_epoch: round,
        peer_epoch: Epoch(3),
        version: Notification::VERSION,
        config: Some("version=0".into()),
        trailer: None,
    }
}

/// Reserves loopback ports for this test.
fn ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| crate::reach::tests::reserved().port())
}

fn membership(election_ports: &[u16]) -> Membership {
    let mut text = "version=0".to_owned();
    for (at, port) in election_ports.iter().enumerate() {
        text += &format!("\nserver.{}=127.0.0.1:9:{port}", at + 1);
    }
    text.parse().unwrap()
}

fn config(id: i64, committed: &Membership) -> ElectionNetConfig {
    ElectionNetConfig {
        id: ServerId(id),
        committed: committed.clone(),
        last_seen: None,
        unlisted: None,
        listen_on_all_addresses: false,
        connect_timeout: Duration::from_mins(10),
        handshake_timeout: Duration::from_secs(30),
        tcp_keepalive: true,
        bind_attempts_max: 1,
        multiple_addresses: false,
        reachability_check: None,
        family: Default::default(),
        security: Default::default(),
        auth: None,
    }
}

async fn start(id: i64, committed: &Membership) -> (ElectionNet, ElectionInbox) {
    ElectionNet::start(config(id, committed)).await.unwrap()
}

/// Connects and sends a greeting, posing as another server.
async fn greet(port: u16, id: i64, own_port: u16) -> TcpStream {
    greet_from(port, id, format!("127.0.0.1:{own_port}")).await
}

async fn greet_from(port: u16, id: i64, address: String) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let greeting = Greeting {
        server_id: ServerId(id),
        addresses: vec![address],
        version: GreetingVersion::V1,
    };
    let mut bytes = BytesMut::new();
    greeting.encode(&mut bytes);
    stream.write_all(&bytes).await.unwrap();
    stream
}

async fn is_closed(mut stream: TcpStream) -> bool {
    matches!(stream.read(&mut [0; 16]).await, Ok(0) | Err(_))
}

async fn frame_of(stream: &mut TcpStream) -> Notification {
    let mut payload = vec![0; stream.read_i32().await.unwrap() as usize];
    stream.read_exact(&mut payload).await.unwrap();
    Notification::decode(&payload).unwrap()
}

#[tokio::test]
async fn either_server_can_send_first() {
    for first in [0, 1] {
        let committed = membership(&ports::<2>());
        let mut ends = [start(1, &committed).await, start(2, &committed).await];
        let id = |at: usize| ServerId(at as i64 + 1);
        ends[first].0.send(id(1 - first), &notification(7));
        assert_eq!(ends[1 - first].1.recv().await, (id(first), notification(7)));
        ends[1 - first].0.send(id(first), &notification(8));
        assert_eq!(ends[first].1.recv().await, (id(1 - first), notification(8)));
    }
}

/// Elections resend their messages, but with growing backoff.
#[tokio::test]
async fn pending_message_reaches_a_server_that_starts_late() {
    for (sender, late) in [(1, 2), (2, 1)] {
        let committed = membership(&ports::<2>());
        let (net, _inbox) = start(sender, &committed).await;
        net.send(ServerId(late), &notification(7));
        // Leave time for the first attempt, which is refused.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let (_late, mut inbox) = start(late, &committed).await;
        assert_eq!(inbox.recv().await, (ServerId(sender), notification(7)));
    }
}

#[tokio::test]
async fn a_message_to_oneself_arrives() {
    let committed = membership(&ports::<1>());
    let (net, mut inbox) = start(1, &committed).await;
    net.send(ServerId(1), &notification(1));
    assert_eq!(inbox.recv().await, (ServerId(1), notification(1)));
}

#[tokio::test]
async fn smaller_server_is_dialled_back_at_its_advertised_address() {
    let [own, elsewhere] = ports();
    let committed = membership(&[1, own]);
    let (net, mut inbox) = start(2, &committed).await;
    let dialled = TcpListener::bind(("127.0.0.1", elsewhere)).await.unwrap();
    assert!(is_closed(greet(own, 1, elsewhere).await).await);
    let (mut back, _) = dialled.accept().await.unwrap();
    let mut greeting = [0; 20];
    back.read_exact(&mut greeting).await.unwrap();
    let expected = [&(-65536_i64).to_be_bytes()[..], &2_i64.to_be_bytes()].concat();
    assert_eq!(greeting[..16], expected);
    let mut address = vec![0; greeting[19] as usize];
    back.read_exact(&mut address).await.unwrap();
    assert_eq!(address, format!("127.0.0.1:{own}").into_bytes());

    back.write_all(&frame(&notification(4))).await.unwrap();
    assert_eq!(inbox.recv().await, (ServerId(1), notification(4)));
    net.send(ServerId(1), &notification(5));
    assert_eq!(frame_of(&mut back).await, notification(5));
}

#[tokio::test]
async fn wrong_advertised_address_falls_back_to_the_configured_one() {
    let listed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [own] = ports();
    let committed = membership(&[listed.local_addr().unwrap().port(), own]);
    let _server = start(2, &committed).await;
    assert!(is_closed(greet(own, 1, 1).await).await);
    listed.accept().await.unwrap();
}

/// The member has joined by a reconfiguration that server 2 has missed. Without a connection
/// neither learns of it.
#[tokio::test]
async fn dial_back_to_an_unlisted_member_is_authenticated() {
    let password = Password::new("secret".to_owned());
    let accounts = [("member".to_owned(), password.clone())];
    let auth = PeerAuth {
        learner: Some(LearnerMechanism::DigestMd5(Login {
            user: "member".to_owned(),
            password,
        })),
        server: ServerMechanism::DigestMd5(accounts.into_iter().collect()),
        is_required: true,
        hosts: Arc::default(),
    };
    let [own] = ports();
    let committed = format!("server.2=127.0.0.1:9:{own}").parse().unwrap();
    let config = ElectionNetConfig {
        auth: Some(Arc::new(auth.clone())),
        ..config(2, &committed)
    };
    let (net, _inbox) = ElectionNet::start(config).await.unwrap();
    let unlisted = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut first = greet(own, 1, unlisted.local_addr().unwrap().port()).await;
    let remote = first.peer_addr().unwrap();
    auth.prove(&mut first, "127.0.0.1", remote).await.unwrap();

    let (mut back, _) = unlisted.accept().await.unwrap();
    // Without authentication this notification is the first thing after the greeting.
    net.send(ServerId(1), &notification(1));
    let mut bytes = BytesMut::new();
    while Greeting::decode(&mut bytes).unwrap().is_none() {
        assert_ne!(back.read_buf(&mut bytes).await.unwrap(), 0);
    }
    auth.authenticate_peer(&mut back, bytes, remote)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_greeting_has_the_name_from_the_configuration() {
    let [own] = ports();
    let committed = format!("server.1=localhost:9:{own}").parse().unwrap();
    let (net, _inbox) = start(1, &committed).await;
    assert_eq!(
        dial::greeting(&net.shared).addresses,
        [format!("localhost:{own}")]
    );
}

#[tokio::test]
async fn new_connection_replaces_the_old_and_gets_the_last_message() {
    let [own] = ports();
    let committed = membership(&[own, 1]);
    let (net, mut inbox) = start(1, &committed).await;
    let mut first = greet(own, 2, 1).await;
    first.write_all(&frame(&notification(1))).await.unwrap();
    inbox.recv().await;
    net.send(ServerId(2), &notification(6));
    assert_eq!(frame_of(&mut first).await, notification(6));
    let mut second = greet(own, 2, 1).await;
    assert_eq!(frame_of(&mut second).await, notification(6));
    assert!(is_closed(first).await);
}

#[tokio::test]
async fn unlisted_server_with_a_larger_id_can_exchange_messages() {
    let [own] = ports();
    let (net, mut inbox) = start(1, &membership(&[own])).await;
    let mut stranger = greet(own, 9, 1).await;
    stranger.write_all(&frame(&notification(1))).await.unwrap();
    assert_eq!(inbox.recv().await.0, ServerId(9));
    net.send(ServerId(9), &notification(2));
    assert_eq!(frame_of(&mut stranger).await, notification(2));
}

#[tokio::test]
async fn malformed_bytes_close_the_connection() {
    let [own] = ports();
    let (_net, mut inbox) = start(1, &membership(&[own, 1])).await;
    let with = async |bytes: &[u8]| {
        let mut stream = TcpStream::connect(("127.0.0.1", own)).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        is_closed(stream).await
    };
    assert!(
        with(&(-7_i64).to_be_bytes()).await,
        "a version that nobody knows"
    );
    let too_long = [
        &(-65536_i64).to_be_bytes()[..],
        &[0, 0, 0, 0, 0, 0, 0, 2],
        &[0, 0, 8, 1],
    ];
    assert!(with(&too_long.concat()).await, "an address of 2049 bytes");
    for length in [0, -1, 524_289, i32::MAX] {
        let mut stream = greet(own, 2, 1).await;
        stream.write_i32(length).await.unwrap();
        assert!(is_closed(stream).await, "a frame of {length} bytes");
    }
    // An undecodable frame is skipped, and the next one is delivered.
    let mut stream = greet(own, 2, 1).await;
    stream.write_all(&[0, 0, 0, 3, 1, 2, 3]).await.unwrap();
    stream.write_all(&frame(&notification(3))).await.unwrap();
    assert_eq!(inbox.recv().await, (ServerId(2), notification(3)));
}

#[tokio::test]
async fn huge_sync_limit_is_a_valid_socket_option() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let mut config = config(1, &membership(&[address.port()]));
    config.handshake_timeout = Duration::from_millis(1 << 31);
    dial::configure(&stream, &config).unwrap();
}

#[tokio::test]
async fn silent_connection_times_out() {
    let [own] = ports();
    let mut config = config(1, &membership(&[own]));
    config.handshake_timeout = Duration::from_millis(20);
    let (_net, _inbox) = ElectionNet::start(config).await.unwrap();
    let silent = TcpStream::connect(("127.0.0.1", own)).await.unwrap();
    assert!(is_closed(silent).await);
}

#[tokio::test]
async fn silent_connections_do_not_lock_out_members() {
    let [own] = ports();
    let (_net, mut inbox) = start(1, &membership(&[own, 1])).await;
    let mut silent = Vec::new();
    for _ in 0..2 * HANDSHAKES_MAX {
        silent.push(TcpStream::connect(("127.0.0.1", own)).await.unwrap());
    }
    let mut peer = greet(own, 2, 1).await;
    peer.write_all(&frame(&notification(1))).await.unwrap();
    assert_eq!(inbox.recv().await, (ServerId(2), notification(1)));
}

#[tokio::test]
async fn new_address_is_bound_and_advertised() {
    let [own, moved, peer] = ports();
    let (net, mut inbox) = start(1, &membership(&[own, peer])).await;
    let now = membership(&[moved, peer]);
    net.reconfigure(&now, None);
    let (other, mut other_inbox) = start(2, &now).await;
    // Dialling fails until the server has rebound, so resend as an election does.
    loop {
        other.send(ServerId(1), &notification(1));
        let asked = tokio::time::timeout(Duration::from_millis(100), inbox.recv()).await;
        if asked.is_ok() {
            break;
        }
    }
    net.send(ServerId(2), &notification(2));
    assert_eq!(other_inbox.recv().await, (ServerId(1), notification(2)));
    assert_eq!(
        dial::greeting(&net.shared).addresses,
        [format!("127.0.0.1:{moved}")]
    );
    assert!(
        TcpStream::connect(("127.0.0.1", own)).await.is_err(),
        "the old one is closed"
    );
}

#[tokio::test]
async fn port_stays_open_while_removed_and_readded() {
    let [own, peer] = ports();
    let both = membership(&[own, peer]);
    let (net, _inbox) = start(1, &both).await;
    let mut without = both.clone();
    without.servers.remove(&ServerId(1));
    let mut with_other_quorum_port = both.clone();
    let line = with_other_quorum_port.servers.get_mut(&ServerId(1));
    line.unwrap().addresses[0].quorum_port += 1;
    for members in [&without, &both, &with_other_quorum_port] {
        net.reconfigure(members, None);
        tokio::task::yield_now().await;
        let connected = TcpStream::connect(("127.0.0.1", own)).await;
        assert!(connected.is_ok());
        assert_eq!(net.shared.listening.lock().len(), 1);
    }
}

#[tokio::test]
async fn a_port_that_is_taken_is_an_error() {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = taken.local_addr().unwrap().port();
    let error = ElectionNet::start(config(1, &membership(&[port])))
        .await
        .err()
        .unwrap();
    let expected =
        format!("cannot listen on the election address 127.0.0.1:{port} after 1 attempts: ");
    assert!(error.to_string().starts_with(&expected), "{error}");
    let unlisted = ElectionNet::start(config(9, &membership(&[port])))
        .await
        .err()
        .unwrap();
    assert_matches!(unlisted, ElectionNetError::NotListed(ServerId(9)));
}

#[tokio::test]
async fn one_address_is_enough_to_start_and_the_others_follow() {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let late = taken.local_addr().unwrap().port();
    let [free] = ports();
    let mut committed = membership(&[late]);
    let addresses = &mut committed.servers.get_mut(&ServerId(1)).unwrap().addresses;
    for (host, election_port) in [("nowhere.invalid", free), ("127.0.0.1", free)] {
        addresses.push(PeerAddress {
            host: host.to_owned(),
            quorum_port: 9,
            election_port,
        });
    }

    let (net, _inbox) = start(1, &committed).await;
    TcpStream::connect(("127.0.0.1", free)).await.unwrap();
    let settings = net.running_settings(committed);
    settings.check_own_hosts().await.unwrap();

    drop(taken);
    while TcpStream::connect(("127.0.0.1", late)).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn any_thread_may_send() {
    let committed = membership(&ports::<2>());
    let (net, _inbox) = start(1, &committed).await;
    let (_other, mut other_inbox) = start(2, &committed).await;
    let sender = std::thread::spawn(move || net.send(ServerId(2), &notification(3)));
    sender.join().unwrap();
    assert_eq!(other_inbox.recv().await, (ServerId(1), notification(3)));
}

#[tokio::test]
async fn status_query_is_independent_of_the_election_connection() {
    let committed = membership(&ports::<2>());
    let (one, _inbox) = start(1, &committed).await;
    let (two, mut inbox) = start(2, &committed).await;
    assert_eq!(one.ask(ServerId(2)).await.unwrap(), "", "it has no answer");
    two.respond_with(Arc::new(|| "well\n".to_owned()));
    assert_eq!(one.ask(ServerId(2)).await.unwrap(), "well\n");
    let stranger = one.ask(ServerId(3)).await;
    assert_eq!(stranger.unwrap_err().kind(), io::ErrorKind::NotFound);
    assert!(!two.is_connected(ServerId(1)), "a question is no more");
    one.send(ServerId(2), &notification(7));
    assert_eq!(inbox.recv().await, (ServerId(1), notification(7)));
    assert!(two.is_connected(ServerId(1)));
}

#[tokio::test]
async fn relayed_request_is_executed_by_the_other_member() {
    let committed = membership(&ports::<2>());
    let (one, _inbox) = start(1, &committed).await;
    let (two, _inbox) = start(2, &committed).await;
    two.execute_relayed_with(Arc::new(|request| {
        Box::pin(async move { request.to_uppercase() })
    }));
    // Longer than what is read with the first bytes.
    let response = one.relay(ServerId(2), "a".repeat(10_000)).await.unwrap();
    assert_eq!(response.trim_end(), "A".repeat(10_000));
}

#[tokio::test]
async fn only_a_few_relayed_requests_are_executed_at_once() {
    let (net, _inbox) = start(1, &membership(&ports::<1>())).await;
    let (executed, executions) = std::sync::mpsc::channel();
    net.execute_relayed_with(Arc::new(move |_| {
        executed.send(()).unwrap();
        Box::pin(std::future::pending())
    }));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut waiting = Vec::new();
    for _ in 0..20 {
        let other_end = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (tcp, remote) = listener.accept().await.unwrap();
        let stream = net.shared.config.security.accepted(tcp).await.unwrap();
        let read = BytesMut::from_iter(proto::election::RELAY.iter().chain(b"query\n"));
        let mut answer = Box::pin(ask::answer(&net.shared, stream, read, remote));
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(answer.as_mut().poll(&mut cx).is_pending());
        waiting.push((other_end, answer));
    }
    assert_eq!(executions.try_iter().count(), ask::RELAYING_MAX);
}

#[tokio::test]
async fn abandoned_status_queries_leave_no_work_queued() {
    let (net, _inbox) = start(1, &membership(&ports::<1>())).await;
    let answers = Arc::new(tokio::sync::Mutex::new(0));
    let made = answers.clone();
    net.respond_with(Arc::new(move || {
        *made.blocking_lock() += 1;
        "well".to_owned()
    }));
    let slow = answers.lock().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for _ in 0..20 {
        let _other_end = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (tcp, remote) = listener.accept().await.unwrap();
        let stream = net.shared.config.security.accepted(tcp).await.unwrap();
        let read = BytesMut::from(&proto::election::QUESTION[..]);
        tokio::select! {
            biased;
            _ = ask::answer(&net.shared, stream, read, remote) => panic!("no answer is ready"),
            () = std::future::ready(()) => {}
        }
    }
    drop(slow);
    assert_eq!(net.ask(ServerId(1)).await.unwrap(), "well");
    let made = *answers.lock().await;
    assert!(made <= ask::ANSWERING_MAX + 1, "{made} answers");
}

/// Sends a greeting with several addresses, and waits until the server has processed it.
async fn greet_with(port: u16, id: i64, addresses: &[std::net::SocketAddr]) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let greeting = Greeting {
        server_id: ServerId(id),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        version: GreetingVersion::V2,
    };
    let mut bytes = BytesMut::new();
    greeting.encode(&mut bytes);
    stream.write_all(&bytes).await.unwrap();
    assert!(is_closed(stream).await);
}

#[tokio::test]
async fn only_the_first_addresses_of_a_greeting_are_dialled() {
    let listed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let last = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [own] = ports();
    let committed = membership(&[listed.local_addr().unwrap().port(), own]);
    let _server = start(2, &committed).await;
    let mut addresses = vec!["127.0.0.1:1".parse().unwrap(); 100];
    addresses.push(last.local_addr().unwrap());
    greet_with(own, 1, &addresses).await;
    tokio::select! {
        _ = listed.accept() => {}
        _ = last.accept() => panic!("all addresses are dialled"),
    }
}

/// Each attempt takes a descriptor, and there may be many unlisted servers.
#[tokio::test]
async fn the_addresses_of_a_stranger_are_dialled_one_after_the_other() {
    let silent = crate::reach::tests::silent().await;
    let second = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [own] = ports();
    let connect_timeout = Duration::from_millis(300);
    let config = ElectionNetConfig {
        connect_timeout,
        reachability_check: Some(Duration::from_mins(10)),
        ..config(1, &membership(&[own]))
    };
    let _server = ElectionNet::start(config).await.unwrap();
    let began = std::time::Instant::now();
    greet_with(own, 0, &[silent.address, second.local_addr().unwrap()]).await;
    second.accept().await.unwrap();
    assert!(began.elapsed() >= connect_timeout);
}

#[tokio::test]
async fn rate_limit_applies_within_one_read() {
    for (count, config_bytes) in [(20_000, 1), (100, 200_000)] {
        let [own] = ports();
        let (net, mut inbox) = start(1, &membership(&[own, 1])).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _other_end = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (tcp, _) = listener.accept().await.unwrap();
        let stream = net.shared.config.security.accepted(tcp).await.unwrap();
        let mut read = BytesMut::new();
        for round in 1..=count {
            read.extend_from_slice(&frame(&Notification {
                config: Some(vec![0; config_bytes].into()),
                ..notification(round)
            }));
        }
        net.shared.adopt_connection(ServerId(2), stream, read);
        let (_, newest) = inbox.recv().await;
        assert!(newest.election_epoch < count, "{count} at once");
    }
}

/// Whether a member that advertises a host name is dialled back at that name, and not at its
/// configured address.
async fn is_dialled_by_name(lookups_under_way: usize, connect_timeout: Duration) -> bool {
    let [listed, own, told] = ports();
    let at_listed = TcpListener::bind(("127.0.0.1", listed)).await.unwrap();
    let at_told = TcpListener::bind(("127.0.0.1", told)).await.unwrap();
    let config = ElectionNetConfig {
        connect_timeout,
        ..config(2, &membership(&[listed, own]))
    };
    let (net, _inbox) = ElectionNet::start(config).await.unwrap();
    let look_up = |_| net.shared.lookups.take([127, 0, 0, 1].into()).unwrap();
    let _under_way: Vec<_> = (0..lookups_under_way).map(look_up).collect();
    let _greeted = greet_from(own, 1, format!("localhost:{told}")).await;
    tokio::select! {
        _ = at_told.accept() => true,
        _ = at_listed.accept() => false,
    }
}

#[tokio::test]
async fn few_names_from_greetings_are_looked_up_at_a_time() {
    assert!(is_dialled_by_name(dial::LOOKUPS_MAX, Duration::from_mins(10)).await);
    assert!(!is_dialled_by_name(dial::LOOKUPS_MAX + 1, Duration::from_millis(200)).await);
}
